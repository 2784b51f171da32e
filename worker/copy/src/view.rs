//! Opens the read view of a round, and determines the table definitions at its position.
//!
//! Definitions are not part of a snapshot. They are read before and after it is opened, and count
//! only if both agree and the binlog has no DDL of the table in between.

use std::collections::{BTreeMap, BTreeSet};

use dm_copy_plan::{position::SnapshotPosition, revision::same_rows};
use dm_ddl::table::Table;
use dm_feed::{
    Source,
    ddl_watch::DdlWatch,
    read_view::{self, ReadView},
};
use dm_model::TableName;
use dm_mysql::schema;
use dm_subtask::{end::EarlyEnd, ownership::Ownership, status::StatusCell};
use futures::future::BoxFuture;
use mysql_async::{Conn, prelude::Queryable};
use tokio::time::Instant;
use tracing::info;

use crate::{
    Round, RoundKind, error::Error, identity, options::SnapshotConsistency,
    planned_table::RoutedTable, source, target,
};

/// How often DDL may interfere with opening the first view.
const LIST_TRIES: u32 = 5;

/// Connections that see the source at one binlog position.
#[derive(Debug)]
pub struct View {
    pub position: SnapshotPosition,
    pub(crate) readers: Vec<Conn>,
    /// Searches the binlog after `position` for DDL. `None` if the copy reads no binlog.
    pub(crate) ddl_watch: Option<DdlWatch>,
    pub(crate) opened_at: Instant,
    /// All replicated tables.
    pub(crate) tables: BTreeMap<TableName, RoutedTable>,
    /// The CREATE TABLE statement and the definition of each requested table that no DDL has
    /// changed meanwhile.
    pub(crate) table_defs: BTreeMap<TableName, (String, Table)>,
}

impl View {
    /// `None` if the table does not exist, or if its definition at the position cannot be
    /// determined.
    pub fn table_def(&self, table: &TableName) -> Option<&Table> {
        self.table_defs.get(table).map(|(_, table_def)| table_def)
    }

    /// Ends the source's transactions. Only position and definitions remain.
    pub fn close(&mut self) {
        self.readers.clear();
        self.ddl_watch = None;
    }

    /// Returns the definition of `target`, which is created from the source's `table` if it is
    /// missing.
    ///
    /// # Errors
    /// The table cannot be translated or created.
    pub fn ensure_target<'a>(
        &'a self,
        ownership: &'a Ownership,
        table: &'a TableName,
        target: &'a TableName,
    ) -> BoxFuture<'a, Result<Table, EarlyEnd>> {
        Box::pin(async move {
            let (create_sql, _) = self
                .table_defs
                .get(table)
                .ok_or_else(|| Error::Altered { table: table.clone() })?;
            let wanted = target::Wanted { table, create_sql: create_sql.clone(), target };
            Ok(Box::pin(target::ensure_table(wanted, ownership)).await?)
        })
    }
}

/// The replicated tables, and the CREATE TABLE statements of some.
struct Listing {
    tables: BTreeMap<TableName, RoutedTable>,
    statements: BTreeMap<TableName, String>,
}

