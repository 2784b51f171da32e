//! Many writers share a few connections to the source.

use anyhow::Result;
use dm_tests::{ServerKind::MariaDb, subtask::LIMIT, wait};
use mysql_async::prelude::Queryable;

/// The first round has two progress rows, so it has to create the others.
#[tokio::test(flavor = "multi_thread")]
async fn twenty_writers_share_two_readers() -> Result<()> {
    let table = "CREATE TABLE t (id INT PRIMARY KEY, v INT)";
    let source = [table, "INSERT INTO t SELECT seq, seq FROM seq_1_to_30000", "ANALYZE TABLE t"];
    let instance = "mydumper: {threads: 2, rows: 500}, loader: {pool-size: 20}";
    let mut pair = crate::large_tables::start(MariaDb, MariaDb, instance, &source).await?;
    pair.syncer = "worker-count: 2".to_owned();
    pair.on_target(&["CREATE DATABASE app COLLATE utf8mb4_bin", "USE app", table]).await?;

    let mut obstacle = pair.target.session().await?;
    obstacle.query_drop("BEGIN; SELECT 1 FROM app.t FOR UPDATE").await?;

    let run = pair.spawn().await?;
    let inserts = "SELECT COUNT(*) FROM information_schema.processlist WHERE state = 'Update'";
    wait::until("twenty writers", LIMIT, || async {
        Ok((pair.number_on_target(inserts).await? == 20).then_some(()))
    })
    .await?;

    // A view's transaction is the only kind that stays open in the source.
    assert_eq!(pair.source.number("SELECT COUNT(*) FROM information_schema.innodb_trx").await?, 2);
    obstacle.disconnect().await?;
    pair.settle_same(&run, &["app"]).await?;

    run.drain().await
}
