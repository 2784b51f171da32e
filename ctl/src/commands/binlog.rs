//! `binlog skip|replace|revert|inject|list`, and the first three as `handle-error`.

use anyhow::{Result, bail};
use dm_model::{
    BinlogPosition,
    error::{Class, Code, Coded, Level, Scope},
};
use dm_proto::pb::{ErrorOp, HandleErrorRequest};

use super::{CommandOutput, ask_idempotent};
use crate::{
    app::Globals,
    args::{BinlogArgs, BinlogSubcommand, HandleError},
    client::retry,
    files,
    refusal::refusal,
    view::{binlog, outcome},
};

pub(super) async fn run(globals: &Globals, command: BinlogSubcommand) -> Result<CommandOutput> {
    let (op, args) = match command {
        BinlogSubcommand::Skip(args) => (ErrorOp::Skip, args),
        BinlogSubcommand::Replace(args) => (ErrorOp::Replace, args),
        BinlogSubcommand::Revert(args) => (ErrorOp::Revert, args),
        BinlogSubcommand::Inject(args) => (ErrorOp::Inject, args),
        BinlogSubcommand::List(args) => (ErrorOp::List, args),
    };
    check(op, &args)?;

    let sqls = statements(args.sqls);
    for sql in sqls.iter().flat_map(|text| dm_ddl::statements(text)) {
        if let Err(error) = dm_ddl::parse(sql, &dm_ddl::ParseContext::default()) {
            return Err(refusal(&InvalidArguments::Sql {
                sql: sql.to_owned(),
                reason: error.to_string(),
            }));
        }
    }

    if !args.binlog_pos.is_empty() && BinlogPosition::parse_given(&args.binlog_pos).is_none() {
        return Err(refusal(&InvalidArguments::Position { text: args.binlog_pos }));
    }

    let request = HandleErrorRequest {
        op: op.into(),
        task: files::task_name(&args.task)?,
        sources: globals.sources.clone(),
        binlog_pos: args.binlog_pos,
        sqls,
        request_id: retry::request_id(),
    };

    let response = ask_idempotent(globals, request, async |master, request| {
        master.handle_error(request).await
    })
    .await?;
    let done =
        |text: &str| outcome::per_source(response.result, &response.msg, &response.sources, text);
    let json = CommandOutput::json(&response, "pb.HandleErrorResponse", response.result)?;

    Ok(json.or_view(globals, || match op {
        ErrorOp::List => binlog::listing(
            response.result,
            &response.msg,
            &response.sources,
            "pending binlog operations",
        ),
        ErrorOp::Revert => done("Pending binlog operations cancelled."),
        _ => done(&format!(
            "{} registered. It takes effect when the task reaches the statement.",
            op.as_str_name()
        )),
    }))
}

pub(super) async fn handle_error(globals: &Globals, args: HandleError) -> Result<CommandOutput> {
    let HandleError { binlog_pos, task, operation, sqls } = args;
    let command = match operation.as_str() {
        "skip" => BinlogSubcommand::Skip,
        "replace" => BinlogSubcommand::Replace,
        "revert" => BinlogSubcommand::Revert,
        other => bail!("invalid operation '{other}', please use `skip`, `replace` or `revert`"),
    };

    run(globals, command(BinlogArgs { binlog_pos, task, sqls })).await
}

/// Refused before a master is asked, with DM's codes.
#[derive(Debug, thiserror::Error)]
enum InvalidArguments {
    #[error("`{sql}` is not SQL that can be executed in place of an event: {reason}")]
    Sql { sql: String, reason: String },
    #[error("invalid --binlog-pos {text} in handle-error operation, expected file:position")]
    Position { text: String },
}

impl Coded for InvalidArguments {
    fn code(&self) -> Code {
        match self {
            Self::Sql { .. } => Code::new(
                11006,
                Class::Functional,
                Scope::Internal,
                Level::High,
                "Please correct the statement.",
            ),
            Self::Position { .. } => Code::new(
                11118,
                Class::Functional,
                Scope::Internal,
                Level::High,
                "Please write it as in `mysql-bin.000003:3270`.",
            ),
        }
    }
}

/// Statements without quotes arrive as single words; they are joined into one text.
fn statements(words: Vec<String>) -> Vec<String> {
    let is_text = |word: &String| word.trim().contains(char::is_whitespace);
    if words.iter().all(is_text) { words } else { vec![words.join(" ")] }
}

fn check(op: ErrorOp, args: &BinlogArgs) -> Result<()> {
    match op {
        ErrorOp::Replace | ErrorOp::Inject if args.sqls.is_empty() => {
            bail!("must specify the replace sqls for {} operation", op.as_str_name())
        }
        ErrorOp::Skip | ErrorOp::Revert | ErrorOp::List if !args.sqls.is_empty() => {
            bail!("{} takes no statements", op.as_str_name().to_lowercase())
        }
        ErrorOp::Skip
        | ErrorOp::Replace
        | ErrorOp::Revert
        | ErrorOp::Inject
        | ErrorOp::List
        | ErrorOp::InvalidErrorOp => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quotes_around_statements_may_be_left_out() {
        let given =
            |words: &[&str]| statements(words.iter().map(|word| (*word).to_owned()).collect());
        assert_eq!(
            given(&["ALTER", "TABLE", "a.b", "ADD", "c", "INT"]),
            ["ALTER TABLE a.b ADD c INT"]
        );

        assert_eq!(
            given(&["DROP TABLE a.b", "DROP TABLE a.c"]),
            ["DROP TABLE a.b", "DROP TABLE a.c"]
        );
        assert_eq!(
            given(&["DROP TABLE a.b;", "DROP", "TABLE", "a.c"]),
            ["DROP TABLE a.b; DROP TABLE a.c"]
        );
        assert_eq!(given(&[]), [""; 0]);
    }

    #[test]
    fn refusals_have_dms_codes() {
        let text = |refused: InvalidArguments| refusal(&refused).to_string();
        assert!(
            text(InvalidArguments::Sql { sql: "x".into(), reason: "y".into() })
                .starts_with("[code=11006:")
        );
        assert!(text(InvalidArguments::Position { text: "x".into() }).starts_with("[code=11118:"));
    }
}
