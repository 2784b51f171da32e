//! The fields of `query-status` and the corresponding metrics, in each state: copying, finished,
//! idle, behind, blocked, paused.

use anyhow::{Context, Result, ensure};
use dm_tests::{ServerKind, cluster::Options, gate::Gate, wait};
use mysql_async::prelude::Queryable;
use serde_json::Value;

use super::ask::{metrics, number, sample};
use crate::cluster::fixture::{Bench, SOON};

async fn start() -> Result<Bench> {
    let options = Options { n_masters: 1, n_workers: 1, ..Options::default() };
    let bench = Bench::start(ServerKind::MariaDb, options).await?;
    bench.create_source("one").await?;
    Ok(bench)
}

async fn start_task() -> Result<Bench> {
    let bench = start().await?;
    bench.make_rows("s", 100).await?;
    bench.start_task("s", "all", &["one"], "s").await?;
    synced(&bench).await?;
    Ok(bench)
}

async fn worker_metrics(bench: &Bench) -> Result<String> {
    metrics(&bench.cluster.worker_addr("worker1")?).await
}

/// The number of rows in the table that is copied.
const N_ROWS: i64 = 60_000;

#[tokio::test(flavor = "multi_thread")]
async fn a_copy_says_when_it_ends() -> Result<()> {
    let bench = &start().await?;
    bench
        .at_source(&[
            "CREATE DATABASE big",
            "USE big",
            "CREATE TABLE big.small (id INT PRIMARY KEY)",
            "INSERT INTO big.small VALUES (1), (2)",
            "CREATE TABLE big.t (id INT PRIMARY KEY, v VARCHAR(300))",
            &format!("INSERT INTO big.t SELECT seq, REPEAT('x', 250) FROM seq_1_to_{N_ROWS}"),
            "ANALYZE TABLE big.t",
        ])
        .await?;

    // Four or five of the six transactions, with 10,000 rows each, are committed.
    let gate = Gate::close(&bench.target, "big", 52_000).await?;
    let task =
        bench.task("big", "full", &["one"], "big").replace("threads: 2", "threads: 2, rows: 10000");
    bench.dmctl().ok(&["start-task", &bench.file("task-big.yaml", &task)?]).await?;

    let load = wait::until("a copy on its way", SOON, || async {
        let status = bench.subtask("big").await?;
        wait::always(status["stage"] != "Finished", || {
            format!("the copy is over before its end: {status:#}")
        })?;

        let load = &status["load"];
        let is_moving = load["etaSeconds"].as_str().is_some_and(|text| !text.starts_with('-'))
            && number(load, "finishedRows").is_ok_and(|n| n > N_ROWS / 2);
        Ok(is_moving.then(|| load.clone()))
    })
    .await?;

    let of = |field: &str| number(&load, field);
    ensure!(of("finishedRows")? < N_ROWS && of("bps")? > 0, "{load:#}");

    // the server's own estimate may be wrong by a third
    ensure!((N_ROWS * 2 / 3..N_ROWS * 4 / 3).contains(&of("estimateTotalRows")?), "{load:#}");
    ensure!(of("finishedBytes")? > 0 && of("finishedBytes")? < of("totalBytes")?, "{load:#}");
    ensure!(
        of("totalTables")? == 2 && of("completedTables")? < 2 && of("tablesNotShown")? == 0,
        "{load:#}"
    );

    let percent: f64 =
        load["progress"].as_str().and_then(|text| text.strip_suffix(" %")).context("%")?.parse()?;
    ensure!(percent > 0.0 && percent < 100.0, "{load:#}");
    ensure!(
        load["metaBinlog"].as_str().is_some_and(|text| text.starts_with("(mysql-bin.0")),
        "{load:#}"
    );
    ensure!(load["metaBinlogGTID"].as_str().is_some_and(|text| text.contains("0-1-")), "{load:#}");

    let tables = load["tables"].as_array().context("tables")?;
    let big = tables.iter().find(|table| table["table"] == "`big`.`t`").context("the table")?;
    ensure!(number(big, "totalChunks")? > 1 && number(big, "finishedRows")? > 0, "{load:#}");

    let text = worker_metrics(bench).await?;
    let share = sample(&text, "dm_loader_progress", &[r#"task="big""#])?;
    ensure!(share > 0.0 && share < 1.0, "{share}");
    ensure!(sample(&text, "dm_loader_estimated_rows", &[r#"task="big""#])? > N_ROWS as f64 / 2.0);

    gate.open().await?;
    finished(bench).await
}

async fn finished(bench: &Bench) -> Result<()> {
    let status = bench.wait_stage("big", "Finished", "Load").await?;
    let load = &status["load"];
    ensure!(load["progress"] == "100.00 %" && number(load, "etaSeconds")? == 0, "{status:#}");
    ensure!(number(load, "finishedRows")? == N_ROWS + 2, "{status:#}");
    ensure!(number(load, "estimateTotalRows")? == N_ROWS + 2, "{status:#}");
    ensure!(number(load, "finishedBytes")? == number(load, "totalBytes")?, "{status:#}");
    ensure!(number(load, "completedTables")? == 2 && number(load, "bps")? == 0, "{status:#}");
    ensure!(status["result"]["isCanceled"] == false, "{status:#}");
    ensure!(status["result"]["errors"].as_array().is_some_and(Vec::is_empty), "{status:#}");

    bench.dmctl().ok(&["stop-task", "big"]).await?;
    Ok(())
}

async fn synced(bench: &Bench) -> Result<Value> {
    wait::until("to be caught up", SOON, || async {
        let status = bench.subtask("s").await?;
        Ok((status["sync"]["synced"] == true && status["stage"] == "Running").then_some(status))
    })
    .await
}

/// Waits until the task is this many seconds behind.
async fn behind_by(bench: &Bench, seconds: i64) -> Result<Value> {
    wait::until("lag", SOON, || async {
        let status = bench.subtask("s").await?;
        Ok((number(&status["sync"], "secondsBehindMaster")? >= seconds).then_some(status))
    })
    .await
}

/// Waits until the task has caught up. During this time, an old transaction must never be shown as
/// an hour of lag, and the position must never be empty.
async fn steadily_synced(bench: &Bench) -> Result<Value> {
    wait::until("to be caught up", SOON, || async {
        let status = bench.subtask("s").await?;
        let sync = &status["sync"];
        wait::always(number(sync, "secondsBehindMaster")? < 1_800, || {
            format!("idle, and behind: {status:#}")
        })?;
        wait::always(sync["syncerBinlog"] != "", || format!("nowhere: {status:#}"))?;
        Ok((sync["synced"] == true && status["stage"] == "Running").then_some(status))
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn idle_is_not_behind() -> Result<()> {
    let bench = &start_task().await?;

    // the last transaction is an hour old
    bench
        .at_source(&[
            "SET timestamp = UNIX_TIMESTAMP() - 3600",
            "INSERT INTO s.t VALUES (999, 'an hour ago')",
        ])
        .await?;
    bench.same_rows("s").await?;
    let status = steadily_synced(bench).await?;
    ensure!(status["sync"]["syncerBinlog"] == status["sync"]["masterBinlog"], "{status:#}");

    let status = synced(bench).await?;
    let sync = &status["sync"];
    ensure!(
        number(sync, "remainingSeconds")? == 0 && number(sync, "remainingBytes")? == 0,
        "{status:#}"
    );

    ensure!(number(sync, "transactionsInFlight")? == 0 && sync["blockedOn"] == "", "{status:#}");
    ensure!(number(sync, "dumpIOTotalBytes")? > 0, "what the copy wrote: {status:#}");
    ensure!(
        number(&status, "reportAgeMs")? >= 0 && number(&status, "resumesInSeconds")? == 0,
        "{status:#}"
    );

    bench.add_rows("s", 1_000, 50).await?;
    wait::until("fifty rows more", SOON, || async {
        let status = bench.subtask("s").await?;
        Ok((number(&status["sync"], "totalRows")? == 51).then_some(()))
    })
    .await?;

    let text = worker_metrics(bench).await?;
    let added = ["type=\"insert\"", "target_schema=\"s\"", "target_table=\"t\""];
    ensure!(sample(&text, "dm_syncer_added_jobs_total", &added)? == 51.0);
    ensure!(sample(&text, "dm_syncer_finished_jobs_total", &added)? == 51.0);
    ensure!(sample(&text, "dm_worker_task_state", &["task=\"s\""])? == 2.0);
    ensure!(sample(&text, "dm_syncer_binlog_event_size_count", &["task=\"s\""])? > 0.0);
    ensure!(sample(&text, "dm_syncer_txn_duration_time_count", &["task=\"s\""])? >= 1.0);
    ensure!(sample(&text, "dm_syncer_replication_lag_gauge", &["task=\"s\""])? < 1_800.0);

    for node in ["master", "syncer"] {
        ensure!(
            sample(&text, "dm_syncer_binlog_file", &[&format!("node=\"{node}\""), "task=\"s\""])?
                >= 1.0
        );
    }

    Ok(())
}

/// The sum of all lag samples.
async fn lag_sum(bench: &Bench) -> Result<f64> {
    sample(&worker_metrics(bench).await?, "dm_syncer_replication_lag_sum", &["task=\"s\""])
}

/// The task is paused, and then another worker gets it. Each new run shows the last known values
/// until it has its own.
#[tokio::test(flavor = "multi_thread")]
async fn a_run_that_begins_is_not_behind() -> Result<()> {
    let bench = &mut start_task().await?;
    bench
        .at_source(&[
            "SET timestamp = UNIX_TIMESTAMP() - 3600",
            "INSERT INTO s.t VALUES (998, 'an hour ago')",
        ])
        .await?;

    bench.same_rows("s").await?;
    steadily_synced(bench).await?;
    bench.dmctl().ok(&["pause-task", "s"]).await?;
    bench.dmctl().ok(&["resume-task", "s"]).await?;
    steadily_synced(bench).await?;
    ensure!(lag_sum(bench).await? < 1_800.0, "a sample of an hour");

    let before = bench.epochs("s").await?;
    bench.cluster.process("worker1")?.kill()?;
    bench.cluster.start_worker("worker1")?;
    wait::until("another owner", SOON, || async {
        Ok((bench.epochs("s").await? != before).then_some(()))
    })
    .await?;

    steadily_synced(bench).await?;
    ensure!(lag_sum(bench).await? < 1_800.0, "a sample of an hour");

    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn behind_while_the_target_waits() -> Result<()> {
    let bench = &start_task().await?;
    let mut holder = bench.target.connect().await?;
    holder.query_drop("LOCK TABLES s.t WRITE").await?;
    bench.add_rows("s", 2_000, 10).await?;

    let status = behind_by(bench, 3).await?;
    let sync = &status["sync"];
    ensure!(status["stage"] == "Running" && sync["synced"] == false, "{status:#}");
    ensure!(sync["syncerBinlog"] != sync["masterBinlog"], "{status:#}");
    ensure!(
        number(sync, "transactionsInFlight")? >= 1 && number(sync, "remainingBytes")? > 0,
        "{status:#}"
    );

    let text = worker_metrics(bench).await?;
    ensure!(sample(&text, "dm_syncer_replication_lag_gauge", &["task=\"s\""])? >= 3.0);
    ensure!(sample(&text, "dm_appliers_busy", &["task=\"s\""])? >= 1.0);

    holder.query_drop("UNLOCK TABLES").await?;
    holder.disconnect().await?;

    wait::until("no lag", SOON, || async {
        let status = synced(bench).await?;
        Ok((number(&status["sync"], "secondsBehindMaster")? <= 1).then_some(()))
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn blocked_by_a_target_that_hangs() -> Result<()> {
    let bench = &start_task().await?;
    synced(bench).await?;
    bench.target.freeze()?;

    let seen = async {
        bench.add_rows("s", 3_000, 10).await?;
        let first = behind_by(bench, 3).await?;
        behind_by(bench, number(&first["sync"], "secondsBehindMaster")? + 2).await
    };

    let seen = seen.await;
    bench.target.thaw()?;
    ensure!(seen?["sync"]["synced"] == false);

    synced(bench).await?;
    bench.same_rows("s").await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_pause_by_an_operator() -> Result<()> {
    let bench = &start_task().await?;
    synced(bench).await?;
    bench.dmctl().ok(&["pause-task", "s"]).await?;

    let status = behind_by(bench, 2).await?;
    ensure!(status["stage"] == "Paused" && status["result"]["isCanceled"] == true, "{status:#}");
    ensure!(
        number(&status["sync"], "recentRps")? == 0 && number(&status, "resumesInSeconds")? == 0,
        "{status:#}"
    );

    let rows_before = number(&status["sync"], "totalRows")?;
    bench.dmctl().ok(&["resume-task", "s"]).await?;
    let status = synced(bench).await?;
    ensure!(number(&status["sync"], "totalRows")? >= rows_before, "totals go on: {status:#}");

    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_pause_by_an_error() -> Result<()> {
    let bench = &start_task().await?;
    bench.at_target(&["INSERT INTO s.t VALUES (4000, 'not ours')"]).await?;
    bench.add_rows("s", 4_000, 1).await?;

    let error = bench.wait_error("s").await?;
    for field in ["ErrClass", "ErrScope", "ErrLevel", "Message", "Workaround"] {
        ensure!(error[field].as_str().is_some_and(|text| !text.is_empty()), "{field}: {error:#}");
    }

    ensure!(error["ErrCode"].as_i64().is_some_and(|code| code > 10_000), "{error:#}");
    ensure!(error["ErrScope"] == "downstream", "{error:#}");

    let status = behind_by(bench, 2).await?;
    ensure!(
        status["result"]["isCanceled"] == false && number(&status, "resumesInSeconds")? == -1,
        "{status:#}"
    );

    let text = worker_metrics(bench).await?;
    let labels = ["task=\"s\"", "resumable_err=\"false\""];
    ensure!(sample(&text, "dm_syncer_exit_with_error_count", &labels)? >= 1.0);
    ensure!(sample(&text, "dm_worker_task_state", &["task=\"s\""])? == 3.0);

    bench.at_target(&["DELETE FROM s.t WHERE id = 4000"]).await?;
    bench.dmctl().ok(&["resume-task", "s"]).await?;
    let status = synced(bench).await?;
    ensure!(status["result"].is_null(), "{status:#}");

    bench.same_rows("s").await
}

#[tokio::test(flavor = "multi_thread")]
async fn what_has_ended_has_no_series() -> Result<()> {
    let bench = &start_task().await?;
    ensure!(worker_metrics(bench).await?.contains("task=\"s\""));

    bench.dmctl().ok(&["stop-task", "s"]).await?;
    wait::until("no series of the task", SOON, || async {
        Ok((!worker_metrics(bench).await?.contains("task=\"s\"")).then_some(()))
    })
    .await
}
