//! The source restarts with another base name for its binlog files, whose numbers then start over.

use anyhow::Result;
use dm_tests::ServerKind;

use crate::relay::fixture::{ENABLED, Fixture};

const SAME_INDEX: [&str; 2] = ["--log-bin=another", "--log-bin-index=mysql-bin.index"];

async fn copied(kind: ServerKind, gtid: bool, keys: &str) -> Result<Fixture> {
    let mut it = Fixture::new(kind.into(), 1).await?;
    it.pair.gtid = gtid;
    it.pair.on_source(&["FLUSH BINARY LOGS"; 4]).await?;
    it.start(keys).await?;
    Ok(it)
}

#[tokio::test]
async fn a_running_task_drops_no_change() -> Result<()> {
    for keys in ["", ENABLED] {
        let mut it = copied(ServerKind::MySql, true, keys).await?;
        it.pair.source.restart_with(&["--log-bin=another"]).await?;
        it.write().await?;
        it.ends_equal().await?;
        it.ok("pause-task t").await?;
        it.resumes().await?;
    }
    Ok(())
}

#[tokio::test]
async fn the_relay_log_serves_files_of_both_names() -> Result<()> {
    for (kind, gtid) in [(ServerKind::MariaDb, false), (ServerKind::MySql, true)] {
        let mut it = copied(kind, gtid, ENABLED).await?;
        it.ok("pause-task t").await?;
        it.write().await?;
        it.pair.source.restart_with(&SAME_INDEX).await?;
        it.write().await?;
        it.expire().await?;
        it.resumes().await?;
    }
    Ok(())
}

#[tokio::test]
async fn a_later_ddl_is_found_in_the_renamed_files() -> Result<()> {
    let mut it = Fixture::mariadb(1).await?;
    (it.pair.gtid, it.pair.mode) = (false, "incremental");

    let create = "CREATE TABLE shop.t (a INT, b INT)";
    it.pair.on_source(&[create, "FLUSH BINARY LOGS", "FLUSH BINARY LOGS"]).await?;
    it.pair
        .on_target(&[
            "CREATE DATABASE shop CHARSET latin1",
            "CREATE TABLE shop.log (note LONGTEXT)",
            create,
        ])
        .await?;

    it.start("").await?;
    it.ok("pause-task t").await?;
    it.pair.on_source(&["INSERT INTO shop.t VALUES (1, 2)"]).await?;
    it.pair.source.restart_with(&SAME_INDEX).await?;
    it.pair.on_source(&["ALTER TABLE shop.t ADD c INT FIRST"]).await?;

    it.resumes().await
}
