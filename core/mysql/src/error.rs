//! Errors from sources and targets, each with the code and workaround that operators see and with its retry policy.

pub mod password;
pub mod redact;
pub mod workaround;

use dm_model::error::{Class, Code, Coded, Level, Retry, Scope};

use self::{password::PasswordError, redact::Sent};
use crate::tls::{self, DatabaseTlsError};

const CHECK: &str = "Please check the database connection and the database config in configuration file.";

/// A database that cannot be reached or does not answer.
pub const BAD_CONNECTION: Code = Code::new(10002, Class::Database, Scope::NotSet, Level::High, CHECK);
/// A database that speaks no safe version of TLS.
pub const OLD_TLS: Code = Code::new(
    10002,
    Class::Database,
    Scope::NotSet,
    Level::High,
    "The database speaks only TLS 1.0 or 1.1, which are no longer safe. Allow TLS 1.2 in its `tls_version`, or update it; \
     inside a network of your own you can also leave `security` out and connect without TLS.",
);
/// A statement that failed.
pub const EXECUTE_FAILED: Code = Code::new(10006, Class::Database, Scope::NotSet, Level::High, "");
/// A query that failed.
pub const QUERY_FAILED: Code = Code::new(10005, Class::Database, Scope::NotSet, Level::High, "");
/// A connection description that cannot be used.
pub const DRIVER: Code = Code::new(10001, Class::Database, Scope::NotSet, Level::High, CHECK);
/// The subtask's rows in the target belong to another cluster.
pub const FOREIGN_CLUSTER: Code = Code::new(
    60001,
    Class::Checkpoint,
    Scope::Downstream,
    Level::High,
    "Another DM cluster runs this task into this target. Stop it there, or start the task with --take-over.",
);
/// The target's meta tables hold something this version does not understand.
pub const CORRUPT_META: Code = Code::new(
    60002,
    Class::Checkpoint,
    Scope::Downstream,
    Level::High,
    "The meta tables in the target were changed by hand or by a newer version. Do not edit them; restore them or start over with --remove-meta.",
);
/// A newer release has taken over the subtask.
pub const NEWER_META: Code = Code::new(
    61421,
    Class::Checkpoint,
    Scope::Downstream,
    Level::High,
    "Upgrade all masters and workers to the release that last ran this task, then start or resume it. Do not edit the meta tables.",
);
/// Takeover did not succeed.
pub const TAKEOVER: Code = Code::new(
    60003,
    Class::Checkpoint,
    Scope::Downstream,
    Level::High,
    "Look at the target's processlist for connections of an earlier worker; KILL them if they do not end.",
);
/// A later owner has the subtask.
pub const SUPERSEDED: Code = Code::new(60004, Class::Checkpoint, Scope::Downstream, Level::Low, "");

/// A progress row is not as it was written.
pub const EDITED_ROW: Code = Code::new(
    60008,
    Class::Checkpoint,
    Scope::Downstream,
    Level::High,
    "Someone changed what a row of `dm_applier_progress` says is in the target. Put the old values back, or make source and target \
     equal and start over with `start-task --remove-meta`. To go on from the row as it is now, set its `row_crc` to NULL.",
);

/// The target does not know the time zone in which the source executed a DDL.
pub const UNKNOWN_TIME_ZONE: Code = Code::new(
    60035,
    Class::SyncUnit,
    Scope::Downstream,
    Level::High,
    "Load the time zone tables into the target (`mysql_tzinfo_to_sql /usr/share/zoneinfo | mysql mysql`, on MariaDB \
     `mariadb-tzinfo-to-sql`), then resume the task; or execute the statement there by hand in a session with the right \
     time zone, then leave it out with `binlog skip`.",
);

/// The servers' error for a packet that is larger than they accept.
pub const TOO_LARGE: u16 = 1153;

/// The next value that servers accept: they count in KiB. One byte of a packet is its command.
fn needed_packet(n_bytes: &usize) -> usize {
    (n_bytes + 1).next_multiple_of(1024)
}

#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("cannot connect to {host}:{port}")]
    Connect {
        host: String,
        port: u16,
        #[source]
        source: mysql_async::Error,
    },
    #[error(transparent)]
    Password(#[from] PasswordError),
    #[error("TLS towards {host} cannot be set up")]
    Tls {
        host: String,
        #[source]
        source: DatabaseTlsError,
    },
    #[error("{host}:{port} did not answer within {seconds} s")]
    ConnectTimeout { host: String, port: u16, seconds: u64 },
    #[error("the connection to {host}:{port} cannot be described")]
    Config {
        host: String,
        port: u16,
        #[source]
        source: mysql_async::Error,
    },
    #[error("cannot {doing}")]
    Query {
        doing: &'static str,
        #[source]
        source: mysql_async::Error,
    },
    #[error("`{sql}` failed")]
    Execute {
        sql: String,
        #[source]
        source: mysql_async::Error,
    },
    #[error(
        "a statement of {n_bytes} bytes is larger than the target accepts (`max_allowed_packet` is {limit}); it needs {}",
        needed_packet(.n_bytes)
    )]
    TooLarge { n_bytes: usize, limit: u64 },
    #[error("{table} holds an invalid {column}: {text}")]
    CorruptMeta { table: &'static str, column: &'static str, text: String },
    #[error(
        "a newer release of DM has run this subtask: its meta tables have version {found}, and this release reads up to version {known}"
    )]
    NewerMeta { found: u32, known: u32 },
    #[error("the row of stream {stream}, applier {applier} in dm_applier_progress is not as it was written")]
    EditedRow { stream: dm_fence::StreamId, applier: u16 },
    #[error("the target does not know the time zone in which the source executed the statement (`{names}`)")]
    UnknownTimeZone { names: String },
    #[error("takeover of the target failed")]
    Takeover(#[source] dm_fence::TakeoverError),
    #[error("the server did not answer within {seconds} s")]
    Timeout { seconds: u64 },
}

