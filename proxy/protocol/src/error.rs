//! Why a session cannot move, and why it cannot continue. No message contains a value from a
//! statement.

use std::io;

use serde::{Deserialize, Serialize};

/// The failure of a capture or a restore.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The connection is still usable. After the other errors, it must be closed.
    #[error(transparent)]
    Pinned(#[from] Pin),
    #[error("lost the connection to the server")]
    Io(#[from] io::Error),
    #[error(transparent)]
    Violation(#[from] Violation),
}

/// Bytes that the protocol does not allow. The session must be closed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("protocol violation: {0}")]
pub struct Violation(pub(crate) &'static str);

/// What keeps a session on its server.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Pin {
    #[error("a statement is running")]
    Command,
    #[error("an open transaction may have written or locked rows")]
    Transaction,
    #[error("a transaction is open that has only read")]
    IdleTransaction,
    #[error("SET TRANSACTION waits for its transaction")]
    NextTransaction,
    #[error("SET insert_id waits for its INSERT")]
    InsertId,
    #[error("a cursor is open")]
    Cursor,
    #[error("a parameter was sent for a statement that has not run yet")]
    LongData,
    #[error("it holds a table lock")]
    TableLock,
    #[error("it holds a lock from GET_LOCK()")]
    UserLock,
    #[error("it has the temporary table {0}")]
    TemporaryTable(String),
    #[error("its state cannot be determined, because it has used {0}")]
    Untracked(Untracked),
    #[error("its state cannot be read: error {0}")]
    Unreadable(u16),
    #[error("the other server refuses {object}: {cause}")]
    Refused { object: String, cause: String },
}

impl Pin {
    /// Whether the ordinary work of a client ends this state soon.
    pub fn is_transient(&self) -> bool {
        use Pin::{
            Command, Cursor, IdleTransaction, InsertId, LongData, NextTransaction, Transaction,
        };

        matches!(
            self,
            Command
                | Transaction
                | IdleTransaction
                | NextTransaction
                | InsertId
                | Cursor
                | LongData
        )
    }
}

/// A feature whose state no query reveals. It pins the session until `COM_RESET_CONNECTION`.
#[derive(
    Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, thiserror::Error,
)]
pub enum Untracked {
    #[error("dynamic SQL (PREPARE or EXECUTE)")]
    DynamicSql,
    #[error("GET_LOCK() with a computed name")]
    ComputedLock,
    #[error("HANDLER")]
    Handler,
    #[error("a backup lock")]
    BackupLock,
    #[error("the previous value of a sequence")]
    Sequence,
    #[error("rand_seed1 or rand_seed2")]
    RandomSeed,
    #[error("SET RESOURCE GROUP or SET SESSION AUTHORIZATION")]
    Identity,
    #[error("a stored program whose state DM cannot follow, or whose definition DM may not read")]
    Program,
    #[error("a multi-byte character that ends like a backslash or a backtick")]
    Charset,
    #[error("more statements, names or data than the proxy keeps")]
    Size,
    #[error("SET NAMES while it had a lock or temporary table whose name is not ASCII")]
    Reencoded,
}
