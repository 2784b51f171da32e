//! Reads the definitions of tables in the source and the target with SHOW CREATE TABLE, when the
//! engine asks for them.
//!
//! Each reader has one connection, which is opened when it is first needed and again after errors.
//! If a definition cannot be parsed, or if a target table cannot roll back, only that lookup gets
//! an error.
//!
//! This module also loads and stores the versions of source definitions that the engine keeps in
//! the target. An empty table name stands for a database and its default charset.
//!
//! A `row` of type `TableStream` is the stored state of a detached table.

use std::{sync::Arc, time::Duration};

use dm_copy_plan::{chunk_map::ChunkMap, coverage::Unfinished};
use dm_ddl::{
    SqlMode,
    effects::Effect,
    table::{Table, parse_create},
};
use dm_model::{
    ExponentialBackoff, Location, TableName,
    error::{Class, Code, Level, Report, Retry, Scope},
};
use dm_mysql::{Connector, Purpose, Reader, consequences, schema};
use dm_replication::{engine::Input, table_stream::TableStream};
use dm_schema::{
    KeptRows, ObsoleteVersions, RenamedToExcluded, StoredTableDef,
    history::{FinalName, LaterStatement},
};
use dm_store::fence::{
    FenceTarget, SqlWrite, chunk,
    copy_incident::{self, Incident},
    departure, kept_rows, merged_table, table_check, table_def, table_stream,
};
use dm_subtask::{
    end::{EarlyEnd, Failure},
    schema_defaults,
    target::refuse_engine,
};
use futures::future::BoxFuture;
use mysql_async::Conn;

use crate::look_ahead::LogAhead;

/// The maximum number of attempts after transient errors.
const TRIES: u32 = 5;
const BACKOFF: ExponentialBackoff =
    ExponentialBackoff::new(Duration::from_millis(100), Duration::from_secs(1));

/// The maximum number of reads of a definition that keeps changing. A burst of DDL is usually over
/// by then.
const READS_OF_CHANGING_TABLE: u32 = 50;

/// Precedes the last definition of a table that was [`RenamedToExcluded`]. Other readers of the
/// stored text take only a leading CREATE for an existing table.
const RENAMED_AWAY: &str = "/* renamed away */";

const CHANGING: Code = Code::new(
    60642,
    Class::SchemaTracker,
    Scope::Upstream,
    Level::Medium,
    "The task retries automatically. If the DDL on this table never pauses, filter the table.",
);

const UNREADABLE: Code = Code::new(
    44006,
    Class::SchemaTracker,
    Scope::Internal,
    Level::High,
    "The definition has a form this version does not read: filter the table, \
     or report the statement.",
);

/// For a statement-format event such as `INSERT INTO t …`, whose `effect` is a write to `t`: reads
/// which triggers, views and routines it invokes, because they may write to other tables. Also
/// returns the DDL logged after `from` (a location and its server's UUID), which may have changed
/// them.
pub(super) async fn consequences_of(
    reader: &mut TableDefReader,
    log: &mut LogAhead,
    effect: Effect,
    from: (&Location, &str),
) -> Result<Input, Report> {
    // Read the definitions first, so that the scan includes any DDL that has already dropped one.
    let current =
        reader.query(&effect, |conn, effect| Box::pin(consequences::read(conn, effect))).await?;
    Ok(Input::Consequences { effect, current, later: log.statements(from.0, from.1).await? })
}

/// Reads a table's current definition, then the DDL logged since `from`. If the scan finds new DDL
/// on the table, the definition may be outdated or the table renamed, so both are read again.
pub(super) async fn with_later_statements(
    reader: &mut TableDefReader,
    log: &mut LogAhead,
    table: &TableName,
    from: (&Location, &str),
) -> Result<(Option<Table>, Vec<LaterStatement>), Report> {
    // A `FinalName` is the table's name after the scanned DDL, and a count of its changes. If two
    // scans agree, the table did not change while it was read between them.
    let mut expected = FinalName::of(table, &[]);
    for _ in 0..READS_OF_CHANGING_TABLE {
        let table_def = reader.read(table).await?;
        let renamed =
            if expected.name == *table { None } else { reader.read(&expected.name).await? };

        let mut later = log.statements_about(table, from.0, from.1).await?;
        let found = FinalName::of(table, &later);
        if found == expected {
            // After `RENAME TABLE t TO u`, the engine expects the definition of `u` on the last
            // statement.
            if let Some(last) = later.last_mut() {
                last.renamed_table = renamed.map(Arc::new);
            }
            return Ok((table_def, later));
        }

        expected = found;
    }

    Err(Report::new(
        CHANGING,
        Retry::Backoff,
        format!("the source changes {table} whenever its definition is read"),
    ))
}

