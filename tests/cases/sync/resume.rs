//! Nothing is lost or duplicated, whichever process or connection fails while clients write.

use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use dm_subtask::end::UnitEnd;
use dm_tests::{
    ServerKind,
    server::{Loss, LossyProxy},
    wait,
    writer::Writer,
};
use mysql_async::{Conn, prelude::Queryable};
use rand::RngExt;

use crate::sync::{fixture::Pair, on_pairs};

const TABLES: [&str; 4] = [
    "CREATE DATABASE app",
    "CREATE TABLE app.k (id INT PRIMARY KEY, v INT, u INT, UNIQUE KEY (u))",
    "CREATE TABLE app.bag (a INT, b INT)",
    "CREATE TABLE app.log (id INT AUTO_INCREMENT PRIMARY KEY, n INT)",
];

/// A client that writes to the source until it is told to stop.
fn start_writer(pair: &Pair) -> Writer {
    let opts = pair.source.root_opts();
    Writer::spawn(|control| async move {
        let mut conn: Option<Conn> = None;
        let mut n = 0;
        while !control.is_stopped() {
            // a source that restarts is not available for a while; if it lost a part of a
            // transaction, the target must not have it either
            let mut writer = match conn.take() {
                Some(writer) => writer,
                None => match Conn::new(opts.clone()).await {
                    Ok(writer) => writer,
                    Err(_) => {
                        tokio::time::sleep(Duration::from_millis(50)).await;
                        continue;
                    }
                },
            };

            n += 1;
            if transaction(&mut writer, n).await.is_ok() {
                conn = Some(writer);
                control.count_change();
            }
        }

        Ok(())
    })
}

async fn transaction(conn: &mut Conn, n: u32) -> Result<()> {
    let k = n % 50;
    conn.query_drop("BEGIN").await?;
    conn.query_drop(format!(
        "INSERT INTO app.k VALUES ({k}, {n}, {n}) ON DUPLICATE KEY UPDATE v = v + 1, u = {n}"
    ))
    .await?;
    conn.query_drop(format!("INSERT INTO app.bag VALUES ({}, 1), ({}, 1)", k % 7, k % 7)).await?;
    conn.query_drop(format!("INSERT INTO app.log (n) VALUES ({n})")).await?;

    match n % 5 {
        0 => conn.query_drop(format!("DELETE FROM app.bag WHERE a = {} LIMIT 1", k % 7)).await?,
        1 => {
            conn.query_drop(format!("UPDATE app.bag SET b = b + 1 WHERE a = {} LIMIT 1", k % 7))
                .await?
        }
        2 => conn.query_drop(format!("DELETE FROM app.k WHERE id = {k}")).await?,
        3 => conn
            .query_drop(format!("UPDATE app.k SET id = id + 1000 WHERE id = {k} AND v % 3 = 0"))
            .await
            .unwrap_or(()),
        _ => {}
    }

    conn.query_drop("COMMIT").await?;
    if n.is_multiple_of(97) {
        conn.query_drop("ALTER TABLE app.log COMMENT = 'x'").await?;
        conn.query_drop("ALTER TABLE app.k ADD COLUMN IF_NOT INT, DROP COLUMN IF_NOT")
            .await
            .unwrap_or(());
    }

    Ok(())
}

fn moment() -> Duration {
    Duration::from_millis(rand::rng().random_range(20..600))
}

async fn owners_come_and_go_under_load(pair: Pair) -> Result<()> {
    let run = pair.begin().await?;
    pair.on_source(&TABLES).await?;
    pair.settle(&run).await?;
    run.drain().await?;

    let load = start_writer(&pair);
    for round in 0..10 {
        let run = pair.begin().await?;

        // the test needs a random time for the end, so it sleeps
        tokio::time::sleep(moment()).await;
        match round % 3 {
            0 => run.drain().await?,
            1 => {
                run.kill().await?;
            }
            _ => {
                let successor = pair.begin().await?;
                load.go_on(20).await?;
                ensure!(matches!(run.end().await?, UnitEnd::Fenced), "the old owner is fenced");
                successor.kill().await?;
            }
        }
    }

    load.stop().await?;
    let run = pair.begin().await?;
    pair.settle_same(&run, &["app"]).await?;
    run.drain().await?;

    pair.same(&["app"]).await
}

on_pairs!(owners_come_and_go_under_load:
    mariadb_to_mariadb = (MariaDb, MariaDb, true),
    mysql_to_mysql = (MySql, MySql, true),
    mariadb_to_mysql_by_position = (MariaDb, MySql, false),
    mysql_to_mariadb_by_position = (MySql, MariaDb, false),
);

