//! `--read-replica`: rows come from a replica, and the binlog from its primary.

use std::cell::Cell;

use anyhow::{Context, Result, ensure};
use dm_tests::{Server, ServerKind, ServerOptions, server::replica, wait};
use mysql_async::prelude::Queryable;
use nix::sys::signal::Signal;

use crate::migrate::fixture::{LIMIT, Shop};

/// Also returns the arguments of `dmctl migrate`.
async fn start(kind: ServerKind) -> Result<(Shop, Server, String)> {
    let shop = Shop::start_with(kind, ServerKind::MariaDb, ServerOptions::default()).await?;
    let replica = replica::start(&shop.source).await?;
    replica::caught_up(&shop.source, &replica).await?;

    // The tables of a real replica have other InnoDB ids than those of its primary.
    replica.execute_as_root(&["SET sql_log_bin = 0", "ALTER TABLE shop.users FORCE"]).await?;
    let line = format!("SRC/shop DST --read-replica 127.0.0.1:{}", replica.port());
    Ok((shop, replica, line))
}

/// The statements in the general log that lock, open a snapshot or read the tables of `shop`.
async fn reads(server: &Server) -> Result<Vec<String>> {
    let packets: Vec<String> =
        server.root().await?.query("SELECT argument FROM mysql.general_log").await?;
    let mut all: Vec<String> =
        packets.iter().flat_map(|packet| packet.split(';')).map(str::to_owned).collect();

    let patterns = ["FLUSH TABLES", "LOCK TABLES", "CONSISTENT SNAPSHOT", "FROM `shop`."];
    all.retain(|sql| {
        patterns.iter().any(|pattern| sql.contains(pattern)) && !sql.starts_with("SHOW")
    });

    // This statement precedes SHOW CREATE TABLE in MariaDB, and reads no row.
    all.retain(|sql| !(sql.contains(" FOR SELECT 1 FROM ") && sql.ends_with(" LIMIT 0")));

    Ok(all)
}

async fn shows(shop: &Shop, command: &[&str], text: &str) -> Result<()> {
    let look = || async {
        let output = shop.dmctl().run(command).await?.stdout;
        ensure!(output.contains(text), "{output}");
        Ok(Some(()))
    };
    wait::until(text, LIMIT, look).await
}

async fn the_primary_is_neither_scanned_nor_locked(kind: ServerKind) -> Result<()> {
    let (shop, replica, line) = start(kind).await?;

    // Large enough for a scan of its own.
    let mut statements =
        vec!["CREATE TABLE shop.big (id INT AUTO_INCREMENT PRIMARY KEY) SELECT NULL AS id"];
    statements.extend(["INSERT INTO shop.big SELECT NULL FROM shop.big"; 12]);
    shop.source.execute(&statements).await?;

    for server in [&shop.source, &replica] {
        server
            .execute_as_root(&["SET GLOBAL log_output = 'TABLE', GLOBAL general_log = ON"])
            .await?;
    }

    let validated = "Validated    3 of 3 tables, no differences";
    let _run = shop.migrate(&format!("{line},validate"))?.prints(validated).await?;
    let of_primary = reads(&shop.source).await?;
    let of_replica = reads(&replica).await?;
    ensure!(of_primary.is_empty(), "{of_primary:#?}");
    ensure!(
        ["CONSISTENT SNAPSHOT", "`big`"].iter().all(|it| of_replica.concat().contains(it)),
        "{of_replica:#?}"
    );

    shop.same("big").await?;
    let report = shop.dmctl().json(&["validation", "report", "shop"]).await?;
    ensure!(
        report["sources"][0]["scanned"]
            == serde_json::json!([format!("127.0.0.1:{}", replica.port())]),
        "{report}"
    );

    // Only the primary decides what a difference is, and what a repair writes.
    replica
        .execute_as_root(&["SET sql_log_bin = 0", "UPDATE shop.users SET name = 'drifted'"])
        .await?;
    shop.target.execute(&["UPDATE shop.users SET name = 'damaged' WHERE id = 2"]).await?;
    shows(&shop, &["validation", "report", "shop", "--output=table"], "Row differences: 1 open")
        .await?;

    let repair = shop.dmctl().run(&["validation", "repair", "shop", "--all"]).await?;
    ensure!(repair.code == Some(0), "{}{}", repair.stdout, repair.stderr);
    shop.same("users").await?;

    // The last changes of a cutover need no replica.
    shop.add_application().await?;
    shows(&shop, &["validation", "report", "shop", "--output=table"], "No difference is open")
        .await?;
    replica.execute(&["STOP REPLICA"]).await?;
    shop.replicates().await?;
    shows(&shop, &["validation", "status", "shop"], "its replication is stopped").await?;

    let cutover = shop
        .dmctl()
        .run(&[
            "cutover",
            "shop",
            "--no-reverse",
            "--accept-items=readers,substitutes,settings",
            "--output=table",
        ])
        .await?;
    ensure!(cutover.code == Some(0), "{}", cutover.stdout);

    Ok(())
}

