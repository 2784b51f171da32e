//! Rows that change while they are compared.

use anyhow::{Result, ensure};
use dm_tests::{ServerKind, Version, pair::Pair};
use mysql_async::prelude::Queryable;

use crate::validator::fixture::{
    FULL, Records, mariadb_pair, pair, script, validating, while_writing,
};

const TYPES: [(&str, &str); 20] = [
    ("BIGINT UNSIGNED", "18446744073709551615"),
    ("INT(6) ZEROFILL", "42"),
    ("DECIMAL(20,6)", "-0.5"),
    ("FLOAT", "1.1"),
    ("FLOAT(7,2)", "3.14"),
    ("DOUBLE", "1e-30"),
    ("BIT(12)", "258"),
    ("YEAR", "0"),
    ("DATE", "'2024-02-29'"),
    ("TIME(3)", "'-100:00:00.5'"),
    ("DATETIME(6)", "'2024-01-01'"),
    ("TIMESTAMP(2) NULL", "'2024-01-01 10:00:00.1'"),
    ("CHAR(9) CHARSET latin1", "'ü€ '"),
    ("VARCHAR(9) CHARSET gbk", "'中'"),
    ("TEXT", "REPEAT('😀''', 300)"),
    ("BINARY(4)", "x'ff00'"),
    ("BLOB", "x'00ff'"),
    ("ENUM('a','b')", "'b'"),
    ("SET('a','b','c')", "'a,c'"),
    ("JSON", r#"'{"b": [1.0, 1e20], "a": "ä"}'"#),
];

/// Unless row images and SELECT give the same normal form, the rule cannot explain a newer row.
async fn hot_rows_of_all_types(pair: Pair) -> Result<()> {
    let columns = TYPES
        .iter()
        .zip(0..)
        .map(|((it, _), at)| format!("c{at} {it}"))
        .collect::<Vec<_>>()
        .join(",");
    let values = TYPES.map(|(_, value)| value).join(",");
    let tables = format!(
        "CREATE TABLE t (id INT PRIMARY KEY, n INT, {columns}); \
             CREATE TABLE keyless (id INT, n INT, {columns});
         CREATE TABLE p (id INT PRIMARY KEY); INSERT INTO p VALUES (1);
         CREATE TABLE c (id INT PRIMARY KEY, p INT, FOREIGN KEY (p) \
             REFERENCES p (id) ON DELETE CASCADE);
         INSERT INTO t VALUES (0, 0, {values}), (1, 0, {values}); INSERT INTO keyless \
             SELECT * FROM t"
    );
    script(&pair.source, &tables).await?;

    let run = pair.begin().await?;
    let records = Records::of(&pair)?;
    let writes = "UPDATE t SET n = #, id = -id; UPDATE keyless SET n = #;
                  INSERT INTO c VALUES (#, 1); DELETE FROM p; INSERT INTO p VALUES (1)";
    let passes = async {
        for _ in 0..3 {
            records.run_pass().await?;
        }

        records.expect(&[]).await?;
        let mut cascaded = records.store().await?.tables().await?;
        cascaded.retain(|table| table.cascaded_at.is_some());
        ensure!(cascaded.iter().all(|table| table.source.table == "c"), "{cascaded:?}");

        // From now on the target rounds this value at every write.
        script(&pair.target, "ALTER TABLE t MODIFY c9 TIME").await?;
        records.run_pass().await?;
        let found = records.store().await?.differences(Default::default(), 9).await?;
        ensure!(found.iter().any(|it| it.difference.key.to_string() == "id=0"), "{found:?}");

        records.validated(&pair.source).await.map(drop)
    };

    while_writing(&pair.source, &run, writes, Box::pin(passes)).await?;
    ensure!(records.validated(&pair.source).await?.processed.n_updates > 0);

    let found = records.store().await?.differences(Default::default(), 9).await?;
    ensure!(found.iter().all(|it| it.difference.source.table == "t"), "{found:?}");
    ensure!(found.iter().any(|it| it.difference.columns == ["c9"]), "{found:?}");

    run.drain().await
}

#[tokio::test]
async fn hot_rows_are_reported_only_when_damaged() -> Result<()> {
    hot_rows_of_all_types(mariadb_pair(FULL).await?).await
}

#[tokio::test]
async fn hot_rows_are_reported_only_when_damaged_in_mysql() -> Result<()> {
    let pair = pair(ServerKind::MySql, ServerKind::MySql, FULL).await?;
    pair.source.execute_as_root(&["SET GLOBAL binlog_transaction_compression = ON"]).await?;
    hot_rows_of_all_types(pair).await
}

#[tokio::test]
async fn hot_rows_are_reported_only_when_damaged_from_mysql_without_gtids() -> Result<()> {
    hot_rows_of_all_types(
        validating(Pair::start(ServerKind::MySql, ServerKind::MariaDb, false).await?, FULL).await?,
    )
    .await
}

#[tokio::test]
#[ignore = "needs TiDB"]
async fn hot_rows_are_reported_only_when_damaged_in_tidb() -> Result<()> {
    hot_rows_of_all_types(pair(ServerKind::MariaDb, Version::TIDB, FULL).await?).await
}

#[tokio::test]
async fn a_commit_that_is_replicated_before_it_is_visible_is_no_difference() -> Result<()> {
    let pair = mariadb_pair(FULL).await?;
    script(&pair.source, "CREATE TABLE t (id INT PRIMARY KEY, n INT); INSERT INTO t VALUES (1, 0)")
        .await?;

    let run = pair.begin().await?;
    let records = Records::of(&pair)?;
    records.validated(&pair.source).await?;

    let set = ["wait_point = AFTER_SYNC", "timeout = 600000", "enabled = ON", "enabled = OFF"]
        .map(|it| format!("SET GLOBAL rpl_semi_sync_master_{it}"));
    pair.source.execute_as_root(&[&set[0], &set[1], &set[2]]).await?;

    let observe = async {
        records.until("the change is pending", |it| it.pending.n_updates == 1).await?;
        ensure!(
            (
                pair.source.number("SELECT n FROM app.t").await?,
                pair.target.number("SELECT n FROM app.t").await?
            ) == (0, 1)
        );

        records.store().await?.request_pass().await?;
        records
            .until("the scan waits", |status| {
                status.waiting.as_ref().is_some_and(|reason| reason.contains("transactions"))
            })
            .await?;

        pair.source.execute_as_root(&[&set[3]]).await
    };

    tokio::try_join!(Box::pin(script(&pair.source, "UPDATE t SET n = 1")), Box::pin(observe))?;
    records.validated(&pair.source).await?;
    records.expect(&[]).await?;

    run.drain().await
}

#[tokio::test]
async fn the_rows_of_an_xa_transaction_are_compared_after_its_commit() -> Result<()> {
    let pair = mariadb_pair(FULL).await?;
    script(&pair.source, "CREATE TABLE t (id INT PRIMARY KEY, n INT)").await?;

    let run = pair.begin().await?;
    let records = Records::of(&pair)?;
    records.validated(&pair.source).await?;
    script(&pair.target, "CREATE TRIGGER damage BEFORE INSERT ON t FOR EACH ROW SET NEW.n = 9")
        .await?;

    let mut conn = pair.source.session().await?;
    conn.query_drop("XA START 'x'; INSERT INTO app.t VALUES (1, 1); XA END 'x'; XA PREPARE 'x'")
        .await?;
    records.until("the change is pending", |it| it.pending.n_inserts == 1).await?;

    conn.query_drop("XA COMMIT 'x'").await?;
    records.validated(&pair.source).await?;
    records.expect(&["t Changed id=1 n"]).await?;

    run.drain().await
}
