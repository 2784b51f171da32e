//! The five commands, and the purge.

use std::{fs::File, time::SystemTime};

use anyhow::{Result, ensure};

use crate::relay::fixture::{ENABLED, Fixture};

#[tokio::test]
async fn running_tasks_share_one_connection_while_it_is_written() -> Result<()> {
    let it = Fixture::mariadb(1).await?;
    it.start("").await?;
    it.pair
        .on_source(&["CREATE DATABASE more", "CREATE TABLE more.t (id INT PRIMARY KEY)"])
        .await?;
    it.task(&it.pair.task_yaml().replace("name: t\n", "name: u\n").replace("[shop]", "[more]"), "")
        .await?;
    it.says("pause-relay -s one", "has no relay log").await?;
    it.says("start-relay", "must specify one source").await?;

    for (command, n_connections) in [("start", 1), ("pause", 2), ("resume", 1), ("stop", 2)] {
        it.ok(&format!("{command}-relay -s one")).await?;
        it.says("query-status t", if n_connections == 1 { "\"local\"" } else { "\"remote\"" })
            .await?;
        it.has_binlog_connections(n_connections).await?;
        println!("{}", it.dmctl("query-status --output table").await?);
    }

    it.says("query-status t", "\"relayStatus\": null").await?;
    it.says("audit", "pause-relay").await?;
    ensure!(it.cluster.log_lines_with("target taken over").len() == 2, "a task was restarted");

    it.ends_equal().await
}

#[tokio::test]
async fn a_purge_spares_what_a_task_a_table_or_the_validator_needs() -> Result<()> {
    let it = Fixture::mariadb(1).await?;
    it.start(ENABLED).await?;
    it.says("purge-relay -s one -f ../x.000001", "code=61224").await?;
    it.ok("validation start t --mode full").await?;

    for (hold, state, release, holder) in [
        ("pause-task t", "Paused", "resume-task t", "log: task t needs"),
        (
            "validation stop t",
            "Stopped",
            "validation start t --mode full",
            "the validator of task t needs",
        ),
        (
            "table suspend t shop.log",
            "Suspended",
            "table resume t shop.log",
            "table `shop`.`log` of task t needs",
        ),
    ] {
        it.stored().await?;
        let path = it.path().await?;
        it.ok(hold).await?;
        it.says("query-status t", state).await?;
        it.write().await?;
        it.expire().await?;
        it.write().await?;

        let purge = format!("purge-relay -s one -f {}", it.file().await?);
        it.says(&purge, holder).await?;
        ensure!(path.exists());

        it.ok(release).await?;
        it.says(&purge, "files deleted: 1").await?;
        ensure!(!path.exists());
    }

    ensure!(it.cluster.log_lines_with("changes cannot be validated").is_empty());
    it.ends_equal().await
}

#[tokio::test]
async fn files_are_purged_by_age_and_by_space() -> Result<()> {
    let it = Fixture::mariadb(1).await?;
    it.source("create", &format!("{ENABLED}purge: {{interval: 1, expires: 1, remain-space: 0}}"))
        .await?;
    it.stored().await?;

    let first = it.path().await?;
    it.expire().await?;

    let second = it.file().await?;
    it.expire().await?;
    File::open(first)?.set_modified(SystemTime::UNIX_EPOCH)?;

    // This makes the worker list the files again.
    it.ok("resume-relay -s one").await?;
    it.says("query-status -s one", &format!("\"oldestBinlog\": \"{second}")).await?;
    it.source("update", &format!("{ENABLED}purge: {{interval: 1, remain-space: 999999999}}"))
        .await?;

    it.says("query-status -s one", &format!("\"oldestBinlog\": \"{}", it.file().await?)).await
}
