//! The proof of `dm-checker` on real servers: a copy that is interrupted, and replication whose
//! owner is killed. The servers' own tools read the binlogs.
//!
//! The subtask runs in this process, each time with a new epoch.

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use anyhow::{Context as _, Result, ensure};
use dm_tests::{
    Pair, ServerKind,
    binlog_text::{self, ProofResult, Tail},
    wait,
    writer::Writer,
};
use mysql_async::{Conn, Opts, prelude::Queryable};

const LIMIT: Duration = Duration::from_secs(60);

/// The task copies `app` to `there` and then replicates it.
async fn start(source: ServerKind, target: ServerKind) -> Result<Pair> {
    let mut pair = Pair::start(source, target, true).await?;
    pair.mode = "all";
    pair.instance = "block-allow-list: b, route-rules: [r], mydumper-config-name: d".to_owned();
    pair.sections = "block-allow-list: {b: {do-dbs: [app]}}\n\
                     routes: {r: {schema-pattern: app, target-schema: there}}\n\
                     mydumpers: {d: {threads: 2, rows: 3000}}\n"
        .to_owned();
    pair.syncer = "worker-count: 3, batch: 50".to_owned();

    Ok(pair)
}

async fn prove(pair: &Pair) -> Result<ProofResult> {
    let task = pair.task_yaml();
    let source = pair.source_yaml();
    binlog_text::prove(&task, [(source.as_str(), &pair.source)], &pair.target, Tail::Settled).await
}

const TABLES: [&str; 6] = [
    "CREATE DATABASE app",
    "CREATE TABLE app.k (id INT PRIMARY KEY, v INT, u INT, txt VARCHAR(60), UNIQUE KEY u (u))",
    "CREATE TABLE app.bag (a INT, b VARCHAR(20))",
    "CREATE TABLE app.log (id INT AUTO_INCREMENT PRIMARY KEY, n INT, at DATETIME(6), \
     f FLOAT, b BLOB)",
    "CREATE TABLE app.pair (a VARCHAR(10), b INT, v DECIMAL(10,2), PRIMARY KEY (a, b))",
    "CREATE TABLE app.big (id INT PRIMARY KEY, v INT, note VARCHAR(30))",
];

async fn fill(opts: Opts) -> Result<()> {
    let mut conn = Conn::new(opts).await?;
    for sql in TABLES {
        conn.query_drop(sql).await?;
    }

    let rows: Vec<String> =
        (0..200).map(|n| format!("({n}, {n}, {n}, 'row {n} \\'\\\\ ä\\n')")).collect();
    conn.query_drop(format!("INSERT INTO app.k VALUES {}", rows.join(","))).await?;
    conn.query_drop("INSERT INTO app.bag VALUES (1, 'x'), (1, 'x'), (2, NULL)").await?;

    for part in 0..20 {
        let rows: Vec<String> = (part * 1000..(part + 1) * 1000)
            .map(|n| format!("({n}, {}, 'note {n}')", n % 7))
            .collect();
        conn.query_drop(format!("INSERT INTO app.big VALUES {}", rows.join(","))).await?;
    }

    conn.query_drop("DELETE FROM app.big WHERE id % 100 = 3").await?;
    conn.query_drop("UPDATE app.big SET v = v + 1 WHERE id % 10 = 1").await?;
    conn.disconnect().await?;

    Ok(())
}

/// Starts a client. It also changes table definitions once `may_alter` is set.
fn start_writer(opts: Opts, may_alter: Arc<AtomicBool>) -> Writer {
    Writer::spawn(|control| async move {
        let mut conn = Conn::new(opts).await?;
        let mut n = 1_000_u64;
        let mut n_alters = 0_u64;

        while !control.is_stopped() {
            n += 1;
            for sql in transaction(n) {
                conn.query_drop(&sql).await.with_context(|| sql.clone())?;
            }

            if may_alter.load(Ordering::Relaxed) {
                n_alters += 1;
                for sql in ddl(n_alters) {
                    conn.query_drop(sql).await.context(sql)?;
                }
            }

            control.count_change();

            // the two cores are also used by both servers and the worker
            tokio::time::sleep(Duration::from_millis(2)).await;
        }

        conn.disconnect().await?;

        Ok(())
    })
}

