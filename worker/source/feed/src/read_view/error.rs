//! Why no read view was opened. The unit that asked for it chooses the error code.

use dm_model::error::Retry;

#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error(transparent)]
    Database(#[from] dm_mysql::Error),
    #[error("cannot read the source")]
    Read(#[source] mysql_async::Error),
    #[error("a table was dropped before it could be locked")]
    TableDropped,
    #[error(
        "XA transactions are prepared in the source, and neither committed nor rolled back: {}",
        names.join(", ")
    )]
    Prepared { names: Vec<String> },
    #[error(
        "no consistent snapshot of the source: locks are denied, and it is written to all the time \
         or has prepared XA transactions"
    )]
    NoView(#[source] Option<mysql_async::Error>),
    #[error("connections to the source lead to several servers")]
    SeveralServers,
}

impl Error {
    /// Whether a later attempt may succeed without an operator.
    pub fn retry(&self) -> Retry {
        match self {
            Self::Database(error) => error.retry(),
            Self::Read(error) => dm_mysql::retry(error),
            Self::TableDropped | Self::Prepared { .. } | Self::NoView(_) | Self::SeveralServers => {
                Retry::Backoff
            }
        }
    }
}
