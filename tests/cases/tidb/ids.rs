//! The attributes and regions with which tables are created.

use anyhow::{Context, Result, ensure};
use dm_model::TableName;
use dm_subtask::assignment::TableAction;
use dm_tests::{Pair, ServerKind, Version};
use mysql_async::{Row, prelude::Queryable};

async fn start() -> Result<Pair> {
    let mut pair = Pair::start(ServerKind::MariaDb, Version::TIDB, true).await?;
    pair.mode = "all";
    pair.on_source(&["CREATE DATABASE app CHARACTER SET utf8mb4 COLLATE utf8mb4_general_ci"])
        .await?;
    Ok(pair)
}

async fn create(pair: &Pair, tables: [&str; 3]) -> Result<()> {
    for table in tables {
        let create = format!("CREATE TABLE app.{table} (id INT AUTO_INCREMENT PRIMARY KEY, v INT)");
        pair.on_source(&[&create, &format!("INSERT INTO app.{table} (v) VALUES (1), (2), (3)")])
            .await?;
    }
    Ok(())
}

/// The mode of `table-ids` that the target's definition shows.
async fn mode(pair: &Pair, table: &str) -> Result<&'static str> {
    let mut conn = pair.target.root().await?;
    let (_, sql): (String, String) = conn
        .query_first(format!("SHOW CREATE TABLE app.{table}"))
        .await?
        .context("a definition")?;
    let is_scattered = sql.contains("NONCLUSTERED") && sql.contains("SHARD_ROW_ID_BITS");

    Ok(match (sql.contains("AUTO_ID_CACHE=1 "), is_scattered) {
        (true, false) => "mysql",
        (true, true) => "scattered",
        (false, false) => "cached",
        (false, true) => "cached and scattered",
    })
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs TiDB"]
async fn tables_get_their_mode_keep_it_in_an_automatic_copy_and_change_it_in_a_table_copy()
-> Result<()> {
    let mut pair = start().await?;
    pair.sections = "table-ids: ['c*=cached', 'app.s*=scattered']".to_owned();
    create(&pair, ["m1", "c1", "s1"]).await?;

    let run = pair.begin().await?;
    pair.settle_same(&run, &["app"]).await?;
    create(&pair, ["m2", "c2", "s2"]).await?;

    // The target cannot compute these values, so the tables are copied again.
    for table in ["m1", "c1", "s1"] {
        let alter = format!(
            "ALTER TABLE app.{table} ADD u CHAR(36) NOT NULL DEFAULT (UUID()), ADD UNIQUE (u)"
        );
        pair.on_source(&[&alter]).await?;
    }

    pair.settle_same(&run, &["app"]).await?;
    for (prefix, expected) in [("m", "mysql"), ("c", "cached"), ("s", "scattered")] {
        for table in [format!("{prefix}1"), format!("{prefix}2")] {
            assert_eq!(mode(&pair, &table).await?, expected, "{table}");
        }
    }

    run.drain().await?;

    pair.sections = "table-ids: ['m2=scattered', 'c2=mysql']".to_owned();
    let run = pair.begin().await?;
    for table in ["m2", "c2"] {
        run.command(TableName::new("app", table), TableAction::Copy).await?;
        run.until("the end of the copy", |view| view.detached.is_empty()).await?;
    }

    pair.settle_same(&run, &["app"]).await?;
    assert_eq!((mode(&pair, "m2").await?, mode(&pair, "c2").await?), ("scattered", "mysql"));
    run.drain().await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs TiDB"]
async fn large_tables_are_split_into_regions() -> Result<()> {
    let mut pair = start().await?;
    pair.instance = "mydumper-config-name: d".to_owned();
    pair.sections = "mydumpers: {d: {chunk-filesize: '1'}}".to_owned();

    for (table, key, n_rows) in
        [("numbers", "INT", 8_000), ("texts", "VARCHAR(9)", 8_000), ("small", "INT", 9)]
    {
        let create = format!("CREATE TABLE app.{table} (id {key} PRIMARY KEY, v TEXT)");
        let fill = format!(
            "INSERT INTO app.{table} SELECT seq, REPEAT('x', 500) FROM app.seq_1_to_{n_rows}"
        );
        pair.on_source(&[&create, &fill, &format!("ANALYZE TABLE app.{table}")]).await?;
    }

    let run = pair.begin().await?;
    pair.settle_same(&run, &["app"]).await?;

    let mut conn = pair.target.root().await?;
    for (table, is_split) in [("numbers", true), ("texts", true), ("small", false)] {
        let regions: Vec<Row> = conn.query(format!("SHOW TABLE app.{table} REGIONS")).await?;
        ensure!((regions.len() > 1) == is_split, "{table} has {} regions", regions.len());
    }

    run.drain().await
}
