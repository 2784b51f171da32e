//! Each button that changes something leads to a confirmation, and only the confirmation does it.

use anyhow::{Result, ensure};

use crate::console::{
    client::{LIMIT, encode},
    fixture::*,
};

#[tokio::test]
async fn a_task_is_paused_resumed_and_stopped() -> Result<()> {
    let it = Box::pin(Fixture::start(1)).await?;
    let client = &it.client;
    for path in TABS.map(tab).iter().map(String::as_str).chain([
        "/",
        CLUSTER,
        HISTORY,
        "/dashboard/assets/console.css",
    ]) {
        ensure!(client.get(path).await?.status == 200, "{path}");
    }

    let manual = client.get("/dashboard/manual/").await?;
    manual.expect(&["Migrate a production database"])?;
    manual.expect_none(&["Contributing", "Exactly once"])?;

    let pause = client.click(&client.get(&tab("")).await?, "pause-task").await?;
    ensure!(it.stage().await? == "Running");

    client.confirm(&pause).await?;
    ensure!(it.stage().await? == "Paused");

    client.execute(&tab(""), "resume-task").await?;
    ensure!(it.stage().await? == "Running");

    client.execute(&tab("tables"), "table suspend").await?;
    client.execute(OVERVIEW, "table resume").await?;
    client.until(OVERVIEW, REPLICATING).await?;

    let stop = client.click(&client.get(&tab("")).await?, "stop-task").await?;
    stop.expect(&["data-risk"])?;
    let stopped = client.confirm(&stop).await?;
    client.get(&stopped.link("data-continue")?).await?.expect(&["No tasks yet"])?;
    client.get(CLUSTER).await?.expect(&["data-source", "operate-source stop"])?;
    let removal = client.click(&stopped, "operate-source stop").await?;
    client.confirm(&removal).await?.expect_none(&["data-source"])?;
    ensure!(client.submit(&pause, "data-confirm", &[]).await?.status == 409);

    for path in
        [tab("").as_str(), "/dashboard/task", "/dashboard/a/%3Cxss", "/dashboard/action?do=%FF"]
    {
        client.get(path).await?.expect(&["data-error=\"61080\""])?;
    }

    client
        .get(&format!("{HISTORY}?q=stop&page=99999999999"))
        .await?
        .expect(&["stop-task", ">console<"])
}

#[tokio::test]
async fn a_refused_ddl_is_skipped_once_and_the_next_is_replaced() -> Result<()> {
    let it = Box::pin(Fixture::start(1)).await?;
    let client = &it.client;
    let ddls = [
        "ALTER TABLE app.`<xss>` ADD UNIQUE first_one (v(9))",
        "ALTER TABLE app.`<xss>` ADD UNIQUE second_one (v(8))",
    ];
    it.target.execute(&["UPDATE app.`<xss>` SET v = 'same'"]).await?;
    it.source.execute(&ddls).await?;

    let first = client.until(&tab(""), "data-action=\"binlog skip\"").await?;
    let skip = client.click(&first, "binlog skip").await?;
    skip.expect(&["data-risk", "first_one", "dmctl binlog skip"])?;
    client.confirm(&skip).await?;

    client.until(&tab(""), "second_one").await?;
    let second = client.until(&tab(""), "data-problem=\"Error\"").await?;

    // An outdated confirmation must not skip the second statement.
    client.submit(&skip, "data-confirm", &[]).await?;
    let form = client.click(&second, "binlog replace").await?;
    form.expect(&["(8))</textarea>"])?;

    let typed = [("statements", "ALTER TABLE app.`<xss>`\r\nADD INDEX replaced (v(8))")];
    client.confirm(&client.submit(&form, "data-review", &typed).await?).await?;
    let replaced = "SELECT COUNT(*) FROM information_schema.statistics \
                    WHERE table_schema = 'app' AND index_name = 'replaced'";

    dm_tests::wait::until("the replacement", LIMIT, || async {
        Ok((it.target.number(replaced).await? == 1).then_some(()))
    })
    .await
}

