//! Decides which stream of a subtask applies which table (internals/shard-merge.md, "Streams").
//!
//! A table that must wait is suspended: it leaves the main stream, and later returns through a
//! catch-up stream.
//!
//! The coordinator keeps a copy of the target's meta tables and does no I/O. Its methods return
//! rows, which the caller writes in one fenced transaction and passes to
//! [`Coordinator::committed`]. While streams run, only a suspended table's row may be written here:
//! any other row belongs to the table's stream.

mod catch_up;
mod check;
mod copy;
mod lock;
mod long_ddls;
mod meeting;
mod misfits;
mod missing_columns;
mod origins;
mod planner;
mod refusal;
mod refused_execution;
mod settled_shards;
#[cfg(test)]
mod tests;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use dm_ddl::table::Table;
use dm_fence::{Resume, SequenceNumber, StreamId, TableProgress};
use dm_model::{TableName, UnixMillis};
use dm_schema::StoredTableDef;
use dm_shard::MergedTable;

pub use self::{
    catch_up::{CatchUp, CatchUpPlanner},
    check::{CheckResult, CheckStep, Comparison, SourceAnswer},
    copy::{CopyPlanner, CopyStep},
    lock::{FIRST_EXECUTION_NUMBER, LockChanges, execution_number},
    long_ddls::{DdlWait, LONG_DDL, LongDdlPlanner, MAX_MERGED_DDLS, may_start_merged_ddl},
    misfits::Misfits,
    missing_columns::MissingColumns,
    origins::{FilledCopy, Origin, OriginState, empty_origin},
    planner::{
        Action, Activity, Backlog, Collision, Inspection, Join, MainStream, Planner, Rejoin,
        RejoinCause, TableWait, Vote,
    },
    refusal::{KeyWait, Reaction, RefusalKind, StreamFailure, rejoins_after_exchange},
    settled_shards::{SettledShard, ShardDescriber, pending_copies},
};
use self::{check::Check, copy::Attempts, refusal::Retries};
use crate::{
    apply::batch::Metadata,
    engine::{Config, Input, Reached, Status},
    name_case::Spelling,
    table_stream::{TableState, TableStream},
    tables::{
        catalog::target_of,
        fk_group::{FkGroups, connects, is_unmarked},
        table_list::History,
    },
};

/// The committed assignment of tables to streams, and the in-memory state of their waits and
/// retries.
///
/// For example, `dmctl table suspend` gives a table a row that records its committed transactions.
/// After `table resume`, the row is `Ready` for a catch-up stream. Once that stream reaches the
/// main stream, the table returns and its row is removed.
#[derive(Debug)]
pub struct Coordinator {
    config: Arc<Config>,
    rows: BTreeMap<TableName, TableStream>,
    /// The newest stored definition of each table.
    table_defs: BTreeMap<TableName, StoredTableDef>,
    /// Which tables existed at which sequence number. Shared with catch-up streams.
    history: Arc<History>,
    /// For each target table that several shards feed: the stored state of its shard-DDL lock, with
    /// which the leader decides when a shard's DDL alters that table.
    merged: BTreeMap<TableName, MergedTable>,
    /// Merged tables on which the statements ordered by the shard-DDL lock failed in this run. A
    /// failure from an earlier run is retried.
    refused_targets: BTreeSet<TableName>,
    /// The version of each merged table, as last reported by the leader.
    versions: BTreeMap<TableName, u64>,
    /// Why each table waits, according to the shard-DDL lock.
    waits: BTreeMap<TableName, String>,
    /// Running DDLs, each with its statement and the tables that wait for its end.
    ddl_waits: BTreeMap<SequenceNumber, (String, BTreeSet<TableName>)>,
    /// Restart counts and backoff of shards whose rows the target rejected.
    retries: BTreeMap<TableName, Retries>,
    /// For each table that is to be copied: its failed attempts, and its request to join a merged
    /// table.
    copies: BTreeMap<TableName, Attempts>,
    /// Partially copied tables that get no stream, because a round writes their chunks or they wait
    /// for one.
    between_streams: BTreeSet<TableName>,
    /// Members that get no stream while candidates of their foreign-key group are prepared.
    held_for_join: Vec<TableName>,
    /// Pending comparisons with the source, after a DDL such as adding an AUTO_INCREMENT column
    /// generated values.
    checks: BTreeMap<TableName, Check>,
    /// Counts commits and changes to the state of table copies. Unrelated to the revision of the
    /// Raft log.
    revision: u64,
}

