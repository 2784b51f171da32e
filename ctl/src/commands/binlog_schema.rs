//! `binlog-schema list|update|delete`, and its old name `operate-schema`.

use anyhow::{Result, bail};
use dm_proto::pb::{OperateSchemaRequest, SchemaOp};

use super::{CommandOutput, ask_idempotent};
use crate::{
    app::Globals,
    args::{BinlogSchema, OperateSchema},
    files,
    view::{binlog, outcome},
};

pub(super) async fn run(globals: &Globals, command: BinlogSchema) -> Result<CommandOutput> {
    let mut request = OperateSchemaRequest {
        sources: globals.sources.clone(),
        ..OperateSchemaRequest::default()
    };
    let (op, task, database, table) = match command {
        BinlogSchema::List { task, database, table } => {
            (SchemaOp::GetSchema, task, database.unwrap_or_default(), table.unwrap_or_default())
        }
        BinlogSchema::Update { task, database, table, table_def } => {
            match (table_def.file, table_def.from_source, table_def.from_target) {
                (Some(file), false, false) => request.schema = files::read(&file)?,
                (None, true, false) => request.from_source = true,
                (None, false, true) => request.from_target = true,
                _ => bail!("give exactly one of a schema file, --from-source and --from-target"),
            }
            (SchemaOp::SetSchema, task, database, table)
        }
        BinlogSchema::Delete { task, database, table } => {
            (SchemaOp::RemoveSchema, task, database, table)
        }
    };

    let request = OperateSchemaRequest {
        op: op.into(),
        task: files::task_name(&task)?,
        database,
        table,
        ..request
    };

    let response = ask_idempotent(globals, request, async |master, request| {
        master.operate_schema(request).await
    })
    .await?;
    let done =
        |text: &str| outcome::per_source(response.result, &response.msg, &response.sources, text);
    let json = CommandOutput::json(&response, "pb.OperateSchemaResponse", response.result)?;

    Ok(json.or_view(globals, || match op {
        SchemaOp::SetSchema => done("Table definition updated. Continue with `resume-task`."),
        SchemaOp::RemoveSchema => {
            done("Stored table definition deleted. Continue with `resume-task`.")
        }
        SchemaOp::GetSchema | SchemaOp::InvalidSchemaOp => binlog::listing(
            response.result,
            &response.msg,
            &response.sources,
            "stored table definitions",
        ),
    }))
}

pub(super) async fn operate_schema(
    globals: &Globals,
    args: OperateSchema,
) -> Result<CommandOutput> {
    let OperateSchema { operation, task, database, table, table_def } = args;
    let command = match operation.as_str() {
        "get" => BinlogSchema::List { task, database: Some(database), table: Some(table) },
        "set" => BinlogSchema::Update { task, database, table, table_def },
        "remove" => BinlogSchema::Delete { task, database, table },
        other => bail!("invalid operate '{other}' on schema: use get, set or remove"),
    };

    run(globals, command).await
}
