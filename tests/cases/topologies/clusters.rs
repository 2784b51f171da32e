//! Sources that are nodes of real Galera and Group Replication clusters.

use anyhow::{Context, Result, ensure};
use dm_tests::{
    Server, ServerKind,
    cluster::Options,
    config_text,
    server::{replica, source_proxy::SourceProxy},
    wait,
};
use mysql_async::{Conn, prelude::Queryable};
use serde_json::Value;

use crate::{
    cluster::fixture::{Fixture, SOON, says},
    cutover::fixture::{Environment, checklist, items, source_text},
};

/// Only the first node logs them, so they shift its GTIDs.
const LOCAL_STATEMENTS: [&str; 4] =
    ["SET wsrep_on = OFF", "CREATE DATABASE a", "CREATE DATABASE b", "CREATE DATABASE c"];

/// The task `app`, which replicates a table without a key from a Galera cluster behind a balancer.
struct Balanced {
    fixture: Fixture,
    nodes: [Server; 2],
    balancer: SourceProxy,
    n_rows: u64,
}

impl Balanced {
    /// Also returns the result of the precheck. `source` has further lines of the source file.
    async fn start(arguments: &[&str], source: &str) -> Result<(Self, Value)> {
        let options = Options { n_masters: 1, n_workers: 2, ..Options::default() };
        let (fixture, nodes) = tokio::try_join!(
            Fixture::start(ServerKind::MariaDb, options),
            replica::start_galera(arguments)
        )?;
        nodes[0].execute(&["CREATE DATABASE app", "CREATE TABLE app.t (id INT)"]).await?;

        let balancer = SourceProxy::start(nodes[0].port()).await?;
        let text = config_text::source("one", &config_text::database(balancer.port()), true);
        let file = fixture.file("one.yaml", &format!("{text}\n{source}"))?;
        fixture.dmctl().ok(&["operate-source", "create", &file]).await?;
        let started = fixture.start_task("app", "all", &["one"], "app").await?;
        fixture.wait_stage("app", "Running", "Sync").await?;

        Ok((Self { fixture, nodes, balancer, n_rows: 0 }, started["checkResult"].clone()))
    }

    /// Each row is a transaction.
    async fn insert(&mut self, node_idx: usize, n_rows: u64) -> Result<()> {
        for _ in 0..n_rows {
            self.n_rows += 1;
            let sql = format!("INSERT INTO app.t VALUES ({})", self.n_rows);
            self.nodes[node_idx].execute(&[&sql]).await?;
        }
        Ok(())
    }

    /// Waits for the last row. The target must then have each row once.
    async fn arrives(&self) -> Result<()> {
        let target = &self.fixture.target;
        let last = "SELECT MAX(id) FROM app.t";
        let has_last = || async { Ok((target.number(last).await? == self.n_rows).then_some(())) };
        if let Err(error) = wait::until("the last row", SOON, has_last).await {
            return Err(error.context(self.fixture.subtask("app").await?));
        }

        for count in ["COUNT(*)", "COUNT(DISTINCT id)"] {
            let sql = format!("SELECT {count} FROM app.t");
            let has_all =
                || async { Ok((target.number(&sql).await? == self.n_rows).then_some(())) };
            wait::until(count, SOON, has_all).await?;
        }
        Ok(())
    }

    async fn is_stopped(&self) -> Result<()> {
        let error = self.fixture.wait_error_where("app", |it| it["ErrCode"] == 63740).await?;
        let former = format!(":{} ", self.nodes[0].port());
        says(&error, &["wsrep_gtid_mode=OFF", &former, "resume-task"])
    }

    async fn resume(&self) -> Result<()> {
        self.fixture.dmctl().json(&["resume-task", "app"]).await.map(drop)
    }
}

