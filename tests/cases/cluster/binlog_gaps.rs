//! Sources that lack changes, or do not log them: replicas and binlog filters.

use anyhow::{Result, ensure};
use dm_mysql::{inspector::Inspector, source::unlogged};
use dm_tests::{Server, ServerKind, ServerOptions, cluster::Options, pair::end_of_log, wait};
use mysql_async::prelude::Queryable;
use rand::{RngExt, SeedableRng, rngs::StdRng};
use serde_json::Value;

use crate::cluster::fixture::{Fixture, SOON, says, source_text};

/// A cluster whose source `one` is the returned server. `fixture.source` can be its primary.
async fn start(kind: ServerKind, option: &str) -> Result<(Fixture, Server)> {
    let (fixture, source) = tokio::try_join!(
        Fixture::start(kind, Options { n_masters: 1, n_workers: 1, ..Options::default() }),
        Server::start(kind, ServerOptions::default().with_server_id(3).with(option)),
    )?;
    for server in [&fixture.source, &source] {
        server.execute(&["CREATE DATABASE app", "CREATE TABLE app.t (id INT PRIMARY KEY)"]).await?;
    }

    fixture
        .dmctl()
        .ok(&["operate-source", "create", &fixture.file("one.yaml", &source_text("one", &source))?])
        .await?;

    Ok((fixture, source))
}

/// `options` are spelled as in MariaDB.
async fn change_primary(replica: &Server, options: &str) -> Result<()> {
    let change = match replica.kind() {
        ServerKind::MariaDb => format!("CHANGE MASTER TO {options}"),
        ServerKind::MySql => {
            format!(
                "CHANGE REPLICATION SOURCE TO GET_SOURCE_PUBLIC_KEY=1, {}",
                options.replace("MASTER", "SOURCE")
            )
        }
    };
    replica.execute_as_root(&["STOP REPLICA", &change, "START REPLICA"]).await
}

async fn follow(replica: &Server, primary: &Server) -> Result<()> {
    let port = primary.port();
    let end = end_of_log(primary).await?.position;
    let options = format!(
        "MASTER_HOST='127.0.0.1', MASTER_PORT={port}, MASTER_USER='dm', MASTER_PASSWORD='dm', \
         MASTER_LOG_FILE='{}', MASTER_LOG_POS={}",
        end.file, end.offset
    );

    change_primary(replica, &options).await
}

async fn check(fixture: &Fixture, more: &str) -> Result<Value> {
    let file =
        fixture.file("check.yaml", &(fixture.task("check", "all", &["one"], "app") + more))?;
    fixture.dmctl().json(&["check-task", &file]).await
}

async fn cutover(fixture: &Fixture, timeout: &str) -> Result<Value> {
    let line = format!(
        "cutover app --block external --no-reverse --accept-items=settings --quiet-time 200ms \
         --timeout {timeout}"
    );
    fixture.dmctl().json(&line.split(' ').collect::<Vec<_>>()).await
}

const HIDE_STATUS: &str = "REVOKE SUPER, SLAVE MONITOR, REPLICATION SLAVE ADMIN ON *.* FROM dm";

