//! The last rows that the demo writes. When the target has them, replication has reached the end of
//! each source.

use std::{collections::BTreeMap, time::Duration};

use anyhow::{Context, Result};
use dm_tests::wait;
use mysql_async::{Row, prelude::Queryable};

use super::{
    environment::Environment,
    shop::{SHARD_STRIDE, SHOPS, connect},
};

/// The id of the last row of all, within the shard's range.
const MARKER_ID: u64 = 9_999_999;
/// The kind of the last row of `events`.
const MARKER_KIND: i64 = -1;

/// Where a source's binlog ends, by source.
pub type Ends = BTreeMap<&'static str, (String, u64)>;

/// Writes one last transaction with a row for every table of each source.
///
/// # Errors
/// A source refuses.
pub async fn write(env: &Environment) -> Result<Ends> {
    let mut ends = Ends::new();
    for shop in &SHOPS {
        let mut conn = connect(env.source(shop)?.root_opts()).await?;
        conn.query_drop("BEGIN").await?;

        for shard in shop.shards {
            let id = shard * SHARD_STRIDE + MARKER_ID;
            conn.query_drop(format!(
                "INSERT INTO {} (id, customer, amount, state, placed_at, token) \
                 VALUES ({id}, 'the end', 0, 'new', NOW(6), '')",
                shop.orders(shard)
            ))
            .await?;
        }

        if shop.has_events {
            let sql = format!(
                "INSERT INTO {}.events VALUES ({MARKER_KIND}, 'the end', NOW(6), NULL)",
                shop.schema
            );
            conn.query_drop(sql).await?;
        }

        conn.query_drop("COMMIT").await?;
        let status: Row = conn
            .query_first("SHOW MASTER STATUS")
            .await?
            .context("ask for the end of the binlog")?;

        let file = status.get_opt::<String, _>(0).context("find File")?.context("read File")?;
        let offset =
            status.get_opt::<u64, _>(1).context("find Position")?.context("read Position")?;
        ends.insert(shop.source_id, (file, offset));
        conn.disconnect().await?;
    }

    Ok(ends)
}

/// Until the target has all rows of [`write()`].
///
/// # Errors
/// It has not after `limit`.
pub async fn wait(env: &Environment, limit: Duration) -> Result<()> {
    let ids: Vec<String> = SHOPS
        .iter()
        .flat_map(|shop| shop.shards)
        .map(|shard| (shard * SHARD_STRIDE + MARKER_ID).to_string())
        .collect();
    let sql = format!(
        "SELECT (SELECT COUNT(*) FROM shop.orders WHERE id IN ({})) + \
         (SELECT COUNT(*) FROM shop.events WHERE kind = {MARKER_KIND})",
        ids.join(",")
    );
    let n_markers = ids.len() as u64 + SHOPS.iter().filter(|shop| shop.has_events).count() as u64;

    wait::until("the last rows of all sources in the target", limit, || async {
        let mut conn = connect(env.target().root_opts()).await?;
        let n_seen: Option<u64> = conn.query_first(sql.as_str()).await?;
        conn.disconnect().await?;
        Ok((n_seen >= Some(n_markers)).then_some(()))
    })
    .await
}
