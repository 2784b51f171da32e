//! A rollback names the tidb-servers that are silent or gone, and ends their sessions when they
//! return.

use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use dm_tests::{Server, cluster::Options, contents, server::tidb_cluster::TidbCluster, wait};
use mysql_async::{Conn, prelude::Queryable};
use tokio::sync::Mutex;

use super::{
    inheritance::{findings, migrate_in, succeeds},
    silence::status_shows,
};
use crate::cutover::fixture::{Environment, SOON};

const TABLES: [&str; 2] = [
    "CREATE TABLE t (id INT AUTO_INCREMENT PRIMARY KEY)",
    "CREATE TABLE early (id INT PRIMARY KEY)",
];
const LATE_INSERT: &str = "INSERT INTO app.t VALUES (100)";
const LATE: &str = "was written to after the commit point";
const CLEARED: &str = "old sessions on them have ended";
/// Longer than a tidb-server's lease in PD.
const LEASE: Duration = Duration::from_secs(150);

async fn cut_over(target: Server) -> Result<Environment> {
    let options = Options { n_masters: 1, n_workers: 1, ..Options::default() };
    let env = Environment::with_target(async { Ok(target) }, options).await?;
    let env = migrate_in(env, &TABLES).await?;
    succeeds(&env, "cutover app --accept-items=substitutes,settings").await?;

    Ok(env)
}

fn name(member: &Server) -> String {
    format!("127.0.0.1:{}", member.port())
}

/// A session of the application that has executed `sql`.
async fn session(member: &Server, sql: &str) -> Result<Conn> {
    let login = || async { Ok(Some(Conn::new(member.opts_as("app", "")).await?)) };
    let mut session = wait::until("the application's login", SOON, login).await?;
    session.query_drop(sql).await?;

    Ok(session)
}

async fn no_session_remains(member: &Server) -> Result<()> {
    let sql = "SELECT COUNT(*) FROM information_schema.processlist WHERE user = 'app'";
    wait::until("the end of the application's sessions", SOON, || async {
        Ok((member.number(sql).await? == 0).then_some(()))
    })
    .await
}

/// Runs `work` while there is no leader. The next one has only the replicated state.
async fn between_leaders(
    env: &mut Environment,
    work: impl Future<Output = Result<()>>,
) -> Result<()> {
    let leader = env.cluster.wait_leader(SOON).await?;
    env.cluster.process(&leader)?.kill()?;
    work.await?;

    env.cluster.start_master(&leader)?;
    env.cluster.wait_leader(SOON).await?;
    env.cluster.wait_workers().await
}

