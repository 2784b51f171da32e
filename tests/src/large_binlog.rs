//! Makes a binlog file very large with one transaction. Events have only 32 bits for their offset.
//!
//! `DM_BINLOG_MB` (40) sets the size. `make large-binlog` uses more than 4 GiB.

use anyhow::{Context as _, Result, ensure};
use dm_model::BinlogPosition;
use mysql_async::prelude::Queryable;

use crate::{Server, pair::end_of_log};

/// Writes a transaction that begins with the statement `first` and ends with `last`. Returns where
/// it ends. It is the last of its file.
///
/// Its other rows go to the schema `ballast`, which the task must not replicate. They need no room
/// but in the binlog.
pub async fn write_transaction(source: &Server, first: &str, last: &str) -> Result<BinlogPosition> {
    let n_mb: u64 = std::env::var("DM_BINLOG_MB").map_or(Ok(40), |text| text.parse())?;
    let mut conn = source.root().await?;
    conn.query_drop(
        "CREATE DATABASE ballast; CREATE TABLE ballast.t (n INT, b LONGBLOB); \
         INSERT INTO ballast.t VALUES (0, REPEAT('x', 1 << 19))",
    )
    .await?;

    let mut end = end_of_log(source).await?.position;
    conn.query_drop(format!("BEGIN; {first}")).await?;
    for _ in 0..n_mb {
        conn.query_drop("UPDATE ballast.t SET n = n + 1").await?;
    }

    conn.query_drop(format!("{last}; COMMIT; FLUSH BINARY LOGS")).await?;
    let files: Vec<mysql_async::Row> = conn.query("SHOW BINARY LOGS").await?;
    conn.disconnect().await?;

    let file =
        files.iter().find(|row| row.get::<String, _>(0).is_some_and(|name| name == *end.file));

    // The server has closed the file with the name of the next one: a header, an offset, the name
    // and a checksum.
    let n_rotate_bytes = 19 + 8 + end.file.len() as u64 + 4;
    end.offset =
        file.and_then(|row| row.get::<u64, _>(1)).context("the size of the file")? - n_rotate_bytes;
    ensure!(end.offset > n_mb << 20, "the transaction ends at {}", end.offset);

    Ok(end)
}
