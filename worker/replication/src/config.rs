//! What an engine is created from: the subtask's rules, already compiled and validated (`Config`),
//! and the state that the worker read from the target when it took the subtask over (`Start`).

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use dm_copy_plan::{coverage::Unfinished, position::SnapshotPosition};
use dm_ddl::{Timestamps, table::SourceCharsets};
use dm_fence::{ProgressRow, Resume, SequenceNumber, Slicing, StreamId};
use dm_model::{Flavor, GtidSet, SourceId, TableName};
use dm_original_checkpoint::replay::Replay;
use dm_projection::IgnoredColumns;
use dm_row::{expression_filter::ExpressionFilters, literal::Dialect, sqlgen::WriteMode};
use dm_rules::{
    block_allow::BlockAllowList, event_filter::EventFilter, online_ddl::OnlineDdl, route::Router,
};
use dm_schema::{StoredTableDef, history, views::Views};
use dm_translate::Translator;

use crate::{
    apply::safe_mode::SafeModeReason,
    merges::Merges,
    source::{binlog_operator::Operator, newer_rows::NewerTables, xa::Xid},
    table_stream::TableStream,
};

/// The rules of a subtask.
#[derive(Debug, Clone)]
pub struct Config {
    pub source: SourceId,
    pub flavor: Flavor,
    /// The source's version as in version comments (`80036`, `101118`); `None` when unknown.
    pub source_version: Option<u32>,
    /// The source's `explicit_defaults_for_timestamp` behaviour, for statements whose binlog event
    /// does not record it.
    pub timestamps: Timestamps,
    /// The source's global `default_storage_engine`. `None`: it has no engine that ignores foreign
    /// keys.
    pub default_engine: Option<String>,
    pub charsets: SourceCharsets,
    pub views: Views,
    /// The source distinguishes `T` and `t` (`lower_case_table_names` is 0).
    pub case_sensitive: bool,
    /// When two names are the same in the target.
    pub target_names: dm_model::NameRule,
    pub block_allow: BlockAllowList,
    pub router: Router,
    pub event_filter: EventFilter,
    pub expression_filters: ExpressionFilters,
    pub ignored_columns: IgnoredColumns,
    /// The task's `where` leaves rows out of every copy.
    pub has_condition: bool,
    /// The task's settings allow an automatic table copy in place of a DDL.
    pub allows_auto_copy: bool,
    /// The target's dialect.
    pub dialect: Dialect,
    /// Translates DDL for the target.
    pub translator: Arc<Translator>,
    /// The target is a former primary, and may have the only copy of a late write. Only an operator
    /// may have its rows overwritten by a repair.
    pub is_reverse: bool,
    /// The target checks foreign keys.
    pub parent_keys: bool,
    /// DM replays foreign-key cascades itself, because the source does not log them and the target
    /// does not execute them.
    pub cascades: bool,
    /// How rows are written outside safe mode.
    pub mode: WriteMode,
    pub safe_mode: Vec<SafeModeReason>,
    /// Changes that the original DM may have written before the task was moved to this cluster.
    pub replay: Option<Replay>,
    /// The row count at which large transactions are cut into separately numbered slices. Must
    /// equal the value in the progress rows (`Resume::slicing`); otherwise the driver changes them
    /// first.
    pub slicing: Slicing,
    pub limits: Limits,
    /// `None`: `online-ddl: false`, and ghost tables are treated like any other.
    pub online_ddl: Option<OnlineDdl>,
    /// Which target tables are fed by several source tables.
    pub merges: Merges,
    /// The tables whose copied rows may be ahead of the stream, as of its start.
    pub newer_tables: NewerTables,
    /// The stored `binlog skip`, `replace` and `inject` commands.
    pub operators: Vec<Operator>,
}

impl Config {
    /// What the schema history needs to know about the task.
    pub fn history_settings(&self) -> history::Settings<'_> {
        history::Settings {
            flavor: self.flavor,
            servers: &self.translator.servers,
            collations: &self.charsets.collations,
            // A shard's DROP, or a filtered one, may not have been executed in the target.
            may_keep_dropped: self.merges.is_sharded || !self.event_filter.is_empty(),
        }
    }

    /// Whether a rule may leave out rows of the table, or changes of them.
    pub(crate) fn filters_rows_of(&self, table: &TableName) -> bool {
        let rules = dm_rules::row_omission::RowRules {
            table,
            event_filter: &self.event_filter,
            has_expression_filter: self.expression_filters_of(table).next().is_some(),
            has_copy_condition: self.has_condition,
        };
        rules.omission().is_some()
    }

    pub(crate) fn expression_filters_of(
        &self,
        table: &TableName,
    ) -> impl Iterator<Item = &dm_expression::Filter> {
        self.expression_filters
            .filters
            .iter()
            .filter(move |filter| filter.is_about(table, self.case_sensitive))
    }
}

