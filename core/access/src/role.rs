//! The roles, and which of them include others.

use std::fmt;

use serde::{Deserialize, Serialize};

/// A set of commands that a caller may run.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Role {
    /// Changes nothing, and sees no password or row value.
    Viewer,
    /// Manages tasks, errors, locks and placement, and sees row values.
    Operator,
    /// Also manages sources, members and access, and exports passwords.
    Admin,
    /// Attaches as a dm-worker.
    Worker,
    /// Takes part in Raft and forwards requests.
    Master,
    /// Attaches as a dm-proxy of one task. No other role includes it, so no stronger credential
    /// works on a proxy's host.
    Proxy,
}

impl Role {
    /// The inverse of `Display`.
    pub fn parse(text: &str) -> Option<Self> {
        [Self::Viewer, Self::Operator, Self::Admin, Self::Worker, Self::Master, Self::Proxy]
            .into_iter()
            .find(|role| role.to_string() == text)
    }

    /// Whether this role may run the commands of `needed`.
    pub fn includes(self, needed: Self) -> bool {
        self == needed
            || match self {
                Self::Viewer | Self::Worker | Self::Proxy => false,
                Self::Operator => needed == Self::Viewer,
                Self::Admin => matches!(needed, Self::Viewer | Self::Operator),
                // A joining master lists the members, and workers may share its certificate.
                Self::Master => matches!(needed, Self::Viewer | Self::Worker),
            }
    }

    /// Whether the role is for the cluster's own processes.
    pub fn is_member(self) -> bool {
        matches!(self, Self::Worker | Self::Master)
    }
}

impl fmt::Display for Role {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Viewer => "viewer",
            Self::Operator => "operator",
            Self::Admin => "admin",
            Self::Worker => "worker",
            Self::Master => "master",
            Self::Proxy => "proxy",
        })
    }
}
