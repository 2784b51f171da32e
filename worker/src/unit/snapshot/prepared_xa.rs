//! XA transactions of the source that are prepared and not decided: no view shows their rows, and the binlog has them before the place
//! from which replication goes on. So a copy begins at a moment without any.

use std::time::Duration;

use dm_model::TableName;
use mysql_async::{Conn, Row, prelude::Queryable};
use tracing::warn;

use super::{
    error::Error,
    options::SnapshotConsistency,
    read_view::{self, ReadView},
};
use crate::unit::source::Source;

/// How often a moment without prepared transactions is looked for: where somebody commits them at once there is one soon.
const TRIES: u32 = 100;
const PAUSE_BETWEEN_TRIES: Duration = Duration::from_millis(50);

/// A view that lacks no row of a transaction that was prepared before it.
///
/// # Errors
/// [`Error::Prepared`] names transactions that stay undecided. Those of [`read_view::open`].
pub(super) async fn open_view(
    source: &Source,
    conn: &mut Conn,
    n: usize,
    consistency: SnapshotConsistency,
    tables: &[TableName],
) -> Result<ReadView, Error> {
    let mut names = Vec::new();
    for _ in 0..TRIES {
        let view = read_view::open(source, n, consistency, tables).await?;
        // What was prepared before the view and is not decided is still prepared now.
        names = undecided(conn).await?;
        if names.is_empty() {
            return Ok(view);
        }
        drop(view);
        tokio::time::sleep(PAUSE_BETWEEN_TRIES).await;
    }
    Err(Error::Prepared { names })
}

async fn undecided(conn: &mut Conn) -> Result<Vec<String>, Error> {
    let rows: Vec<Row> = match conn.query("XA RECOVER").await {
        Ok(rows) => rows,
        // MySQL 8 has a right for it, XA_RECOVER_ADMIN.
        Err(mysql_async::Error::Server(error)) => {
            warn!(%error, "cannot ask for prepared XA transactions: one that is committed later stops the task");
            return Ok(Vec::new());
        }
        Err(error) => return Err(Error::Read(error)),
    };
    let name = |row: &Row| row.get::<Vec<u8>, _>(3).map(|data| String::from_utf8_lossy(&data).into_owned());
    Ok(rows.iter().filter_map(name).collect())
}