impl Round<'_> {
    /// Opens a view with the definitions of `tables`. For `None`, it has those of all tables.
    /// Cancel safe.
    ///
    /// # Errors
    /// The source cannot be read or locked, or DDL keeps interfering.
    pub fn open_view<'a>(
        &'a self,
        tables: Option<&'a BTreeSet<TableName>>,
    ) -> BoxFuture<'a, Result<View, Error>> {
        Box::pin(async move {
            let Ownership { source, context, config, .. } = self.ownership;

            // Replication finds the PREPARE of a later XA transaction, but that of an older one may
            // be purged.
            if self.kind == RoundKind::First && config.mode.has_sync() {
                read_view::prepared_xa::wait_for_decisions(&mut source.connector.connect().await?)
                    .await?;
            }

            for _ in 0..LIST_TRIES {
                let before = self.listing(tables).await?;
                let names: Vec<_> = before.statements.keys().cloned().collect();
                let ReadView { readers, server, location } = open(
                    source,
                    &context.cell,
                    self.options.n_readers,
                    self.options.consistency,
                    &names,
                )
                .await?;
                if config.mode.has_sync() && location.is_empty() {
                    return Err(Error::NoBinlog);
                }

                let has_binlog = self.follows_binlog || self.kind == RoundKind::Repair;
                let ddl_watch =
                    has_binlog.then(|| DdlWatch::start(source, &server, location.position.clone()));
                let opened_at = Instant::now();
                let after = self.listing(tables).await?;
                let mut table_defs = BTreeMap::new();

                for (name, sql) in after.statements {
                    let table_def = source::parse(&name, &sql)?;
                    let Some(earlier) = before.statements.get(&name) else {
                        continue;
                    };

                    // The texts also differ by the AUTO_INCREMENT counter.
                    let is_same =
                        *earlier == sql || same_rows(&source::parse(&name, earlier)?, &table_def);
                    if is_same && before.tables[&name].identity == after.tables[&name].identity {
                        table_defs.insert(name, (sql, table_def));
                    }
                }

                if let Some(watch) = &ddl_watch {
                    let logged = watch.catch_up().await.map_err(Error::DdlWatch)?;
                    table_defs.retain(|name, _| !logged.may_have_changed(name));
                }

                // A view for all tables must have every definition, because the first plan is made
                // from it. Otherwise a changed table is left to the next round.
                let has_all_tables = before.tables.len() == table_defs.len()
                    && after.tables.len() == table_defs.len();
                if tables.is_some() || has_all_tables {
                    let position = SnapshotPosition { server, location };
                    return Ok(View {
                        position,
                        readers,
                        ddl_watch,
                        opened_at,
                        tables: after.tables,
                        table_defs,
                    });
                }

                info!("tables came, went or changed while the view was opened; opening another");
            }

            Err(Error::ListMoves)
        })
    }

    /// Reads from the server that has the view, on a new connection because the wait for a lock may
    /// be long.
    async fn listing(&self, wanted: Option<&BTreeSet<TableName>>) -> Result<Listing, Error> {
        let mut conn = self.ownership.source.rows.connect().await?;
        let tables = self.list(&mut conn).await?;
        let names: Vec<_> = tables
            .keys()
            .filter(|name| wanted.is_none_or(|wanted| wanted.contains(name)))
            .collect();
        let statements = schema::create_tables(&mut conn, &names).await?.into_iter().zip(names);
        let statements = statements.filter_map(|(sql, name)| Some((name.clone(), sql?))).collect();
        let _closed = conn.disconnect().await;

        Ok(Listing { tables, statements })
    }

    /// The replicated tables of the source, with their targets and current size estimates.
    pub(crate) async fn list(
        &self,
        conn: &mut Conn,
    ) -> Result<BTreeMap<TableName, RoutedTable>, Error> {
        let Ownership { rules, online_ddl, source, .. } = self.ownership;
        match conn.query_drop("SET SESSION information_schema_stats_expiry = 0").await {
            // Only MySQL caches estimates (MySQL manual, "The INFORMATION_SCHEMA TABLES Table").
            Ok(()) | Err(mysql_async::Error::Server(_)) => {}
            Err(error) => return Err(Error::Read(error)),
        }

        let entries = source::list(conn, rules, online_ddl.as_ref()).await?;

        // `task-mode: full` may have to continue without the binlog, even if it has begun with it.
        let may_lack_binlog =
            self.kind == RoundKind::First && !self.ownership.config.mode.has_sync();
        let identities =
            if may_lack_binlog { identity::all(conn, &entries).await? } else { BTreeMap::new() };
        let tables = self.route(entries, identities)?;

        // Replication looks chunks up by the names in row events.
        let names = dm_model::NameRule::of(&source.facts);
        Ok(tables.into_iter().map(|(name, routed)| (names.fold_table(&name), routed)).collect())
    }
}

/// As [`read_view::open`], and shows in the status what the view waits for.
pub(crate) async fn open(
    source: &Source,
    cell: &StatusCell,
    n: usize,
    consistency: SnapshotConsistency,
    tables: &[TableName],
) -> Result<ReadView, Error> {
    let show = |blocked_on: Option<read_view::Wait>| match blocked_on {
        Some(wait) => cell.announce(|view| view.copy_blocked_on = Some(wait)),
        None => cell.update(|view| view.copy_blocked_on = None),
    };
    Ok(read_view::open(source, n, consistency, tables, &show).await?)
}
