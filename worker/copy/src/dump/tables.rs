//! The databases and tables of a dump, as they are at the snapshot position.
//!
//! Definitions are not part of a snapshot. They are read before and after it is opened, and again
//! after each chunk.

use std::sync::Arc;

use dm_copy_plan::revision::same_rows;
use dm_ddl::table::Table;
use dm_feed::{Source, read_view};
use dm_model::TableName;
use dm_mysql::schema::{self, TableEntry};
use dm_subtask::{config::ResolvedSubtask, context::UnitContext};
use mysql_async::Conn;
use tracing::info;

use crate::{
    error::Error,
    identity::{self, CreateTimes, TableIdentity},
    options::SnapshotConsistency,
    source, view,
};

/// How often DDL may interfere with opening the snapshot before the subtask backs off.
const TRIES: u32 = 5;

pub(super) struct Snapshot {
    pub(super) view: read_view::ReadView,
    /// Names and CREATE DATABASE statements.
    pub(super) databases: Vec<(String, String)>,
    pub(super) tables: Vec<SourceTable>,
}

pub(super) struct SourceTable {
    pub(super) entry: TableEntry,
    /// Without the ignored columns, as is `table_def`.
    pub(super) create_sql: String,
    pub(super) table_def: Table,
    complete_def: Table,
    identity: TableIdentity,
    create_times: Arc<CreateTimes>,
}

impl Snapshot {
    pub(super) async fn open(
        context: &UnitContext,
        resolved: &ResolvedSubtask,
        n_readers: usize,
        consistency: SnapshotConsistency,
    ) -> Result<Self, Error> {
        let source =
            Source::connect(&resolved.config, &context.cluster_id, context.cell.relay().clone())
                .await?;
        let mut conn = source.rows.connect().await?;

        if source.facts.log_bin {
            read_view::prepared_xa::wait_for_decisions(&mut source.connector.connect().await?)
                .await?;
        }

        let create_times = Arc::new(CreateTimes::new(&source));
        for _ in 0..TRIES {
            let before = read_tables(&mut conn, resolved, &create_times).await?;
            let databases = read_databases(&mut conn, resolved, &before).await?;
            let names: Vec<TableName> =
                before.iter().map(|table| table.entry.name.clone()).collect();
            let view = view::open(&source, &context.cell, n_readers, consistency, &names).await?;

            let tables = read_tables(&mut conn, resolved, &create_times).await?;
            if before.len() == tables.len()
                && before.iter().zip(&tables).all(|(before, after)| before.is_same(after))
                && databases == read_databases(&mut conn, resolved, &tables).await?
            {
                let _closed = conn.disconnect().await;
                return Ok(Self { view, databases, tables });
            }

            info!("DDL ran while the snapshot was opened; opening another");
        }

        Err(Error::ListMoves)
    }
}

impl SourceTable {
    /// Checks that the table is unchanged while `reader` still holds its metadata lock, then
    /// releases the lock.
    pub(super) async fn release(&self, reader: &mut Conn) -> Result<(), Error> {
        let name = &self.entry.name;
        if Box::pin(self.create_times.is_same(reader, name, &self.identity)).await?
            && source::table_def(reader, name)
                .await?
                .is_some_and(|(_, def)| same_rows(&def, &self.complete_def))
        {
            read_view::release(reader).await.map_err(Error::Read)
        } else {
            Err(Error::Altered { table: name.clone() })
        }
    }

    fn is_same(&self, other: &Self) -> bool {
        self.entry.name == other.entry.name
            && self.identity == other.identity
            && same_rows(&self.complete_def, &other.complete_def)
    }
}

async fn read_tables(
    conn: &mut Conn,
    resolved: &ResolvedSubtask,
    create_times: &Arc<CreateTimes>,
) -> Result<Vec<SourceTable>, Error> {
    let mut config = resolved.config.clone();
    let all = dm_subtask::ownership::tool_tables::list(conn, &resolved.rules).await?;
    config.real_tables = config.real_tables_among(&all, &resolved.rules.block_allow);
    config.check_left_out(&all, &resolved.rules.block_allow)?;

    let entries = source::list(conn, &resolved.rules, config.tool_patterns().as_ref()).await?;
    let mut identities = identity::all(conn, &entries).await?;
    let mut tables = Vec::with_capacity(entries.len());
    let names: Vec<&TableName> = entries.iter().map(|entry| &entry.name).collect();
    let ignored = &resolved.rules.ignored_columns;
    ignored.check_list(&names, &[])?;

    let statements = schema::create_tables(conn, &names).await?;
    for (entry, create_sql) in entries.into_iter().zip(statements) {
        let create_sql = create_sql.ok_or(Error::ListMoves)?;
        let complete_def = source::parse(&entry.name, &create_sql)?;
        let create_sql = ignored.create_sql(&entry.name, &create_sql)?.into_owned();
        let table_def = ignored.of(&entry.name).table(&complete_def).into_owned();
        let identity = identities.remove(&entry.name).unwrap_or_default();
        tables.push(SourceTable {
            entry,
            create_sql,
            table_def,
            complete_def,
            identity,
            create_times: Arc::clone(create_times),
        });
    }

    Ok(tables)
}

async fn read_databases(
    conn: &mut Conn,
    resolved: &ResolvedSubtask,
    tables: &[SourceTable],
) -> Result<Vec<(String, String)>, Error> {
    let mut names = source::schemas(conn, &resolved.rules).await?;
    names.extend(tables.iter().map(|table| table.entry.name.schema.clone()));
    names.sort();
    names.dedup();

    let mut databases = Vec::with_capacity(names.len());
    for name in names {
        let create_sql = schema::create_schema(conn, &name).await?.ok_or(Error::ListMoves)?;
        databases.push((name, create_sql));
    }

    Ok(databases)
}
