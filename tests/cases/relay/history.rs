//! The source uses the file names and GTIDs of the relay log for other transactions.

use anyhow::Result;
use dm_tests::{Server, ServerKind, ServerOptions};

use crate::relay::fixture::{ENABLED, Fixture};

/// A running task, and a relay log with two files and over 40 transactions.
async fn with_history() -> Result<Fixture> {
    let mut it = Fixture::mariadb(1).await?;
    it.pair.gtid = true;
    it.start(ENABLED).await?;
    it.expire().await?;

    for _ in 0..3 {
        it.write().await?;
    }

    it.stored().await?;
    it.ends_equal().await?;
    Ok(it)
}

async fn copies_again(it: &Fixture) -> Result<()> {
    it.write().await?;
    it.pair.on_target(&["DROP DATABASE shop"]).await?;
    it.task(&it.pair.task_yaml(), "--remove-meta").await?;
    it.write().await?;
    it.ends_equal().await?;
    it.ok("pause-task t").await?;
    it.write().await?;
    it.resumes().await
}

#[tokio::test]
async fn a_paused_relay_log_is_not_read_after_a_reset() -> Result<()> {
    let it = with_history().await?;
    it.ok("stop-task t").await?;
    it.ok("pause-relay -s one").await?;
    it.pair.source.execute_as_root(&["RESET MASTER"]).await?;
    copies_again(&it).await
}

#[tokio::test]
async fn a_reset_pauses_a_running_task() -> Result<()> {
    let it = with_history().await?;
    it.says("query-status t", "\"local\"").await?;
    it.pair.source.execute_as_root(&["RESET MASTER"]).await?;
    it.says("query-status t", "61227").await?;
    it.ok("stop-task t").await?;
    copies_again(&it).await
}

#[tokio::test]
async fn a_reused_source_id_gets_no_rows_of_the_former_server() -> Result<()> {
    let mut it = with_history().await?;
    it.ok("stop-task t").await?;
    it.ok("operate-source stop one").await?;
    it.pair.source = Server::start(ServerKind::MariaDb, ServerOptions::default()).await?;
    it.pair
        .on_source(&[
            "CREATE DATABASE shop CHARSET latin1",
            "CREATE TABLE shop.log (note LONGTEXT)",
        ])
        .await?;
    it.source("create", ENABLED).await?;

    copies_again(&it).await
}
