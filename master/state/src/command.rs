//! The commands that change the cluster's state. Each is one atomic step.
//!
//! A command contains decisions (which worker gets which source), and never a computation that two
//! versions of this program could do differently. Kinds are only ever added. A process that reads
//! an unknown kind must stop and never skip it.
//!
//! Commands are the entries of the masters' Raft log. During a rolling upgrade, the masters run
//! different releases. A command that needs more than the cluster version in the replicated state
//! is rejected.

use std::fmt;

use dm_access::{Change, Role};
use dm_cutover_machine::Event;
use dm_model::{Revision, UnixMillis};
use dm_shard::Unlock;
use serde::{Deserialize, Serialize};

use crate::{
    Applied, Rejection, Reply, State,
    apply::{self, StateUpdate, Transition},
    entry_metadata::{ClientSeq, EntryMetadata},
};

pub use crate::apply::{
    access::{ChangeAccess, PutAuditRecord},
    assign::{Assign, BeginMove, ConfirmFence, ExpireAndAssign, FenceOff, NewPlacement, Release},
    cutover::{AdvanceCutover, BeginCutover, ForgetCutover, NamePrimary},
    member::{
        Bootstrap, BumpIncarnation, RegisterMaster, RetireMaster, SetClusterVersion, SetEvicted,
    },
    meta_kv::{CasMeta, DeleteMeta, PutMeta},
    operator::{ConsumeOperators, PutOperator, RemoveOperators, Selection},
    placement::{SetDrained, SetRebalancing},
    progress::{ProgressReport, ReportProgress},
    route::{AttachProxy, DetachProxies},
    session::{CloseSession, ExpireSessions, OpenSession, RegisterWorker, RetireWorker},
    shard::{ReportShards, Sharding, UnlockShards},
    source::{DeleteSource, Expect, PutSource, SetRelay},
    table::PutTableCommands,
    task::{
        ClearStartTime, CreateTask, DeleteSubtasks, NewSubtask, ReplaceSubtasks, SUBMISSIONS_SINCE,
        SetDesiredStage, ThrottleTask, UpdateTask,
    },
};

/// The newest cluster version of this program. [`Command::since`] is never above it.
///
/// Each version has added:
///
/// - 1: the commands of the first release.
/// - 2: `drain-worker` and `rebalance`.
/// - 3: shard-DDL locks and table commands.
/// - 4: access rules, the audit log and unstarted tasks.
/// - 5: cutovers and proxies.
/// - 6: the proxy role.
/// - 7: `binlog skip` and `binlog replace` for a shard that waits in a lock, and the lock's rules
///   for partitions.
/// - 8: the ids of a cutover's findings, and rollbacks.
/// - 9: the times at which files were submitted, the provenance of shard reports, `cutover forget
///   --primary`, `cutover --compare-unindexed`, and rollbacks to several sources.
/// - 10: the lock's rules for computed defaults, constraints, table options, and DDLs that
///   contradict each other in the pessimistic mode.
pub const COMMAND_VERSION: u32 = 10;

/// The content of a log entry with a command.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Entry {
    /// The proposer's time. It never decides whether a command is accepted.
    pub time: UnixMillis,
    /// `None` for commands of the leader itself, which decides again instead of sending one again.
    pub client: Option<ClientSeq>,
    pub command: Command,
}

impl Entry {
    pub fn new(time: UnixMillis, command: Command) -> Self {
        Self { time, client: None, command }
    }

    /// The metadata of this entry, when its index is known.
    pub fn metadata(&self, index: Revision) -> EntryMetadata {
        EntryMetadata { index, time: self.time, client: self.client.clone() }
    }
}

impl fmt::Display for Entry {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.command.fmt(f)
    }
}

/// Whether a command is accepted when the disk of the masters is nearly full.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum NearlyFull {
    /// The command keeps tasks running, or makes room.
    Accept,
    /// The command adds to the state.
    Refuse,
}

macro_rules! commands {
    ($($kind:ident $since:literal $nearly_full:ident)*) => {
        #[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
        pub enum Command { $($kind($kind),)* }

        impl Command {
            /// The names of all kinds.
            pub const KINDS: &[&str] = &[$(stringify!($kind)),*];

            /// The kind's name, for logs.
            pub fn name(&self) -> &'static str {
                match self { $(Self::$kind(_) => stringify!($kind),)* }
            }

            /// The cluster version that has introduced this kind. It may be proposed only when
            /// every voter knows at least that version.
            pub fn since(&self) -> u32 {
                self.fields_since().max(match self { $(Self::$kind(_) => $since,)* })
            }

            pub fn when_nearly_full(&self) -> NearlyFull {
                match self { $(Self::$kind(_) => NearlyFull::$nearly_full,)* }
            }

            /// The kind and what it is about; never configuration texts, which may contain
            /// passwords.
            fn describe(&self) -> String {
                match self {
                    $(Self::$kind(command) => format!("{} {}", self.name(), command.subject()),)*
                }
            }

            fn apply(self, change: &mut StateUpdate<'_>) -> Result<Reply, Rejection> {
                match self { $(Self::$kind(command) => command.apply(change),)* }
            }
        }
    };
}

