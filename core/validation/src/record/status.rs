//! How far a validator has come, and what that proves. A field that is marked as containing row
//! values must not be logged.
//!
//! The validator stores these records in the target for `dmctl validation` and the cutover.
//!
//! After a scan, the validator compares the rows that the source's binlog names.

use std::collections::BTreeMap;

use dm_model::{Location, TableName, UnixMillis, error::Report};
use serde::{Deserialize, Serialize};

use super::{
    Budget, Cascade, ColumnChange, DifferenceState, LeftoverSummary, Leftovers, Mode, OtherWriter,
    Postponed, RowKey, TargetPosition, TargetWatch,
};

/// Begins the note of a table in which the target may have more rows than the source.
pub const EXTRA_ROWS_NOTE: &str = "rows that only the target has are not reported";

/// The state of one subtask's validator.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Status {
    /// The settings in effect.
    pub mode: Mode,
    pub budget: Budget,
    pub is_stopped: bool,
    /// The location that `validation update` has set, for display only.
    pub cutover: Option<Location>,
    /// The newest [`Settings::min_pass`](super::Settings::min_pass) that `tables` takes into
    /// account.
    #[serde(rename = "min_round")]
    pub min_pass: u64,
    /// The current or last pass; 0 before the first.
    #[serde(rename = "round")]
    pub pass: u64,
    /// The last pass that has ended.
    #[serde(rename = "finished_round")]
    pub finished_pass: u64,
    /// The pass that makes up for changes which could not be read from the binlog. It runs in
    /// [`Mode::Fast`] too.
    #[serde(rename = "recovery_round")]
    pub recovery_pass: u64,
    /// Rows read in `pass`, and the source's estimate of all rows.
    #[serde(rename = "n_round_rows")]
    pub n_pass_rows: u64,
    pub n_estimated_rows: u64,
    /// `None` unless tables are being scanned.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub progress: Option<PassProgress>,
    /// `None` until the tables have been listed.
    pub tables: Option<TableCounts>,
    /// In every compared table, each row whose last change is before this location was compared
    /// after that change.
    pub validated: Option<Location>,
    /// Set while a cutover has the changes of some tables postponed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub postponed: Option<Postponed>,
    /// The UUID of the source server that `validated` refers to.
    pub source_uuid: String,
    /// Replication's progress, in a mode that follows changes. The progress rows may be seconds
    /// behind it.
    pub replicated: Option<Replicated>,
    pub target_watch: TargetWatch,
    /// [`TableStatus::other_writer`] accounts for the target's binlog before this position.
    pub watched: Option<TargetPosition>,
    /// The number of tables that are [outdated](TableStatus::is_outdated).
    pub n_outdated: u64,
    /// The number of [requested scans](super::Rescan) that the validator knows and has not ended.
    #[serde(skip_serializing_if = "is_zero")]
    pub n_rescans: u64,
    /// Row changes that were read from the binlog and compared, or are still to be compared.
    pub processed: ChangeCounts,
    pub pending: ChangeCounts,
    pub differences: DifferenceCounts,
    pub leftovers: LeftoverSummary,
    /// Totals since validation began.
    pub n_rows_compared: u64,
    pub busy_ms: u64,
    /// When the oldest comparison on which the result rests began.
    pub oldest_comparison: Option<UnixMillis>,
    /// What the validator is waiting for.
    pub waiting: Option<String>,
    /// Why the last attempt failed. The validator retries by itself.
    pub error: Option<Report>,
}

/// How far the scans of a pass have come, by rows and bytes. It is an estimate, and proves nothing.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct PassProgress {
    pub percent: u8,
    pub eta_seconds: Option<u64>,
}

/// The records with which the validator of a reverse task begins, instead of scanning all rows.
#[derive(Debug, Clone)]
pub struct Inheritance {
    pub status: Status,
    pub tables: Vec<TableStatus>,
}

/// What replication has committed in the target.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Replicated {
    /// The target has every change before this location, except those of detached tables.
    pub location: Location,
    pub n_detached: usize,
    /// Some of the XA transactions that are prepared at that point; empty if there is none.
    pub prepared: Vec<String>,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ChangeCounts {
    pub n_inserts: u64,
    pub n_updates: u64,
    pub n_deletes: u64,
}

