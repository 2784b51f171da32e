//! DM marks each account that it has created or adopted, with a privilege on a database that does
//! not exist (ADR 108).
//!
//! The mark is in the grant tables, so an administrator's script writes it too, and it disappears
//! with its account. The name of that database is `dm:TASK`, where `TASK` is a hash of the task's
//! name. If the password had to be set anew, the fingerprints (short hashes) of the password hashes
//! that stand for the same password follow: the source's, and the target's once DM has read it.

use dm_model::{privilege::line::Level, quoting::quote_identifier};
use sha2::{Digest, Sha256};

use super::Account;
use crate::rollback_plan::reverse_name;

const PREFIX: &str = "dm:";

/// The mark of one task, which its reverse task shares.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Mark {
    task: String,
    pub(super) fingerprints: Vec<String>,
}

impl Mark {
    pub(super) fn new(task: &str, fingerprints: Vec<String>) -> Self {
        // Of `shop` and `shop-back`, the smaller name is that of the forward task.
        let forward = reverse_name(task).min(task.to_owned());
        Self {
            task: format!("{PREFIX}{}", hex::encode(&Sha256::digest(forward)[..6])),
            fingerprints,
        }
    }

    /// The account's marks of `task`. It has several only after an interrupted change.
    pub(super) fn of(account: &Account, task: &str) -> Vec<Self> {
        let own = Self::new(task, Vec::new()).task;
        let parse = |name: &str| {
            let fingerprints =
                name.strip_prefix(&own)?.split(':').skip(1).map(str::to_owned).collect();
            Some(Self { task: own.clone(), fingerprints })
        };

        let marks = account.privileges().filter_map(|grant| match &grant.level {
            Level::Database(name) if grant.includes("SHOW VIEW") => parse(name),
            Level::Database(_) | Level::Global | Level::Object { .. } => None,
        });

        marks.collect()
    }

    /// Whether a privilege at `level` is the mark of any task.
    pub(super) fn is_at(level: &Level) -> bool {
        matches!(level, Level::Database(name) if name.starts_with(PREFIX))
    }

    pub(super) fn grant(&self, account: &str) -> String {
        format!("GRANT SHOW VIEW ON {}.* TO {account}", self.database())
    }

    pub(super) fn revoke(&self, account: &str) -> String {
        format!("REVOKE SHOW VIEW ON {}.* FROM {account}", self.database())
    }

    /// The mark as a plan shows it. A fingerprint would let the reader test guesses of the
    /// password.
    pub(super) fn redacted(&self) -> Self {
        Self {
            task: self.task.clone(),
            fingerprints: vec!["<fingerprint>".to_owned(); self.fingerprints.len()],
        }
    }

    fn database(&self) -> String {
        quote_identifier(
            &[std::slice::from_ref(&self.task), self.fingerprints.as_slice()].concat().join(":"),
        )
    }
}