#[tokio::test]
async fn a_mariadb_primary_is_neither_scanned_nor_locked() -> Result<()> {
    the_primary_is_neither_scanned_nor_locked(ServerKind::MariaDb).await
}

#[tokio::test]
async fn a_mysql_primary_is_neither_scanned_nor_locked() -> Result<()> {
    the_primary_is_neither_scanned_nor_locked(ServerKind::MySql).await
}

/// In the table without a key, a view at a wrong position loses or repeats rows.
async fn a_lagging_replica_is_awaited_under_writes(kind: ServerKind) -> Result<()> {
    let (shop, replica, line) = start(kind).await?;
    let mut obstacle = replica.root().await?;
    let is_done = Cell::new(false);
    obstacle.query_drop("LOCK TABLES shop.users READ").await?;
    shop.source.execute(&["INSERT INTO shop.users VALUES (3, 'Edsger')"]).await?;

    let run = shop.migrate(&line)?.prints("the read replica lags").await?;
    shows(&shop, &["query-status", "shop"], "which is catching up").await?;
    shop.source.execute(&["INSERT INTO shop.log VALUES (3)", "FLUSH LOCAL BINARY LOGS"]).await?;

    let write = async || {
        let mut conn = shop.source.root().await?;
        while !is_done.get() {
            conn.query_drop("INSERT INTO shop.log VALUES (RAND() * 1e9); DO SLEEP(0.005)").await?;
        }
        anyhow::Ok(())
    };

    let copy = async {
        obstacle.query_drop("UNLOCK TABLES").await?;
        run.prints("Copied").await.inspect(|_| is_done.set(true))
    };
    let (_run, ..) = tokio::try_join!(copy, write(), write(), write())?;
    shop.replicates().await?;
    shop.same("users").await?;

    // DM has added no transaction to the replica.
    replica::caught_up(&shop.source, &replica).await
}

#[tokio::test]
async fn a_lagging_mariadb_is_awaited_under_writes() -> Result<()> {
    a_lagging_replica_is_awaited_under_writes(ServerKind::MariaDb).await
}

#[tokio::test]
async fn a_lagging_mysql_is_awaited_under_writes() -> Result<()> {
    a_lagging_replica_is_awaited_under_writes(ServerKind::MySql).await
}

async fn start_task(shop: &Shop, name: &str, keys: &str) -> Result<()> {
    let file = shop.folder().join("task.yaml");
    let dir = shop.folder().join("dump");
    let port = shop.target.port();
    let task = format!(
        "name: {name}\n{keys}\n\
         target-database: {{host: 127.0.0.1, port: {port}, user: dm, password: dm}}\n\
         mysql-instances: [{{source-id: shop-1, block-allow-list: b, loader: {{dir: {dir:?}}}, \
         mydumper: {{threads: 2, rows: 500, max-view-age: 500ms}}}}]\n\
         block-allow-list: {{b: {{do-dbs: [shop], do-tables: [{{db-name: shop, \
         tbl-name: big}}]}}}}\n"
    );

    std::fs::write(&file, task)?;
    let started = shop.dmctl().json(&["start-task", &file.to_string_lossy()]).await?;
    ensure!(started["result"] == true, "{started}");

    Ok(())
}