/// Limits on batch size, memory and concurrency, and the intervals of progress updates.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Limits {
    /// `batch`: about this many rows share a target transaction.
    pub batch_rows: usize,
    /// A batch is also full when its rendered rows have this many bytes.
    pub batch_bytes: usize,
    /// `worker-count`: the maximum number of appliers.
    pub n_appliers: u16,
    /// The maximum of rendered rows that may wait or be in flight; then reading the stream pauses.
    /// The transaction that is being read may exceed it when nothing else is in flight. An applier
    /// holds its rows a second time, as statements.
    pub memory_bytes: usize,
    /// A source transaction is also cut after this many bytes of row images
    /// ([`Limits::SLICE_BYTES`] except in tests).
    pub slice_bytes: u64,
    /// A progress row is updated when it has been behind for this long.
    pub idle_progress_ms: i64,
    /// The minimum time between two `Report`s.
    pub report_ms: i64,
}

impl Limits {
    /// Determines, together with [`Slicing`], how a stream is numbered, so it can only change while
    /// all committed-above sets are empty. A transaction up to this size reaches the target as a
    /// whole. It also limits the memory that one transaction needs in the worker and in the target.
    /// By default, TiDB before 6.5 accepts 100 MiB in a transaction, and later versions count it
    /// towards `tidb_mem_quota_query` (1 GiB). See `txn-total-size-limit` in the TiDB manual, "TiDB
    /// Configuration File".
    pub const SLICE_BYTES: u64 = 32 << 20;
}

impl Default for Limits {
    fn default() -> Self {
        Self {
            batch_rows: 100,
            batch_bytes: 8 << 20,
            n_appliers: 16,
            memory_bytes: 48 << 20,
            slice_bytes: Self::SLICE_BYTES,
            idle_progress_ms: 5_000,
            report_ms: 1_000,
        }
    }
}

/// The state that takeover found, from which a run starts.
#[derive(Debug)]
pub struct Start {
    /// With the location filled in: for a fresh subtask its start (task `meta`, or the copy's first
    /// read view).
    pub resume: Resume,
    /// All progress rows, for the GTIDs that go with their committed-above sets.
    pub rows: Vec<ProgressRow>,
    /// All of `dm_table_structure`, in any order.
    pub table_defs: Vec<StoredTableDef>,
    /// The tables whose copy is not finished. Only changes of their covered rows are applied.
    pub unfinished: Unfinished,
    /// The source's tables that have foreign keys now.
    pub children: Vec<TableName>,
    /// XA transactions that were prepared and are not decided yet, with their events.
    pub prepared: Vec<(Xid, Vec<u8>)>,
    pub role: StreamRole,
}

impl Start {
    /// GTIDs that may be after the location, and that the source must have: those of committed
    /// transactions, and those of the snapshots that the stream has to find.
    pub fn gtids_ahead(&self) -> Vec<GtidSet> {
        let snapshots = self.role.before_copy.iter().map(|it| &it.snapshot);
        let positions =
            snapshots.filter_map(|it| it.location.gtid.as_ref().map(GtidSet::to_position));
        self.resume.committed_above_gtid.iter().cloned().chain(positions).collect()
    }
}

/// Which tables an engine applies. By default it is the main stream, and has all.
#[derive(Debug, Clone, Default)]
pub struct StreamRole {
    pub stream: StreamId,
    /// All of `dm_table_stream`.
    pub tables: Vec<TableStream>,
    /// The candidates that have had no row since their CREATE TABLE, as earlier streams reported.
    pub empty_candidates: BTreeSet<TableName>,
    /// Everything that can be read goes into one batch, so that an insert and the later delete of
    /// its row cancel out.
    pub combines: bool,
    pub before_copy: Option<BeforeCopy>,
    /// Transactions with a statement that an earlier stream has sent, and that the target may still
    /// execute.
    pub sent_ddls: BTreeSet<SequenceNumber>,
    /// The DDLs of which an earlier stream has sent or finished a statement, with their GTIDs.
    pub begun_ddls: BTreeMap<SequenceNumber, Option<String>>,
    /// The tables to compare with the source, because a DDL has generated values for their rows.
    pub to_check: crate::table_check::TablesToCheck,
    /// Target tables that still lack deferred indexes. A DDL that names one waits until the stream
    /// is restarted.
    pub deferred_indexes: BTreeSet<TableName>,
    /// The initial [`Input::StopAt`](crate::engine::Input::StopAt).
    pub stop_at: Option<SnapshotPosition>,
}

/// The bounds of a stream that replays key changes up to the snapshot of a table's copy. It
/// executes no DDL.
#[derive(Debug, Clone)]
pub struct BeforeCopy {
    pub snapshot: SnapshotPosition,
    /// The main stream has committed everything up to here.
    pub main_watermark: SequenceNumber,
}
