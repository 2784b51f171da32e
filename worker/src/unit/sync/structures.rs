//! Reads the structures of tables on both sides with SHOW CREATE TABLE, when the engine asks for them.
//!
//! One task with one connection for each side, which is opened when it is first needed and again after errors. If the
//! text of a table cannot be read, or if a target table cannot roll back, only that question gets an error.

use dm_ddl::{
    sql_mode::SqlMode,
    table::{Table, parse_create},
};
use dm_model::{
    Location, Pauses, TableName,
    error::{Class, Code, Level, Report, Retry, Scope},
};
use dm_mysql::{
    Connector, Purpose,
    fence::{FenceTarget, SqlWrite, structure, table_check, table_stream},
    schema,
};
use dm_sync_core::{
    as_of::{LaterStatement, Whereabouts},
    batch::{ObsoleteVersions, StoredStructure},
    table_stream::TableStream,
};
use mysql_async::Conn;
use std::{sync::Arc, time::Duration};
use tokio::sync::mpsc;

use super::look_ahead::LogAhead;
use crate::unit::{end::Failure, schema_defaults, target::refuse_engine};

/// How often a question is repeated after a lost connection.
const TRIES: u32 = 5;
const PAUSES: Pauses = Pauses::new(Duration::from_millis(100), Duration::from_secs(1));

/// A burst of DDL on one table is usually over by then.
const READS_OF_CHANGING_TABLE: u32 = 50;

const CHANGING: Code = Code::new(
    60642,
    Class::SchemaTracker,
    Scope::Upstream,
    Level::Medium,
    "The task tries again by itself. If the DDL on this table never pauses, filter the table.",
);

const UNREADABLE: Code = Code::new(
    44006,
    Class::SchemaTracker,
    Scope::Internal,
    Level::High,
    "The structure has a form this version does not read: filter the table, or report the statement.",
);

/// Which side a question is about.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum ServerSide {
    Source,
    Target,
}

#[derive(Debug)]
pub(super) enum StructureQuestion {
    /// With what the log of this server says of tables from this place on.
    Source {
        table: TableName,
        from: Location,
        server_uuid: String,
    },
    Target {
        table: TableName,
    },
}

#[derive(Debug)]
pub(super) struct StructureAnswer {
    pub(super) side: ServerSide,
    pub(super) table: TableName,
    pub(super) structure: Result<Option<Table>, Report>,
    /// Statements in the source's log from the asked place on; empty for the target.
    pub(super) later: Vec<LaterStatement>,
}

/// Answers questions until a channel closes. When the driver has ended, it does not wait for a server any more.
pub(super) async fn serve(
    source: Connector,
    target: Connector,
    mut log: LogAhead,
    mut questions: mpsc::UnboundedReceiver<StructureQuestion>,
    answers: mpsc::Sender<StructureAnswer>,
) {
    let mut source = StructureReader::new(source);
    let mut target = StructureReader::new(target);
    while let Some(question) = questions.recv().await {
        let answer = async {
            match question {
                StructureQuestion::Source { table, from, server_uuid } => {
                    of_source(&mut source, &mut log, table, (&from, &server_uuid)).await
                }
                StructureQuestion::Target { table } => of_target(&mut target, table).await,
            }
        };
        let Some(answer) = unless_gone(&answers, answer).await else { return };
        if answers.send(answer).await.is_err() {
            return;
        }
    }
}

/// `None`: the driver is gone.
async fn unless_gone(
    answers: &mpsc::Sender<StructureAnswer>,
    answer: impl Future<Output = StructureAnswer>,
) -> Option<StructureAnswer> {
    tokio::select! {
        biased;
        () = answers.closed() => None,
        answer = answer => Some(answer),
    }
}

async fn of_source(
    reader: &mut StructureReader,
    log: &mut LogAhead,
    table: TableName,
    from: (&Location, &str),
) -> StructureAnswer {
    let (structure, later) = match with_later_statements(reader, log, &table, from).await {
        Ok((structure, later)) => (Ok(structure), later),
        Err(report) => (Err(report), Vec::new()),
    };
    StructureAnswer { side: ServerSide::Source, table, structure, later }
}

/// The structure first: what changes it afterwards is in the log then. If the log has news about the table, the structure may be
/// older than they are, or have another name. So both are read again.
async fn with_later_statements(
    reader: &mut StructureReader,
    log: &mut LogAhead,
    table: &TableName,
    from: (&Location, &str),
) -> Result<(Option<Table>, Vec<LaterStatement>), Report> {
    let mut expected = Whereabouts::of(table, &[]);
    for _ in 0..READS_OF_CHANGING_TABLE {
        let structure = reader.read(table).await?;
        let renamed = if expected.name == *table { None } else { reader.read(&expected.name).await? };
        let mut later = log.statements(from.0, from.1).await?;
        let found = Whereabouts::of(table, &later);
        if found == expected {
            if let Some(last) = later.last_mut() {
                last.renamed_table = renamed.map(Arc::new);
            }
            return Ok((structure, later));
        }
        expected = found;
    }
    Err(Report::new(CHANGING, Retry::Backoff, format!("the source changes {table} whenever its structure is read")))
}

