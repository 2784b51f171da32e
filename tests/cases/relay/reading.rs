//! Everything that reads binlogs works when only the relay log has them.

use std::process::Command;

use anyhow::{Result, ensure};
use dm_tests::{ServerKind, Version};
use mysql_async::prelude::Queryable;

use crate::relay::fixture::{ENABLED, Fixture};

async fn outlives_the_binlog(source: Version, gtid: bool) -> Result<()> {
    let mut it = Fixture::new(source, 1).await?;
    it.pair.gtid = gtid;
    it.start(ENABLED).await?;
    it.ok("pause-task t").await?;
    it.write().await?;
    it.stored().await?;
    let path = it.path().await?;

    // A shutdown ends the file without a rotate event.
    it.pair.source.restart().await?;
    it.pair.on_source(&["ALTER TABLE shop.log ADD n INT", "UPDATE shop.log SET n = 1"]).await?;
    it.expire().await?;
    it.resumes().await?;
    it.says("query-status t", "\"binlogType\": \"local\"").await?;

    let out = Command::new(it.pair.source.binlog_tool())
        .args(["--verify-binlog-checksum", "-v"])
        .arg(path)
        .output()?;
    let n_rows =
        String::from_utf8_lossy(&out.stdout).matches("### INSERT INTO `shop`.`log`").count();
    ensure!(
        out.status.success() && n_rows == 40,
        "{n_rows} rows: {}",
        String::from_utf8_lossy(&out.stderr)
    );

    Ok(())
}

#[tokio::test]
async fn a_paused_task_continues_by_gtid() -> Result<()> {
    outlives_the_binlog(ServerKind::MariaDb.into(), true).await
}

#[tokio::test]
async fn a_paused_task_continues_by_position() -> Result<()> {
    outlives_the_binlog(ServerKind::MariaDb.into(), false).await
}

#[tokio::test]
async fn a_paused_task_continues_on_mysql() -> Result<()> {
    outlives_the_binlog(Version::MYSQL_8_4, true).await
}

/// Its events have no positions inside a transaction.
#[tokio::test]
async fn a_paused_task_continues_on_mariadb_11_8() -> Result<()> {
    outlives_the_binlog(Version::MARIADB_11_8, false).await
}

#[tokio::test]
async fn a_paused_task_continues_on_mysql_5_7() -> Result<()> {
    outlives_the_binlog(Version::MYSQL_5_7, false).await
}

#[tokio::test]
async fn a_copy_outlasts_the_binlog() -> Result<()> {
    let it = Fixture::mariadb(1).await?;
    it.pair
        .on_source(&[
            "CREATE TABLE shop.big (id INT PRIMARY KEY) SELECT seq AS id FROM shop.seq_1_to_100",
        ])
        .await?;

    it.pair
        .on_target(&[
            "CREATE DATABASE shop CHARSET latin1",
            "CREATE TABLE shop.big (id INT PRIMARY KEY)",
        ])
        .await?;

    let mut blocker = it.pair.target.session().await?;
    blocker.query_drop("BEGIN; INSERT INTO shop.big VALUES (50)").await?;
    it.source("create", "").await?;
    it.task(&it.pair.task_yaml(), "").await?;
    it.says("query-status t", "\"metaBinlog\": \"(mysql-bin").await?;

    it.write().await?;
    it.pair.on_source(&["DELETE FROM shop.big WHERE id < 9", "FLUSH BINARY LOGS"]).await?;
    it.ok("start-relay -s one").await?;
    it.expire().await?;
    it.says(&format!("purge-relay -s one -f {}", it.file().await?), "code=30037").await?;
    blocker.disconnect().await?;

    it.ends_equal().await
}

/// The table's definition at the start must be derived from a later ALTER, and the GTIDs from the
/// position.
async fn starts_in_the_past(source: Version, by_time: bool) -> Result<()> {
    let mut it = Fixture::new(source, 1).await?;
    it.source("create", ENABLED).await?;
    it.stored().await?;
    it.pair
        .on_target(&[
            "CREATE DATABASE shop CHARSET latin1",
            "CREATE TABLE shop.log (note LONGTEXT)",
        ])
        .await?;

    let start = it.pair.source_end().await?.position;
    let time =
        it.pair.source.text("SELECT DATE_FORMAT(NOW() + INTERVAL 1 SECOND, '%Y-%m-%dT%T')").await?;
    it.until("the next second", async || {
        ensure!(it.pair.source.number(&format!("SELECT NOW() >= '{time}'")).await? == 1);
        Ok(())
    })
    .await?;

    it.write().await?;
    it.pair.on_source(&["FLUSH BINARY LOGS", "ALTER TABLE shop.log ADD n INT FIRST"]).await?;
    it.write().await?;
    it.expire().await?;
    it.pair.mode = "incremental";

    if !by_time {
        it.pair.instance +=
            &format!(", meta: {{binlog-name: {}, binlog-pos: {}}}", start.file, start.offset);
    }

    it.task(
        &it.pair.task_yaml(),
        &if by_time { format!("--start-time {time}") } else { String::new() },
    )
    .await?;

    it.ends_equal().await
}

#[tokio::test]
async fn a_task_starts_at_a_purged_time() -> Result<()> {
    starts_in_the_past(ServerKind::MariaDb.into(), true).await
}

#[tokio::test]
async fn a_task_starts_at_a_purged_position_of_mysql() -> Result<()> {
    starts_in_the_past(Version::MYSQL_8_4, false).await
}
