//! Why a dump cannot be loaded.

use dm_dumpfile::FileDefect;
use dm_model::{
    TableName,
    error::{Class, Code, Coded, Level, Retry, Scope},
};

const NOT_FOUND: Code = Code::new(
    61310,
    Class::LoadUnit,
    Scope::Internal,
    Level::High,
    "Check `dir` in `loaders`. If the dump is on another worker's disk, copy it to the same path \
     here, or move the source back with `transfer-source`. DM retries by itself.",
);

const INCOMPLETE: Code = Code::new(
    61311,
    Class::LoadUnit,
    Scope::Internal,
    Level::High,
    "Check that the dump tool has finished, and that `dir` has all files of one dump and no \
     others. Then start or resume the task.",
);

const NO_TABLES: Code = Code::new(
    61312,
    Class::LoadUnit,
    Scope::Internal,
    Level::High,
    "Check `dir` and `block-allow-list` in the task file. The list applies to the names \
     in the dump.",
);

const NO_POSITION: Code = Code::new(
    11123,
    Class::Functional,
    Scope::Internal,
    Level::High,
    "Create one dump that records its position (`mysqldump --single-transaction --source-data=2`, \
     or `--master-data=2`). If you know the position, set `meta` in the task file. \
     To load without replicating, use `task-mode: load`.",
);

/// Addresses in messages have no credentials.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error(transparent)]
    Config(#[from] Box<dm_config::Error>),
    #[error(transparent)]
    Storage(#[from] dm_storage::Error),
    #[error(transparent)]
    File(dm_dumpfile::Error),
    #[error(transparent)]
    Manifest(#[from] dm_dumpfile::manifest::Mismatch),
    #[error("no dump was found at {0}")]
    NotFound(String),
    #[error("the dump at {0} is incomplete: it has no file \"metadata\"")]
    NoMetadata(String),
    #[error(
        "dump file \"metadata\" records {n_expected} rows for {table}, but the data files \
         have {n_found}"
    )]
    MissingRows { table: TableName, n_expected: u64, n_found: u64 },
    #[error("the dump at {0} has no table that the task includes")]
    NoTables(String),
    #[error(transparent)]
    LeftOut(#[from] dm_config::subtask::tool_tables::LeftOut),
    #[error(transparent)]
    Start(#[from] dm_dumpfile::start::Refusal),
    #[error("cannot compare the dump's positions with the source's binlog")]
    Source(#[from] Box<dm_mysql::Error>),
    #[error("dump file {0:?} has no binlog position")]
    NoPosition(String),
    #[error("the dump consists of several mysqldump runs with different binlog positions")]
    SeveralPositions,
    #[error("reading the dump was interrupted")]
    Interrupted,
}

impl Error {
    /// Whether the same attempt may succeed later.
    pub fn retry(&self) -> Retry {
        match self {
            Self::Storage(error) => error.retry(),
            Self::Source(error) => error.retry(),
            Self::NotFound(_) | Self::Interrupted => Retry::Backoff,
            Self::Config(_)
            | Self::File(_)
            | Self::NoMetadata(_)
            | Self::Manifest(_)
            | Self::MissingRows { .. }
            | Self::NoTables(_)
            | Self::LeftOut(_)
            | Self::Start(_)
            | Self::NoPosition(_)
            | Self::SeveralPositions => Retry::Never,
        }
    }
}

impl Coded for Error {
    fn code(&self) -> Code {
        match self {
            Self::Config(error) => error.code(),
            Self::Storage(error) => error.code(),
            Self::File(error) => error.code(),
            Self::NotFound(_) => NOT_FOUND,
            Self::NoMetadata(_)
            | Self::Manifest(_)
            | Self::MissingRows { .. }
            | Self::Interrupted => INCOMPLETE,
            Self::NoTables(_) => NO_TABLES,
            Self::LeftOut(error) => error.code(),
            Self::Start(error) => error.code(),
            Self::Source(error) => error.code(),
            Self::NoPosition(_) | Self::SeveralPositions => NO_POSITION,
        }
    }
}

impl From<dm_dumpfile::Error> for Error {
    /// Unwraps an error of the reader that has passed through the decompressor and the parser.
    fn from(error: dm_dumpfile::Error) -> Self {
        match error.problem {
            FileDefect::Read(cause) => cause.downcast().unwrap_or_else(|cause| {
                Self::File(FileDefect::Read(cause).at(&error.file, error.offset))
            }),
            _ => Self::File(error),
        }
    }
}
