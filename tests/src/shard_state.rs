//! Whether a DDL is still being rolled out over shards, according to the masters and to the target.

use anyhow::{Context, Result, ensure};
use mysql_async::{Conn, prelude::Queryable};

use crate::cluster::Dmctl;

/// # Errors
/// The task has a shard-DDL lock, a table is detached from the main stream, or there is no answer.
pub async fn ensure_nothing_waits(dmctl: &Dmctl, target: &mut Conn, task: &str) -> Result<()> {
    let answer = dmctl.ok(&["shard-ddl-lock", task]).await?;
    ensure!(
        answer["locks"].as_array().context("read the locks")?.is_empty(),
        "locks are left: {}",
        answer["locks"]
    );

    let sql = format!(
        "SELECT CONCAT(src_schema, '.', src_table, ' ', LEFT(reason, 300)) \
         FROM dm_meta.dm_table_stream WHERE task = '{task}' AND NOT (stream <=> 0)"
    );
    let detached: Vec<String> = target.query(sql).await?;
    ensure!(detached.is_empty(), "tables are detached: {}", detached.join("; "));

    Ok(())
}