impl Coordinator {
    pub fn new(config: Arc<Config>, stored: Metadata, mut merged: Vec<MergedTable>) -> Self {
        // A table may have been merged before it was declared a reference table.
        merged.retain(|table| config.router.reference_rule(&table.target).is_none());

        let mut coordinator = Self {
            config,
            rows: BTreeMap::new(),
            table_defs: BTreeMap::new(),
            history: Arc::default(),
            versions: merged.iter().map(|it| (it.target.clone(), 0)).collect(),
            merged: merged.into_iter().map(|it| (it.target.clone(), it)).collect(),
            refused_targets: BTreeSet::new(),
            waits: BTreeMap::new(),
            ddl_waits: BTreeMap::new(),
            retries: BTreeMap::new(),
            copies: BTreeMap::new(),
            between_streams: BTreeSet::new(),
            held_for_join: Vec::new(),
            checks: BTreeMap::new(),
            revision: 0,
        };

        coordinator.committed(stored);
        coordinator
    }

    /// Records committed metadata. Rows must arrive in commit order; table definitions may arrive
    /// in any order.
    pub fn committed(&mut self, metadata: Metadata) {
        self.revision += 1;

        // An entry with an empty table name describes a database.
        for entry in metadata.table_defs.into_iter().filter(|entry| !entry.table.table.is_empty()) {
            let table = Spelling::new(&self.config).of_table(&entry.table);
            Arc::make_mut(&mut self.history).note(
                table.clone(),
                entry.from_sequence_number,
                entry.existence,
            );

            if entry.needs_check {
                self.add_checks([(entry.table.clone(), entry.from_sequence_number)]);
            }

            if self
                .table_defs
                .get(&table)
                .is_none_or(|known| entry.from_sequence_number >= known.from_sequence_number)
            {
                self.table_defs.insert(table, entry);
            }
        }

        for row in metadata.suspended {
            self.waits.remove(&row.table);
            if !row.is_detached() || row.is_candidate() {
                self.retries.remove(&row.table);
            }
            if !row.is_to_copy() {
                self.copies.remove(&row.table);
            }
            self.rows.insert(row.table.clone(), row);
        }
    }

    /// A counter that increases with every commit.
    pub fn revision(&self) -> u64 {
        self.revision
    }

    pub fn rows(&self) -> impl Iterator<Item = &TableStream> {
        self.rows.values()
    }

    pub fn row(&self, table: &TableName) -> Option<&TableStream> {
        self.rows.get(table)
    }

    /// `None` while the table is suspended.
    pub fn stream_of(&self, table: &TableName) -> Option<StreamId> {
        self.rows.get(table).map_or(Some(StreamId::MAIN), TableStream::stream)
    }

    /// The rows that name this stream.
    pub fn tables_of(&self, stream: StreamId) -> impl Iterator<Item = &TableStream> {
        self.rows().filter(move |row| row.stream() == Some(stream))
    }

    /// The input for a catch-up stream that waits for the main stream. All commits up to `reached`
    /// must already have been passed to `committed`.
    pub fn main_watermark(&self, reached: Reached) -> Input {
        Input::MainWatermark {
            reached,
            tables: self.rows().cloned().collect(),
            history: Arc::clone(&self.history),
        }
    }

    /// Tells a catch-up stream which tables lag, each with its next transaction. Only sharded tasks
    /// with foreign keys need it.
    pub fn behind(&self, main: &Status) -> Option<Input> {
        let tables =
            self.rows().filter_map(|row| Some((row.table.clone(), row.next_transaction()?)));
        (self.config.merges.is_sharded && main.has_foreign_keys)
            .then(|| Input::Behind(tables.collect()))
    }

    /// `None` when the table is not replicated.
    pub fn target_of(&self, table: &TableName) -> Option<TableName> {
        target_of(&self.config, table)
    }

