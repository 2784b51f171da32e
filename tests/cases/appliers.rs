//! The number of appliers follows the target's latency, and every change still arrives exactly
//! once.

use std::time::Duration;

use anyhow::Result;
use dm_tests::{ServerKind, pair::Pair, server::delay_proxy::DelayProxy};

/// Every tenth transaction also updates an earlier row, and writes to a table that would keep a
/// repeated row.
const BACKLOG: &str = "FOR i IN 1 .. 4000 DO START TRANSACTION; INSERT INTO s.t VALUES (i, 0); \
                       IF i % 10 = 0 THEN INSERT INTO s.keyless VALUES (i); \
                       UPDATE s.t SET v = i WHERE id = i DIV 100; END IF; COMMIT; END FOR";

#[tokio::test]
async fn a_distant_target_gets_more_appliers_and_a_successor_with_fewer_repeats_nothing()
-> Result<()> {
    let mut pair = Pair::start(ServerKind::MariaDb, ServerKind::MariaDb, true).await?;
    let proxy = DelayProxy::start(pair.target.port(), Duration::from_millis(30)).await?;
    pair.syncer = "batch: 1, safe-mode-duration: 0s".to_owned();

    let run = pair.begin().await?;
    let tables = [
        "CREATE DATABASE s",
        "CREATE TABLE s.t (id INT PRIMARY KEY, v INT)",
        "CREATE TABLE s.keyless (v INT)",
    ];
    pair.on_source(&tables).await?;
    pair.settle(&run).await?;
    run.drain().await?;
    pair.on_source(&["USE s", BACKLOG]).await?;

    pair.target_port = Some(proxy.port());
    let run = pair.begin().await?;
    run.until("more than the initial four appliers are busy", |view| view.n_appliers_busy > 4)
        .await?;
    run.kill().await?;

    pair.target_port = None;
    let run = pair.begin().await?;
    pair.settle_same(&run, &["s"]).await?;

    run.drain().await
}
