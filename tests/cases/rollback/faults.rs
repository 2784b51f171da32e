//! Faults in a rollback by comparison from TiDB, with schema changes and while the application
//! writes. Each attempt is hit at a later statement than the one before it.

pub(super) mod trap;

use std::{
    collections::BTreeSet,
    sync::{Arc, Mutex},
    time::Duration,
};

use anyhow::{Context, Result, ensure};
use dm_model::quoting::binary;
use dm_tests::{Server, Version, config_text, process::Process, wait};
use mysql_async::{Conn, Opts, prelude::Queryable};
use nix::sys::signal::Signal;

use self::trap::Trap;
use super::schema::{ACCEPTED, LIMITS, losses, succeeds};
use crate::cutover::fixture::{Environment, SOON, UTF8};

const APPLICATION: [&str; 5] = [
    "CREATE TABLE app.sale (id INT PRIMARY KEY)",
    "CREATE TABLE app.item (id INT PRIMARY KEY, old INT NOT NULL)",
    "INSERT INTO app.item VALUES (1, 1), (2, 2), (3, 3)",
    "CREATE TABLE app.audit (id INT)",
    "CREATE TRIGGER app.sold AFTER INSERT ON app.sale FOR EACH ROW \
     INSERT INTO audit VALUES (NEW.id)",
];

const RELEASE: [&str; 4] = [
    "ALTER TABLE app.item ADD code INT NOT NULL",
    "UPDATE app.item SET code = 10 * id",
    "ALTER TABLE app.item ADD UNIQUE (code)",
    "ALTER TABLE app.item DROP old",
];

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Fault {
    /// It wakes up when its successor has undone or finished the rollback.
    FreezeLeader,
    KillLeader,
    KillWorker,
}

/// The acknowledged sales in their order, each with the port of its server.
type Sales = Arc<Mutex<Vec<(u32, u16)>>>;

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs TiDB"]
async fn no_fault_loses_a_write_or_locks_the_application_out() -> Result<()> {
    let mut env = Environment::start(Version::TIDB, 3).await?;
    let former = Trap::start(env.mysql().await?.port()).await?;
    let tidb = Trap::start(env.target.port()).await?;
    cut_over(&env, &former, &tidb).await?;
    env.target.execute(&RELEASE).await?;

    let sales = Sales::default();
    let logins = [env.mysql().await?, &env.target].map(|server| server.opts_as("app", ""));
    let application = tokio::spawn(sell(logins, Arc::clone(&sales)));

    let consent = losses(&env.json("rollback app --dry-run").await?);

    // The application keeps no connection by which the checklist could recognize its account.
    let line = format!("rollback app --yes --accounts app {consent} {LIMITS}");
    for (trap, text, fault) in [
        (&former, prepared("ADD `code`"), Fault::KillLeader),
        (&former, "n_transactions + 1".to_owned(), Fault::KillWorker),
        (&former, prepared("ADD UNIQUE"), Fault::FreezeLeader),
        (&former, prepared("DROP COLUMN"), Fault::KillLeader),
        (&tidb, "ACCOUNT LOCK".to_owned(), Fault::FreezeLeader),
        (&former, "CREATE DEFINER".to_owned(), Fault::FreezeLeader),
    ] {
        let undone = async {
            hit(&mut env, &line, trap, &text, fault, "Undone").await?;
            sells_in(&sales, &env.target).await
        };
        undone.await.with_context(|| format!("{fault:?} at {text}"))?;
    }

    hit(&mut env, &line, &former, "GLOBAL read_only = OFF", Fault::FreezeLeader, "Done").await?;
    sells_in(&sales, env.mysql().await?).await?;
    application.abort();

    let sales = sales.lock().unwrap().clone();
    let stored: Vec<u32> =
        env.mysql().await?.root().await?.query("SELECT id FROM app.sale").await?;
    let stored: BTreeSet<_> = stored.into_iter().collect();
    ensure!(sales.iter().all(|(id, _)| stored.contains(id)), "a sale is lost");
    let former_port = env.mysql().await?.port();
    ensure!(sales.is_sorted_by_key(|(_, port)| *port == former_port), "both sides were open");

    // The trigger has fired once for each sale since the rollback, and for no repaired row.
    let unaudited = "SELECT COUNT(*) - (SELECT COUNT(*) FROM app.audit) FROM app.sale";
    let n_in_tidb = env.target.number("SELECT COUNT(*) FROM app.sale").await?;
    assert_eq!(env.mysql().await?.number(unaudited).await?, n_in_tidb);

    assert_eq!(env.mysql().await?.number("SELECT SUM(code) FROM app.item").await?, 60);
    env.mysql().await?.execute(&["INSERT INTO app.item VALUES (4, 40)"]).await?;
    ensure!(env.mysql().await?.execute(&["INSERT INTO app.item VALUES (5, 40)"]).await.is_err());

    Ok(())
}

