//! Dumps that are interrupted, or that meet files of others.

use std::fs;

use anyhow::{Context, Result, ensure};
use dm_tests::{contents, server::Version, wait};
use mysql_async::{Conn, prelude::Queryable};
use nix::sys::signal::Signal;

use crate::dump::fixture::{Fixture, LIMIT};

const MARIADB: Version = Version::MARIADB_10_11;

/// Starts a dump that waits at the last row of `shop.t` until the connection is closed. Also
/// returns its worker.
async fn start_held(fixture: &Fixture) -> Result<(Conn, String)> {
    let mut gate = fixture.source.session().await?;
    gate.query_drop("DO GET_LOCK('gate', 0)").await?;
    let condition = "IF(id = 900, GET_LOCK('gate', 600) + RELEASE_LOCK('gate'), 1)";
    fixture.start_dump("out", &format!("threads: 1, rows: 100, where: \"{condition}\"")).await?;

    let sql = "SELECT COUNT(*) FROM information_schema.processlist WHERE state = 'User lock'";
    wait::until("the gate", LIMIT, || async {
        Ok((fixture.source.number(sql).await? > 0).then_some(()))
    })
    .await?;
    ensure!(
        n_staged(fixture)? > 1 && fs::read_dir(fixture.out())?.count() == 1,
        "only staged files may exist"
    );

    let status = fixture.wait_stage("Running").await?;
    Ok((gate, status["sourceStatus"]["worker"].as_str().context("a worker")?.to_owned()))
}

fn n_staged(fixture: &Fixture) -> Result<usize> {
    let entries = fs::read_dir(fixture.out().join(".dm-dump"))?.flatten();
    Ok(entries.filter(|entry| entry.file_name().to_string_lossy().contains("staged")).count())
}

async fn require_current_rows(fixture: &Fixture) -> Result<()> {
    contents::same((&fixture.source, "shop"), (&fixture.myloader(MARIADB).await?, "shop")).await
}

async fn survives(signal: Signal) -> Result<()> {
    let mut fixture = Fixture::start(MARIADB, 2).await?;
    let (gate, worker) = start_held(&fixture).await?;
    fixture
        .source
        .execute(&["DELETE FROM shop.t WHERE id > 300", "UPDATE shop.t SET v = 1"])
        .await?;
    fixture.cluster.process(&worker)?.signal(signal)?;

    // The successor's snapshot lacks the row at which the gate holds the former owner.
    fixture.wait_stage("Finished").await?;
    ensure!(n_staged(&fixture)? == 0);
    gate.disconnect().await?;

    if signal == Signal::SIGSTOP {
        fixture.cluster.process(&worker)?.signal(Signal::SIGCONT)?;
        let sql = "SELECT COUNT(*) FROM information_schema.innodb_trx";
        let ended = || async { Ok((fixture.source.number(sql).await? == 0).then_some(())) };
        wait::until("the end of the former owner's snapshot", LIMIT, ended).await?;
    }

    require_current_rows(&fixture).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_killed_worker_leaves_no_rows_behind() -> Result<()> {
    survives(Signal::SIGKILL).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_frozen_worker_wakes_after_the_dump_is_complete() -> Result<()> {
    survives(Signal::SIGSTOP).await
}

#[tokio::test(flavor = "multi_thread")]
async fn ddl_on_an_unread_table_restarts_the_dump() -> Result<()> {
    let fixture = Fixture::start(MARIADB, 1).await?;

    // The larger table is read last.
    let create =
        "CREATE TABLE shop.u (id INT PRIMARY KEY) SELECT seq AS id FROM shop.seq_1000_to_5000";
    fixture.source.execute(&[create, "ANALYZE TABLE shop.u"]).await?;

    let (gate, _) = start_held(&fixture).await?;
    fixture
        .source
        .execute(&["ALTER TABLE shop.u ADD w INT DEFAULT 7", "UPDATE shop.t SET v = 1"])
        .await?;
    gate.disconnect().await?;
    fixture.wait_stage("Finished").await?;

    require_current_rows(&fixture).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_pause_frees_the_space_and_a_resume_starts_over() -> Result<()> {
    let fixture = Fixture::start(MARIADB, 1).await?;
    let (gate, _) = start_held(&fixture).await?;
    fixture.cluster.dmctl().ok(&["pause-task", "dump"]).await?;
    fixture.wait_stage("Paused").await?;
    ensure!(n_staged(&fixture)? == 0);

    gate.disconnect().await?;
    fixture.source.execute(&["UPDATE shop.t SET v = 1"]).await?;
    fixture.cluster.dmctl().ok(&["resume-task", "dump"]).await?;
    fixture.wait_stage("Finished").await?;

    require_current_rows(&fixture).await
}

#[tokio::test(flavor = "multi_thread")]
async fn existing_files_are_never_replaced() -> Result<()> {
    let fixture = Fixture::start(MARIADB, 1).await?;
    let dmctl = fixture.cluster.dmctl();
    let metadata = fixture.out().join("metadata");
    fs::create_dir(fixture.out())?;
    fs::write(&metadata, "precious")?;
    let answer = fixture.start_dump("out", "").await?.to_string();
    ensure!(answer.contains("61263") && answer.contains("out/metadata"), "{answer}");
    ensure!(
        fs::read_to_string(&metadata)? == "precious" && fs::read_dir(fixture.out())?.count() == 1
    );

    fs::remove_file(&metadata)?;
    dmctl.ok(&["resume-task", "dump"]).await?;
    fixture.wait_stage("Finished").await?;
    let answer = dmctl.json(&["validation", "status", "dump"]).await?.to_string();
    ensure!(answer.contains("61265"), "{answer}");
    dmctl.ok(&["stop-task", "dump"]).await?;
    let answer = fixture.start_dump("out", "").await?.to_string();
    ensure!(answer.contains("61263") && metadata.exists(), "{answer}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_condition_is_one_expression_whatever_the_task_ignores() -> Result<()> {
    let fixture = Fixture::start(MARIADB, 1).await?;
    let attack = "1); COMMIT; SET SESSION TRANSACTION READ WRITE; RESET MASTER; SELECT (1";
    for key in [format!("where: '{attack}'"), format!("extra-args: \"--where '{attack}'\"")] {
        let head = "name: dump\ntask-mode: dump\nignore-checking-items: [all]\n";
        let answer = fixture.start_task(head, &format!("mydumper: {{{key}}}")).await.unwrap_err();
        ensure!(answer.to_string().contains("60013"), "{answer}");
    }

    fixture
        .start_dump("out", "where: \"CONCAT(id, CHAR(59 USING ascii)) LIKE '1_;' -- ten rows\"")
        .await?;
    fixture.wait_stage("Finished").await?;
    ensure!(fixture.myloader(MARIADB).await?.number("SELECT COUNT(*) FROM shop.t").await? == 10);

    Ok(())
}
