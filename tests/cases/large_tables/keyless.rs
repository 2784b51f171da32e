//! Several connections write the rows of one scan.

use anyhow::Result;
use dm_tests::{ServerKind::MariaDb, gate::Gate, subtask::LIMIT, wait};

#[tokio::test(flavor = "multi_thread")]
async fn connections_share_a_table_and_an_interrupted_copy_duplicates_no_row() -> Result<()> {
    let tables = [
        "CREATE TABLE bag (a INT, b INT, KEY (a)) PARTITION BY HASH (b) PARTITIONS 3",
        "INSERT INTO bag SELECT NULLIF(seq DIV 9, 7), seq % 3 FROM seq_1_to_65000",
        "ANALYZE TABLE bag",
    ];
    let pair =
        crate::large_tables::start(MariaDb, MariaDb, "mydumper: {rows: 9000}", &tables).await?;
    let gate = Gate::close_to_checkpoints(&pair.target, "t").await?;

    let run = pair.spawn().await?;
    let writers = "SELECT COUNT(*) FROM dm_meta.dm_snapshot_chunk WHERE row_count > 0";
    wait::until("rows from several connections", LIMIT, || async {
        Ok((pair.number_on_target(writers).await? > 1).then_some(()))
    })
    .await?;

    run.abort().await;
    gate.open().await?;
    pair.on_source(&["UPDATE app.bag SET a = 7000 - a, b = b + 1 WHERE a < 5"]).await?;

    let run = pair.begin().await?;
    pair.on_source(&["DELETE FROM app.bag WHERE a = 50 LIMIT 1"]).await?;
    pair.settle_same(&run, &["app"]).await?;

    run.drain().await
}