/// Parses a target table's definition, with the names of its CHECK constraints. Fails for a storage
/// engine that cannot roll back, such as MyISAM.
pub(super) fn of_target(table: TableName, text: Option<String>) -> Result<Input, Report> {
    let with_checks = |text: String| -> Result<Table, Report> {
        let table_def = parse(&table, &text)?;
        refuse_engine(&table, &table_def).map_err(|error| Report::of(&error, Retry::Never))?;
        Ok(Table { check_names: dm_ddl::table::check_names(&text), ..table_def })
    };
    let table_def = text.map(with_checks).transpose()?;

    Ok(Input::TargetTable { table, table_def })
}

#[derive(Debug)]
pub(super) struct TableDefReader {
    connector: Connector,
    conn: Option<Conn>,
}

impl TableDefReader {
    pub(super) fn new(connector: Connector) -> Self {
        Self { connector: connector.for_purpose(Purpose::Check), conn: None }
    }

    pub(super) async fn read(&mut self, table: &TableName) -> Result<Option<Table>, Report> {
        self.read_text(table).await?.map(|text| parse(table, &text)).transpose()
    }

    pub(super) async fn read_text(&mut self, table: &TableName) -> Result<Option<String>, Report> {
        self.query(table, |conn, table| Box::pin(show(conn, table))).await
    }

    /// One attempt to read many tables together. A view is returned as the server shows it.
    pub(super) async fn read_texts(
        &mut self,
        tables: &[&TableName],
    ) -> dm_mysql::Result<Vec<Option<String>>> {
        self.connection().await?;
        // If the caller gives up, the connection is closed with its unread answers.
        let mut conn = self.conn.take().expect("invariant: it was just opened");
        let texts = Box::pin(schema::create_tables(&mut conn, tables)).await?;
        self.conn = Some(conn);

        Ok(texts)
    }

    /// Repeats the query on a new connection after a transient error.
    async fn query<A, T>(
        &mut self,
        argument: &A,
        query: impl for<'a> Fn(&'a mut Conn, &'a A) -> BoxFuture<'a, dm_mysql::Result<T>>,
    ) -> Result<T, Report> {
        let mut tries = 0;
        let mut backoff = BACKOFF;
        loop {
            tries += 1;
            let answer = match self.connection().await {
                Ok(conn) => query(conn, argument).await,
                Err(error) => Err(error),
            };

            match answer {
                Ok(answer) => return Ok(answer),
                Err(error) if tries < TRIES && error.retry() == Retry::Backoff => {
                    self.conn = None;
                    tokio::time::sleep(backoff.after_failure()).await;
                }
                Err(error) => return Err(Report::of(&error, error.retry())),
            }
        }
    }

    async fn connection(&mut self) -> dm_mysql::Result<&mut Conn> {
        dm_mysql::liveness::drop_if_dead(&mut self.conn).await;
        let conn = match self.conn.take() {
            Some(conn) => conn,
            None => self.connector.borrow().await?.into_conn(),
        };
        Ok(self.conn.insert(conn))
    }
}

/// A view counts as a table that does not exist.
async fn show(conn: &mut Conn, table: &TableName) -> dm_mysql::Result<Option<String>> {
    if table.table.is_empty() {
        return schema::create_schema(conn, &table.schema).await;
    }

    let shown = schema::create_table(conn, table).await;

    // For a view the server returns CREATE VIEW, or an error about SHOW VIEW or the view's own
    // tables. See the test `create_table_finds_a_view`.
    let may_be_view = match &shown {
        Ok(text) => text.as_ref().is_some_and(|text| !text.starts_with("CREATE TABLE")),
        Err(error) => error.retry() != Retry::Backoff,
    };

    if may_be_view && schema::is_view(conn, table).await? { Ok(None) } else { shown }
}

pub(super) fn parse(table: &TableName, text: &str) -> Result<Table, Report> {
    let parsed = match table.table.as_str() {
        "" => schema_defaults::parse(text),
        _ => parse_create(text, SqlMode::default()).map(|(_, _, table_def)| table_def),
    };
    parsed.map_err(|error| {
        Report::new(UNREADABLE, Retry::Never, format!("cannot read the definition of {table}"))
            .with_cause(error.to_string())
    })
}

