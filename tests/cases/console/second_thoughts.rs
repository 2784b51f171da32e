//! What an operator sees after a refusal or a mistake, and how it is taken back. Each story is
//! checked in the console and in dmctl.

use anyhow::{Context, Result, ensure};
use dm_tests::wait;

use crate::console::{
    client::{LIMIT, encode},
    fixture::*,
};

/// The audit records of the task as `outcome command`, newest first.
async fn audit(it: &Fixture) -> Result<Vec<String>> {
    let answer = it.cluster.dmctl().ok(&["audit", TASK]).await?;
    let records = answer["records"].as_array().context("read the records")?.iter();
    let lines = records.map(|it| format!("{} {}", it["outcome"], it["command"]).replace('"', ""));
    Ok(lines.collect())
}

#[tokio::test]
async fn an_ignored_difference_is_taken_back_and_the_refused_cutover_is_not_done() -> Result<()> {
    let it = Box::pin(Fixture::start(1)).await?;
    let client = &it.client;
    let differences = tab("differences");
    it.damage_row().await?;
    client.execute(&differences, "validation ignore-error").await?;
    client.execute(&differences, "validation clear-error").await?;
    client.until(&differences, "data-state=\"open\"").await?;

    let cutover = ["cutover", TASK, "--block", "external"];
    ensure!(it.cluster.dmctl().run(&cutover).await?.code == Some(1));
    let records = audit(&it).await?;
    ensure!(records[0].starts_with("done download-scripts "), "{records:#?}");
    ensure!(records[1].starts_with("refused cutover "), "{records:#?}");
    client.get(&tab("timeline")).await?.expect(&["</code> refused"])?;

    // The outcome outlives the record of the cutover.
    it.cluster.dmctl().ok(&["cutover", "forget", TASK]).await?;
    let query = encode([("q", "refused")]);
    client.get(&format!("{HISTORY}?{query}")).await?.expect(&["data-audit=\"refused\""])
}

#[tokio::test]
async fn a_resume_fails_if_the_same_error_returns() -> Result<()> {
    let it = Box::pin(Fixture::start(1)).await?;
    let client = &it.client;
    it.target.execute(&["UPDATE app.`<xss>` SET v = 'same'"]).await?;
    it.source.execute(&["ALTER TABLE app.`<xss>` ADD UNIQUE one_each (v(9))"]).await?;

    let failed = client.until(&tab(""), "data-problem=\"Error\"").await?;
    let resume = client.click(&failed, "resume-task").await?;
    let result = client.submit(&resume, "data-confirm", &[]).await?;
    result.expect(&["one_each"])?;
    result.expect_none(&["Task resumed"])?;

    let answer = it.cluster.dmctl().json(&["resume-task", TASK]).await?;
    ensure!(answer["sources"][0]["result"] == false, "{answer:#}");
    let records = audit(&it).await?;
    ensure!(records[..2].iter().all(|it| it.starts_with("failed resume-task")), "{records:#?}");

    it.target.execute(&["UPDATE app.`<xss>` SET v = id"]).await?;
    client.confirm(&resume).await?.expect(&["Task resumed"])
}

#[tokio::test]
async fn a_drain_of_the_last_worker_says_what_stops() -> Result<()> {
    const STOPS: &str = "keep running only until";
    let it = Box::pin(Fixture::start(2)).await?;
    let dmctl = it.cluster.dmctl();
    let owner = dmctl.ok(&["operate-source", "show"]).await?["sources"][0]["worker"].take();
    let (owner, other) =
        if owner == "worker1" { ("worker1", "worker2") } else { ("worker2", "worker1") };
    let confirmation = format!("/dashboard/action?do=drain-worker&worker={owner}");
    it.client.get(&confirmation).await?.expect_none(&["data-warning"])?;

    ensure!(dmctl.ok(&["drain-worker", other]).await?["msg"] == "");
    it.client.until(&confirmation, STOPS).await?.expect(&["data-warning", "🦀"])?;

    let printed = dmctl.run(&["drain-worker", owner, "--output=table"]).await?.stdout;
    ensure!([STOPS, TASK, "--cancel"].iter().all(|part| printed.contains(part)), "{printed}");

    Ok(())
}

#[tokio::test]
async fn a_shard_that_was_renamed_by_mistake_is_renamed_back() -> Result<()> {
    let it = Box::pin(Fixture::start(1)).await?;
    let client = &it.client;
    let mistake =
        ["ALTER TABLE app.shard_1 CHANGE v w INT", "INSERT INTO app.shard_1 VALUE (1, 7)"];
    it.source.execute(&mistake).await?;

    let back = "ALTER TABLE `app`.`shard_1` CHANGE COLUMN `w` `v` INT";
    let grid = client.until(&tab("shards"), "data-reversal").await?;
    grid.expect(&[back])?;
    let printed = it.cluster.dmctl().run(&["shard-ddl-lock", "--output=table"]).await?.stdout;
    ensure!(printed.contains(back) && printed.contains("dmctl table copy"), "{printed}");

    it.source.execute(&[back]).await?;
    client.confirm(&client.click(&grid, "shard-ddl-lock unlock").await?).await?;
    client.execute(&tab(""), "table copy").await?;
    it.source.execute(&["INSERT INTO app.shard_1 VALUE (2, 8)"]).await?;

    wait::until("the rows of the shard", LIMIT, || async {
        let sum = it.target.number("SELECT COALESCE(SUM(v), 0) FROM app.merged").await?;
        Ok((sum == 15).then_some(()))
    })
    .await?;
    client.until(&tab("shards"), "No shard DDL is pending").await.map(drop)
}