/// Stored differences by state. Those that await a repair count as open.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DifferenceCounts {
    pub n_open: u64,
    pub n_ignored: u64,
    pub n_resolved: u64,
    pub n_repaired: u64,
}

/// Source tables by [`TableState`].
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TableCounts {
    pub n_pending: u64,
    pub n_compared: u64,
    pub n_different: u64,
    pub n_not_compared: u64,
    /// The tables with [changed columns](TableStatus::changed_columns), in any state.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub n_with_changed_columns: u64,
    /// The compared tables with a [miscomputed](ColumnChange::Miscomputed) column.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub n_miscomputed: u64,
}

/// The result for one source table.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TableStatus {
    pub source: TableName,
    pub target: TableName,
    pub state: TableState,
    /// The pass of the last complete scan, its number of source rows, and when it began.
    #[serde(rename = "round")]
    pub pass: u64,
    pub n_rows: u64,
    pub compared_at: Option<UnixMillis>,
    /// What the comparison leaves out by design, such as columns that only the target has.
    pub notes: Vec<String>,
    /// Where an unfinished scan resumes: its traversal, and the last key that is done. Contains row
    /// values.
    pub cursor: Option<(usize, Option<RowKey>)>,
    /// The rows that the unfinished scan has read, and when it began.
    pub n_rows_scanned: u64,
    pub scan_began_at: Option<UnixMillis>,
    /// The bytes of the source's values that the latest scan has read, finished or not.
    #[serde(default)]
    pub n_bytes_scanned: u64,
    /// The working time of the last complete scan and of the unfinished one, without the pauses of
    /// the budget. Concurrent scans share their time.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cost_us: Option<u64>,
    #[serde(default, skip_serializing_if = "is_zero")]
    pub scan_cost_us: u64,
    /// A scan or a binlog event accounts for any write to the table before this time. It is rounded
    /// up, so that the record of a busy table is rarely saved.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub explained_until: Option<UnixMillis>,
    /// Whether somebody other than DM may have written to the target table since the last complete
    /// scan began.
    pub other_writer: Option<OtherWriter>,
    /// The same since the unfinished scan began.
    pub scan_other_writer: Option<OtherWriter>,
    /// A scan of this shard has stored the extra rows of its merged table as differences, and
    /// `other_writer` accounts for everything since.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub knows_extra_rows: bool,
    /// The address of the replica from which the last complete scan, and the unfinished one, read
    /// some or all rows.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub replica: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub scan_replica: Option<String>,
    /// Set while the result is [inherited](Inheritance): the cascades that would end it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub inherited: Option<Vec<Cascade>>,
    /// The cascades that could reach the table when its newest scan began.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub cascades: Vec<Cascade>,
    /// When the validator last read a change that may have caused one of them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cascaded_at: Option<UnixMillis>,
    /// If the table's scan looks for extra rows: a checksum of the shards of its target table, and
    /// of the DROPs and TRUNCATEs that replication has omitted there. The result holds only while
    /// that checksum stays the same.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub basis: Option<u64>,
    /// Set if that scan counts the extra rows, and does not report them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub leftovers: Option<Leftovers>,
    /// The columns whose values change in the target, by name. They outlast a scan.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub changed_columns: BTreeMap<String, ColumnChange>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum TableState {
    /// No scan has finished since the table was created, copied or altered.
    Pending,
    /// Every row was compared. Those that differ are stored as differences.
    Compared,
    /// The table differs as a whole, for the given reason: the target lacks it, or too many rows
    /// differ.
    Different(String),
    /// Some or all of its migrated data cannot be compared, for the given reason.
    NotCompared(String),
}

/// What validation proves about a subtask. The verdict of a task is the greatest of its subtasks'.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Verdict {
    Valid,
    Incomplete(Shortfall),
    Different,
}

/// Why a verdict is incomplete. All but `TablesNotCompared` end by themselves as validation
/// continues.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Shortfall {
    TablesNotCompared,
    ChangesPending,
    TablesPending,
}

impl Status {
    /// Whether the subtask validates, or has results of an earlier validation.
    pub fn is_in_use(&self) -> bool {
        self.mode != Mode::None || self.tables.is_some()
    }

    /// Whether no pass has ended since validation began, or since an operator discarded its
    /// results.
    pub fn is_first_pass(&self) -> bool {
        self.finished_pass < self.min_pass.max(1)
    }

