//! Why a dump cannot be written to its directory.

use dm_model::error::{Class, Code, Coded, Level, Retry, Scope};

const OCCUPIED: Code = Code::new(
    61263,
    Class::DumpUnit,
    Scope::Internal,
    Level::High,
    "Set `dir` in `loaders` to a new or empty directory. Or move the existing one away, \
     then run `resume-task`.",
);

const DAMAGED: Code = Code::new(
    61264,
    Class::DumpUnit,
    Scope::Internal,
    Level::High,
    "Do not load this dump. Delete its directory, including `.dm-dump`, then run `resume-task`.",
);

const NEWER: Code = Code::new(
    61423,
    Class::DumpUnit,
    Scope::Internal,
    Level::High,
    "Upgrade this worker to the release that began the dump, or set `dir` in `loaders` to a \
     new directory.",
);

/// A failure of the dump's directory.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error(transparent)]
    Storage(#[from] dm_storage::Error),
    #[error("a dump needs an empty directory, but `{file}` exists")]
    NotEmpty { file: String },
    #[error("`{directory}` contains an unfinished dump of another task, source or cluster")]
    InUse { directory: String },
    #[error("another worker has taken over the dump in `{directory}`")]
    Superseded { directory: String },
    #[error("`{file}` is damaged")]
    Record { file: String },
    #[error(
        "a newer release of DM has written `{file}`: it has format {found}, \
         and this release reads up to format {known}"
    )]
    NewerFormat { file: String, found: u64, known: u64 },
    #[error("another program has changed the files of the dump in `{directory}`")]
    Changed { directory: String },
    #[error("cannot compress `{file}`")]
    Compress {
        file: String,
        #[source]
        source: std::io::Error,
    },
}

impl Error {
    /// Whether another attempt may succeed without an operator.
    pub fn retry(&self) -> Retry {
        match self {
            Self::Storage(error) => error.retry(),
            Self::Superseded { .. } | Self::Compress { .. } => Retry::Backoff,
            Self::NotEmpty { .. }
            | Self::InUse { .. }
            | Self::Record { .. }
            | Self::Changed { .. }
            | Self::NewerFormat { .. } => Retry::Never,
        }
    }
}

impl Coded for Error {
    fn code(&self) -> Code {
        match self {
            Self::Storage(error) => error.code(),
            Self::NotEmpty { .. } | Self::InUse { .. } | Self::Superseded { .. } => OCCUPIED,
            Self::Record { .. } | Self::Changed { .. } | Self::Compress { .. } => DAMAGED,
            Self::NewerFormat { .. } => NEWER,
        }
    }
}
