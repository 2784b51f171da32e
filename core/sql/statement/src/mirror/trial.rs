//! A statement that the mirror may send, and how. Only [`Rules`](super::Rules) can construct one.
//!
//! The mirror must not change the target, so writes are only prepared.

use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::Arc;

use dm_workload::Sql;

use crate::reason::Reason;

/// Text that is safe to send by its [`Method`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Trial {
    pub(super) sql: Sql,
    pub(super) method: Method,
    pub(super) digest: Arc<Digest>,
    pub(super) lookup: Option<Box<Self>>,
}

/// How a statement is tried.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Method {
    /// Execute it in autocommit, with a time limit.
    Read,
    /// Only prepare it. `is_inert_on_tidb` is false if even that could have an effect in TiDB,
    /// which evaluates subqueries and DEFAULT while it plans. `tests/cases/servers/plain_reads.rs`
    /// prepares the inert statements on TiDB.
    Prepare { is_inert_on_tidb: bool },
    /// Execute it. It may change any variable of the session, including its charset and its limits.
    Set,
    /// Execute it. `COM_RESET_CONNECTION` does not undo it on every server.
    Role,
    /// Execute it between these statements, whose errors do not count, and then roll back.
    Transaction { before: Vec<String>, after: Vec<String> },
}

/// The statements that differ only in their values.
#[derive(Debug, PartialEq, Eq)]
pub struct Digest {
    /// The same in every process of one version.
    pub id: u64,
    /// Empty for SET and transaction statements.
    pub database: String,
    pub text: String,
    /// Its values include a password or a key, so no error message or plan about it may leave the
    /// process.
    pub has_secrets: bool,
}

/// Why the mirror sends nothing for a statement. It contains names, but no values.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Untried {
    #[error(transparent)]
    Unproven(#[from] Reason),
    #[error("a multi-table DELETE cannot be prepared without a default database")]
    MultiTableDelete,
    #[error("the SET statement is not known to change only its session")]
    Set,
    #[error(
        "the statement is DDL, LOCK TABLES, EXECUTE or another command that the mirror never sends"
    )]
    Command,
}

impl Trial {
    /// It contains values, so it must not reach a log.
    pub fn sql(&self) -> &str {
        self.sql.reveal()
    }

    pub fn method(&self) -> &Method {
        &self.method
    }

    /// For a write or a locking read: the [`Method::Read`] that finds the same rows. `None` if it
    /// searches for none, or its search is no plain read.
    pub fn lookup(&self) -> Option<&Self> {
        self.lookup.as_deref()
    }

    pub fn digest(&self) -> &Digest {
        &self.digest
    }
}

impl Digest {
    pub(super) fn new(
        database: &str,
        text: String,
        method: &Method,
        has_secrets: bool,
    ) -> Arc<Self> {
        let mut hasher = DefaultHasher::new();
        (database, &text, *method == Method::Read).hash(&mut hasher);
        Arc::new(Self { id: hasher.finish(), database: database.to_owned(), text, has_secrets })
    }
}
