//! Waits for the source's prepared XA transactions to commit or roll back before the full copy
//! takes its snapshot.
//!
//! A snapshot does not show their rows, so replication would have to find their `XA PREPARE` in an
//! earlier binlog, which may be purged. Transactions that are prepared during the wait are not
//! awaited: a busy source always has some.

use std::time::Duration;

use dm_mysql::xa;
use mysql_async::Conn;
use tracing::warn;

use super::error::Error;

/// Applications decide at once; what stays prepared for five seconds is reported.
const TRIES: u32 = 100;
const PAUSE_BETWEEN_TRIES: Duration = Duration::from_millis(50);

/// Waits until the transactions that are prepared now are decided.
///
/// # Errors
/// [`Error::Prepared`] names those that stay undecided.
pub async fn wait_for_decisions(conn: &mut Conn) -> Result<(), Error> {
    let Some(mut names) = xa::prepared(conn).await? else {
        warn!(
            "cannot ask for prepared XA transactions: one whose binlog is purged stops the task \
             at its COMMIT"
        );
        return Ok(());
    };

    for _ in 0..TRIES {
        if names.is_empty() {
            break;
        }
        tokio::time::sleep(PAUSE_BETWEEN_TRIES).await;
        let now = xa::prepared(conn).await?.unwrap_or_default();
        names.retain(|name| now.contains(name));
    }

    if names.is_empty() { Ok(()) } else { Err(Error::Prepared { names }) }
}
