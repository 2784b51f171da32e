//! Why the proxies cannot move the application, each with its code and fix.

use dm_cutover_machine::checklist::Severity;
use dm_model::error::{Class, Code, Coded, Level, Scope};

#[derive(Debug, thiserror::Error)]
pub(super) enum ProxyProblem {
    #[error("dm-proxy {name} has not reported its sessions: {reason}")]
    Silent { name: String, reason: String },
    #[error(
        "the task has several sources, and dm-proxy moves sessions only from one server to another"
    )]
    SeveralSources,
    #[error("the task merges shards into {tables}, and dm-proxy does not rewrite statements")]
    Merged { tables: String },
    #[error("the task renames {tables}, and dm-proxy does not rewrite statements")]
    Renamed { tables: String },
    #[error("`--block external` would let clients that bypass dm-proxy write to the former source")]
    Unblocked,
    #[error(
        "through dm-proxy {proxies}, any host can try these accounts of {server}, \
         which are restricted by host: {accounts}"
    )]
    Exposed { proxies: String, server: &'static str, accounts: String },
    #[error(
        "no client is connected through dm-proxy, so it is unknown whether the application's \
         sessions can move"
    )]
    Unused,
    #[error("{sessions} {obstacle}")]
    Sessions { obstacle: Obstacle, sessions: String },
}

/// What is the matter with a session. Sessions with equal obstacles share a finding.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord, thiserror::Error)]
pub(super) enum Obstacle {
    #[error("used {0}, which the task does not migrate")]
    StaysBehind(String),
    #[error("cannot log in to the target: {0}")]
    Login(String),
    #[error("cannot move: {0}")]
    Pinned(String),
    #[error("cannot move: an idle transaction is open, which has neither written nor locked")]
    IdleTransaction,
    #[error("may stay busy for longer than `--max-hold`: {0}")]
    Busy(String),
    #[error("would be closed: {0}")]
    Closed(String),
    #[error("would continue without TLS, because the target offers none")]
    Plaintext,
}

impl Obstacle {
    pub(super) fn severity(&self) -> Severity {
        match self {
            Self::StaysBehind(_)
            | Self::Login(_)
            | Self::Pinned(_)
            | Self::IdleTransaction
            | Self::Plaintext => Severity::Blocks,
            Self::Busy(_) | Self::Closed(_) => Severity::Warning,
        }
    }

    fn code(&self) -> (u32, &'static str) {
        match self {
            Self::StaysBehind(_) => (
                61922,
                "Add these tables to the task, or connect these clients directly to the source. \
                 If they no longer need the tables, accept this finding.",
            ),
            Self::Login(_) => (
                61923,
                "Give the target an unlocked account with the same password, \
                 which admits the proxy's host. If the proxy does not know the password, \
                 add it to its `--password-file`.",
            ),
            Self::Pinned(_) => (
                61924,
                "End these sessions, or add `--close-sessions`. If they keep that state only \
                 briefly, accept this finding; the proxy then waits until they release it.",
            ),
            Self::IdleTransaction => (
                61925,
                "Add `--move-idle-transactions`. These transactions then continue on the target \
                 with a new snapshot.",
            ),
            Self::Busy(_) => (
                61926,
                "Wait until they have finished, or add `--close-sessions`. The cutover waits for a \
                 running statement, and gives up after three attempts to pause all sessions.",
            ),
            Self::Closed(_) => {
                (61927, "Make sure that these clients reconnect, or end them before the cutover.")
            }
            Self::Plaintext => (
                61950,
                "Enable TLS in the target. Accept this finding only if the network is trusted \
                 and these clients merely prefer TLS: one that requires it cannot connect again, \
                 unless the proxy has `--listen-ssl-cert`.",
            ),
        }
    }
}

impl Coded for ProxyProblem {
    fn code(&self) -> Code {
        let (number, workaround) = match self {
            Self::Silent { .. } => {
                (61904, "Start it again. Remove it only if it will never run again.")
            }
            Self::SeveralSources | Self::Merged { .. } | Self::Renamed { .. } => (
                61920,
                "Point the application at the source again, and stop the proxies with SIGINT. \
                 Then move the traffic with `--switch-command`.",
            ),
            Self::Unblocked => {
                (61921, "Omit `--block`. The sessions of the proxies do not notice the block.")
            }
            Self::Exposed { .. } => {
                (61930, "Protect the proxy's port with a firewall, or let it listen on loopback.")
            }
            Self::Unused => (
                61971,
                "Point the application at the proxy. If its connections are short, \
                 keep one open with its account during the dry run.",
            ),
            Self::Sessions { obstacle, .. } => obstacle.code(),
        };

        Code::new(number, Class::DmMaster, Scope::NotSet, Level::Medium, workaround)
    }
}