/// The checklist's finding about absent servers, or nothing.
async fn absent(env: &Environment, line: &str) -> Result<String> {
    let report = succeeds(env, line).await?;
    let found = findings(&report, "writers").into_iter().filter(|it| it["code"] == 63480);
    Ok(found.map(|finding| finding["msg"].to_string()).collect())
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs TiDB"]
async fn a_comparison_outlasts_a_freeze_and_a_kill_on_several_tidb_servers() -> Result<()> {
    let (mut tidb, target) = TidbCluster::start(3).await?;
    let [healthy, frozen, killed] = &mut tidb.members[..] else { unreachable!() };

    // It joins after the cutover.
    killed.stop().await?;
    let env = &mut Box::pin(cut_over(target)).await?;
    killed.start_again().await?;
    assert_eq!(absent(env, "rollback app --dry-run").await?, "");

    killed.stop().await?;
    assert_eq!(absent(env, "rollback app --dry-run").await?, "");
    killed.start_again().await?;

    let mut ordinary = session(healthy, "INSERT INTO app.t VALUES (1)").await?;
    let forgotten = Mutex::new(session(frozen, "INSERT INTO app.early VALUES (1)").await?);
    frozen.freeze()?;
    wait::until("the end of the frozen server's lease", LEASE, || async {
        let sql = "SELECT COUNT(*) FROM information_schema.tidb_servers_info";
        Ok((healthy.number(sql).await? == 2).then_some(()))
    })
    .await?;

    between_leaders(env, async { Ok(()) }).await?;
    killed.kill();

    let named = absent(env, "rollback app --yes --watch 1ms").await?;
    let expected =
        format!(": {} (does not answer), {} (has left TiDB's list).", name(killed), name(frozen));
    ensure!(named.contains(&expected), "{named}");
    ensure!(ordinary.ping().await.is_err());
    contents::same((&env.maria, "app"), (healthy, "app")).await?;

    // Without a leader, the INSERT certainly precedes the KILL.
    between_leaders(env, async {
        frozen.thaw()?;

        // The server refuses writes until it has loaded the schema again.
        wait::until("the late INSERT", SOON, || async {
            Ok(Some(forgotten.lock().await.query_drop(LATE_INSERT).await?))
        })
        .await
    })
    .await?;
    no_session_remains(frozen).await?;
    ensure!(!status_shows(env, &format!("{CLEARED}: {}", name(frozen))).await?);

    let status = env.json("cutover status app").await?["cutover"]["findings"].to_string();
    ensure!(status.contains(&format!("{LATE}: rows of `app`.`t`")), "{status}");
    ensure!(!status.contains("`early`"), "{status}");

    killed.start_again().await?;
    status_shows(env, &format!("{CLEARED}: {}", name(killed))).await.map(drop)
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs TiDB"]
async fn a_comparison_begins_right_after_a_freeze_on_several_tidb_servers() -> Result<()> {
    let (tidb, target) = TidbCluster::start(3).await?;
    let [first, frozen, second] = &tidb.members[..] else { unreachable!() };
    let env = &Box::pin(cut_over(target)).await?;

    let _forgotten = session(frozen, "INSERT INTO app.t VALUES (1)").await?;
    let ordinary = [session(first, "DO 1").await?, session(second, "DO 1").await?];
    frozen.freeze()?;

    let named = absent(env, "rollback app --yes").await?;
    ensure!(named.contains(&format!(": {} (", name(frozen))), "{named}");
    for mut session in ordinary {
        ensure!(session.ping().await.is_err());
    }

    // Its write from before the freeze is in the former source, and must not be reported.
    frozen.thaw()?;
    let thawed_at = Instant::now();
    no_session_remains(frozen).await?;
    println!("the sessions ended {:.1?} after the server's return", thawed_at.elapsed());
    ensure!(status_shows(env, CLEARED).await?);
    contents::same((&env.maria, "app"), (first, "app")).await?;

    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs TiDB"]
async fn a_comparison_outlasts_the_owner_of_the_counters_on_several_tidb_servers() -> Result<()> {
    let (tidb, target) = TidbCluster::start(2).await?;
    let [owner, healthy] = &tidb.members[..] else { unreachable!() };
    let env = &Box::pin(cut_over(target)).await?;

    session(healthy, "INSERT INTO app.t VALUES (NULL)").await?;
    owner.freeze()?;

    ensure!(absent(env, "rollback app --yes").await?.contains(&name(owner)));
    contents::same((&env.maria, "app"), (healthy, "app")).await?;

    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs TiDB"]
async fn a_discard_reports_a_late_commit_on_several_tidb_servers() -> Result<()> {
    let (tidb, target) = TidbCluster::start(2).await?;
    let [first, second] = &tidb.members[..] else { unreachable!() };
    let env = &mut Box::pin(cut_over(target)).await?;

    let _idle = session(first, "USE app").await?;
    let mut administrator = second.root().await?;
    let mut open = session(second, "BEGIN OPTIMISTIC").await?;
    open.query_drop(LATE_INSERT).await?;

    second.freeze()?;
    let plan = succeeds(env, "rollback app --method discard --dry-run").await?["msg"].to_string();
    ensure!(plan.contains(&format!(": {} (does not answer).", name(second))), "{plan}");
    ensure!(plan.contains("The target is running"), "{plan}");

    first.freeze()?;
    let report = succeeds(env, "rollback app --method discard --yes").await?.to_string();
    ensure!(tidb.members.iter().all(|member| report.contains(&name(member))), "{report}");

    between_leaders(env, async {
        tidb.members.iter().try_for_each(Server::thaw)?;
        Ok(open.query_drop("COMMIT").await?)
    })
    .await?;
    no_session_remains(first).await?;
    no_session_remains(second).await?;
    ensure!(!status_shows(env, &format!("{LATE}: the COMMIT of a transaction")).await?);

    Ok(administrator.ping().await?)
}
