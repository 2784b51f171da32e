//! While something is broken, every page answers, with the last known state and its age.

use anyhow::{Result, ensure};
use nix::sys::signal::Signal;

use crate::console::fixture::*;

/// Only a worker's report has the binlog position.
const REPORTED: &str = "at mysql-bin.";

#[tokio::test]
async fn without_a_leader_pages_have_the_last_state_and_no_buttons() -> Result<()> {
    let mut it = Box::pin(Fixture::start(2)).await?;
    let pause = it.client.click(&it.client.get(&tab("")).await?, "pause-task").await?;
    it.client.until(&tab("tables"), "app.shard_1").await?;
    let leader = it.cluster.wait_leader(crate::console::client::LIMIT).await?;
    it.cluster.process(&leader)?.kill()?;

    it.client.until(OVERVIEW, "data-stale").await?.expect(&[REPLICATING])?;
    for path in TABS.map(tab).iter().map(String::as_str).chain([OVERVIEW, CLUSTER, HISTORY]) {
        let page = it.client.get(path).await?;
        ensure!(page.status == 200, "{path}: {}", page.html);
        page.expect(&["data-leaderless"])?;
        page.expect_none(&["data-action"])?;
    }
    it.client.get(&tab("")).await?.expect(&[REPORTED, "data-stale"])?;
    it.client.get(&tab("tables")).await?.expect(&["app.shard_1"])?;
    ensure!(it.client.submit(&pause, "data-confirm", &[]).await?.status == 503);

    it.cluster.start_master(&leader)?;
    it.client.until(&tab(""), "data-action=\"pause-task\"").await?.expect_none(&["data-leaderless"])
}

#[tokio::test]
async fn a_hung_worker_leaves_its_last_report() -> Result<()> {
    let mut it = Box::pin(Fixture::start(1)).await?;
    it.cluster.process("worker1")?.signal(Signal::SIGSTOP)?;
    ensure!(it.client.get(&tab("tables")).await?.status == 200);
    it.client.until(OVERVIEW, "data-stale").await?.expect_none(&[REPLICATING])?;
    it.client
        .until(&tab(""), "data-problem=\"No worker\"")
        .await?
        .expect(&[REPORTED, "data-stale"])?;

    it.client.get(CLUSTER).await?.expect(&["data-state=\"Offline\""])?;
    it.cluster.process("worker1")?.signal(Signal::SIGCONT)?;
    it.client.until(OVERVIEW, REPLICATING).await?.expect_none(&["data-stale"])
}

#[tokio::test]
async fn unreachable_databases_leave_the_last_results() -> Result<()> {
    let mut it = Box::pin(Fixture::start(1)).await?;
    it.client.until(&tab("tables"), "app.shard_1").await?;
    it.source.kill();
    it.client.until(OVERVIEW, "data-problem=\"Retrying\"").await?;
    it.client.until(&tab(""), "Connection refused").await?.expect(&[
        REPORTED,
        "when the source last answered",
        "data-action=\"resume-task\"",
    ])?;

    it.target.freeze()?;
    it.client.until(&tab("tables"), "Showing the tables as of").await?.expect(&["app.shard_1"])?;
    for path in TABS.map(tab) {
        ensure!(it.client.get(&path).await?.status == 200, "{path}");
    }

    it.target.thaw()
}
