//! DDL that moves rows between tables or names while their copy is unfinished.

use anyhow::{Result, ensure};
use dm_tests::{ServerKind, gate::Gate};

use super::{servers, start, until};

const COLUMNS: &str = "id INT PRIMARY KEY, v INT";

/// The view would show `events` with the rows that `spare` had, and the reverse.
async fn exchanged_after_the_view(kind: ServerKind) -> Result<()> {
    let tables = [("a", COLUMNS, "n, 0"), ("events", COLUMNS, "n, 1")];
    let mut pair = servers(kind, ServerKind::MariaDb, true, &tables).await?;
    pair.on_source(&["CREATE TABLE app.spare LIKE app.events", &partition_by("events", 101)]).await?;
    // The only pair of connections stands still at the first table, with its view open.
    let gate = Gate::close_to_table(&pair.target, "t", "a").await?;
    let run = start(&mut pair, 0, "threads: 1", "").await?;
    until(&pair, &run, "SELECT COUNT(*) FROM dm_meta.dm_snapshot_chunk").await?;
    pair.on_source(&["ALTER TABLE app.events EXCHANGE PARTITION p0 WITH TABLE app.spare"]).await?;
    ensure!(pair.target.number("SELECT COUNT(*) FROM dm_meta.dm_snapshot_chunk WHERE state = 'done'").await? == 0);
    gate.open().await?;
    pair.settle_same(&run, &["app"]).await
}

/// `p0` gets the keys below `end`.
fn partition_by(table: &str, end: u32) -> String {
    format!(
        "ALTER TABLE app.{table} PARTITION BY RANGE (id) \
         (PARTITION p0 VALUES LESS THAN ({end}), PARTITION rest VALUES LESS THAN MAXVALUE)"
    )
}

#[tokio::test]
async fn a_partition_is_exchanged_after_the_view_in_mariadb() -> Result<()> {
    Box::pin(exchanged_after_the_view(ServerKind::MariaDb)).await
}

#[tokio::test]
async fn a_partition_is_exchanged_after_the_view_in_mysql() -> Result<()> {
    Box::pin(exchanged_after_the_view(ServerKind::MySql)).await
}