/// If a worker gives up a target that hangs, it cannot take back a COMMIT that the target has
/// received.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_commit_without_an_answer_is_told_until_the_next_takeover() -> Result<()> {
    let mut pair = Pair::start(ServerKind::MariaDb, ServerKind::MariaDb, true).await?;
    let proxy = LossyProxy::start(pair.target.port()).await?;
    pair.target_port = Some(proxy.port());

    let run = pair.begin().await?;
    pair.on_source(&["CREATE DATABASE app", "CREATE TABLE app.t (id INT PRIMARY KEY)"]).await?;
    pair.settle(&run).await?;
    proxy.play("770011223", [Loss::Hang]);
    pair.on_source(&["INSERT INTO app.t VALUES (770011223)"]).await?;
    proxy.hung().await?;

    let cell = run.cell.clone();
    run.kill().await?;
    ensure!(cell.read().ownership.unsettled, "the target has a COMMIT");

    proxy.wake();
    wait::until("the late COMMIT", Duration::from_secs(60), || async {
        Ok((pair.number_on_target("SELECT COUNT(*) FROM app.t").await? == 1).then_some(()))
    })
    .await?;

    let run = pair.begin().await?;
    let cell = run.cell.clone();
    ensure!(!cell.read().ownership.unsettled, "the takeover has ended what was on its way");

    pair.on_source(&["INSERT INTO app.t VALUES (2)"]).await?;
    pair.settle_same(&run, &["app"]).await?;
    run.drain().await?;
    ensure!(!cell.read().ownership.unsettled, "everything was answered");

    Ok(())
}

async fn servers_come_and_go_under_load(mut pair: Pair) -> Result<()> {
    let proxy = LossyProxy::start(pair.target.port()).await?;
    pair.target_port = Some(proxy.port());

    let run = pair.begin().await?;
    pair.on_source(&TABLES).await?;
    pair.settle(&run).await?;

    let load = start_writer(&pair);
    load.go_on(50).await?;
    proxy.play(
        "COMMIT",
        [Loss::Answer, Loss::Pass, Loss::Pass, Loss::Statement, Loss::Pass, Loss::Answer],
    );

    load.go_on(100).await?;
    pair.catch_up(&run).await?;
    kill_appliers(&pair).await?;
    load.go_on(100).await?;
    pair.catch_up(&run).await?;
    pair.target.kill();
    pair.target.start_again().await?;

    load.go_on(100).await?;
    pair.catch_up(&run).await?;
    pair.source.restart().await?;
    load.go_on(50).await?;
    load.stop().await?;
    pair.settle_same(&run, &["app"]).await?;
    run.drain().await?;

    pair.same(&["app"]).await
}

async fn kill_appliers(pair: &Pair) -> Result<()> {
    let mut conn = pair.target.root().await?;
    let ids: Vec<u64> = conn.query("SELECT conn_id FROM dm_meta.dm_fence_session").await?;
    ensure!(!ids.is_empty(), "appliers are registered");

    for id in ids {
        // the connection may have ended by itself
        let _gone = conn.query_drop(format!("KILL {id}")).await;
    }

    conn.disconnect().await?;
    Ok(())
}

on_pairs!(servers_come_and_go_under_load:
    mariadb_to_mariadb = (MariaDb, MariaDb, true),
    mysql_to_mysql = (MySql, MySql, true),
    mysql_to_mariadb_by_position = (MySql, MariaDb, false),
);

/// Prints how fast a backlog is applied.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "a measurement: run it by name"]
async fn measure_a_backlog() -> Result<()> {
    const N_ROWS: u64 = 200_000;

    let pair = Pair::start(ServerKind::MariaDb, ServerKind::MariaDb, true).await?;
    let run = pair.begin().await?;

    pair.on_source(&[
        "CREATE DATABASE app",
        "CREATE TABLE app.t (id INT PRIMARY KEY, a INT, b VARCHAR(40), c DATETIME)",
    ])
    .await?;
    pair.settle(&run).await?;
    run.drain().await?;
    let mut conn = pair.source.connect().await?;

    // 10 rows in each transaction, as a busy application writes them
    conn.query_drop(
        "CREATE PROCEDURE app.fill(n INT) BEGIN DECLARE i INT DEFAULT 0; WHILE i < n DO INSERT \
         INTO app.t SELECT i + s, i, CONCAT('some text ', i), NOW() FROM (SELECT 0 s UNION \
         SELECT 1 UNION SELECT 2 UNION SELECT 3 UNION SELECT 4 UNION SELECT 5 UNION SELECT 6 UNION \
         SELECT 7 UNION SELECT 8 UNION SELECT 9) q; SET i = i + 10; END WHILE; END",
    )
    .await?;
    conn.query_drop(format!("CALL app.fill({N_ROWS})")).await.context("fill")?;
    conn.disconnect().await?;

    let begun = Instant::now();
    let cpu = cpu_seconds();
    let run = pair.begin().await?;
    pair.settle(&run).await?;

    let seconds = begun.elapsed().as_secs_f64();
    eprintln!(
        "{:.0} rows/s, {:.2} s of {seconds:.2} s of our CPU",
        N_ROWS as f64 / seconds,
        cpu_seconds() - cpu
    );
    pair.same(&["app"]).await?;

    run.drain().await
}

/// The user and system time of this process in seconds. The kernel counts 100 ticks per second.
fn cpu_seconds() -> f64 {
    let stat = std::fs::read_to_string("/proc/self/stat").unwrap_or_default();
    let ticks: u64 = stat
        .rsplit(") ")
        .next()
        .unwrap_or_default()
        .split(' ')
        .skip(11)
        .take(2)
        .filter_map(|n| n.parse::<u64>().ok())
        .sum();

    ticks as f64 / 100.0
}