    /// What is missing for a proof up to `end`, or up to `validated` if no end is given. Ignores
    /// differences.
    pub fn shortfall(&self, end: Option<&Location>) -> Option<Shortfall> {
        let has_reached =
            |end| self.validated.as_ref().is_some_and(|validated| validated.has_reached(end));
        match self.tables {
            None | Some(TableCounts { n_pending: 1.., .. }) => Some(Shortfall::TablesPending),
            Some(_) if !end.is_none_or(has_reached) => Some(Shortfall::ChangesPending),
            Some(tables) => (tables.n_not_compared > 0).then_some(Shortfall::TablesNotCompared),
        }
    }

    /// The verdict up to `end`, as for [`shortfall`](Self::shortfall).
    pub fn verdict(&self, end: Option<&Location>) -> Verdict {
        if self.differences.n_open > 0
            || self.leftovers.n_rows > 0
            || self.tables.is_some_and(|tables| tables.n_different > 0)
        {
            return Verdict::Different;
        }

        let is_miscomputed = self.tables.is_some_and(|tables| tables.n_miscomputed > 0);
        let shortfall =
            self.shortfall(end).or(is_miscomputed.then_some(Shortfall::TablesNotCompared));
        shortfall.map_or(Verdict::Valid, Verdict::Incomplete)
    }
}

impl DifferenceCounts {
    /// Adds `n_rows` differences that are in `state`.
    pub fn count(&mut self, state: DifferenceState, n_rows: u64) {
        match state {
            DifferenceState::Open | DifferenceState::RepairRequested => self.n_open += n_rows,
            DifferenceState::Ignored => self.n_ignored += n_rows,
            DifferenceState::Resolved => self.n_resolved += n_rows,
            DifferenceState::Repaired => self.n_repaired += n_rows,
        }
    }
}

impl std::ops::AddAssign for ChangeCounts {
    fn add_assign(&mut self, more: Self) {
        self.n_inserts += more.n_inserts;
        self.n_updates += more.n_updates;
        self.n_deletes += more.n_deletes;
    }
}

impl TableStatus {
    pub fn pending(source: TableName, target: TableName) -> Self {
        Self {
            source,
            target,
            state: TableState::Pending,
            pass: 0,
            n_rows: 0,
            compared_at: None,
            notes: Vec::new(),
            cursor: None,
            n_rows_scanned: 0,
            n_bytes_scanned: 0,
            scan_began_at: None,
            cost_us: None,
            scan_cost_us: 0,
            explained_until: None,
            other_writer: None,
            scan_other_writer: None,
            knows_extra_rows: false,
            replica: None,
            scan_replica: None,
            inherited: None,
            cascades: Vec::new(),
            cascaded_at: None,
            basis: None,
            leftovers: None,
            changed_columns: BTreeMap::new(),
        }
    }

    /// The names of its [miscomputed](ColumnChange::Miscomputed) columns.
    pub fn miscomputed(&self) -> impl Iterator<Item = &String> {
        let columns = self.changed_columns.iter();
        columns.filter(|(_, change)| **change == ColumnChange::Miscomputed).map(|(name, _)| name)
    }

    /// The state for verdicts. A [provisional](Leftovers::is_provisional) result counts as pending.
    pub fn proven_state(&self) -> &TableState {
        let is_provisional = self.leftovers.as_ref().is_some_and(Leftovers::is_provisional);
        if is_provisional && self.state == TableState::Compared {
            return &TableState::Pending;
        }

        &self.state
    }

    /// Whether the table was compared, but a cascade may have changed it since that scan began.
    pub fn is_cascaded(&self) -> bool {
        self.state == TableState::Compared && self.cascaded_at > self.compared_at
    }

    /// Whether a scan has finished that did not ignore the rows which only the target has.
    pub fn has_searched_extra_rows(&self) -> bool {
        self.compared_at.is_some()
            && !matches!(self.state, TableState::NotCompared(_))
            && !self.notes.iter().any(|note| note.starts_with(EXTRA_ROWS_NOTE))
    }

    /// Whether the table was compared, but may have changed in the target since. A cutover has it
    /// scanned again.
    pub fn is_outdated(&self) -> bool {
        self.state == TableState::Compared && self.other_writer.is_some()
    }
}

fn is_zero(count: &u64) -> bool {
    *count == 0
}
