//! The masters go back to a time before a filter was added that keeps an archive in the target.
//! The task must not run without the filter, and the printed fix must work.

use std::{fs, path::PathBuf, process::Command};

use anyhow::{Result, ensure};
use dm_tests::{Server, ServerKind, ServerOptions, Version, cluster::Options, wait};

use super::run_fix;
use crate::cluster::fixture::{Bench, SOON, rows, says};

const FILTER: &str = "{schema-pattern: shop, events: [delete], action: Ignore}";
const N_ARCHIVED: u32 = 20;

#[tokio::test(flavor = "multi_thread")]
async fn a_restore_keeps_the_filter_of_a_paused_task_in_mariadb() -> Result<()> {
    restore_after_paused_update(start().await?).await
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs TiDB"]
async fn a_restore_keeps_the_filter_of_a_paused_task_in_tidb() -> Result<()> {
    let mut bench = start().await?;
    bench.target = Server::start(Version::TIDB, ServerOptions::default()).await?;
    restore_after_paused_update(bench).await
}

async fn restore_after_paused_update(mut bench: Bench) -> Result<()> {
    run_and_back_up(&bench).await?;

    let current = filtered_task(&bench)?;
    bench.dmctl().ok(&["pause-task", "shop"]).await?;
    bench.dmctl().ok(&["config", "task", "update", &current]).await?;
    restore(&mut bench).await?;

    // None of these commands submits other rules.
    let tuned = bench.task("shop", "all", &["src"], "shop").replace("batch: 100", "batch: 50");
    bench.dmctl().ok(&["config", "task", "update", &bench.file("tuned.yaml", &tuned)?]).await?;
    let source = bench.file("src.yaml", &bench.source_text("src"))?;
    bench.dmctl().ok(&["operate-source", "update", &source]).await?;
    bench.dmctl().ok(&["throttle", "shop", "--copy-bytes-per-second", "20MiB"]).await?;
    bench.dmctl().json(&["resume-task", "shop", "--take-over"]).await?;

    archive_survives(&bench, 63001, &current).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restore_keeps_the_filter_of_a_source() -> Result<()> {
    let mut bench = start().await?;
    run_and_back_up(&bench).await?;

    let text = format!("{}filters: [{FILTER}]\n", bench.source_text("src"));
    let current = bench.file("filtered-source.yaml", &text)?;
    wait::until("the update, which needs the stored end of the copy", SOON, || async {
        let answer = bench.dmctl().json(&["operate-source", "update", &current]).await?;
        Ok((answer["result"] == true).then_some(()))
    })
    .await?;

    restore(&mut bench).await?;
    let outdated = bench.file("src.yaml", &bench.source_text("src"))?;
    bench.dmctl().ok(&["operate-source", "update", &outdated]).await?;
    bench.dmctl().json(&["resume-task", "shop"]).await?;

    archive_survives(&bench, 63002, &current).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_removed_source_does_not_return_with_a_restore() -> Result<()> {
    let mut bench = start().await?;
    for (source, database) in [("a-retired", "retired"), ("src", "shop")] {
        bench.create_source(source).await?;
        bench.make_rows(database, N_ARCHIVED).await?;
    }

    let both = bench
        .task("shop", "all", &["a-retired", "src"], "shop")
        .replacen("block-allow-list: \"one\"", "block-allow-list: retired", 1)
        .replace("  one:\n", "  retired: {do-dbs: [retired]}\n  one:\n");
    bench.dmctl().ok(&["start-task", &bench.file("both.yaml", &both)?]).await?;
    bench.same_rows("retired").await?;
    bench.same_rows("shop").await?;
    bench.dmctl().ok(&["backup", "--output", &backup_file(&bench)]).await?;

    let current = bench.file("one.yaml", &bench.task("shop", "all", &["src"], "shop"))?;
    bench.dmctl().ok(&["stop-task", "shop", "-s", "a-retired"]).await?;
    bench.dmctl().ok(&["config", "task", "update", &current]).await?;
    bench.at_source(&["DELETE FROM retired.t"]).await?;

    restore(&mut bench).await?;
    bench.dmctl().json(&["resume-task", "shop"]).await?;

    // The status lists the retired source first.
    let error = bench.wait_error("shop").await?;
    says(&error, &["63001", "mysql-instances was changed"])?;
    run_fix(&bench.dmctl(), &error, &current).await?;

    bench.add_rows("shop", 100, 1).await?;
    bench.same_rows("shop").await?;
    ensure!(bench.count_at_target("retired").await? == u64::from(N_ARCHIVED));

    Ok(())
}

/// The incarnation stays, and the worker has a newer epoch than the masters have issued.
#[tokio::test(flavor = "multi_thread")]
async fn a_reverted_data_directory_keeps_the_filter() -> Result<()> {
    let mut bench = start().await?;
    run_and_back_up(&bench).await?;
    let snapshot = snapshot(&mut bench).await?;

    let current = filtered_task(&bench)?;
    bench.dmctl().ok(&["config", "task", "update", &current]).await?;
    revert(&mut bench, snapshot).await?;

    archive_survives(&bench, 63001, &current).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_reverted_data_directory_needs_no_command_if_the_rules_are_the_same() -> Result<()> {
    let mut bench = start().await?;
    run_and_back_up(&bench).await?;
    let snapshot = snapshot(&mut bench).await?;

    let text = bench.task("shop", "all", &["src"], "shop").replace("batch: 100", "batch: 50");
    bench.dmctl().ok(&["config", "task", "update", &bench.file("tuned.yaml", &text)?]).await?;
    let lost_epochs = bench.epochs("shop").await?;
    revert(&mut bench, snapshot).await?;

    wait::until("a new epoch", SOON, || async {
        Ok((bench.epochs("shop").await? != lost_epochs).then_some(()))
    })
    .await?;

    bench.add_rows("shop", 100, 5).await?;
    bench.same_rows("shop").await?;
    bench.prove("shop", "src", "shop").await
}

async fn start() -> Result<Bench> {
    let options = Options { n_masters: 1, n_workers: 1, ..Options::default() };
    Bench::start(ServerKind::MariaDb, options).await
}

fn backup_file(bench: &Bench) -> String {
    bench.folder().join("backup.dmb").display().to_string()
}

/// The backup directly follows `start-task`, as the manual advises.
async fn run_and_back_up(bench: &Bench) -> Result<()> {
    bench.create_source("src").await?;
    bench.make_rows("shop", N_ARCHIVED).await?;
    bench.start_task("shop", "all", &["src"], "shop").await?;
    bench.dmctl().ok(&["backup", "--output", &backup_file(bench)]).await?;

    let current = filtered_task(bench)?;
    wait::until("the end of the copy", SOON, || async {
        let answer =
            bench.dmctl().json(&["config", "task", "update", "--dry-run", &current]).await?;
        Ok((answer["result"] == true).then_some(()))
    })
    .await?;

    bench.same_rows("shop").await
}

fn filtered_task(bench: &Bench) -> Result<String> {
    let text = bench.task("shop", "all", &["src"], "shop");
    let text =
        text.replace("    syncer-config-name", "    filter-rules: [f]\n    syncer-config-name");
    bench.file("filtered-task.yaml", &format!("{text}filters: {{f: {FILTER}}}\n"))
}

async fn restore(bench: &mut Bench) -> Result<()> {
    bench.cluster.process("master1")?.kill()?;
    bench.cluster.wipe_master("master1")?;

    let file = backup_file(bench);
    let restored = bench.cluster.restore_master("master1", &file, &["master1"], &[]).await?;
    ensure!(restored.code == Some(0), "{restored:?}");

    start_master(bench).await
}

async fn snapshot(bench: &mut Bench) -> Result<PathBuf> {
    let data = bench.folder().join("master1.data");
    let snapshot = bench.folder().join("master1.snapshot");

    bench.cluster.process("master1")?.kill()?;
    ensure!(Command::new("cp").arg("-a").arg(data).arg(&snapshot).status()?.success());
    start_master(bench).await?;

    wait::until("a report", SOON, || async {
        Ok(bench.subtask("shop").await?["sync"].is_object().then_some(()))
    })
    .await?;

    Ok(snapshot)
}

async fn revert(bench: &mut Bench, snapshot: PathBuf) -> Result<()> {
    bench.cluster.process("master1")?.kill()?;
    bench.cluster.wipe_master("master1")?;
    fs::rename(snapshot, bench.folder().join("master1.data"))?;

    start_master(bench).await
}

async fn start_master(bench: &mut Bench) -> Result<()> {
    bench.cluster.start_master("master1")?;
    bench.cluster.wait_leader(SOON).await?;
    bench.cluster.wait_workers().await
}

/// Purges the source, expects a refusal with `code`, and runs its fix with the `current` file.
async fn archive_survives(bench: &Bench, code: u32, current: &str) -> Result<()> {
    bench.at_source(&["DELETE FROM shop.t"]).await?;

    let error = bench.wait_error("shop").await?;
    ensure!(error["ErrCode"] == code, "{error:#}");
    says(&error, &["filters was changed from [] to", "delete"])?;
    run_fix(&bench.dmctl(), &error, current).await?;

    bench.add_rows("shop", 100, 1).await?;
    wait::until("the row after the purge", SOON, || async {
        Ok(rows(&bench.target, "SELECT 1 FROM shop.t WHERE id = 100").await?.pop())
    })
    .await?;
    ensure!(bench.count_at_target("shop").await? == u64::from(N_ARCHIVED) + 1);

    Ok(())
}
