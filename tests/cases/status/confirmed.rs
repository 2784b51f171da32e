//! `synced: true` for a named task covers every commit before the question (ADR 6).

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use dm_proto::{
    cached_status,
    pb::{QueryStatusListRequest, master_client::MasterClient},
};
use dm_tests::{ServerKind, cluster::Options};
use serde_json::Value;
use tokio::process::Command;

use super::ask::in_time;
use crate::cluster::fixture::{Fixture, SOON};

const N_ROWS: u32 = 2_000;

async fn start(n_masters: usize) -> Result<Fixture> {
    let options = Options { n_masters, n_workers: 1, ..Options::default() };
    let fixture = Fixture::start(ServerKind::MariaDb, options).await?;
    fixture.create_source("one").await?;
    fixture.make_rows("s", N_ROWS).await?;
    fixture.start_task("s", "all", &["one"], "s").await?;
    until_synced(async || by_dmctl(&fixture, &fixture.cluster.master_addrs()[0]).await).await?;
    Ok(fixture)
}

fn sync(answer: &Value) -> &Value {
    &answer["sources"][0]["subTaskStatus"][0]["sync"]
}

async fn by_dmctl(fixture: &Fixture, master: &str) -> Result<bool> {
    let answer = fixture.dmctl().at(master).json(&["query-status", "s"]).await?;
    Ok(sync(&answer)["synced"] == true)
}

async fn by_http(master: &str) -> Result<bool> {
    let url = format!("http://{master}/api/v1/tasks/s/status");
    let output = Command::new("curl").args(["-sS", "--noproxy", "*", &url]).output().await?;
    let answer: Value = serde_json::from_slice(&output.stdout).context("read curl's output")?;
    Ok(answer["data"][0]["sync_status"]["synced"] == true)
}

/// As the console and `dmctl migrate` ask.
async fn by_poll(master: &str) -> Result<bool> {
    let request = QueryStatusListRequest { name: "s".to_owned(), sources: Vec::new() };
    let request = cached_status::allow(tonic::Request::new(request));
    let mut client = MasterClient::connect(format!("http://{master}")).await?;
    let answer = client.query_status(request).await?.into_inner();
    Ok(answer.subtasks().any(|subtask| subtask.sync().is_some_and(|sync| sync.synced)))
}

/// Asks at once, as a user's script does after its last write.
async fn until_synced(ask: impl AsyncFn() -> Result<bool>) -> Result<()> {
    let synced = async {
        while !ask().await? {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
        Ok(())
    };
    tokio::time::timeout(SOON, synced).await.context("wait for `synced`")?
}

#[tokio::test(flavor = "multi_thread")]
async fn the_target_has_every_row_once_any_master_says_synced() -> Result<()> {
    let fixture = &start(3).await?;
    let mut n_rows = N_ROWS;

    for (master_idx, master) in fixture.cluster.master_addrs().iter().enumerate() {
        if master_idx == 2 {
            fixture.dmctl().ok(&["start-relay", "-s", "one"]).await?;
            until_synced(async || by_http(master).await).await?;
        }

        for is_http in [false, true] {
            fixture.add_rows("s", n_rows + 1, N_ROWS).await?;
            n_rows += N_ROWS;
            until_synced(async || {
                if is_http { by_http(master).await } else { by_dmctl(fixture, master).await }
            })
            .await?;

            let n_found = fixture.count_at_target("s").await?;
            ensure!(n_found == u64::from(n_rows), "{master}: {n_found} of {n_rows} rows");
        }
    }

    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn only_a_question_about_the_task_needs_the_source() -> Result<()> {
    let fixture = &start(1).await?;
    let master = &fixture.cluster.master_addrs()[0];

    // An idle task answers at once, and events that the task ignores do not keep it from `synced`.
    ensure!(sync(&in_time(&fixture.dmctl(), &["query-status", "s"]).await?)["synced"] == true);
    for ignored in [
        &["CREATE DATABASE other", "CREATE TABLE other.t (id INT)"][..],
        &["INSERT INTO other.t VALUES (1)"],
        &["FLUSH BINARY LOGS"],
    ] {
        until_synced(async || by_poll(master).await).await?;
        fixture.source.execute_as_root(ignored).await?;
        until_synced(async || by_http(master).await).await?;
    }

    // The reports say `synced` until the source has been silent for five seconds.
    until_synced(async || by_poll(master).await).await?;
    fixture.source.freeze()?;
    let dmctl = fixture.dmctl();
    let answers = tokio::try_join!(
        by_dmctl(fixture, master),
        by_http(master),
        by_poll(master),
        dmctl.json(&["query-status", "--more"]),
    );
    fixture.source.thaw()?;

    let (by_dmctl, by_http, by_poll, list) = answers?;
    ensure!(!by_dmctl && !by_http, "the source has not confirmed its position");
    ensure!(by_poll && sync(&list)["synced"] == true, "{list:#}");

    Ok(())
}