/// The table definitions that earlier owners have stored.
pub(super) async fn load(
    conn: &mut impl Reader,
    target: &FenceTarget,
) -> Result<Vec<StoredTableDef>, Failure> {
    let rows = table_def::load_with_schemas(conn, target).await?;
    rows.into_iter()
        .map(|row| {
            // A table of an online schema change tool has JSON in place of a table definition.
            let tool_table = serde_json::from_str(&row.create_sql).ok();
            let former = row.create_sql.strip_prefix(RENAMED_AWAY);
            let mut table_def = match former.unwrap_or(&row.create_sql) {
                _ if tool_table.is_some() => None,
                "" => None,
                text => Some(Arc::new(parse(&row.table, text).map_err(Failure::new)?)),
            };
            let renamed_to_excluded =
                former.is_some().then(|| RenamedToExcluded { table_def: table_def.take() });

            Ok(StoredTableDef {
                table: row.table,
                from_sequence_number: row.from_sequence_number,
                existence: row.existence,
                table_def,
                tool_table,
                renamed_to_excluded,
                needs_check: false,
                restarts_copy: None,
                exchanged_partition: None,
                kept_rows: None,
                loses_rows: false,
                departure: None,
                created_target: None,
            })
        })
        .collect()
}

/// All rows of `dm_table_stream`, which holds the state and progress of tables that are suspended
/// or catching up.
pub(super) async fn load_tables(
    conn: &mut impl Reader,
    target: &FenceTarget,
) -> Result<Vec<TableStream>, Failure> {
    let rows = table_stream::load(conn, target).await?;
    Ok(rows
        .into_iter()
        .map(|(table, progress, reason)| TableStream { table, progress, reason })
        .collect())
}

/// What the target holds of the tables whose copy is not finished.
pub(super) async fn load_unfinished(
    conn: &mut impl Reader,
    target: &FenceTarget,
) -> Result<Unfinished, EarlyEnd> {
    Ok(ChunkMap::new(chunk::load_unfinished(conn, target).await?)
        .coverage()
        .map_err(dm_copy::error::Error::from)?)
}

pub(super) fn put_table(target: &FenceTarget, row: &TableStream) -> SqlWrite {
    table_stream::put(target, &row.table, row.stream(), &row.progress, &row.reason)
}

/// The statements that store some table definitions and delete others. They belong in the
/// transaction that commits the corresponding change.
pub(super) fn put(
    target: &FenceTarget,
    table_defs: &[StoredTableDef],
    obsolete: &[ObsoleteVersions],
) -> Vec<SqlWrite> {
    let mut statements = Vec::with_capacity(table_defs.len() + obsolete.len());
    for stored in table_defs {
        let row = table_def::TableDefRow {
            table: stored.table.clone(),
            from_sequence_number: stored.from_sequence_number,
            create_sql: stored_text(stored),
            existence: stored.existence,
            copied: None,
        };

        // The departure takes the definition that the shard had before the DDL.
        statements.extend(stored.departure.iter().flat_map(|it| departure::put(target, it)));
        if let Some(created) = &stored.created_target {
            statements.push(SqlWrite::new(merged_table::put_created_sql(target, &[created])));
        }

        statements.push(table_def::put(target, &row));
        statements.extend(
            stored
                .restarts_copy
                .into_iter()
                .flat_map(|it| chunk::restart(target, &stored.table, it)),
        );
        statements.extend(
            stored
                .exchanged_partition
                .iter()
                .map(|name| chunk::exchange(target, &stored.table, name)),
        );

        // The ALTER may have given existing rows other values than in the source, so schedule a
        // comparison.
        statements.extend(
            stored
                .needs_check
                .then(|| table_check::put(target, &stored.table, stored.from_sequence_number)),
        );

        // Record which target table may have rows that the source has removed, as after a skipped
        // TRUNCATE.
        match stored.kept_rows.as_deref() {
            Some(KeptRows::In(table)) => {
                let shard = departure::provenance::own_shard(target, &stored.table);
                statements.extend(kept_rows::put(target, table, shard));
            }
            Some(KeptRows::Moved { from, to }) => {
                statements.push(kept_rows::inherit(target, to, from));
                statements.push(departure::inherit(target, to, from));
            }
            None => {}
        }

        statements.extend(
            stored
                .loses_rows
                .then(|| copy_incident::add(target, &stored.table, Incident::RemovedRows)),
        );
    }

    statements
        .extend(obsolete.iter().map(|rows| table_def::prune(target, &rows.table, rows.before)));
    statements
}

/// The text that [`load`] reads.
fn stored_text(stored: &StoredTableDef) -> String {
    if let Some(known) = &stored.tool_table {
        return serde_json::to_string(known).expect("invariant: it has only texts and numbers");
    }

    let text = |table_def: Option<&Table>| match table_def {
        Some(defaults) if stored.table.table.is_empty() => {
            schema_defaults::to_create_sql(&stored.table.schema, defaults)
        }
        Some(table_def) => table_def.to_create_sql(&stored.table),
        None => String::new(),
    };

    match &stored.renamed_to_excluded {
        Some(former) => format!("{RENAMED_AWAY}{}", text(former.table_def.as_deref())),
        None => text(stored.table_def.as_deref()),
    }
}