#[tokio::test]
async fn the_grid_shows_a_waiting_shard_and_unlocks_it() -> Result<()> {
    let it = Box::pin(Fixture::start(1)).await?;
    it.source.execute(&["ALTER TABLE app.shard_1 CHANGE v `<xss>` INT"]).await?;
    it.client.until(OVERVIEW, "data-problem=\"Shard DDL\"").await?;

    let grid = it.client.until(&tab("shards"), "data-cell=\"waiting\"").await?;
    grid.expect(&["data-cell=\"awaited\"", "app.shard_2"])?;

    let unlock = it.client.get(&grid.link("--action exec")?).await?;
    unlock.expect(&["data-risk", "shard_2"])?;
    ensure!(it.cluster.dmctl().ok(&["shard-ddl-lock"]).await?["locks"][0]["task"] == TASK);

    it.client.confirm(&unlock).await?;
    it.client.until(&tab("shards"), "No shard DDL is pending").await?;
    it.target.execute(&["SELECT `<xss>` FROM app.merged"]).await
}

#[tokio::test]
async fn a_difference_prevents_the_cutover_until_it_is_repaired() -> Result<()> {
    let it = Box::pin(Fixture::start(1)).await?;
    let client = &it.client;
    it.damage_row().await?;
    // The fixture has no application whose writes DM could block.
    let dry_run = [("do", "cutover --dry-run"), ("task", TASK), ("block", "external")];
    let blocked = client.post("/dashboard/action", &dry_run).await?;
    blocked
        .expect(&["data-readiness=\"Not ready\"", "data-item=\"data\" data-state=\"blocks\""])?;
    blocked.expect_none(&["data-action=\"cutover\"", "private"])?;

    let repair = client.click(&client.get(&tab("differences")).await?, "validation repair").await?;
    repair.expect(&["UPDATE app.", "data-risk"])?;
    client.confirm(&repair).await?;
    client.until(&tab("differences"), "data-state=\"repaired\"").await?;
    ensure!(it.target.text("SELECT v FROM app.`<xss>` WHERE id = 1").await? == "<xss>private");

    // The task merges tables.
    let accepting = [&dry_run[..], &[("accept", dm_tests::ONLY_DISCARD)]].concat();
    client.post("/dashboard/action", &accepting).await?.expect(&["data-action=\"cutover\""])?;
    let review =
        format!("/dashboard/action?{}", encode([("do", "cutover"), dry_run[1], dry_run[2]]));
    client.confirm(&client.get(&review).await?).await?;
    let overview = client.until(OVERVIEW, "data-cutover=\"Cut over\"").await?;
    overview.expect_none(&["data-task"])?;
    let finished = client.until(&tab(""), "The task is stopped").await?;
    finished.expect(&["data-item=\"data\"", "data-action=\"rollback --method=discard\""])?;
    client.get(&finished.link("data-report")?).await?.expect(&["app.shard_1"])?;

    client.execute(&tab("cutover"), "rollback --method=discard").await?;
    client.until(&tab("cutover"), "data-cutover=\"Rolled back\"").await?;
    client.until(OVERVIEW, REPLICATING).await.map(drop)
}

#[tokio::test]
async fn a_follower_transfers_the_leadership_and_moves_a_source() -> Result<()> {
    let mut it = Box::pin(Fixture::start(2)).await?;
    it.client.execute(CLUSTER, "transfer-leader").await?;
    ensure!(it.cluster.wait_leader(LIMIT).await? == it.master);

    let dmctl = it.cluster.dmctl();
    let owner = async || {
        anyhow::Ok(dmctl.ok(&["operate-source", "show"]).await?["sources"][0]["worker"].take())
    };

    let (old, new) =
        if owner().await? == "worker1" { ("worker1", "worker2") } else { ("worker2", "worker1") };
    let page = it.client.until(CLUSTER, "data-action=\"transfer-source\"").await?;
    let form = it.client.click(&page, "transfer-source").await?;
    form.expect_none(&[old])?;

    it.client.confirm(&it.client.submit(&form, "data-review", &[("worker", new)]).await?).await?;
    ensure!(owner().await? == new);
    it.client.execute(CLUSTER, "drain-worker").await?;

    it.client.execute(CLUSTER, "drain-worker --cancel").await.map(drop)
}
