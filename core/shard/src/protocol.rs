//! The messages about merged tables: a worker's report, and the leader's answer.
//!
//! Both messages are states, not events, so each may be lost, repeated or late. A worker reports
//! only what is committed in the target. It commits everything that an answer demands before it
//! builds its next report.

mod survey;

use std::collections::BTreeMap;

use dm_ddl::table::Table;
use dm_model::{BinlogPosition, TableName, UnixMillis};
use serde::{Deserialize, Serialize};

pub use self::survey::{
    Inspection, PendingCopy, PresentDefinition, Reconciliation, ShardStatus, Survey, SurveyRequest,
    SurveyedShard,
};
use crate::history::History;
use crate::report_history::{Provenance, ReportIds};

/// [`Table::hash`] of a definition.
pub type TableDefId = String;

/// The replicated tables of one subtask, and what that subtask has stored about their merged
/// tables.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct ShardReport {
    /// Grows with every change of the report within one epoch.
    pub version: u64,
    /// Sorted by table. A table that was dropped is not listed.
    pub members: Vec<Member>,
    /// The definitions that `members` name. Many shards share one, so each is sent once.
    pub table_defs: BTreeMap<TableDefId, Table>,
    pub merged_tables: Vec<MergedTable>,
    /// Identifies the report, so that the lock notices a target that was restored from a backup.
    /// `None` from an older worker, and below cluster version 9.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub provenance: Option<Provenance>,
    /// For each merged table, what the worker contributes to converging. Empty unless the task is
    /// reconciled, and below cluster version 9.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub reconciliations: Vec<(TableName, Reconciliation)>,
    /// The merged tables to drop because their last shard has left, each with a number that
    /// identifies its departures. Empty below cluster version 9.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub unused: Vec<(TableName, u64)>,
}

/// A source table. All members with the same target are a shard group.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Member {
    pub table: TableName,
    pub target: TableName,
    /// The table definition of the rows that the member has written so far. The meaning of `None`
    /// depends on `state`:
    ///
    /// - `Waiting`: the member is new or is copied again, and asks to join the group.
    /// - `Active`: its definition is not known yet, so it may need every column of the target.
    /// - `NeedsCopy`: it has written no rows.
    pub table_def: Option<TableDefId>,
    pub state: MemberState,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum MemberState {
    /// The table writes rows, or will do so again with the same table definition.
    Active,
    /// All its changes before this DDL are committed, and none after it.
    Waiting(Announcement),
    /// The table writes no row until it is copied again. Nobody waits for it.
    NeedsCopy,
}

/// The DDL at which a member waits. The worker has stored it, so it announces the same one after a
/// restart.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Announcement {
    /// The DDL's sequence number in its source.
    pub number: u64,
    /// The parts of the DDL that the event filter has kept, rewritten to name the target table.
    /// Empty for a table that joins its group.
    pub statements: Vec<String>,
    pub sql_mode: u64,
    /// The member's table definition after these statements.
    pub after: TableDefId,
    /// When the source executed it.
    pub since: UnixMillis,
    /// The positions by which `binlog skip|replace|inject` can name it: the start of its event and
    /// of its transaction.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub positions: Vec<BinlogPosition>,
}

/// What one subtask keeps in the target about a merged table.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct MergedTable {
    pub target: TableName,
    /// The record of the last execution that this subtask has completed.
    pub record: Option<Record>,
    /// Stored before its first statement is sent, and replaced by its record after the last one.
    pub executing: Option<Execution>,
    /// The target's error for `executing`. Nothing runs until the subtask is resumed or gets
    /// another `attempt`.
    pub refusal: Option<String>,
}

/// The lock's memory of a merged table. Workers store and report it, so a leader that has lost its
/// state learns it again.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Record {
    /// Counts the executions on the table. The record with the highest version is valid.
    pub version: u64,
    /// The definition of the merged table as a source would have it. The real table may differ,
    /// because statements are translated for the target.
    pub table_def: Table,
    /// What later decisions need. Workers store it without interpreting it.
    #[serde(default)]
    pub history: History,
}

