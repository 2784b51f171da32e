//! Whole migrations without SUPER and RELOAD, with HAProxy in front of the source and the target.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use dm_model::Provider;
use dm_tests::{
    Server, ServerKind, ServerOptions, Version, contents, gate::Gate, server::replica, wait,
    writer::Writer,
};
use mysql_async::prelude::Queryable;

use crate::managed::{
    fixture::{CREATE_SOURCE, LIMIT, Shop, prepare_source, prepare_target},
    haproxy::HaProxy,
    imitation::imitate,
};

const ORDER: &str =
    "BEGIN; INSERT INTO shop.orders (n) VALUES (1); INSERT INTO shop.log VALUES (1); COMMIT";

/// What Amazon RDS and Alibaba Cloud RDS log, even in a read-only server.
const HEARTBEATS: &str = "SET binlog_format = STATEMENT; \
                          INSERT INTO mysql.rds_heartbeat2(id, value) values (1, 1) \
                          ON DUPLICATE KEY UPDATE value = value + 1; \
                          SET binlog_format = ROW; \
                          /* rds internal mark */ CREATE TABLE IF NOT EXISTS mysql.ha_health_check \
                          (id BIGINT, type CHAR(1) PRIMARY KEY); \
                          INSERT INTO mysql.ha_health_check VALUES (1, 'm') \
                          ON DUPLICATE KEY UPDATE id = id + 1";

const PACE: Duration = Duration::from_millis(200);

async fn repeat(server: &Server, sql: &'static str) -> Result<Writer> {
    let mut conn = server.root().await?;
    Ok(Writer::spawn(|control| async move {
        let mut pace = tokio::time::interval(PACE);
        while !control.is_stopped() {
            conn.query_drop(sql).await?;
            control.count_change();
            pace.tick().await;
        }
        Ok(())
    }))
}

/// Writes an order, and waits until the target has as many as the source has now.
async fn replicates(shop: &Shop, source: &Server, target: &Server) -> Result<()> {
    const COUNT: &str = "SELECT COUNT(*) FROM shop.orders";

    source.execute(&[ORDER]).await?;
    let n_orders = source.number(COUNT).await?;
    let has_them = || async { Ok((target.number(COUNT).await? >= n_orders).then_some(())) };

    wait::until_every(PACE, "the orders", LIMIT, has_them)
        .await
        .with_context(|| shop.cluster.log_tails())
}

/// With GTIDs, the source also fails over.
async fn migrate(kind: ServerKind, target: Server, by_gtid: bool) -> Result<()> {
    let mut source = Server::start(kind, ServerOptions::default().with_gtid(by_gtid)).await?;
    let standby = if by_gtid { Some(replica::start(&source).await?) } else { None };
    tokio::try_join!(prepare_source(&source), prepare_target(&target))?;

    let mut from = HaProxy::start(source.port(), standby.as_ref().map(Server::port), "24h").await?;
    let mut to = HaProxy::start(target.port(), None, "24h").await?;
    let mut shop =
        Shop::start(imitate(Provider::AmazonRds, from.port).await?, to.port, by_gtid).await?;
    shop.ok(CREATE_SOURCE).await?;
    follow_precheck(&shop, &source).await?;

    let orders = repeat(&source, ORDER).await?;
    let heartbeats = repeat(&source, HEARTBEATS).await?;
    let started = shop.ok("start-task task.yaml").await?;
    ensure!(!started.contains("keeps binlogs") && !started.contains("LOCK TABLES"), "{started}");

    replicates(&shop, &source, &target).await?;
    source.execute(&["ALTER TABLE shop.orders ADD note TEXT", "FLUSH BINARY LOGS"]).await?;
    replicates(&shop, &source, &target).await?;

    tokio::try_join!(from.restart(), to.restart())?;
    replicates(&shop, &source, &target).await?;
    shop.cluster.process("worker1")?.kill()?;
    shop.cluster.start_worker("worker1")?;
    replicates(&shop, &source, &target).await?;
    tokio::try_join!(orders.stop(), heartbeats.stop())?;

    if let Some(standby) = standby {
        replica::caught_up(&source, &standby).await?;
        replica::promote(&standby).await?;
        source.kill();
        source = standby;
    }

    replicates(&shop, &source, &target).await?;
    cut_over(&shop, &source).await?;
    ensure!(
        target
            .number("SELECT COUNT(*) FROM information_schema.tables WHERE table_name = 'dropped'")
            .await?
            == 0
    );

    contents::same((&source, "shop"), (&target, "shop")).await
}

async fn follow_precheck(shop: &Shop, source: &Server) -> Result<()> {
    let mut fixes = vec!["CALL mysql.rds_set_configuration('binlog retention hours', 72)"];
    if source.kind() == ServerKind::MySql {
        source.execute_as_root(&["REVOKE LOCK TABLES ON *.* FROM mover"]).await?;
        fixes.push("GRANT LOCK TABLES ON *.* TO 'mover'@'%'");
    } else {
        source.execute_as_root(&["GRANT SLAVE MONITOR ON *.* TO mover"]).await?;
    }

    shop.advises("check-task task.yaml --output table", &fixes).await?;
    source.execute_as_root(&fixes).await
}

