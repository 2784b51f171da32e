//! A password changes on servers that lock an account after three refusals: MySQL is the source,
//! and MariaDB the target. Three masters and two workers use both. The servers count the refusals.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use dm_tests::{
    Server, ServerKind,
    cluster::{Options, faults::Route},
    http, wait,
};
use mysql_async::prelude::Queryable;
use tokio::time::sleep;

use super::fixture::{LIMIT, prints, start_task};
use crate::cluster::fixture::Bench;

/// Each is the name of a task, its source and its database.
const NAMES: [&str; 2] = ["east", "west"];
/// Outlasts the longest period of a background login, which is that of the trailing copy.
const ALL_PERIODS: Duration = Duration::from_secs(35);
const WARNING: &str = "its password was refused";

async fn start() -> Result<Bench> {
    let bench = Bench::start_with(ServerKind::MySql, |folder| {
        let args = vec![format!("--allowed-password-paths={}", folder.display())];
        let options =
            Options { n_masters: 3, n_workers: 2, has_faults: true, ..Options::default() };
        Ok(Options { master_args: args.clone(), worker_args: args, ..options })
    })
    .await?;

    for (server, limit) in [
        (&bench.source, "ALTER USER app FAILED_LOGIN_ATTEMPTS 3 PASSWORD_LOCK_TIME 1"),
        (&bench.target, "SET GLOBAL max_password_errors = 3"),
    ] {
        let create = "CREATE USER app IDENTIFIED BY 'old'";
        server.execute_as_root(&[create, "GRANT ALL ON *.* TO app", limit]).await?;
    }

    Ok(bench)
}

/// Writes the source file and the task file. `password` is a line of YAML.
fn files(bench: &Bench, name: &str, password: &str) -> Result<[String; 2]> {
    let with_login = |text: String| {
        text.replace("user: \"dm\"", "user: app").replace("password: \"dm\"", password)
    };
    let task = with_login(bench.task(name, "all", &[name], name));

    Ok([
        bench.file(&format!("source-{name}.yaml"), &with_login(bench.source_text(name)))?,
        bench.file(&format!("task-{name}.yaml"), &task)?,
    ])
}

async fn start_tasks(bench: &Bench, password: &str) -> Result<()> {
    for name in NAMES {
        let [source, task] = files(bench, name, password)?;
        bench.make_rows(name, 5).await?;
        bench.dmctl().ok(&["operate-source", "create", &source]).await?;
        start_task(&bench.dmctl(), &task).await?;
        bench.wait_stage(name, "Running", "Sync").await?;
    }

    ensure!(bench.worker_of("east").await? != bench.worker_of("west").await?);
    works(bench, 100).await
}

/// New rows arrive, and all five members have logged in.
async fn works(bench: &Bench, id: u32) -> Result<()> {
    for name in NAMES {
        bench.add_rows(name, id, 1).await?;
        bench.same_rows(name).await?;
    }

    wait::until_every(Duration::from_secs(1), "healthy members", LIMIT, || async {
        let text = bench.dmctl().run(&["list-member", "--output", "table"]).await?.stdout;
        ensure!(text.matches(" healthy").count() == 5 && !text.contains("Warnings"), "{text}");
        Ok(Some(()))
    })
    .await
}

/// Also resets `Aborted_connects`.
async fn change_password(bench: &Bench, password: &str) -> Result<()> {
    let alter = format!("ALTER USER app IDENTIFIED BY '{password}'");
    for server in [&bench.source, &bench.target] {
        server.execute_as_root(&["SET sql_log_bin = 0", "FLUSH STATUS", &alter]).await?;
    }

    Ok(())
}

/// Of the source and the target.
async fn failed_logins(bench: &Bench) -> Result<[u64; 2]> {
    let count = async |server: &Server| {
        let sql = "SHOW GLOBAL STATUS LIKE 'Aborted_connects'";
        let row: Option<(String, u64)> = server.connect().await?.query_first(sql).await?;
        row.map(|(_, count)| count).context("read the status")
    };

    Ok([count(&bench.source).await?, count(&bench.target).await?])
}

async fn wait_for_metric(bench: &mut Bench, n_accounts: u32) -> Result<()> {
    let leader = bench.cluster.wait_leader(LIMIT).await?;
    let addr = bench.cluster.master_addr(&leader)?;

    wait::until("the metric", LIMIT, || async {
        let shown =
            http::get_within(LIMIT, &addr, "/metrics").await?.metric("dm_master_refused_passwords");
        ensure!(shown == Some(n_accounts.into()), "{shown:?}");
        Ok(Some(()))
    })
    .await
}

async fn update_and_resume(bench: &Bench, password: &str) -> Result<()> {
    for name in NAMES {
        let [source, task] = files(bench, name, password)?;
        bench.dmctl().ok(&["config", "source", "update", &source]).await?;
        bench.dmctl().ok(&["config", "task", "update", &task]).await?;
        bench.dmctl().run(&["resume-task", name]).await?;
    }

    works(bench, 101).await
}

async fn shows_new_binlog(bench: &Bench) -> Result<()> {
    bench.source.execute_as_root(&["FLUSH BINARY LOGS"]).await?;
    let files = dm_mysql::schema::binary_logs(&mut bench.source.root().await?).await?;
    let newest = &files.last().context("find a binlog")?.name;
    prints(&bench.dmctl(), &["query-status", "east"], newest).await
}