fn transaction(n: u64) -> Vec<String> {
    let k = n % 50;
    let mut sql = vec![
        "BEGIN".to_owned(),
        format!(
            "INSERT INTO app.k VALUES ({k}, {n}, {n}, 'again') \
             ON DUPLICATE KEY UPDATE v = v + 1, u = {n}"
        ),
        format!(
            "INSERT INTO app.log (n, at, f, b) VALUES ({n}, NOW(6), {n} / 3, x'00ff{:04x}27')",
            n % 65536
        ),
        format!(
            "UPDATE app.big SET v = {n} WHERE id BETWEEN {} AND {}",
            n * 37 % 20000,
            n * 37 % 20000 + 3
        ),
    ];

    sql.push(match n % 6 {
        0 => format!("DELETE FROM app.bag WHERE a = {} LIMIT 1", k % 7),
        1 => format!("INSERT INTO app.bag VALUES ({}, 'n'), ({}, 'n')", k % 7, k % 7),
        2 => format!("DELETE FROM app.k WHERE id = {k}"),
        3 => format!("UPDATE app.k SET id = {} WHERE id = {k}", 100_000 + n),
        4 => format!("REPLACE INTO app.pair (a, b, v) VALUES ('p{}', {}, {n} / 100)", k % 5, k % 3),
        _ => format!("UPDATE app.bag SET b = '{n}' WHERE a = {} LIMIT 1", k % 7),
    });

    sql.push("COMMIT".to_owned());
    sql
}

fn ddl(n: u64) -> Vec<&'static str> {
    match n % 60 {
        20 => vec!["ALTER TABLE app.pair ADD COLUMN c INT DEFAULT 5"],
        40 => vec!["TRUNCATE TABLE app.log"],
        50 => vec!["ALTER TABLE app.pair DROP COLUMN c"],
        _ => Vec::new(),
    }
}

async fn an_interrupted_copy_and_killed_owners_are_proven(
    source: ServerKind,
    target: ServerKind,
) -> Result<()> {
    let pair = start(source, target).await?;
    fill(pair.source.root_opts()).await?;

    let may_alter = Arc::new(AtomicBool::new(false));
    let load = start_writer(pair.source.root_opts(), Arc::clone(&may_alter));
    load.go_on(20).await?;

    let run = pair.spawn().await?;
    wait::until("a chunk in the target", LIMIT, || async {
        ensure!(!run.ended.is_finished(), "the run ended: {:#?}", run.cell.read());
        let n = pair
            .number_on_target("SELECT COUNT(*) FROM dm_meta.dm_snapshot_chunk WHERE state = 'done'")
            .await;
        Ok(n.ok().filter(|n| *n > 0))
    })
    .await?;

    run.kill().await?;
    load.go_on(30).await?;

    let run = pair.spawn().await?;
    pair.catch_up(&run).await?;
    may_alter.store(true, Ordering::Relaxed);
    load.go_on(150).await?;
    run.kill().await?;

    let run = pair.spawn().await?;
    load.go_on(150).await?;
    load.stop().await?;
    pair.catch_up(&run).await?;
    run.drain().await?;

    let verdict = prove(&pair).await?;
    println!("{source:?} to {target:?}: {verdict}\n{verdict:#?}");
    ensure!(verdict.is_proven(), "{verdict}");
    ensure!(
        verdict.n_transactions > 300 && verdict.n_changes > 1000,
        "too little was seen: {verdict:#?}"
    );

    ensure!(verdict.n_ddls >= 6, "DDLs were seen: {verdict:#?}");
    ensure!(
        verdict.n_takeovers >= 3 && verdict.n_chunks > 5,
        "owners and chunks were seen: {verdict:#?}"
    );
    ensure!(verdict.n_confirmed > 19_000, "copied rows are confirmed: {verdict:#?}");

    Ok(())
}

/// MySQL has no ALTER IGNORE, so a DELETE comes first. It commits without a fence.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_step_that_writes_rows_is_proven() -> Result<()> {
    let pair = start(ServerKind::MariaDb, ServerKind::MySql).await?;
    let schema = "CREATE DATABASE app CHARACTER SET utf8mb4 COLLATE utf8mb4_bin";
    pair.on_source(&[schema, "CREATE TABLE app.t (id INT PRIMARY KEY, v INT)"]).await?;

    let run = pair.begin().await?;
    let before = "INSERT INTO app.t VALUES (1, 0), (2, 0), (3, 0)";
    let after = "INSERT INTO app.t VALUES (2, 2)";
    pair.on_source(&[before, "ALTER IGNORE TABLE app.t ADD UNIQUE (v)", after]).await?;
    pair.settle(&run).await?;
    run.drain().await?;
    let verdict = prove(&pair).await?;
    ensure!(verdict.is_proven() && verdict.n_ddls == 2, "{verdict:#?}");

    Ok(())
}

macro_rules! on_pairs {
    ($case:ident: $($name:ident = ($source:ident, $target:ident)),+ $(,)?) => {
        mod $case {
            $(
                #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
                async fn $name() -> anyhow::Result<()> {
                    super::$case(dm_tests::ServerKind::$source, dm_tests::ServerKind::$target).await
                }
            )+
        }
    };
}

on_pairs!(an_interrupted_copy_and_killed_owners_are_proven:
    mariadb_to_mariadb = (MariaDb, MariaDb),
    mysql_to_mysql = (MySql, MySql),
    mariadb_to_mysql = (MariaDb, MySql),
);