async fn cut_over(shop: &Shop, source: &Server) -> Result<()> {
    let heartbeats = repeat(source, HEARTBEATS).await?;
    shop.advises("cutover shop --block server", &["61380", "Amazon RDS"]).await?;

    // What a parameter group does.
    source.execute_as_root(&["SET GLOBAL read_only = ON"]).await?;
    let cutover =
        ["cutover", "shop", "--block", "external", "--no-reverse", "--accept-items=untried"];
    let output = shop.cluster.dmctl().run(&cutover).await?;
    ensure!(output.code == Some(0), "{}{}", output.stdout, output.stderr);

    heartbeats.stop().await.map(drop)
}

async fn start_target(version: impl Into<Version>) -> Result<Server> {
    Server::start(version, ServerOptions::default().with_server_id(2)).await
}

#[tokio::test]
async fn mariadb_migrates_across_a_failover() -> Result<()> {
    migrate(ServerKind::MariaDb, start_target(ServerKind::MariaDb).await?, true).await
}

#[tokio::test]
async fn mysql_migrates_without_gtids() -> Result<()> {
    migrate(ServerKind::MySql, start_target(ServerKind::MySql).await?, false).await
}

/// TiDB Cloud runs in Security Enhanced Mode.
#[tokio::test]
#[ignore = "needs TiDB"]
async fn mysql_migrates_with_enhanced_security_on_its_own_tidb() -> Result<()> {
    let folder = tempfile::tempdir()?;
    let config = folder.path().join("tidb.toml");
    std::fs::write(
        &config,
        format!(
            "tmp-storage-path = '{}'\n[security]\nenable-sem = true\n",
            folder.path().display()
        ),
    )?;

    let target = Server::start(
        Version::TIDB,
        ServerOptions::default().with(format!("--config={}", config.display())),
    )
    .await?;
    // TiDB 8.5 shows a number, and later versions a word.
    let is_enhanced = target.text("SELECT @@tidb_enable_enhanced_security").await?;
    ensure!(matches!(is_enhanced.as_str(), "1" | "ON"), "{is_enhanced}");

    target
        .execute_as_root(&["SET GLOBAL default_collation_for_utf8mb4 = 'utf8mb4_0900_ai_ci'"])
        .await?;

    migrate(ServerKind::MySql, target, true).await
}

/// Returns the source and the target, each with its proxy.
async fn with_short_timeouts() -> Result<(Shop, [(Server, HaProxy); 2])> {
    let (source, target) = tokio::try_join!(
        Server::start(ServerKind::MariaDb, ServerOptions::default()),
        start_target(ServerKind::MariaDb)
    )?;
    tokio::try_join!(prepare_source(&source), prepare_target(&target))?;

    let from = HaProxy::start(source.port(), None, "12s").await?;
    let to = HaProxy::start(target.port(), None, "12s").await?;
    let shop = Shop::start(from.port, to.port, true).await?;
    shop.ok(CREATE_SOURCE).await?;
    Ok((shop, [(source, from), (target, to)]))
}

/// The connections that do not copy this table are idle meanwhile.
#[tokio::test]
async fn a_throttled_copy_outlasts_the_idle_timeout() -> Result<()> {
    let (shop, [(source, _from), (target, _to)]) = with_short_timeouts().await?;
    source.execute(&["INSERT INTO shop.orders (n) SELECT seq FROM shop.seq_1_to_20000"]).await?;

    let task = shop.cluster.folder().join("task.yaml");
    std::fs::write(
        &task,
        std::fs::read_to_string(&task)? + "throttle: {copy-rows-per-second: 1000}",
    )?;
    shop.ok("start-task task.yaml").await?;

    // The first order may be part of the copy.
    replicates(&shop, &source, &target).await?;
    converges(&shop, &source, &target).await
}

#[tokio::test]
async fn a_copy_and_a_ddl_outlast_the_idle_timeout() -> Result<()> {
    let (shop, [(source, _from), (target, to)]) = with_short_timeouts().await?;
    let gate = Gate::close_to_table(&target, "shop", "log").await?;
    shop.ok("start-task task.yaml").await?;
    let has_begun = || async {
        Ok((target.number("SELECT COUNT(*) FROM shop.orders").await? > 0).then_some(()))
    };
    wait::until("the copy", LIMIT, has_begun).await?;
    to.outlast_idle_timeout(&target).await?;
    gate.open().await?;
    replicates(&shop, &source, &target).await?;

    let mut blocker = target.connect().await?;
    blocker.query_drop("BEGIN; SELECT * FROM shop.orders").await?;
    source.execute(&["ALTER TABLE shop.orders ADD note TEXT"]).await?;
    let waiting =
        "SELECT COUNT(*) FROM information_schema.processlist WHERE state LIKE '%metadata lock'";
    wait::until("the DDL", LIMIT, || async {
        Ok((target.number(waiting).await? > 0).then_some(()))
    })
    .await?;
    to.outlast_idle_timeout(&target).await?;
    blocker.disconnect().await?;
    converges(&shop, &source, &target).await
}

async fn converges(shop: &Shop, source: &Server, target: &Server) -> Result<()> {
    replicates(shop, source, target).await?;
    let is_same = || async { contents::same((source, "shop"), (target, "shop")).await.map(Some) };
    wait::until("equal tables", LIMIT, is_same).await
}
