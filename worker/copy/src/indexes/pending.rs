//! The target tables whose secondary indexes are deferred, and the fenced statements that drop and
//! build them.
//!
//! Every step starts from the table's current definition, so it can be repeated after a crash at
//! any point. An ALTER that an earlier owner sent keeps running, and is waited for.
//!
//! A table is recorded in `dm_deferred_index` before its indexes are dropped, and the row is
//! deleted after they are built. The row belongs to the target table, not to the task. So a subtask
//! claims the rows of the tables that it copies, even if another task has written them.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use dm_copy_plan::secondary_indexes::{AddIndexes, SecondaryIndexes};
use dm_ddl::table::Table;
use dm_fence::{DdlEffect, Intent, IntentState};
use dm_insight::explain::IndexBuild;
use dm_model::{BinlogPosition, TableName};
use dm_mysql::{Purpose, Reader, schema};
use dm_store::fence::{
    DdlPiece, DdlSettings, FenceTarget, RunningDdl, TakeoverReport, activity::Activity,
    deferred_index, deferred_index::INTENT_NUMBER,
};
use dm_subtask::{
    end::EarlyEnd,
    fail_point,
    ownership::Ownership,
    status::{IndexesView, StatusCell, UnitView},
    target::writer::{WriteRefusal, Writer},
};
use parking_lot::Mutex;
use tokio_util::sync::CancellationToken;
use tracing::{info, warn};

use crate::error::Error;

/// MySQL's default of 1 MiB, shared by all threads and indexes of an ALTER, costs several merge
/// passes. 8 MiB saved a seventh of the target's CPU time, and 64 MiB saved less. See the MySQL
/// manual, "Online DDL Memory Management".
const SORT_BUFFER: (&str, &str) =
    ("innodb_ddl_buffer_size", "GREATEST(@@innodb_ddl_buffer_size, 8 << 20)");
/// Makes the server refuse to drop an index that another table's foreign key refers to.
const CHECK_FOREIGN_KEYS: (&str, &str) = ("foreign_key_checks", "1");

const ONLINE_LOG_TOO_BIG: u16 = 1799;

/// Mirrors `dm_deferred_index`, and publishes the progress of the builds in the subtask's status.
#[derive(Debug)]
pub struct PendingIndexes {
    /// Cancelled when all rows are copied.
    pub(super) all_rows: CancellationToken,
    failure: Mutex<Option<EarlyEnd>>,
    target: Arc<FenceTarget>,
    cell: StatusCell,
    tables: Mutex<BTreeMap<TableName, PendingTable>>,
}

#[derive(Debug, Clone)]
struct PendingTable {
    /// The indexes that the table had before any was dropped.
    complete: SecondaryIndexes,
    /// The number of this table's DDL intent.
    piece: u32,
    /// An earlier owner's ALTER, which may still be running.
    sent: Option<Intent>,
    state: BuildState,
    /// The source tables whose rows the build waits for. If there are none, any builder starts it
    /// at once.
    shards: Vec<TableName>,
    /// Replication has written more during a build than `innodb_online_alter_log_max_size` allows.
    has_overflowed: bool,
}

impl PendingTable {
    /// Whether this subtask has yet to finish the build.
    fn is_open(&self) -> bool {
        matches!(self.state, BuildState::Waiting | BuildState::Building(_))
    }