impl Error {
    pub fn query(doing: &'static str) -> impl FnOnce(mysql_async::Error) -> Self {
        move |source| Self::Query { doing, source: redact::server_error(source, Sent::Names) }
    }

    /// For statements without values of rows: they are shown completely.
    pub fn execute(sql: &str) -> impl FnOnce(mysql_async::Error) -> Self {
        let sql = crate::text::shorten(sql);
        move |source| Self::Execute { sql, source: redact::server_error(source, Sent::Names) }
    }

    /// For statements with rows: only their shape is shown.
    pub fn write(sql: &[u8]) -> impl FnOnce(mysql_async::Error) -> Self {
        let sql = redact::shape::shape(sql);
        move |source| Self::Execute { sql, source: redact::server_error(source, Sent::Rows) }
    }

    /// For transactions with rows.
    pub fn transaction(doing: &'static str) -> impl FnOnce(mysql_async::Error) -> Self {
        move |source| Self::Query { doing, source: redact::server_error(source, Sent::Rows) }
    }

    /// The server's error number, if a server answered.
    pub fn number(&self) -> Option<u16> {
        match self {
            Self::Connect { source, .. }
            | Self::Config { source, .. }
            | Self::Query { source, .. }
            | Self::Execute { source, .. } => crate::error_number::number(source),
            Self::TooLarge { .. } => Some(TOO_LARGE),
            Self::Tls { .. }
            | Self::Password(_)
            | Self::ConnectTimeout { .. }
            | Self::CorruptMeta { .. }
            | Self::NewerMeta { .. }
            | Self::EditedRow { .. }
            | Self::UnknownTimeZone { .. }
            | Self::Takeover(_)
            | Self::Timeout { .. } => None,
        }
    }

    /// Whether the same operation may succeed later without an operator.
    pub fn retry(&self) -> Retry {
        match self {
            Self::Connect { source, .. } | Self::Query { source, .. } | Self::Execute { source, .. } => {
                crate::error_number::retry(source)
            }
            Self::ConnectTimeout { .. } | Self::Timeout { .. } => Retry::Backoff,
            Self::Password(error) => error.retry(),
            Self::Tls { .. }
            | Self::TooLarge { .. }
            | Self::Config { .. }
            | Self::CorruptMeta { .. }
            | Self::NewerMeta { .. }
            | Self::EditedRow { .. }
            | Self::UnknownTimeZone { .. } => Retry::Never,
            Self::Takeover(stop) => match stop {
                dm_fence::TakeoverError::Locked { .. }
                | dm_fence::TakeoverError::Lost { .. }
                | dm_fence::TakeoverError::SessionStays { .. }
                | dm_fence::TakeoverError::DdlStays { .. } => Retry::Backoff,
                dm_fence::TakeoverError::Superseded { .. }
                | dm_fence::TakeoverError::ForeignCluster { .. }
                | dm_fence::TakeoverError::Unexpected { .. } => Retry::Never,
            },
        }
    }
}

impl Coded for Error {
    fn code(&self) -> Code {
        workaround::specific(self.code_alone(), self.number())
    }
}

impl Error {
    fn code_alone(&self) -> Code {
        match self {
            Self::Connect { source, .. } if tls::is_too_old(source) => OLD_TLS,
            Self::Connect { .. } | Self::ConnectTimeout { .. } | Self::Timeout { .. } => BAD_CONNECTION,
            Self::Config { .. } | Self::Tls { .. } => DRIVER,
            Self::Password(error) => error.code(),
            Self::Query { .. } => QUERY_FAILED,
            Self::Execute { .. } | Self::TooLarge { .. } => EXECUTE_FAILED,
            Self::CorruptMeta { .. } => CORRUPT_META,
            Self::NewerMeta { .. } => NEWER_META,
            Self::EditedRow { .. } => EDITED_ROW,
            Self::UnknownTimeZone { .. } => UNKNOWN_TIME_ZONE,
            Self::Takeover(stop) => match stop {
                dm_fence::TakeoverError::ForeignCluster { .. } => FOREIGN_CLUSTER,
                dm_fence::TakeoverError::Superseded { .. } => SUPERSEDED,
                dm_fence::TakeoverError::SessionStays { .. }
                | dm_fence::TakeoverError::DdlStays { .. }
                | dm_fence::TakeoverError::Locked { .. }
                | dm_fence::TakeoverError::Lost { .. }
                | dm_fence::TakeoverError::Unexpected { .. } => TAKEOVER,
            },
        }
    }
}
