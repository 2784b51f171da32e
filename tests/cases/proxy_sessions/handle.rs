//! Forwarding, holding and moving (`dm-proxy-sessions`). Nothing replicates, so a row shows which
//! server wrote it.

mod features;
mod fixture;
mod holds;
mod load;
mod mirror;
mod standbys;

use anyhow::Result;
use dm_tests::{ServerKind, Version};

use fixture::Servers;

#[tokio::test(flavor = "multi_thread")]
async fn holds_never_guess() -> Result<()> {
    let servers = Servers::start(ServerKind::MariaDb, ServerKind::MariaDb).await?;
    holds::check_all(&servers).await?;
    standbys::check_all(&servers).await
}

#[tokio::test(flavor = "multi_thread")]
async fn clients_notice_nothing_between_mariadb_servers() -> Result<()> {
    let servers = Servers::start(ServerKind::MariaDb, ServerKind::MariaDb).await?;
    features::check_all(&servers).await?;
    load::no_write_is_lost_or_doubled(&servers).await
}

#[tokio::test(flavor = "multi_thread")]
async fn clients_notice_nothing_between_mariadb_and_mysql() -> Result<()> {
    let servers = Servers::start(ServerKind::MariaDb, ServerKind::MySql).await?;
    features::check_all(&servers).await?;
    load::no_write_is_lost_or_doubled(&servers).await
}

#[tokio::test(flavor = "multi_thread")]
async fn clients_notice_nothing_between_mysql_servers() -> Result<()> {
    let servers = Servers::start(ServerKind::MySql, ServerKind::MySql).await?;
    standbys::check_all(&servers).await?;
    load::no_write_is_lost_or_doubled(&servers).await
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs TiDB"]
async fn clients_notice_nothing_between_mysql_and_tidb() -> Result<()> {
    let servers = Servers::start(ServerKind::MySql, Version::TIDB).await?;
    features::check_all(&servers).await?;
    load::no_write_is_lost_or_doubled(&servers).await
}

#[tokio::test(flavor = "multi_thread")]
async fn idle_and_slow_clients_cost_little() -> Result<()> {
    let servers = Servers::start(ServerKind::MariaDb, ServerKind::MariaDb).await?;
    load::slow_reader_slows_its_server(&servers).await?;
    load::idle_connections_move(&servers).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_mirror_cannot_hurt_mariadb() -> Result<()> {
    mirror::check_all(&Servers::start(ServerKind::MariaDb, ServerKind::MariaDb).await?, &[]).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_mirror_cannot_hurt_mysql() -> Result<()> {
    let servers = Servers::start(ServerKind::MariaDb, ServerKind::MySql).await?;
    mirror::check_all(&servers, &["SET SESSION max_statement_time = 60"]).await
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs TiDB"]
async fn a_mirror_cannot_hurt_tidb() -> Result<()> {
    let servers = Servers::start(ServerKind::MySql, Version::TIDB).await?;
    mirror::check_all(
        &servers,
        &["SET SESSION TRANSACTION ISOLATION LEVEL SERIALIZABLE", "START TRANSACTION READ ONLY"],
    )
    .await
}
