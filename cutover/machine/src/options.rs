//! What the operator has asked of a cutover.

use std::collections::{BTreeMap, BTreeSet};

use dm_proxy_gate::Policy;
use serde::{Deserialize, Serialize};

use crate::{
    checklist::{FindingId, Severity},
    rollback::Method,
};

/// The flags of `dmctl cutover`, with its defaults. Durations are in milliseconds.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Options {
    /// `None`: the kind that the checklist recommends.
    pub block: Option<BlockKind>,
    /// The application's accounts, as `user` or `user@host`. Empty: DM determines them.
    pub accounts: Vec<String>,
    /// Consent to a block that also stops clients outside the migration.
    pub stops_others: bool,
    /// The findings that the operator has accepted, with this command or an earlier one.
    pub accepted: BTreeSet<FindingId>,
    /// Target tables that are not compared: `schema.table`, with wildcards.
    pub skipped: Vec<String>,
    /// Earlier results of validation are discarded, so that all rows are compared again.
    pub recompares: bool,
    /// The outage compares the last changes of tables without a usable index, whatever that costs.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub compares_unindexed: bool,
    pub reverse: Reverse,
    /// The cutover is undone instead of committed.
    pub is_rehearsal: bool,
    /// A client follows the cutover, which is undone if that client disappears before the commit
    /// point.
    pub is_attended: bool,
    pub max_downtime_ms: u64,
    /// How long the binlog must be free of writes under a [`BlockKind::External`].
    pub quiet_ms: u64,
    /// The limit of each wait before the outage.
    pub timeout_ms: u64,
    /// How long [`Step::Watch`](crate::Step::Watch) lasts.
    pub watch_ms: u64,
    pub traffic: Traffic,
    #[serde(default, skip_serializing_if = "Policy::is_default")]
    pub proxies: Policy,
    /// The method, if the sides are swapped and this is a rollback. Never [`Method::Discard`],
    /// which has no record.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rollback: Option<Method>,
    /// The [losses](crate::checklist::Finding::of_loss) to which the operator consents, for this
    /// rollback only.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub losses: BTreeSet<FindingId>,
}

impl Default for Options {
    fn default() -> Self {
        Self {
            block: None,
            accounts: Vec::new(),
            stops_others: false,
            accepted: BTreeSet::new(),
            skipped: Vec::new(),
            recompares: false,
            compares_unindexed: false,
            reverse: Reverse::IfPossible,
            is_rehearsal: false,
            is_attended: false,
            max_downtime_ms: 30_000,
            quiet_ms: 5_000,
            timeout_ms: 600_000,
            watch_ms: 600_000,
            traffic: Traffic::default(),
            proxies: Policy::default(),
            rollback: None,
            losses: BTreeSet::new(),
        }
    }
}

impl Options {
    /// The severity of a known difference that can change a result of the application. It blocks a
    /// cutover until it is accepted. A rollback is an emergency, so there it only warns.
    pub fn difference_severity(&self) -> Severity {
        if self.rollback.is_some() { Severity::Warning } else { Severity::Blocks }
    }
}

/// How writes to a source are stopped.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum BlockKind {
    /// The application's accounts are locked, and their sessions ended.
    Accounts,
    /// As [`Self::Accounts`], and `read_only`, for a server that moves as a whole.
    Server,
    /// The operator or the pause command stops the application; DM only verifies that.
    External,
}

impl BlockKind {
    /// The value of `--block`.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Accounts => "accounts",
            Self::Server => "server",
            Self::External => "external",
        }
    }

    /// The inverse of [`as_str`](Self::as_str).
    pub fn parse(text: &str) -> Option<Self> {
        [Self::Accounts, Self::Server, Self::External]
            .into_iter()
            .find(|kind| kind.as_str() == text)
    }
}

/// Whether a reverse task replicates from the target back to the former source.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Reverse {
    /// Unless this kind of migration has none, such as one into TiDB or a shard merge.
    IfPossible,
    Required,
    Never,
}

/// The user's commands that move the application's connections.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Traffic {
    pub runner: Runner,
    /// The text of each command that exists. It is only for display: a runner takes commands from
    /// its own flags or configuration. It may contain passwords.
    pub commands: BTreeMap<TrafficCommand, String>,
}

impl std::fmt::Debug for Traffic {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Traffic({:?}, {:?})", self.runner, self.commands.keys())
    }
}

/// Who runs the commands of [`Traffic`].
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Runner {
    #[default]
    Client,
    Master,
}

/// One of the user's commands. Each may run more than once.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum TrafficCommand {
    /// Before the write block.
    Pause,
    /// After the commit point. It is retried, and never undone.
    Switch,
    /// After the switch, and after an undo.
    Resume,
}

impl TrafficCommand {
    pub const ALL: [Self; 3] = [Self::Pause, Self::Switch, Self::Resume];

    /// The name in flags and in the API.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Pause => "pause",
            Self::Switch => "switch",
            Self::Resume => "resume",
        }
    }

    /// The inverse of [`as_str`](Self::as_str).
    pub fn parse(text: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|command| command.as_str() == text)
    }
}
