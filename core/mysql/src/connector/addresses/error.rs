//! Why none of several addresses can be used.

use dm_model::error::{Class, Code, Coded, Level, Retry, Scope};

/// `servers` describes the state of each address.
#[derive(Debug, thiserror::Error)]
pub enum AddressError {
    #[error("no address leads to a primary or a tidb-server: {servers}")]
    NoPrimary { servers: String },
    #[error("more than one server could be the primary: {servers}")]
    SeveralPrimaries { servers: String },
    #[error("{addresses} do not belong to one TiDB cluster")]
    SeveralClusters { addresses: String },
    #[error("the target has several addresses ({addresses}), but is no TiDB")]
    NotTidb { addresses: String },
    #[error("cannot confirm that {address} is the only primary: {servers}")]
    Unconfirmed { address: String, servers: String },
}

impl Coded for AddressError {
    fn code(&self) -> Code {
        let (number, workaround) = match self {
            Self::NoPrimary { .. } => (
                61860,
                "Start the server, or promote a replica: STOP REPLICA; RESET REPLICA ALL; \
                 SET GLOBAL read_only = OFF. A started task resumes automatically.",
            ),
            Self::SeveralPrimaries { .. } => (
                61861,
                "Run SET GLOBAL read_only = \
                 ON on every server except the primary. A started task resumes automatically.",
            ),
            Self::SeveralClusters { .. } => {
                (61862, "List only the tidb-servers of one cluster in `host`.")
            }
            Self::NotTidb { .. } => {
                (61863, "Give `target-database` one address that always leads to the primary.")
            }
            Self::Unconfirmed { .. } => (
                61864,
                "Run SET GLOBAL read_only = ON on every server except the primary, \
                 and remove servers that are gone from `host` with `dmctl operate-source update`. \
                 Then repeat the command.",
            ),
        };

        Code::new(number, Class::Database, Scope::NotSet, Level::High, workaround)
    }
}

impl From<AddressError> for crate::Error {
    fn from(error: AddressError) -> Self {
        Self::caller(
            if matches!(error, AddressError::NotTidb { .. }) {
                Retry::Never
            } else {
                Retry::Backoff
            },
            error,
        )
    }
}