    /// The tables whose newest stored entry has a definition.
    fn existing(&self) -> impl Iterator<Item = (&TableName, &Table)> {
        self.table_defs.iter().filter_map(|(table, row)| Some((table, row.table_def.as_deref()?)))
    }

    /// These tables and all that foreign keys keep in one stream with them.
    pub fn fk_group(&self, tables: &[TableName]) -> BTreeSet<TableName> {
        self.fk_groups().of(tables)
    }

    fn fk_groups(&self) -> FkGroups {
        self.fk_groups_with(|_| true)
    }

    /// Foreign keys tie tables together if the target checks them (`parent_keys`) or DM replays
    /// their cascades. `ties_unmarked`: whether this parent's cascades into unmarked shards count.
    fn fk_groups_with(&self, ties_unmarked: impl Fn(&TableName) -> bool) -> FkGroups {
        let config = &self.config;
        let merged = self.merged_targets();

        FkGroups::by_keys(config, self.existing(), |child, key| {
            connects(config, child, key)
                && !self.is_candidate(child)
                && !self.is_candidate(&Spelling::new(config).of_table(&key.parent(child)))
                && (config.parent_keys
                    || !is_unmarked(config, child, &merged)
                    || ties_unmarked(&key.parent(child)))
        })
    }

    /// The rows that suspend these tables and their foreign-key groups in the state `Ready`. Tables
    /// that are already suspended keep their rows. `closed` holds the final progress of their
    /// streams, which must not commit any more.
    pub fn suspended(
        &self,
        tables: &[TableName],
        closed: &BTreeMap<StreamId, Resume>,
        now: UnixMillis,
    ) -> Vec<TableStream> {
        let fk_groups = self.fk_groups();
        let suspend = |table: TableName| {
            let old = self.rows.get(&table);
            let Some(stream) = self.stream_of(&table) else { return old.cloned() };

            // The table has what its stream committed, plus what earlier streams committed for it.
            let mut progress = TableProgress::of_stream(closed.get(&stream)?);
            if let Some(old) = old {
                progress = progress.union(&old.progress);
            }

            let since = old.filter(|old| old.is_detached()).map_or(now, |old| old.reason.since);
            let mut row = TableStream::new(table, progress, TableState::Ready, since);
            row.reason.partners = fk_groups.neighbours(&row.table).to_vec();
            Some(row)
        };

        fk_groups.of(tables).into_iter().filter_map(suspend).collect()
    }

    /// Pairs each row with its partners: the tables that must resume in the same stream, or that it
    /// waits for. Nothing waits for a candidate.
    fn partners(&self) -> impl Iterator<Item = (&TableStream, &TableName)> {
        self.rows()
            .flat_map(|row| row.reason.partners.iter().map(move |partner| (row, partner)))
            .filter(|(row, partner)| !row.is_candidate() && !self.is_candidate(partner))
    }

    fn is_detached(&self, table: &TableName) -> bool {
        self.rows.get(table).is_some_and(TableStream::is_detached)
    }

    /// Forgets the rows of tables that are back in the main stream, once that stream has committed
    /// everything that they record. Returns whether any were removed.
    pub fn forget_returned(&mut self, main_watermark: SequenceNumber) -> bool {
        let n_before = self.rows.len();
        self.rows.retain(|_, row| row.is_detached() || row.progress.last() > main_watermark);

        // With no table behind, no stream will ask again which tables existed before the watermark.
        if self.rows.is_empty() && self.history.has_old_entries() {
            Arc::make_mut(&mut self.history).forget_up_to(main_watermark);
        }

        self.rows.len() < n_before
    }

    /// The row to write for `dmctl table resume`, which also resets the table's retries. `None` if
    /// the table is not suspended.
    pub fn resumed(&mut self, table: &TableName) -> Option<TableStream> {
        self.retries.remove(table);
        if let Some(target) = self.target_of(table) {
            self.refused_targets.remove(&target);
        }

        let mut row = self.rows.get(table).filter(|row| row.stream().is_none())?.clone();
        row.reason.is_paused = false;
        if matches!(row.reason.state, TableState::Refused(_)) {
            row.reason.state = TableState::Ready;
        }

        Some(row)
    }
}
