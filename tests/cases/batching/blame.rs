//! `dmctl explain` distinguishes a lock wait, a busy statement and a table scan, and the index that
//! it prints ends the scans.

use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use dm_tests::{Version, wait};
use mysql_async::prelude::Queryable;
use serde_json::Value;

use crate::insight::migration::{LIMIT, Migration, small_cluster};

/// The size of the tables that are scanned.
const N_ROWS: u64 = 10_000;

#[tokio::test]
async fn in_mariadb() -> Result<()> {
    Box::pin(each_cause_is_named(Version::MARIADB_10_11)).await
}

#[tokio::test]
async fn in_mysql() -> Result<()> {
    Box::pin(each_cause_is_named(Version::MYSQL_8_0)).await
}

#[tokio::test]
#[ignore = "needs TiDB"]
async fn in_tidb() -> Result<()> {
    Box::pin(each_cause_is_named(Version::TIDB)).await
}

async fn each_cause_is_named(version: Version) -> Result<()> {
    let migration = &Box::pin(start(version)).await?;
    let Migration { source, target, .. } = migration;

    // The table also lacks an index, but that is not what the statement waits for.
    let mut locker = target.connect().await?;
    let id: u64 = locker.query_first("SELECT CONNECTION_ID()").await?.context("read the ID")?;
    locker.query_drop("BEGIN; SELECT n FROM shop.log WHERE n = 1 FOR UPDATE").await?;
    source.execute(&["DELETE FROM shop.log WHERE n = 1"]).await?;
    wait::until("the holder of the lock", LIMIT, || async {
        let found = migration.wait_cause("target-lock").await?;
        let is_named = found.to_string().contains(&format!("connection {id} ("));

        // TiDB's embedded storage lists the holder only after 1 s, when an applier has given up.
        ensure!(is_named || version == Version::TIDB, "{found}");
        Ok(Some(()))
    })
    .await?;

    locker.query_drop("COMMIT").await?;
    migration.wait_cause("none").await?;

    for (change, index) in [
        ("UPDATE shop.log SET kind = kind + 1 ORDER BY n DESC", "`log` ADD INDEX dm_rows_1 (`n`)"),
        ("UPDATE shop.carts SET id = -id", "`items` ADD INDEX dm_rows_1 (`cart`)"),
    ] {
        let found = Box::pin(provoke_scans(migration, change)).await?;
        let advice = found["advice"].as_str().and_then(|advice| advice.split_once(": "));
        let (_, statement) = advice.context("find the statement")?;
        assert_eq!(statement, format!("ALTER TABLE `shop`.{index};"));

        target.execute(&[statement]).await?;
        migration.dmctl(&["pause-task", "shop"]).await?;
        migration.dmctl(&["resume-task", "shop"]).await?;
        caught_up(migration).await?;

        if version != Version::TIDB {
            let n_before = n_scanned(migration).await?;
            source.execute(&[&format!("{change} LIMIT 100")]).await?;
            caught_up(migration).await?;
            let n_read = n_scanned(migration).await? - n_before;
            ensure!(n_read < N_ROWS, "{n_read} rows were scanned after {statement}");
        }
    }

    if version != Version::TIDB {
        let slow = "CREATE TRIGGER shop.slow AFTER DELETE ON shop.log FOR EACH ROW DO SLEEP(200)";
        target.execute_as_root(&[slow]).await?;
        source.execute(&["DELETE FROM shop.log WHERE n = 2"]).await?;
        migration.wait_cause("target-statements").await?;
    }

    Ok(())
}

/// The target's `log` has a column of its own, so that each UPDATE needs a statement.
async fn start(version: Version) -> Result<Migration> {
    let migration = Migration::prepare_into(version, small_cluster()).await?;
    let rows = format!("FROM shop.seq_1_to_{N_ROWS}");
    let in_source = [
        &format!("CREATE TABLE shop.log (kind INT, n INT) SELECT seq % 3 AS kind, seq AS n {rows}"),
        &format!("CREATE TABLE shop.carts (id INT PRIMARY KEY) SELECT seq AS id {rows}"),
        "CREATE TABLE shop.items (id INT PRIMARY KEY, cart INT, \
         FOREIGN KEY (cart) REFERENCES shop.carts (id) ON UPDATE CASCADE)",
        &format!("INSERT INTO shop.items SELECT seq, seq {rows}"),
        // A hundred parents share a scan, so only a larger table limits replication.
        &format!("INSERT INTO shop.items (id) SELECT seq + {N_ROWS} FROM shop.seq_1_to_100000"),
    ];
    let in_target = [
        "CREATE DATABASE shop",
        "CREATE TABLE shop.log (kind INT, n INT, own INT)",
        "CREATE TABLE shop.items (id INT PRIMARY KEY, cart INT)",
    ];
    tokio::try_join!(migration.source.execute(&in_source), migration.target.execute(&in_target))?;

    migration.start_task("", "").await?;
    migration.wait_cause("none").await?;

    Ok(migration)
}

/// Doubles the backlog until it lasts long enough on this machine to be explained.
async fn provoke_scans(migration: &Migration, change: &str) -> Result<Value> {
    for n_rows in (0..8).map(|round| 100 << round) {
        migration.source.execute(&[&format!("{change} LIMIT {n_rows}")]).await?;
        tokio::select! {
            found = migration.wait_cause("missing-index") => return found,
            applied = caught_up(migration) => applied?,
        }
    }

    bail!("no index was advised for {change}")
}

async fn caught_up(migration: &Migration) -> Result<()> {
    let status: Option<mysql_async::Row> =
        migration.source.connect().await?.query_first("SHOW MASTER STATUS").await?;
    let end: u64 = status.and_then(|row| row.get(1)).context("read the binlog position")?;

    wait::until_every(Duration::from_millis(500), "the end of the binlog", LIMIT, || async {
        let status = migration.dmctl(&["query-status", "shop"]).await?;
        let sync = &status["sources"][0]["subTaskStatus"][0]["sync"];
        ensure!(sync["syncerBinlog"].to_string().contains(&format!(" {end})")), "{status}");
        Ok(Some(()))
    })
    .await
}

async fn n_scanned(migration: &Migration) -> Result<u64> {
    let sql = "SHOW GLOBAL STATUS LIKE 'Handler_read_rnd_next'";
    let row: Option<(String, u64)> = migration.target.connect().await?.query_first(sql).await?;
    Ok(row.context("read the counter")?.1)
}