async fn pause(bench: &Bench) -> Result<()> {
    for name in NAMES {
        bench.dmctl().ok(&["pause-task", name]).await?;
    }

    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn paused_tasks_lock_no_account() -> Result<()> {
    let mut bench = start().await?;
    start_tasks(&bench, "password: old").await?;
    pause(&bench).await?;

    // Probes that were ordered before the pause may still be on their way.
    sleep(Duration::from_secs(3)).await;
    change_password(&bench, "new").await?;
    sleep(ALL_PERIODS).await;

    assert_eq!(failed_logins(&bench).await?, [0, 0]);
    prints(&bench.dmctl(), &["list-member"], "paused tasks are not probed").await?;
    shows_new_binlog(&bench).await?;
    bench.source.execute_as_root(&["SET GLOBAL binlog_expire_logs_seconds = 7200"]).await?;
    prints(&bench.dmctl(), &["query-status", "east"], "expiring").await?;
    assert_eq!(failed_logins(&bench).await?, [0, 0]);

    // Without their connections, the workers have to log in.
    let mut root = bench.source.root().await?;
    let sql = "SELECT id FROM information_schema.processlist WHERE user = 'app'";
    for id in root.query::<u64, _>(sql).await? {
        root.query_drop(format!("KILL {id}")).await?;
    }
    wait_for_metric(&mut bench, 1).await?;
    prints(&bench.dmctl(), &["query-status", "east"], WARNING).await?;
    prints(&bench.dmctl(), &["query-status", "east"], "expiring").await?;

    let [source, _] = files(&bench, "east", "password: new")?;
    bench.dmctl().ok(&["config", "source", "update", &source]).await?;
    shows_new_binlog(&bench).await?;

    update_and_resume(&bench, "password: new").await
}

#[tokio::test(flavor = "multi_thread")]
async fn the_printed_fix_for_running_tasks_locks_no_account() -> Result<()> {
    let mut bench = start().await?;
    start_tasks(&bench, "password: old").await?;
    change_password(&bench, "new").await?;
    wait_for_metric(&mut bench, 2).await?;

    let counts = failed_logins(&bench).await?;
    pause(&bench).await?;
    update_and_resume(&bench, "password: new").await?;
    assert_eq!(failed_logins(&bench).await?, counts);

    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn no_member_and_no_new_leader_repeats_a_refused_password() -> Result<()> {
    let mut bench = start().await?;
    let path = bench.folder().join("password");
    std::fs::write(&path, "old")?;
    let password = format!("password-file: {}", path.display());
    start_tasks(&bench, &password).await?;

    change_password(&bench, "new").await?;
    sleep(ALL_PERIODS).await;
    let counts = failed_logins(&bench).await?;
    println!("failed logins: {counts:?}");
    ensure!(matches!(counts, [1..=2, 1..=2]), "{counts:?}");
    wait_for_metric(&mut bench, 2).await?;

    // Now only the workers remember.
    for master in bench.cluster.master_names() {
        bench.cluster.process(&master)?.kill()?;
    }
    for master in bench.cluster.master_names() {
        bench.cluster.start_master(&master)?;
    }
    prints(&bench.dmctl(), &["list-member"], WARNING).await?;
    sleep(ALL_PERIODS).await;
    assert_eq!(failed_logins(&bench).await?, counts);

    std::fs::write(&path, "new")?;
    works(&bench, 101).await?;

    // The account is corrected instead of the file.
    change_password(&bench, "mistake").await?;
    wait_for_metric(&mut bench, 2).await?;
    change_password(&bench, "new").await?;
    let [_, task] = files(&bench, "east", &password)?;
    bench.dmctl().run(&["check-task", &task]).await?;
    works(&bench, 102).await
}

/// The source refuses the new password before it becomes valid, so it stays withheld.
async fn change_file_first() -> Result<Bench> {
    let mut bench = start().await?;
    let path = bench.folder().join("password");
    std::fs::write(&path, "old")?;
    start_tasks(&bench, &format!("password-file: {}", path.display())).await?;

    std::fs::write(&path, "new")?;
    wait_for_metric(&mut bench, 2).await?;
    change_password(&bench, "new").await?;
    prints(&bench.dmctl(), &["list-member"], "probes of a database have stopped").await?;

    Ok(bench)
}

#[tokio::test(flavor = "multi_thread")]
async fn validation_does_not_wait_for_a_withheld_password() -> Result<()> {
    let bench = change_file_first().await?;
    bench.dmctl().ok(&["validation", "start", "east"]).await?;
    prints(&bench.dmctl(), &["validation", "status", "east"], "\"valid\"").await?;
    works(&bench, 101).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_move_does_not_wait_for_a_withheld_password() -> Result<()> {
    let bench = change_file_first().await?;
    let owner = bench.worker_of("east").await?;
    bench.cluster.faults()?.set_route(&owner, bench.source.port(), Route::Refused)?;

    prints(&bench.dmctl(), &["query-status", "east"], &format!("moved from {owner}")).await?;
    bench.add_rows("east", 101, 1).await?;
    bench.same_rows("east").await
}