#[tokio::test(flavor = "multi_thread")]
async fn a_replica_that_does_not_log_is_refused_and_stops_the_task() -> Result<()> {
    let (fixture, source) = start(ServerKind::MariaDb, "--log-slave-updates=OFF").await?;
    fixture.start_task("app", "all", &["one"], "app").await?;
    fixture.wait_stage("app", "Running", "Sync").await?;

    follow(&source, &fixture.source).await?;
    says(&fixture.wait_error("app").await?, &["60821", "log_slave_updates=OFF"])?;
    says(&check(&fixture, "").await?, &["\"result\":false", "log_slave_updates=OFF"])?;
    says(
        &check(&fixture, "ignore-checking-items: [log_replica_updates]").await?,
        &["\"result\":true"],
    )?;

    source.execute_as_root(&[HIDE_STATUS]).await?;
    says(&check(&fixture, "").await?, &["\"result\":false", "log_slave_updates=OFF"])?;
    says(&cutover(&fixture, "1s").await?, &["60822", "SLAVE MONITOR"])?;

    fixture.at_source(&["INSERT INTO app.t VALUES (1)"]).await?;
    let end = end_of_log(&fixture.source).await?.position;
    let wait = format!("DO MASTER_POS_WAIT('{}', {}, 60)", end.file, end.offset);
    source
        .execute_as_root(&[
            &wait,
            "STOP REPLICA",
            "RESET REPLICA ALL",
            "GRANT SLAVE MONITOR ON *.* TO dm",
        ])
        .await?;

    fixture.dmctl().ok(&["resume-task", "app"]).await?;
    fixture.dmctl().ok(&["table", "copy", "app", "app.t"]).await?;
    says(&cutover(&fixture, "60s").await?, &["The cutover is complete"])?;
    ensure!(fixture.count_at_target("app").await? == 1);

    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn binlog_do_db_is_a_warning_until_a_replicated_table_is_not_logged() -> Result<()> {
    let (fixture, source) = start(ServerKind::MariaDb, "--binlog-do-db=app").await?;
    says(
        &fixture.start_task("app", "all", &["one"], "app*").await?["checkResult"],
        &["binlog_do_db", "without USE"],
    )?;
    fixture.wait_stage("app", "Running", "Sync").await?;
    source.execute(&["CREATE DATABASE app2", "CREATE TABLE app2.t (id INT PRIMARY KEY)"]).await?;

    says(&fixture.wait_error("app").await?, &["60821", "`app2`", "binlog_do_db"])
}

/// The application writes `n_rows` rows. Only the binlog can bring them to the target.
async fn write_rows(source: &Server, n_rows: u32) -> Result<()> {
    for _ in 0..n_rows {
        source.execute(&["INSERT INTO app.t SELECT COUNT(*) FROM app.t"]).await?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_list_in_one_binlog_do_db_cannot_be_cut_over() -> Result<()> {
    let (fixture, source) = start(ServerKind::MariaDb, "--binlog-do-db=app,crm").await?;
    write_rows(&source, 1).await?;
    let started = fixture.start_task("app", "all", &["one"], "app").await?;
    says(&started["checkResult"], &["binlog_do_db=app,crm", "Write one row"])?;
    fixture.wait_stage("app", "Running", "Sync").await?;

    // Both sides are equal, so only the filter can be the reason.
    let refused = cutover(&fixture, "60s").await?;
    says(&refused, &["\"result\":false", "63742", "binlog_do_db=app,crm", "Write one row"])
}

/// SHOW MASTER STATUS prints the same list before and after the restart.
async fn only_a_row_since_the_start_counts(kind: ServerKind, session: &str) -> Result<()> {
    let options = ServerOptions::default().with("--binlog-do-db=app").with("--binlog-do-db=crm");
    let mut server = Server::start(kind, options).await?;
    for database in ["app", "crm"] {
        let table = format!("CREATE TABLE {database}.t (id INT PRIMARY KEY)");
        server.execute(&[&format!("CREATE DATABASE {database}"), &table]).await?;
    }

    let unproven = async |server: &Server| {
        let mut inspector = Inspector::connect(&server.config()).await?;
        let problems = unlogged::find(&mut inspector, &["app", "crm"].into()).await?;
        anyhow::Ok(problems.iter().flat_map(|found| found.databases().clone()).collect::<Vec<_>>())
    };
    ensure!(unproven(&server).await? == ["app", "crm"]);

    let rotate = "FLUSH BINARY LOGS";
    server.execute(&[session, "INSERT INTO app.t VALUES (1)", rotate, rotate, rotate]).await?;
    ensure!(unproven(&server).await? == ["crm"]);

    // A restart within two seconds of the start is not noticed.
    let uptime = async || {
        let status: Option<(String, u64)> =
            server.connect().await?.query_first("SHOW GLOBAL STATUS LIKE 'Uptime'").await?;
        Ok(status.filter(|(_, seconds)| *seconds > 3))
    };
    wait::until("an uptime of 4 s", SOON, uptime).await?;
    server.kill();
    server.start_again().await?;

    server.execute(&[session, rotate, "INSERT INTO crm.t VALUES (1)"]).await?;
    ensure!(unproven(&server).await? == ["app"]);

    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn only_a_row_since_the_start_of_mariadb_counts() -> Result<()> {
    only_a_row_since_the_start_counts(ServerKind::MariaDb, "DO 1").await
}

#[tokio::test(flavor = "multi_thread")]
async fn only_a_compressed_row_since_the_start_of_mysql_counts() -> Result<()> {
    let compress = "SET binlog_transaction_compression = ON";
    only_a_row_since_the_start_counts(ServerKind::MySql, compress).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_target_that_may_not_log_gets_no_reverse_task() -> Result<()> {
    for filter in [&["app,crm"][..], &["app", "crm"]] {
        let (mut fixture, source) = start(ServerKind::MariaDb, "--relay-log=relay").await?;
        let options: Vec<_> = filter.iter().map(|it| format!("--binlog-do-db={it}")).collect();
        let options: Vec<_> = options.iter().map(String::as_str).collect();
        fixture.target.restart_with(&options).await?;
        fixture.start_task("app", "all", &["one"], "app").await?;
        fixture.wait_stage("app", "Running", "Sync").await?;

        let line = "cutover app --dry-run --block external --recompare --timeout 60s";
        let dry_run = async || fixture.dmctl().json(&line.split(' ').collect::<Vec<_>>()).await;
        says(&dry_run().await?, &["63742", "cannot replicate from the target"])?;

        write_rows(&source, 1).await?;
        let report = dry_run().await?.to_string();
        ensure!(report.contains("63742") == (filter.len() == 1), "{report}");
    }

    Ok(())
}

/// Writes and repairs in a random order, under each kind of filter. A cutover commits only if the
/// server logs the database, and then with all rows. `DM_SEED` repeats a run.
#[tokio::test(flavor = "multi_thread")]
async fn no_cutover_commits_a_row_that_was_not_logged() -> Result<()> {
    let seed = std::env::var("DM_SEED").map_or_else(|_| Ok(rand::random()), |it| it.parse())?;
    let mut rng = StdRng::seed_from_u64(seed);
    println!("DM_SEED={seed}");

    for (filter, is_logged) in [
        (&["do-db=app,crm"][..], false),
        (&["do-db=crm,app", "do-db=mysql"], false),
        (&["do-db=crm"], false),
        (&["ignore-db=crm", "ignore-db=app"], false),
        (&["do-db=crm", "do-db=app"], true),
        (&["ignore-db=crm,mysql"], true),
    ] {
        // The rows from before the restart are in the binlog, and must not count as evidence.
        let (fixture, mut source) = start(ServerKind::MariaDb, "--relay-log=relay").await?;
        fixture.start_task("app", "all", &["one"], "app").await?;
        fixture.wait_stage("app", "Running", "Sync").await?;
        write_rows(&source, rng.random_range(1..4)).await?;
        let options: Vec<_> = filter.iter().map(|it| format!("--binlog-{it}")).collect();
        source.restart_with(&options.iter().map(String::as_str).collect::<Vec<_>>()).await?;

        for _ in 0..rng.random_range(0..4) {
            write_rows(&source, rng.random_range(0..3)).await?;
            if rng.random_bool(0.5) {
                // A paused task may refuse it.
                fixture.dmctl().json(&["table", "copy", "app", "app.t"]).await?;
            }
        }

        // The last row may be written after the comparison, when only the binlog could show it.
        let last_row = format!(
            "mariadb --no-defaults -uroot -h127.0.0.1 -P{} \
             -e 'INSERT INTO app.t SELECT COUNT(*) FROM app.t'",
            source.port()
        );
        if is_logged {
            write_rows(&source, 1).await?;
        }
        let line = "cutover app --block external --no-reverse --accept-items=settings --recompare \
                    --quiet-time 200ms --timeout 20s --max-downtime 60s --switch-command true \
                    --resume-command true --pause-command";
        let words: Vec<_> = line.split_whitespace().chain([last_row.as_str()]).collect();
        let report = fixture.dmctl().json(&words).await?;

        ensure!((report["result"] == true) == is_logged, "{filter:?}: {report}");
        let n_rows = source.number("SELECT COUNT(*) FROM app.t").await?;
        ensure!(!is_logged || fixture.count_at_target("app").await? == n_rows, "{filter:?}");
    }

    Ok(())
}

async fn cutover_waits_for_the_replica(kind: ServerKind) -> Result<()> {
    let (fixture, source) = start(kind, "--relay-log=relay").await?;
    follow(&source, &fixture.source).await?;
    fixture.start_task("app", "all", &["one"], "app").await?;
    fixture.wait_stage("app", "Running", "Sync").await?;

    source.execute(&["STOP REPLICA"]).await?;
    fixture.at_source(&["INSERT INTO app.t VALUES (1)"]).await?;
    says(&cutover(&fixture, "1s").await?, &["60822", "is stopped"])?;
    change_primary(&source, "MASTER_DELAY=3600").await?;
    says(&cutover(&fixture, "3s").await?, &["60822", "behind its primary"])?;
    change_primary(&source, "MASTER_DELAY=0").await?;
    says(&cutover(&fixture, "60s").await?, &["The cutover is complete"])?;
    ensure!(fixture.count_at_target("app").await? == 1);

    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn cutover_waits_for_a_mariadb_replica() -> Result<()> {
    cutover_waits_for_the_replica(ServerKind::MariaDb).await
}

#[tokio::test(flavor = "multi_thread")]
async fn cutover_waits_for_a_mysql_replica() -> Result<()> {
    cutover_waits_for_the_replica(ServerKind::MySql).await
}
