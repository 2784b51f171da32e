//! The death of the second former source, and of the leader, on each side of the commit point.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use dm_tests::{Server, ServerKind, Version, process::Process, wait};
use serde_json::Value;

use super::tenants::{Tenants, is_open};
use crate::{
    cutover::fixture::{Environment, SOON},
    rollback::{
        faults::{Fault, hit},
        schema::LIMITS,
    },
};

/// A statement of the first pass, which follows that of the first server.
const IN_REPAIR: &str = "dm_repair_fence";
/// The last change before the commit point.
const BEFORE_COMMIT: &str = "CREATE DEFINER";
/// What opens a server after it.
const AFTER_COMMIT: &str = "ACCOUNT UNLOCK";
const STILL_CLOSED: &str = "62681";

#[tokio::test(flavor = "multi_thread")]
async fn a_dead_server_keeps_no_other_closed_after_mariadb() -> Result<()> {
    Box::pin(a_server_dies(ServerKind::MariaDb.into())).await
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs TiDB"]
async fn a_dead_server_keeps_no_other_closed_after_tidb() -> Result<()> {
    Box::pin(a_server_dies(Version::TIDB)).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_leader_opens_all_servers_or_none_after_mariadb() -> Result<()> {
    Box::pin(the_leader_dies(ServerKind::MariaDb.into())).await
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs TiDB"]
async fn a_new_leader_opens_all_servers_or_none_after_tidb() -> Result<()> {
    Box::pin(the_leader_dies(Version::TIDB)).await
}

async fn a_server_dies(target: Version) -> Result<()> {
    let mut tenants = Box::pin(Tenants::cut_over(target, 1)).await?;
    sell(&tenants.env, 10).await?;

    // No server is repaired unless all can be surveyed.
    tenants.env.started_mysql()?.kill();
    let line: Vec<&str> = "rollback app --yes --accounts app".split(' ').collect();
    let refused = tenants.env.cluster.dmctl().run(&line).await?;
    ensure!(refused.code == Some(1), "{refused:?}");
    assert_eq!(tenants.env.maria.number("SELECT COUNT(*) FROM app.sale").await?, 1);
    tenants.env.started_mysql()?.start_again().await?;

    let _dmctl = kill_server_at(&mut tenants, BEFORE_COMMIT).await?;
    reaches(&tenants.env, "Undoing").await?;
    opens(&tenants.env.target).await?;
    ensure!(!is_open(&tenants.env.maria).await, "both sides are open");

    tenants.env.started_mysql()?.start_again().await?;
    reaches(&tenants.env, "Undone").await?;
    assert_eq!(tenants.open_servers().await, [false, false]);
    sell(&tenants.env, 20).await?;

    let resumed = tenants.env.folder.path().join("resumed");
    std::fs::remove_file(&resumed)?;
    let _dmctl = kill_server_at(&mut tenants, AFTER_COMMIT).await?;
    opens(&tenants.env.maria).await?;
    wait::until("the resume command", SOON, || async { Ok(resumed.exists().then_some(())) })
        .await?;

    let status = reaches(&tenants.env, "Committed").await?;
    ensure!(status["findings"].to_string().contains(STILL_CLOSED), "{status}");
    ensure!(!is_open(&tenants.env.target).await, "both sides are open");

    tenants.env.started_mysql()?.start_again().await?;
    reaches(&tenants.env, "Done").await?;
    is_rolled_back(&tenants).await
}

async fn the_leader_dies(target: Version) -> Result<()> {
    let mut tenants = Box::pin(Tenants::cut_over(target, 3)).await?;
    let line = format!("rollback app --yes --accounts app {LIMITS}");
    sell(&tenants.env, 10).await?;

    hit(&mut tenants.env, &line, &tenants.trap, BEFORE_COMMIT, Fault::KillLeader, "Undone").await?;
    assert_eq!(tenants.open_servers().await, [false, false]);
    ensure!(is_open(&tenants.env.target).await, "the application is locked out");
    sell(&tenants.env, 20).await?;

    hit(&mut tenants.env, &line, &tenants.trap, AFTER_COMMIT, Fault::KillLeader, "Done").await?;
    ensure!(!is_open(&tenants.env.target).await, "both sides are open");
    is_rolled_back(&tenants).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_discard_after_a_repair_waits_for_no_dead_server() -> Result<()> {
    let mut tenants = Box::pin(Tenants::cut_over(ServerKind::MariaDb.into(), 1)).await?;
    let _dmctl = kill_server_at(&mut tenants, IN_REPAIR).await?;
    reaches(&tenants.env, "Undone").await?;

    let _dmctl = start(&tenants.env, "--method discard --accept-partial-repair", &[])?;
    opens(&tenants.env.maria).await?;
    tenants.env.started_mysql()?.start_again().await?;
    opens(tenants.env.mysql().await?).await?;

    tenants.have_their_triggers().await
}

/// Begins a rollback, and kills the second server when DM sends it `text`.
async fn kill_server_at(tenants: &mut Tenants, text: &str) -> Result<Process> {
    let caught = tenants.trap.set(text);
    let resume = format!("touch '{}'", tenants.env.folder.path().join("resumed").display());
    let commands = ["--pause-command", "true", "--resume-command", &resume];
    let dmctl = start(&tenants.env, &format!("--accounts app {LIMITS}"), &commands)?;

    let held = tokio::time::timeout(SOON, caught).await.with_context(|| dmctl.log_tail(200))??;
    tenants.env.started_mysql()?.kill();
    drop(held);

    Ok(dmctl)
}

fn start(env: &Environment, flags: &str, further: &[&str]) -> Result<Process> {
    let masters = env.cluster.master_addrs().join(",");
    let line = format!("--master-addr={masters} rollback app --yes {flags}");
    let args: Vec<String> =
        line.split(' ').chain(further.iter().copied()).map(str::to_owned).collect();

    let name = format!("dmctl-{}", rand::random::<u32>());
    Process::start(env.folder.path(), &name, "dmctl", &args, &[])
}

/// Waits for `stage`, and returns the status.
async fn reaches(env: &Environment, stage: &str) -> Result<Value> {
    wait::until_every(Duration::from_millis(300), stage, SOON, || async {
        let status = env.cluster.dmctl().json(&["cutover", "status", "app"]).await?;
        ensure!(status["cutover"]["stage"] == stage, "{status}");
        Ok(Some(status["cutover"].clone()))
    })
    .await
}

async fn opens(server: &Server) -> Result<()> {
    wait::until("an open server", SOON, || async { Ok(is_open(server).await.then_some(())) }).await
}

async fn sell(env: &Environment, id: u32) -> Result<()> {
    let [first, second] = ["a", "b"].map(|x| format!("INSERT INTO app_{x}.sale VALUES ({id})"));
    env.target.execute(&[&first, &second]).await
}

async fn is_rolled_back(tenants: &Tenants) -> Result<()> {
    assert_eq!(tenants.open_servers().await, [true, true]);
    tenants.have_the_targets_rows().await?;

    let events = "SELECT COUNT(*) FROM information_schema.events WHERE status = 'ENABLED'";
    assert_eq!(tenants.env.mysql().await?.number(events).await?, 1);
    tenants.have_their_triggers().await
}
