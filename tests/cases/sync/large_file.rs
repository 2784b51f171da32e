//! A binlog file that one transaction makes very large. Events have only 32 bits for their offset.
//!
//! `DM_BINLOG_MB` (40) sets the size. `make large-binlog` runs with more than 4 GiB.

use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use dm_tests::{ServerKind, ServerOptions, wait};
use dm_worker::status::UnitView;
use mysql_async::prelude::Queryable;

use crate::fixture::{Bench, Run};

/// The rows of the large transaction go to a schema that the task does not replicate. They need no room but in the binlog.
async fn a_task_resumes_at_the_end_of_a_large_file(kind: ServerKind) -> Result<()> {
    let n_mb: u64 = std::env::var("DM_BINLOG_MB").map_or(Ok(40), |text| text.parse())?;
    let options = ServerOptions::default().with("--max-binlog-size=16M");
    let mut bench = Bench::start_with(kind, options, ServerKind::MariaDb).await?;
    let table = ["CREATE DATABASE app", "CREATE TABLE app.t (n INT)"];
    bench.on_source(&table).await?;
    bench.on_target(&table).await?;
    let ballast = "CREATE TABLE other.t (n INT, b LONGBLOB)";
    bench
        .on_source(&["CREATE DATABASE other", ballast, "INSERT INTO other.t VALUES (0, REPEAT('x', 1 << 19))"])
        .await?;
    let first = bench.source_end().await?.position;
    let begin_at =
        |offset: u64| format!("block-allow-list: b, meta: {{binlog-name: {}, binlog-pos: {offset}}}", first.file);
    (bench.gtid, bench.instance) = (false, begin_at(first.offset));
    bench.sections = "block-allow-list: {b: {do-dbs: [app]}}".to_owned();

    let mut conn = bench.source.session().await?;
    conn.query_drop("BEGIN; INSERT INTO app.t VALUES (1)").await?;
    for _ in 0..n_mb {
        conn.query_drop("UPDATE other.t SET n = n + 1").await?;
    }
    conn.query_drop("INSERT INTO app.t VALUES (10); COMMIT").await?;
    let files: Vec<mysql_async::Row> = conn.query("SHOW BINARY LOGS").await?;
    conn.disconnect().await?;
    let file = files.iter().find(|row| row.get::<String, _>(0).is_some_and(|name| name == *first.file));
    // The server has closed the file with the name of the next one: a header, an offset, the name and a checksum.
    let n_rotate_bytes = 19 + 8 + first.file.len() as u64 + 4;
    let end = file.and_then(|row| row.get::<u64, _>(1)).context("the size of the file")? - n_rotate_bytes;
    ensure!(end > n_mb << 20, "the transaction ends at {end}");

    // The table has no key, so a row that comes twice is there twice.
    let run = bench.spawn().await?;
    sum_becomes(&bench, &run, 11).await?;
    run.kill().await?;
    bench.on_source(&["INSERT INTO app.t VALUES (100)"]).await?;
    let run = bench.spawn().await?;
    sum_becomes(&bench, &run, 111).await?;
    run.drain().await?;

    bench.on_target(&["DROP DATABASE dm_meta", "DELETE FROM app.t"]).await?;
    bench.instance = begin_at(end);
    let run = bench.spawn().await?;
    sum_becomes(&bench, &run, 100).await?;
    eprintln!("{kind:?}: a task began at offset {end}");
    run.drain().await
}

async fn sum_becomes(bench: &Bench, run: &Run, expected: u64) -> Result<()> {
    let end = bench.source_end().await?.position;
    wait::until("the end of the binlog", Duration::from_secs(900), || async {
        let is_there = matches!(&run.view().unit_view, UnitView::Sync(it) if it.is_synced && it.source.position >= end);
        Ok((is_there || run.ended.is_finished()).then_some(()))
    })
    .await?;
    bench.settle(run).await?;
    let sum = bench.number_on_target("SELECT COALESCE(SUM(n), 0) FROM app.t").await?;
    ensure!(sum == expected, "the sum is {sum}, not {expected}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_task_resumes_at_the_end_of_a_large_file_of_mariadb() -> Result<()> {
    a_task_resumes_at_the_end_of_a_large_file(ServerKind::MariaDb).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_task_resumes_at_the_end_of_a_large_file_of_mysql() -> Result<()> {
    a_task_resumes_at_the_end_of_a_large_file(ServerKind::MySql).await
}
