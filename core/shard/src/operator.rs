//! What an operator sees of a lock, and what they can ask for.

use std::fmt;

use dm_model::{BinlogPosition, SourceId, TableName, UnixMillis, human};
use serde::{Deserialize, Serialize};

/// How long a DDL waits for the other shards.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Mode {
    /// Until every other shard waits at some DDL, or has already applied this one.
    Pessimistic,
    /// Only if no table definition accepts the rows from both before and after the DDL.
    Optimistic,
    /// As `Optimistic`, but a [`DdlKind::Switch`] also waits for an operator.
    StrictOptimistic,
}

/// What a DDL means for the merged table.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum DdlKind {
    /// The table accepts more afterwards, as with `ADD COLUMN`. The DDL runs when the first shard
    /// reaches it.
    Expand,
    /// The table stays as it is.
    None,
    /// The table accepts less afterwards, as with `DROP COLUMN`. The DDL runs when the last shard
    /// reaches it.
    Contract,
    /// All shards must change together, as with `RENAME COLUMN`. The DDL runs while they all wait
    /// at it.
    Switch,
}

/// One of the source tables that feed a merged table.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Shard {
    pub source: SourceId,
    pub table: TableName,
}

/// A merged table whose shards wait, or differ, or which has a change still to come.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LockView {
    pub target: TableName,
    pub kind: DdlKind,
    /// Long statements are truncated.
    pub statements: Vec<String>,
    /// The source that executes, or else the one that has waited longest.
    pub owner: Option<SourceId>,
    /// The shards that have reached or passed the DDL.
    pub arrived: Vec<Shard>,
    /// The shards that the lock waits for.
    pub missing: Vec<Shard>,
    /// Sources without a report. Their shards are not known.
    pub missing_sources: Vec<SourceId>,
    /// When the source executed the oldest DDL that waits.
    pub since: Option<UnixMillis>,
    /// One sentence that says what the lock waits for.
    pub reason: String,
    /// The unlock to suggest in case the wait does not resolve by itself.
    pub workaround: Unlock,
    /// Set if the shards do not agree on the waiting DDL. `reason` says the same in words.
    #[serde(rename = "dissent", default, skip_serializing_if = "Option::is_none")]
    pub(crate) disagreement: Option<Disagreement>,
}

/// How the shards of a merged table disagree about a waiting DDL.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename = "Dissent")]
pub(crate) enum Disagreement {
    /// Fewer than half of the shards have run the DDL. The wait ends if the others run it too.
    Minority,
    /// Some shards wait at another DDL.
    OtherDdl,
}

/// How the waiting shards of a merged table take their DDL back.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Reversal {
    /// Each shard with the statement to run in its source.
    pub statements: Vec<(Shard, String)>,
    /// The lock has found that it cannot end by itself, even in a task whose locks converge.
    pub is_convergence_refused: bool,
}

/// The progress of each shard of a merged table in each of its pending DDLs.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Grid {
    pub target: TableName,
    /// The statements of each DDL, truncated if long.
    pub ddls: Vec<Vec<String>>,
    /// Each shard with its progress in each of `ddls`.
    pub shards: Vec<(Shard, Vec<DdlProgress>)>,
    /// Sources whose shards are not known.
    pub missing_sources: Vec<SourceId>,
}

/// How far one shard is with one DDL.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DdlProgress {
    /// The shard ran the DDL at this time, and is suspended.
    Waiting(UnixMillis),
    /// The shard has run the DDL, and is replicated.
    Passed,
    /// The shard has not run the DDL. If another one waits at it, this is since when.
    Awaited(Option<UnixMillis>),
    /// The shard needs a new copy or its source is gone, so nobody waits for it.
    Excluded,
}

/// An operator's decision about a lock.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Unlock {
    /// Changes the target now. Shards whose rows would not fit are marked `NeedsCopy` first. A
    /// refused execution is tried again. `member` chooses among different DDLs that wait; without
    /// it, the oldest one runs.
    Execute { member: Option<Shard> },
    /// Lets the member, or all waiting members, continue without running anything: the operator has
    /// altered the target manually.
    Skip { member: Option<Shard> },
    /// Marks the table `NeedsCopy`, so that nobody waits for it.
    TableGone(Shard),
    /// No lock of the task waits for this source any more. If it returns, its shards of changed
    /// tables are marked `NeedsCopy`.
    SourceGone(SourceId),
    /// As `Skip` for all, and the lock is no longer listed even if the shards still differ.
    ForceRemove,
    /// The wrapped decision, with permission to drop columns or rows in the target (`--drop-data`).
    DroppingData(Box<Unlock>),
    /// `binlog replace` for the DDL at which the member waits, or `binlog skip` if there are no
    /// statements. They run on the merged table, and then the member continues as after `Skip`.
    Replace { member: Shard, position: BinlogPosition, statements: Vec<String> },
}

/// Whether an unlock may make the target drop columns or rows.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum DataLoss {
    Refused,
    Accepted,
}

/// Truncates text for display: a statement can be megabytes long, and a reason is repeated for
/// every shard.
pub(crate) fn shortened(text: &str) -> String {
    const MAX_CHARS: usize = 500;
    text.char_indices()
        .nth(MAX_CHARS)
        .map_or_else(|| text.to_owned(), |(end, _)| format!("{}…", &text[..end]))
}

/// Names the first shard, and says how many more there are. Without a shard, the conflict that a
/// message describes is with the target itself.
pub(crate) fn some_of(shards: &[Shard]) -> String {
    match shards {
        [] => "the target".to_owned(),
        [shard, others @ ..] => human::example(shard, others.len()),
    }
}

impl fmt::Display for DdlKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Expand => "expand",
            Self::None => "none",
            Self::Contract => "contract",
            Self::Switch => "switch",
        })
    }
}

/// As DM prints it.
impl fmt::Display for Shard {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{}", self.source, self.table)
    }
}
