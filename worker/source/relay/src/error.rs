//! Why the relay log cannot be written, read or purged.

use std::{io, path::PathBuf};

use dm_model::{
    BinlogPosition,
    error::{Class, Code, Coded, Level, Report, Retry, Scope},
};

pub(crate) type Result<T> = std::result::Result<T, Error>;

/// A failure of the relay log. [`Error::to_report`] adds its code and workaround.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("cannot {action} relay log path {}", path.display())]
    Folder { action: &'static str, path: PathBuf, source: io::Error },
    #[error("cannot use the relay log's bucket: {0}")]
    Bucket(#[from] dm_storage::Error),
    #[error("the relay log is unavailable: {0}")]
    Unavailable(String),
    #[error("relay log file {path} is damaged at offset {offset}: {reason}")]
    Damaged { path: String, offset: u64, reason: String },
    #[error(
        "a newer release of DM has written {path}: it has format {found}, \
         and this release reads up to format {known}"
    )]
    NewerFormat { path: String, found: i64, known: u32 },
    #[error("cannot read the source's binlog")]
    Source(#[from] dm_mysql::Error),
    #[error("{0}")]
    Interrupted(&'static str),
    #[error("the binlog event at {at} is invalid: {reason}")]
    Event { at: BinlogPosition, reason: String },
    #[error("neither the relay log nor the source has the binlog at {at}")]
    Missing { at: BinlogPosition, source: dm_mysql::Error },
    #[error("the source's binlog was reset, so the position in the relay log is no longer valid")]
    Reset,
    #[error("cannot purge the relay log: {holder} needs {file}")]
    Needed { holder: String, file: String },
    #[error("the relay log has no file {0:?}")]
    UnknownFile(String),
    #[error("the relay log of this source is not enabled")]
    Disabled,
}

impl Error {
    /// Whether the same operation may succeed later without an operator.
    pub fn retry(&self) -> Retry {
        match self {
            Self::Source(error) => error.retry(),
            Self::Folder { .. }
            | Self::Bucket(_)
            | Self::Unavailable(_)
            | Self::Interrupted(_)
            | Self::Event { .. } => Retry::Backoff,
            Self::Damaged { .. }
            | Self::NewerFormat { .. }
            | Self::Missing { .. }
            | Self::Reset
            | Self::Needed { .. }
            | Self::UnknownFile(_)
            | Self::Disabled => Retry::Never,
        }
    }

    /// The error as users see it.
    pub fn to_report(&self) -> Report {
        Report::of(self, self.retry())
    }
}

impl Coded for Error {
    fn code(&self) -> Code {
        let code = |number, scope, workaround| {
            Code::new(number, Class::RelayUnit, scope, Level::High, workaround)
        };

        match self {
            Self::Folder { .. } | Self::Bucket(_) | Self::Unavailable(_) => code(
                61220,
                Scope::Internal,
                "Make `relay-dir` accessible to the worker, or free space in it. \
                 The relay log resumes automatically.",
            ),
            Self::Damaged { .. } => code(
                61221,
                Scope::Internal,
                "Restore the file from a backup, then run `resume-relay` and `resume-task`. \
                 Without a backup, run `stop-relay`, move the file's subdirectory away, \
                 and run `start-relay`; a task that needs it requires a new copy.",
            ),
            Self::Source(_) | Self::Interrupted(_) | Self::Event { .. } => code(
                61222,
                Scope::Upstream,
                "DM reconnects automatically. If the error persists, check the source, its binlog, \
                 and the privileges REPLICATION SLAVE and REPLICATION CLIENT.",
            ),
            Self::Missing { .. } => code(
                61223,
                Scope::Upstream,
                "If another worker has the file in its local relay log, move the source there with \
                 `transfer-source`. Otherwise the task requires a new copy.",
            ),
            Self::NewerFormat { .. } => code(
                61422,
                Scope::Internal,
                "Upgrade this worker to the release that wrote the relay log.",
            ),
            Self::Reset => code(
                61227,
                Scope::Upstream,
                "Copy the data again: run `stop-task`, drop the target tables, \
                 and run `start-task --remove-meta`.",
            ),
            Self::Needed { .. } => code(
                30037,
                Scope::Internal,
                "Purge only up to that file, or let the task catch up first.",
            ),
            Self::UnknownFile(_) => code(
                61224,
                Scope::Internal,
                "Name a file in the range that `query-status -s SOURCE` shows.",
            ),
            Self::Disabled => code(61225, Scope::Internal, "Run `start-relay -s SOURCE` first."),
        }
    }
}