impl Record {
    /// Whether the shard may continue after its DDL with this sequence number.
    pub fn lets_pass(&self, source: &str, table: &TableName, number: u64) -> bool {
        self.history.passed.iter().any(|ticket| {
            let shard = &ticket.shard;
            (shard.source.as_str(), &shard.table, ticket.number) == (source, table, number)
        })
    }

    /// Whether the lock has dropped the table after these departures. It does so only once, even if
    /// the table exists again. `departures` is the number in [`ShardReport::unused`].
    pub fn was_dropped_after(&self, departures: u64) -> bool {
        self.history.last_drop.is_some_and(|last| last.departures == departures)
    }

    /// An older worker stores and reports a record without the parts of the history that it does
    /// not know. If they are the only difference from the `planned` record, this puts them back.
    pub(crate) fn restore_from(&mut self, planned: &Self) {
        if self.version != planned.version {
            return;
        }

        let mut reduced = planned.clone();
        reduced.history.early_clauses.clear();
        reduced.history.pending_checks.clear();
        reduced.history.computed.clear();
        if self.history.repartitionings.is_empty() {
            reduced.history.repartitionings.clear();
        }

        if *self == reduced {
            self.clone_from(planned);
        }
    }
}

/// Statements that one subtask has to run on a merged table, and the [`Record`] that it stores
/// afterwards.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Execution {
    pub target: TableName,
    /// The waiting member of this subtask whose source session settings the statements run with.
    pub member: Option<TableName>,
    /// Grows when an operator wants a refused execution to be tried again.
    pub attempt: u32,
    /// The table definition before the statements, in the sources' terms.
    pub from: Table,
    /// In the sources' dialect, with the name of the target table. The worker translates them.
    /// There may be none.
    pub statements: Vec<String>,
    pub sql_mode: u64,
    /// The record to store once the statements have run.
    pub record: Record,
}

impl Execution {
    /// Whether it drops the merged table and creates it again, so that all shards lose their rows.
    pub fn recreates_table(&self) -> bool {
        matches!(&self.statements[..], [first, _] if *first == Self::drop_sql(&self.target))
    }

    /// Whether it drops a merged table whose last shard has left. That was decided when the table
    /// was empty, so the worker looks again, and only stores the record if it finds a row.
    pub fn drops_unused_table(&self) -> bool {
        self.record.table_def.columns.is_empty() && !self.statements.is_empty()
    }

    pub(crate) fn drop_sql(target: &TableName) -> String {
        format!("DROP TABLE IF EXISTS {target}")
    }
}

/// What the leader says about one member.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Verdict {
    /// The target accepts the rows that follow the DDL with this sequence number, so the table
    /// continues.
    Skip { number: u64 },
    /// The table keeps waiting; `reason` says for what.
    Suspend { reason: String },
    /// Its rows will not fit the target. The worker stops the table until it is copied again.
    NeedsCopy { reason: String },
}

/// The leader's answer to a [`ShardReport`]. A member without a verdict stays as it is.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct LockAnswer {
    pub verdicts: Vec<(TableName, Verdict)>,
    /// Repeated until the report has their records. The member gets its `Skip` after that.
    pub executions: Vec<Execution>,
    /// The [`Record::version`] of each target of this subtask that has several members or a record,
    /// or 0 if it has no record. When a version changes, the worker reads the definition of that
    /// table again, because another worker may have altered it.
    pub versions: Vec<(TableName, u64)>,
    /// The newest report of each source that the lock knows. The worker obeys the answer only if
    /// the target has stored all these ids (see [`Reporter`](crate::Reporter)).
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub basis: ReportIds,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub surveys: Vec<SurveyRequest>,
    /// Shards that converging stops. They are then copied without an operator.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub to_copy: Vec<TableName>,
    /// Merged tables that may have outdated rows until such copies end.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub outdated: Vec<TableName>,
}