async fn stays_on_its_node(source: &str) -> Result<()> {
    let (mut app, precheck) = Balanced::start(&[], source).await?;
    says(&precheck, &["wsrep_gtid_mode=OFF"])?;
    app.nodes[1].execute(&LOCAL_STATEMENTS).await?;
    app.insert(0, 8).await?;
    app.arrives().await?;

    app.balancer.switch(app.nodes[1].port());
    app.insert(1, 3).await?;
    app.is_stopped().await?;

    // Another worker knows the node from the target, whatever the other node's setting is by now.
    let worker = app.fixture.worker_of("one").await?;
    app.fixture.cluster.process(&worker)?.kill()?;
    let has_moved = || async {
        let now = app.fixture.worker_of("one").await?;
        Ok((!now.is_empty() && now != worker).then_some(()))
    };
    wait::until("another worker", SOON, has_moved).await?;

    for mode in ["ON", "OFF"] {
        app.nodes[1].execute(&[&format!("SET GLOBAL wsrep_gtid_mode = {mode}")]).await?;
        app.resume().await?;
        app.is_stopped().await?;
    }

    let dmctl = app.fixture.dmctl();
    let moved = app.fixture.file("moved.yaml", &source_text("one", &app.nodes[1]))?;
    says(&dmctl.json(&["operate-source", "update", &moved]).await?, &["63740"])?;
    let cutover = "cutover app --block external --no-reverse --recompare --timeout 20s";
    let answer = dmctl.json(&cutover.split(' ').collect::<Vec<_>>()).await?;
    says(&answer, &["\"result\":false", "63740"])?;
    ensure!(app.fixture.count_at_target("app").await? == 8);

    app.balancer.switch(app.nodes[0].port());
    app.resume().await?;
    app.insert(1, 1).await?;
    app.arrives().await?;

    // The fix for a node that is lost.
    app.balancer.switch(app.nodes[1].port());
    app.is_stopped().await?;
    dmctl.ok(&["stop-task", "app"]).await?;
    app.fixture.at_target(&["DROP DATABASE app"]).await?;
    dmctl.ok(&["start-task", "--remove-meta", "task-app.yaml"]).await?;
    app.fixture.wait_stage("app", "Running", "Sync").await?;
    app.insert(0, 1).await?;
    app.arrives().await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_task_stays_on_a_galera_node_with_its_own_gtids() -> Result<()> {
    stays_on_its_node("").await
}

#[tokio::test(flavor = "multi_thread")]
async fn the_relay_log_of_another_galera_node_is_not_read() -> Result<()> {
    stays_on_its_node("enable-relay: true").await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_task_stops_if_only_new_connections_reach_another_galera_node() -> Result<()> {
    let (mut app, _) = Balanced::start(&[], "").await?;
    app.insert(0, 1).await?;
    app.arrives().await?;

    app.balancer.redirect(app.nodes[1].port());
    app.is_stopped().await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_task_follows_a_galera_failover_with_wsrep_gtid_mode() -> Result<()> {
    for domain_id in [7, 0] {
        let domain = format!("--wsrep-gtid-domain-id={domain_id}");
        let (mut app, precheck) = Balanced::start(&["--wsrep-gtid-mode=ON", &domain], "").await?;
        ensure!(precheck.to_string().contains("wsrep_gtid") == (domain_id == 0), "{precheck}");

        app.nodes[1].execute(&LOCAL_STATEMENTS).await?;
        app.insert(0, 8).await?;
        app.arrives().await?;

        app.balancer.switch(app.nodes[1].port());
        app.insert(1, 3).await?;
        app.arrives().await?;
    }

    Ok(())
}

/// Migrates `app` from `source`. The account `app` may write to it on both sides.
async fn migrate(source: &Server) -> Result<Environment> {
    let env = Environment::start(source.kind().into(), 1).await?;
    source.execute(&["CREATE DATABASE app", "CREATE TABLE app.t (id INT PRIMARY KEY)"]).await?;

    // The hash of a password may be salted, so only an account without one is equal for certain.
    for server in [source, &env.target] {
        server.execute_as_root(&["CREATE USER app", "GRANT INSERT ON app.* TO app"]).await?;
    }

    env.with_file(&["operate-source", "create"], &source_text("node", source)).await?;
    env.migrate("app", &["node"], "", "").await?;
    Ok(env)
}

async fn can_write(server: &Server) -> bool {
    let insert = format!("INSERT INTO app.t VALUES ({})", rand::random::<i32>());
    async { Conn::new(server.opts_as("app", "")).await?.query_drop(insert).await }.await.is_ok()
}

fn finding(report: &Value, code: u64) -> Result<&Value> {
    let mut all = items(&checklist(report)["items"]).flat_map(|item| items(&item["findings"]));
    all.find(|finding| finding["code"] == code).with_context(|| format!("no {code} in {report}"))
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_of_the_group_blocks_until_it_is_accepted() -> Result<()> {
    let [primary, secondary] = replica::start_group().await?;
    let env = migrate(&primary).await?;
    let line = "app --no-reverse --accept-items=settings,accounts";

    let refused = env.cutover(line, &[63743]).await?;
    let open = finding(&refused, 63743)?;
    let command = open["command"].as_str().context("the statements")?;
    ensure!(command.starts_with(&format!("-- on 127.0.0.1:{}\n", secondary.port())), "{open}");
    ensure!(can_write(&primary).await);

    let id = open["id"].as_str().context("the id")?;
    env.cutover(&format!("{line} --accept {id}"), &[]).await?;
    ensure!(!can_write(&primary).await);

    // The statements work on a secondary, which stays read-only, and gets no GTID of its own.
    std::fs::write(env.folder.path().join("member.sql"), command)?;
    env.run_script("member.sql", &secondary).await?;
    let uuid = secondary.text("SELECT @@server_uuid").await?;
    ensure!(secondary.number("SELECT @@super_read_only").await? == 1);
    ensure!(!secondary.text("SELECT @@GLOBAL.gtid_executed").await?.contains(&uuid));

    primary.text(&format!("SELECT group_replication_set_as_primary('{uuid}')")).await?;
    ensure!(!can_write(&secondary).await);
    secondary.execute(&["ALTER USER app ACCOUNT UNLOCK"]).await?;
    ensure!(can_write(&secondary).await);

    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_beside_another_primary_cannot_be_blocked() -> Result<()> {
    let [first, second] = replica::start_group().await?;
    let env = migrate(&first).await?;
    let line = "app --dry-run --no-reverse --accept-items=settings,accounts";

    let uuid = second.text("SELECT @@server_uuid").await?;
    first.text(&format!("SELECT group_replication_set_as_primary('{uuid}')")).await?;
    env.cutover(line, &[61500]).await?;

    first.text("SELECT group_replication_switch_to_multi_primary_mode()").await?;
    env.cutover(line, &[61500]).await.map(drop)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_galera_node_is_cut_over_only_with_an_external_block() -> Result<()> {
    let [first, second] = replica::start_galera(&[]).await?;
    let env = migrate(&first).await?;
    let line = "app --no-reverse --accept-items=settings,accounts";

    for kind in ["accounts", "server"] {
        env.cutover(&format!("{line} --block {kind}"), &[61500]).await?;
    }
    ensure!(can_write(&second).await);

    let done = env.cutover(&format!("{line} --block external"), &[]).await?;
    ensure!(env.target.number("SELECT COUNT(*) FROM app.t").await? == 1, "{done}");

    Ok(())
}
