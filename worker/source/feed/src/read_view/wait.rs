//! Why a read view is not open yet, for the status.

use std::fmt;

/// What delays a read view. It is displayed as the object of "the copy waits for".
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Wait {
    /// Descriptions of the sessions that keep DM from locking the source.
    Sessions(Vec<String>),
    /// The read lock expired before the snapshot had started.
    Snapshot { cause: String },
    /// The read replica at `host:port` has not yet executed all transactions of the primary.
    Replica { address: String },
}

impl fmt::Display for Wait {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Sessions(sessions) => f.write_str(&sessions.join(", ")),
            Self::Snapshot { cause } => {
                write!(f, "a snapshot that starts within 1 s of the read lock ({cause})")
            }
            Self::Replica { address } => write!(f, "the replica {address}, which is catching up"),
        }
    }
}