/// Each transaction inserts into all parts of the table, so a view at a wrong position loses or
/// repeats rows.
async fn rounds_and_dumps_read_the_replica(kind: ServerKind) -> Result<()> {
    let (shop, replica, line) = start(kind).await?;
    let insert = |ids: &mut dyn Iterator<Item = u32>| {
        format!(
            "INSERT INTO shop.big VALUES {}",
            ids.map(|id| format!("({id})")).collect::<Vec<_>>().join(",")
        )
    };
    let rows = insert(&mut (0..40_000).step_by(2));
    shop.source.execute(&["CREATE TABLE shop.big (id INT PRIMARY KEY)", &rows]).await?;

    let _run = shop.migrate(&format!("{line} --tables users"))?.prints("In sync").await?;
    replica.execute_as_root(&["SET GLOBAL log_output = 'TABLE', GLOBAL general_log = ON"]).await?;
    start_task(&shop, "rounds", "task-mode: all\nthrottle: {copy-rows-per-second: 4000}").await?;

    let mut conn = shop.source.root().await?;
    for first in (1..4_000).step_by(2) {
        conn.query_drop(insert(&mut (first..40_000).step_by(4_000)) + "; DO SLEEP(0.005)").await?;
    }

    shop.same("big").await?;
    let sql = "SELECT COUNT(DISTINCT thread_id) FROM mysql.general_log \
               WHERE argument LIKE 'START%SNAPSHOT'";
    let n_readers: Option<u64> = replica.root().await?.query_first(sql).await?;
    ensure!(n_readers > Some(4), "fewer than three views: {n_readers:?} readers");

    replica.execute_as_root(&["SET sql_log_bin = 0", "ALTER TABLE shop.big FORCE"]).await?;
    shop.source.execute(&["FLUSH LOCAL BINARY LOGS"; 5]).await?;

    let files: Vec<mysql_async::Row> = conn.query("SHOW BINARY LOGS").await?;
    let newest: String = files.last().and_then(|row| row.get(0)).context("list the binlogs")?;
    start_task(&shop, "dump", "task-mode: dump").await?;

    let read = || async { Ok(Some(std::fs::read_to_string(shop.folder().join("dump/metadata"))?)) };
    let metadata = wait::until("the dump", LIMIT, read).await?;
    ensure!(metadata.contains(&newest), "{metadata}");

    Ok(())
}

#[tokio::test]
async fn rounds_and_dumps_read_a_mariadb_replica() -> Result<()> {
    rounds_and_dumps_read_the_replica(ServerKind::MariaDb).await
}

#[tokio::test]
async fn rounds_and_dumps_read_a_mysql_replica() -> Result<()> {
    rounds_and_dumps_read_the_replica(ServerKind::MySql).await
}

async fn unsuitable_replicas_are_refused(kind: ServerKind, settings: [[&str; 3]; 2]) -> Result<()> {
    let (shop, replica, line) = start(kind).await?;
    shop.refuses("SRC/shop DST --read-replica nowhere", "takes HOST:PORT")?;
    shop.refuses(
        &format!("SRC/shop DST --read-replica 127.0.0.1:{}", shop.source.port()),
        "the primary itself",
    )?;

    let hide = "SET sql_log_bin = 0; RENAME TABLE shop.log TO shop.hidden";
    let missing = [
        hide,
        "SET sql_log_bin = 0; RENAME TABLE shop.hidden TO shop.log",
        "it lacks `shop`.`log`",
    ];
    for [change, undo, reason] in settings.into_iter().chain([missing]) {
        replica.execute_as_root(&["STOP REPLICA", change, "START REPLICA"]).await?;
        ensure!(shop.refuses(&line, reason)?.contains("the precheck has failed"));
        replica.execute_as_root(&["STOP REPLICA", undo, "START REPLICA"]).await?;
    }

    // The flag also changes an existing migration, and every view checks the replica again.
    shop.migrate("SRC/shop DST")?.prints("In sync").await?.stop(Signal::SIGTERM).await?;
    let _run = shop.migrate(&line)?.prints("Replicating").await?;
    replica.execute_as_root(&[hide]).await?;
    let copy = shop.dmctl().run(&["table", "copy", "shop", "shop.users"]).await?;
    ensure!(copy.code == Some(0), "{}{}", copy.stdout, copy.stderr);

    shows(&shop, &["query-status", "shop"], "it lacks `shop`.`log`").await?;
    replica.execute(&["INSERT INTO shop.users VALUES (9, 'errant')"]).await?;
    shows(&shop, &["query-status", "shop"], "it has transactions that the primary lacks").await
}

#[tokio::test]
async fn unsuitable_mariadb_replicas_are_refused() -> Result<()> {
    let filter = [
        "SET GLOBAL replicate_ignore_db = 'x'",
        "SET GLOBAL replicate_ignore_db = ''",
        "Replicate_Ignore_DB",
    ];

    let delay = [
        "CHANGE MASTER TO MASTER_DELAY = 9",
        "CHANGE MASTER TO MASTER_DELAY = 0",
        "delayed by 9 s",
    ];
    unsuitable_replicas_are_refused(ServerKind::MariaDb, [filter, delay]).await
}

#[tokio::test]
async fn unsuitable_mysql_replicas_are_refused() -> Result<()> {
    let filter = [
        "CHANGE REPLICATION FILTER REPLICATE_DO_DB = (x)",
        "CHANGE REPLICATION FILTER REPLICATE_DO_DB = ()",
        "Replicate_Do_DB",
    ];

    let order = [
        "SET GLOBAL replica_preserve_commit_order = OFF",
        "SET GLOBAL replica_preserve_commit_order = ON",
        "replica_preserve_commit_order=ON",
    ];
    unsuitable_replicas_are_refused(ServerKind::MySql, [filter, order]).await
}