// All commands. A new one needs a row here, and a type with its `Transition` in `apply`. Log,
// snapshots, version checks and messages follow from these.
commands! {
    // kind          since  on a disk that is nearly full

    // cluster and masters
    Bootstrap            1  Accept
    SetClusterVersion    1  Accept
    BumpIncarnation      1  Accept
    RegisterMaster       1  Accept
    RetireMaster         1  Accept
    SetEvicted           1  Accept
    // both are bounded, and the commands that make room need an audit record
    ChangeAccess         4  Accept
    PutAuditRecord       4  Accept
    // workers and their sessions
    RegisterWorker       1  Accept
    RetireWorker         1  Accept
    OpenSession          1  Accept
    CloseSession         1  Accept
    ExpireSessions       1  Accept
    // sources
    PutSource            1  Refuse
    DeleteSource         1  Accept
    SetRelay             4  Accept
    // tasks
    CreateTask           1  Refuse
    UpdateTask           1  Refuse
    ThrottleTask         4  Refuse
    DeleteSubtasks       1  Accept
    ReplaceSubtasks      4  Refuse
    SetDesiredStage      1  Accept
    ClearStartTime       1  Refuse
    // ownership
    Assign               1  Accept
    ExpireAndAssign      1  Accept
    BeginMove            1  Accept
    Release              1  Accept
    FenceOff             1  Accept
    ConfirmFence         1  Accept
    // placement, as operators order it
    SetDrained           2  Accept
    SetRebalancing       2  Accept
    // progress
    ReportProgress       1  Refuse
    // binlog operators
    PutOperator          1  Refuse
    RemoveOperators      1  Accept
    ConsumeOperators     1  Accept
    // merged and single tables
    ReportShards         3  Accept
    UnlockShards         3  Accept
    PutTableCommands     3  Accept
    // cutovers
    BeginCutover         5  Refuse
    AdvanceCutover       5  Accept
    ForgetCutover        5  Accept
    NamePrimary          9  Accept
    AttachProxy          5  Accept
    DetachProxies        5  Accept
    // key-value space
    PutMeta              1  Refuse
    CasMeta              1  Refuse
    DeleteMeta           1  Accept
}

impl Command {
    /// The cluster version that has introduced the newest field that is set. Newer fields are not
    /// encoded while they are unset, so older masters can read the command without them. The
    /// numbers are those listed at [`COMMAND_VERSION`].
    fn fields_since(&self) -> u32 {
        let has_shards_or_tables = matches!(self, Self::CreateTask(it) if it.sharding.is_some())
            || matches!(
                self,
                Self::UpdateTask(it) if it.sharding.is_some() || !it.added.is_empty()
            );
        let grants_proxy = |change: &Change| matches!(change, Change::GrantProxy { .. });
        let has_proxy_role = matches!(
            self,
            Self::ChangeAccess(it) if it.changes.iter().any(grants_proxy)
        ) || matches!(self, Self::PutAuditRecord(it) if it.record.role == Some(Role::Proxy));

        let has_finding_ids = matches!(self, Self::AdvanceCutover(it) if it.has_finding_ids())
            || matches!(self, Self::BeginCutover(it) if !it.options.accepted.is_empty());
        let is_rollback = matches!(self, Self::BeginCutover(it) if it.options.rollback.is_some())
            || matches!(
                self,
                Self::AdvanceCutover(AdvanceCutover { event: Event::Discard(_), .. })
            );

        let keeps_rules = matches!(self, Self::PutSource(it) if it.keeps_rules)
            || matches!(self, Self::UpdateTask(it) if it.keeps_rules);

        if matches!(self, Self::ReportShards(it) if it.report.provenance.is_some()) {
            ReportShards::PROVENANCE_SINCE
        } else if keeps_rules {
            SUBMISSIONS_SINCE
        } else if matches!(self, Self::BeginCutover(it) if it.options.compares_unindexed)
            || matches!(self, Self::AdvanceCutover(it) if it.names_sources())
        {
            9
        } else if has_finding_ids || is_rollback {
            8
        } else if matches!(
            self,
            Self::UnlockShards(UnlockShards { unlock: Unlock::Replace { .. }, .. })
        ) {
            7
        } else if has_proxy_role {
            6
        } else if has_shards_or_tables {
            3
        } else {
            1
        }
    }
}

impl fmt::Display for Command {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.describe().trim_end())
    }
}

/// Carries out `command` as the entry at `metadata.index`.
///
/// A client's request that was carried out before gets the same answer and changes nothing.
/// Commands other than `Bootstrap` need a bootstrapped cluster.
pub fn apply(state: &mut State, metadata: EntryMetadata, command: Command) -> Applied {
    // The version is 0 until `SetClusterVersion`, which itself needs version 1.
    let present = state.cluster.version.max(1);
    let is_bootstrapped = state.cluster.id.is_some();

    apply::apply(state, metadata, |change| {
        if command.since() > present {
            return Err(Rejection::ClusterVersionTooLow { needed: command.since(), present });
        }
        if !is_bootstrapped && !matches!(command, Command::Bootstrap(_)) {
            return Err(Rejection::NotBootstrapped);
        }
        command.apply(change)
    })
}