    /// Whether it must be built without concurrent writes.
    fn is_exclusive(&self) -> bool {
        self.is_open() && (self.has_overflowed || !self.complete.has_row_key())
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
enum BuildState {
    /// Deferred by another task.
    Unclaimed,
    Waiting,
    Building(IndexBuild),
    Built,
}

impl PendingIndexes {
    pub(crate) fn new(ownership: &Ownership) -> Self {
        Self {
            target: Arc::clone(&ownership.target),
            cell: ownership.context.cell.clone(),
            tables: Mutex::default(),
            all_rows: CancellationToken::new(),
            failure: Mutex::default(),
        }
    }

    /// The target tables that lack indexes.
    pub fn tables(&self) -> BTreeSet<TableName> {
        self.tables
            .lock()
            .iter()
            .filter(|(_, it)| it.is_open())
            .map(|(table, _)| table.clone())
            .collect()
    }

    /// Builds a table's indexes without waiting for its remaining rows. Returns whether it has
    /// them.
    pub fn build_now(&self, table: &TableName) -> bool {
        self.tables.lock().get_mut(table).is_none_or(|pending| {
            pending.shards.clear();
            !pending.is_open()
        })
    }

    /// Lets all builders work, because all rows are copied.
    pub fn build_all(&self) {
        self.all_rows.cancel();
    }

    /// # Errors
    /// A build has failed.
    pub fn are_built(&self) -> Result<bool, EarlyEnd> {
        self.failure
            .lock()
            .take()
            .map_or_else(|| Ok(!self.tables.lock().values().any(PendingTable::is_open)), Err)
    }

    pub(super) fn fail(&self, end: EarlyEnd) {
        self.failure.lock().get_or_insert(end);
    }

    /// Whether a table that is due must be built without concurrent writes.
    pub(super) fn has_exclusive(&self, is_loaded: impl Fn(&TableName) -> bool) -> bool {
        self.tables.lock().values().any(|it| it.is_exclusive() && it.shards.iter().all(&is_loaded))
    }

    /// Reads what earlier owners have left. `intents` are those that the takeover found.
    pub(crate) async fn load(
        &self,
        conn: &mut impl Reader,
        takeover: &TakeoverReport,
    ) -> Result<(), Error> {
        if takeover.facts.is_tidb {
            return Ok(());
        }

        // An intent without a row is cancelled and removed like a table that lacks no index.
        for intent in takeover.taken.intents.iter().filter(|it| it.transaction == INTENT_NUMBER) {
            self.update(&intent.target, |pending| {
                (pending.piece, pending.state) = (intent.piece, BuildState::Waiting);
                pending.sent = (intent.state == IntentState::Sent).then(|| intent.clone());
            });
        }

        for row in deferred_index::load(conn, &self.target).await? {
            let complete = parse(&row.table, &row.create_sql)?;
            self.update(&row.table, |it| it.complete = complete);
            if row.is_own {
                self.claim(&row.table, &[]);
            }
        }

        Ok(())
    }

    /// Makes this subtask responsible for the table's deferred indexes, and returns whether it has
    /// any.
    pub(super) fn claim(&self, table: &TableName, shards: &[TableName]) -> bool {
        let is_pending =
            self.tables.lock().get(table).is_some_and(|it| it.state != BuildState::Built);
        if is_pending {
            self.update(table, |pending| {
                pending.shards = shards.to_vec();
                if pending.state == BuildState::Unclaimed {
                    pending.state = BuildState::Waiting;
                }
            });
        }

        is_pending
    }

    /// Adds the deferred indexes to the current definition of a target table.
    pub(crate) fn complete(&self, table: &TableName, mut table_def: Table) -> Table {
        if let Some(pending) = self.tables.lock().get(table) {
            pending.complete.complete(&mut table_def);
        }
        table_def
    }

    /// Drops the deferrable indexes of a table that the copy has just created. If the target
    /// refuses, they stay.
    pub(super) async fn defer(
        &self,
        table: &TableName,
        shards: Vec<TableName>,
        writer: &mut Writer,
    ) -> Result<(), EarlyEnd> {
        let Some(create_sql) = self.show_create(table).await? else { return Ok(()) };
        let complete = parse(table, &create_sql)?;
        let Some(sql) = complete.drop_sql(table) else { return Ok(()) };

        let record = deferred_index::put(&self.target, table, &create_sql);
        writer.write(&[record]).await.map_err(WriteRefusal::into_early_end)?;
        self.update(table, |pending| {
            (pending.shards, pending.complete, pending.state) =
                (shards, complete, BuildState::Waiting)
        });
        fail_point::pass("indexes-recorded");

        match writer.ddl_piece(&self.piece(table, sql, CHECK_FOREIGN_KEYS), None, &|_| {}).await {
            Ok(()) => info!(%table, "secondary indexes deferred until the rows are copied"),
            Err(WriteRefusal::Data { number, .. }) => {
                warn!(%table, number, "the table is loaded with its indexes")
            }
            Err(WriteRefusal::EarlyEnd(end)) => return Err(end),
        }

        Ok(())
    }

    /// Reserves a waiting table whose source tables are all loaded, for [`build`](Self::build).
    /// Unless `takes_any`, only one for which replication waits.
    pub(super) fn take(
        &self,
        takes_any: bool,
        is_loaded: impl Fn(&TableName) -> bool,
    ) -> Option<TableName> {
        let mut tables = self.tables.lock();
        let is_due = |pending: &PendingTable| {
            (takes_any || pending.shards.is_empty() || pending.is_exclusive())
                && pending.shards.iter().all(&is_loaded)
        };
        let (table, pending) =
            tables.iter_mut().find(|(_, it)| it.state == BuildState::Waiting && is_due(it))?;
        pending.state = BuildState::Building(IndexBuild::default());

        Some(table.clone())
    }

    /// Adds the indexes that the table lacks, if it exists, and then deletes its row.
    pub(super) async fn build(
        &self,
        table: &TableName,
        writer: &mut Writer,
    ) -> Result<(), EarlyEnd> {
        let PendingTable { complete, piece, sent, .. } = self.update(table, |it| it.clone());
        if let Some(sent) = &sent {
            match self.missing(table, &complete).await? {
                Some(add) => drop(self.add(table, add, Some(sent), writer).await?),
                None => writer.end_ddl(sent).await.map_err(WriteRefusal::into_early_end)?,
            }
        }

        // Build what is still missing, because the earlier owner's statement may have been the one
        // that drops the indexes. The loop repeats only if the log of the online ALTER has
        // overflowed.
        while let Some(add) = self.missing(table, &complete).await?
            && !self.add(table, add, None, writer).await?
        {}

        fail_point::pass("indexes-built");
        writer
            .write(&deferred_index::remove(&self.target, table, piece))
            .await
            .map_err(WriteRefusal::into_early_end)?;
        self.update(table, |it| (it.sent, it.state) = (None, BuildState::Built));

        Ok(())
    }

    /// Returns false if the statement has to be repeated while replication waits.
    async fn add(
        &self,
        table: &TableName,
        add: AddIndexes,
        sent: Option<&Intent>,
        writer: &mut Writer,
    ) -> Result<bool, EarlyEnd> {
        let AddIndexes { sql, names } = add;
        info!(%table, indexes = names.join(", "), "building secondary indexes");

        let show = |ddl| {
            self.update(table, |pending| {
                pending.state = BuildState::Building(progress(&names, ddl))
            })
        };
        match writer.ddl_piece(&self.piece(table, sql, SORT_BUFFER), sent, &show).await {
            Ok(()) => Ok(true),
            Err(WriteRefusal::Data { number: ONLINE_LOG_TOO_BIG, .. })
                if !self.update(table, |it| it.has_overflowed) =>
            {
                warn!(
                    %table,
                    "innodb_online_alter_log_max_size is too small: replication waits for \
                     the next build"
                );
                self.update(table, |it| it.has_overflowed = true);
                Ok(false)
            }
            Err(WriteRefusal::Data { number, message }) => {
                Err(Error::IndexBuild { target: table.clone(), number, message }.into())
            }
            Err(WriteRefusal::EarlyEnd(end)) => Err(end),
        }
    }

    async fn missing(
        &self,
        table: &TableName,
        complete: &SecondaryIndexes,
    ) -> Result<Option<AddIndexes>, Error> {
        let Some(now) = self.show_create(table).await? else { return Ok(None) };
        Ok(complete.add_to(table, &parse(table, &now)?))
    }

    /// Opens its own connection, because hours may pass between two calls.
    async fn show_create(&self, table: &TableName) -> Result<Option<String>, Error> {
        let mut conn = self.target.connector().for_purpose(Purpose::Check).connect().await?;
        let create_sql = schema::create_table(&mut conn, table).await?;
        let _closed = conn.disconnect().await;
        Ok(create_sql)
    }

    /// A server that does not know the session `variable` runs the statement without it.
    fn piece(
        &self,
        table: &TableName,
        statement: String,
        (variable, value): (&str, &str),
    ) -> DdlPiece {
        DdlPiece {
            transaction: INTENT_NUMBER,
            piece: self.update(table, |it| it.piece),
            statement,
            target: table.clone(),
            effect: DdlEffect::TableDef,
            position: BinlogPosition::default(),
            gtid: None,
            settings: DdlSettings {
                variables: vec![(variable.to_owned(), value.to_owned())],
                ..DdlSettings::default()
            },
            ignorable: &[],
        }
    }

    /// Changes a table's entry, which is created if necessary, and publishes the result.
    fn update<T>(&self, table: &TableName, change: impl FnOnce(&mut PendingTable) -> T) -> T {
        let mut tables = self.tables.lock();
        let piece = tables.values().map(|it| it.piece + 1).max().unwrap_or(0);
        let new = PendingTable {
            complete: SecondaryIndexes::default(),
            piece,
            sent: None,
            state: BuildState::Unclaimed,
            shards: Vec::new(),
            has_overflowed: false,
        };

        let result = change(tables.entry(table.clone()).or_insert(new));
        let mut indexes = IndexesView::default();

        for (table, pending) in tables.iter() {
            match &pending.state {
                BuildState::Unclaimed => continue,
                BuildState::Waiting => {}
                BuildState::Building(build) => indexes.running.push((table.clone(), build.clone())),
                BuildState::Built => indexes.finished_tables += 1,
            }
            indexes.total_tables += 1;
        }

        self.cell.update(|view| {
            if let UnitView::Load(load) = &mut view.unit_view {
                load.indexes = indexes;
            }
        });

        result
    }
}

fn parse(table: &TableName, create_sql: &str) -> Result<SecondaryIndexes, Error> {
    SecondaryIndexes::parse(create_sql)
        .map_err(|source| Error::TableDef { table: table.clone(), source })
}

fn progress(names: &[String], ddl: RunningDdl) -> IndexBuild {
    let mut build =
        IndexBuild { indexes: names.to_vec(), elapsed: ddl.age, ..IndexBuild::default() };
    if let Activity::Statement { state, percent, older } = ddl.activity {
        (build.state, build.percent) = (state, percent);
        build.blockers = older
            .iter()
            .map(|it| format!("connection {} ({})", it.connection, it.account))
            .collect();
    }

    build
}
