//! Servers with unusual settings: replication works with the setting, or the error names it.

use anyhow::{Result, ensure};
use dm_tests::{ServerKind, ServerOptions, pair::Pair};

async fn odd_settings_do_no_harm(kind: ServerKind) -> Result<()> {
    let source =
        ServerOptions::default().with("--max-join-size=10").with("--max-allowed-packet=16384");
    let target =
        ServerOptions::default().with("--default-storage-engine=MyISAM").with("--max-join-size=10");
    let mut pair = Pair::start_both((kind, source), (kind, target)).await?;
    pair.mode = "all";

    let read_only =
        if kind == ServerKind::MySql { "transaction_read_only" } else { "tx_read_only" };
    pair.on_target(&[&format!("SET GLOBAL {read_only} = ON")]).await?;
    pair.on_source(&[
        "CREATE DATABASE app",
        "CREATE TABLE app.t (id INT PRIMARY KEY, at TIMESTAMP NULL, v VARCHAR(20)) ENGINE=InnoDB",
        "INSERT INTO app.t VALUES (1, '2024-01-01', 'a'), (2, NULL, 'b'), (3, NULL, 'c'), \
         (4, NULL, 'd')",
    ])
    .await?;

    let run = pair.begin().await?;
    pair.on_source(&[
        "INSERT INTO app.t VALUES (5, '2024-06-01', 'e')",
        "ALTER TABLE app.t ADD g DATETIME NOT NULL",
    ])
    .await?;
    pair.settle_same(&run, &["app"]).await?;

    let others = "SELECT COUNT(*) FROM information_schema.tables \
                  WHERE table_schema = 'dm_meta' AND engine <> 'InnoDB'";
    ensure!(pair.number_on_target(others).await? == 0, "progress in tables without transactions");

    run.drain().await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn odd_settings_do_no_harm_on_mysql() -> Result<()> {
    odd_settings_do_no_harm(ServerKind::MySql).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn odd_settings_do_no_harm_on_mariadb() -> Result<()> {
    odd_settings_do_no_harm(ServerKind::MariaDb).await
}