/// DM reaches both servers only through their traps.
async fn cut_over(env: &Environment, former: &Trap, tidb: &Trap) -> Result<()> {
    let database = format!("CREATE DATABASE app {UTF8}");
    for server in [env.mysql().await?, &env.target] {
        let grant = "GRANT SELECT, INSERT ON app.* TO app";
        server.execute_as_root(&[&database, "CREATE USER app", grant]).await?;
    }
    env.mysql().await?.execute(&APPLICATION).await?;

    env.cluster.dmctl().ok(&["operate-source", "stop", "mysql"]).await?;
    let source = config_text::source("mysql", &config_text::database(former.port), true);
    env.with_file(&["operate-source", "create"], &source).await?;

    let task = config_text::task_head("app", "all", &config_text::database(tidb.port))
        + "mysql-instances: [{source-id: mysql, block-allow-list: b}]\n\
           block-allow-list: {b: {do-dbs: [app]}}";
    env.with_file(&["start-task"], &task).await?;
    env.json("cutover app --dry-run --recompare --timeout 80s").await?;

    succeeds(env, &format!("cutover app {ACCEPTED}")).await.map(drop)
}

/// Runs the rollback until it sends `text`, injects the fault, and heals it only when the rollback
/// has reached `stage`.
pub(super) async fn hit(
    env: &mut Environment,
    line: &str,
    trap: &Trap,
    text: &str,
    fault: Fault,
    stage: &str,
) -> Result<()> {
    let line = format!("--master-addr={} {line}", env.cluster.master_addrs().join(","));
    let args: Vec<_> = line.split_whitespace().map(str::to_owned).collect();
    let caught = trap.set(text);
    let dmctl = Process::start(env.folder.path(), "dmctl", "dmctl", &args, &[])?;
    let held = tokio::time::timeout(SOON, caught).await.with_context(|| dmctl.log_tail(200))??;

    let victim = match fault {
        Fault::FreezeLeader | Fault::KillLeader => env.cluster.wait_leader(SOON).await?,
        Fault::KillWorker => env.cluster.worker_names().remove(0),
    };
    match fault {
        Fault::FreezeLeader => env.cluster.process(&victim)?.signal(Signal::SIGSTOP)?,
        Fault::KillLeader | Fault::KillWorker => env.cluster.process(&victim)?.kill()?,
    }

    let survivor = env.cluster.master_names().into_iter().find(|name| *name != victim);
    let survivor =
        env.cluster.dmctl().at(env.cluster.master_addr(&survivor.context("a master")?)?);
    wait::until_every(Duration::from_millis(500), stage, SOON, || async {
        let status = survivor.json(&["cutover", "status", "app"]).await?;
        ensure!(status["cutover"]["stage"] == stage, "{status}");
        Ok(Some(()))
    })
    .await?;

    drop(held);
    match fault {
        Fault::FreezeLeader => env.cluster.process(&victim)?.signal(Signal::SIGCONT)?,
        Fault::KillLeader => env.cluster.start_master(&victim)?,
        Fault::KillWorker => env.cluster.start_worker(&victim)?,
    }

    env.cluster.wait_ready(&victim).await?;
    env.cluster.wait_workers().await
}

/// Tries each server in turn, with a new login for each sale.
async fn sell(logins: [Opts; 2], sales: Sales) {
    for (id, login) in (1..u32::MAX).zip(logins.iter().cycle()) {
        let insert = format!("INSERT INTO app.sale VALUES ({id})");
        if async { Conn::new(login.clone()).await?.query_drop(insert).await }.await.is_ok() {
            sales.lock().unwrap().push((id, login.tcp_port()));
        }
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}

async fn sells_in(sales: &Sales, server: &Server) -> Result<()> {
    let count = || sales.lock().unwrap().iter().filter(|(_, port)| *port == server.port()).count();
    let wanted = count() + 10;
    wait::until("further sales", SOON, || async { Ok((count() >= wanted).then_some(())) }).await
}

/// A part of a DDL as DM sends it: in a hexadecimal literal.
fn prepared(text: &str) -> String {
    binary(text.as_bytes()).trim_matches(['x', 'X', '\'']).to_owned()
}