async fn of_target(reader: &mut StructureReader, table: TableName) -> StructureAnswer {
    let with_checks = |text: String| {
        let structure = parse(&table, &text)?;
        refuse_engine(&table, &structure).map_err(|error| Report::of(&error, Retry::Never))?;
        Ok(Table { check_names: dm_ddl::table::check_names(&text), ..structure })
    };
    let structure = reader.read_text(&table).await.and_then(|text| text.map(with_checks).transpose());
    StructureAnswer { side: ServerSide::Target, table, structure, later: Vec::new() }
}

#[derive(Debug)]
pub(super) struct StructureReader {
    connector: Connector,
    conn: Option<Conn>,
}

impl StructureReader {
    pub(super) fn new(connector: Connector) -> Self {
        Self { connector: connector.for_purpose(Purpose::Check), conn: None }
    }

    pub(super) async fn read(&mut self, table: &TableName) -> Result<Option<Table>, Report> {
        self.read_text(table).await?.map(|text| parse(table, &text)).transpose()
    }

    async fn read_text(&mut self, table: &TableName) -> Result<Option<String>, Report> {
        let mut tries = 0;
        let mut pauses = PAUSES;
        loop {
            tries += 1;
            match self.show(table).await {
                Ok(text) => return Ok(text),
                Err(error) if tries < TRIES && error.retry() == Retry::Backoff => {
                    self.conn = None;
                    tokio::time::sleep(pauses.after_failure()).await;
                }
                Err(error) => return Err(Report::of(&error, error.retry())),
            }
        }
    }

    async fn show(&mut self, table: &TableName) -> dm_mysql::Result<Option<String>> {
        dm_mysql::liveness::drop_if_dead(&mut self.conn).await;
        if self.conn.is_none() {
            self.conn = Some(self.connector.connect().await?);
        }
        match &mut self.conn {
            Some(conn) if table.table.is_empty() => schema::create_schema(conn, &table.schema).await,
            Some(conn) => schema::create_table(conn, table).await,
            None => Ok(None),
        }
    }
}

fn parse(table: &TableName, text: &str) -> Result<Table, Report> {
    let parsed = match table.table.as_str() {
        "" => schema_defaults::parse(text),
        _ => parse_create(text, SqlMode::default()).map(|(_, _, structure)| structure),
    };
    parsed.map_err(|error| {
        Report::new(UNREADABLE, Retry::Never, format!("cannot read the structure of {table}"))
            .with_cause(error.to_string())
    })
}

/// The structures that earlier owners have stored.
pub(super) async fn load(conn: &mut Conn, target: &FenceTarget) -> Result<Vec<StoredStructure>, Failure> {
    let rows = structure::load_with_schemas(conn, target).await?;
    rows.into_iter()
        .map(|row| {
            // A table of an online schema change tool has JSON in place of a structure.
            let tool_table = serde_json::from_str(&row.create_sql).ok();
            let structure = match row.create_sql.as_str() {
                _ if tool_table.is_some() => None,
                "" => None,
                text => Some(Arc::new(parse(&row.table, text).map_err(Failure::new)?)),
            };
            Ok(StoredStructure {
                table: row.table,
                from_sequence_number: row.from_sequence_number,
                existence: row.existence,
                structure,
                tool_table,
                needs_check: false,
            })
        })
        .collect()
}

/// All rows of `dm_table_stream`.
pub(super) async fn load_tables(conn: &mut Conn, target: &FenceTarget) -> Result<Vec<TableStream>, Failure> {
    let rows = table_stream::load(conn, target).await?;
    Ok(rows.into_iter().map(|(table, progress, reason)| TableStream { table, progress, reason }).collect())
}

pub(super) fn put_table(target: &FenceTarget, row: &TableStream) -> SqlWrite {
    table_stream::put(target, &row.table, row.stream(), &row.progress, &row.reason)
}

/// The statements that store some structures and delete others. They belong into the transaction that makes the change
/// true.
pub(super) fn put(
    target: &FenceTarget,
    structures: &[StoredStructure],
    obsolete: &[ObsoleteVersions],
) -> Vec<SqlWrite> {
    let mut statements = Vec::with_capacity(structures.len() + obsolete.len());
    for stored in structures {
        let row = structure::StructureRow {
            table: stored.table.clone(),
            from_sequence_number: stored.from_sequence_number,
            create_sql: match &stored.tool_table {
                Some(known) => serde_json::to_string(known).expect("invariant: it has only texts and numbers"),
                None => match &stored.structure {
                    Some(defaults) if stored.table.table.is_empty() => {
                        schema_defaults::to_create_sql(&stored.table.schema, defaults)
                    }
                    Some(structure) => structure.to_create_sql(&stored.table),
                    None => String::new(),
                },
            },
            existence: stored.existence,
            copied: None,
        };
        statements.push(structure::put(target, &row));
        statements
            .extend(stored.needs_check.then(|| table_check::put(target, &stored.table, stored.from_sequence_number)));
    }
    statements.extend(obsolete.iter().map(|rows| structure::prune(target, &rows.table, rows.before)));
    statements
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;

    use super::*;

    #[tokio::test]
    async fn nobody_waits_for_an_answer_that_nobody_wants() {
        let (answers, driver) = mpsc::channel(1);
        drop(driver);
        let answered = unless_gone(&answers, std::future::pending()).now_or_never();
        assert!(answered.is_some_and(|answer| answer.is_none()));
    }
}
