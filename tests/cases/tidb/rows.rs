//! Rows into TiDB: its kinds of tables, its limits, and a target that others change.

use anyhow::{Result, ensure};
use dm_tests::Version;
use mysql_async::{Row, prelude::Queryable};

use super::setup::{pair, stops_with};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs TiDB"]
async fn tables_of_every_kind_take_rows() -> Result<()> {
    let mut pair = pair(Version::TIDB).await?;
    pair.mode = "all";
    pair.on_target(&["CREATE TABLE app.random (id BIGINT AUTO_RANDOM PRIMARY KEY, v INT)"]).await?;
    pair.on_source(&[
        "CREATE TABLE app.random (id BIGINT AUTO_INCREMENT PRIMARY KEY, v INT)",
        "CREATE TABLE app.keyless (id INT, v INT)",
        "CREATE TABLE app.composite (id BIGINT UNSIGNED, v INT, s VARCHAR(9) DEFAULT 'я', \
         d DECIMAL(30,9) DEFAULT 0.1, at DATETIME(3) DEFAULT '2020-01-02 03:04:05.678', \
         b BINARY(3) DEFAULT 'a', e ENUM('2','1') DEFAULT '1', f FLOAT DEFAULT 0.1, \
         bits BIT(9) DEFAULT 5, PRIMARY KEY (id, s, d, at, b, e, f, bits))",
        "CREATE TABLE app.bits (id INT PRIMARY KEY, v INT, a BIT(56) DEFAULT 5, \
         b BIT(57) DEFAULT 5, c BIT(64) DEFAULT 5)",
        "INSERT INTO app.random VALUES (9000, 1)",
    ])
    .await?;

    let run = pair.begin().await?;
    for change in [
        "INSERT INTO @ (id, v) SELECT seq, 0 FROM app.seq_1_to_200",
        "UPDATE @ SET v = 1 WHERE id % 20 = 0",
        "DELETE FROM @ WHERE id % 30 = 0",
    ] {
        for table in ["app.random", "app.keyless", "app.composite", "app.bits"] {
            pair.on_source(&[&change.replace('@', table)]).await?;
        }
        pair.settle_same(&run, &["app"]).await?;
    }

    assert_eq!(run.view().counts.n_rows_diverged, 0);
    let regions: Vec<Row> =
        pair.target.root().await?.query("SHOW TABLE dm_meta.dm_applier_progress REGIONS").await?;
    ensure!(regions.len() > 4, "each of the four progress rows has a region: {regions:?}");

    // Another migration has written this key.
    pair.on_target(&["INSERT INTO app.t VALUES (3, 0)"]).await?;
    pair.on_source(&["INSERT INTO app.t VALUES (3, 3)"]).await?;
    stops_with(run, 1062).await?;

    // Another cluster runs a task of this name.
    pair.on_target(&["UPDATE dm_meta.dm_applier_progress SET cluster_id = 'another'"]).await?;
    assert_eq!(pair.spawn().await?.failure().await?.report.code, 60001);

    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs TiDB"]
async fn a_copy_shrinks_to_the_memory_quota_and_other_limits_have_workarounds_on_its_own_tidb()
-> Result<()> {
    let mut pair = pair(Version::TIDB).await?;
    pair.mode = "all";
    pair.on_target(&["SET GLOBAL tidb_mem_quota_query = 3000000"]).await?;
    pair.on_source(&[
        "CREATE TABLE app.wide (id INT PRIMARY KEY, v LONGTEXT)",
        "INSERT INTO app.wide SELECT seq, REPEAT('x', 10000) FROM app.seq_1_to_500",
    ])
    .await?;

    let mut run = pair.begin().await?;
    for (number, n_bytes, variable) in
        [(8175, 5_000_000, "tidb_mem_quota_query"), (8025, 6_500_000, "tidb_txn_entry_size_limit")]
    {
        pair.on_source(&[&format!(
            "INSERT INTO app.wide VALUES ({number}, REPEAT('x', {n_bytes}))"
        )])
        .await?;
        ensure!(stops_with(run, number).await?.workaround.contains(variable));

        pair.on_target(&[&format!("SET GLOBAL {variable} = 120000000")]).await?;
        run = pair.begin().await?;
        pair.settle(&run).await?;
    }

    pair.same(&["app"]).await?;
    run.drain().await
}
