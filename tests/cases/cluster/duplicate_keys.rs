//! Shards with the same unique key: the full copy stops or counts the rows, and no advice
//! sacrifices a shard's row.

use anyhow::{Result, ensure};
use dm_tests::{Server, ServerKind, ServerOptions, Version, cluster::Options};
use serde_json::{Value, json};

use crate::cluster::fixture::{Fixture, execute, says, source_text};

async fn start() -> Result<Fixture> {
    let fixture = Fixture::start(
        ServerKind::MariaDb,
        Options { n_masters: 1, n_workers: 1, ..Options::default() },
    )
    .await?;
    fixture.create_source("one").await?;
    Ok(fixture)
}

/// Creates the shards `s1` and `s2`; `rows` are those of the second.
async fn create_shards(fixture: &Fixture, db: &str, rows: &str) -> Result<()> {
    fixture
        .at_source(&[
            &format!("CREATE DATABASE {db}"),
            &format!("USE {db}"),
            "CREATE TABLE s1 (id INT PRIMARY KEY, number VARCHAR(9), \
             UNIQUE KEY by_number (number))",
            "CREATE TABLE s2 LIKE s1",
            "INSERT INTO s1 VALUES (1, 'A-1'), (2, 'A-2'), (5, 'A-5')",
            &format!("INSERT INTO s2 VALUES {rows}"),
        ])
        .await
}

/// Merges the shards into `t`, one after the other.
async fn start_task(fixture: &Fixture, db: &str, on_duplicate: &str) -> Result<Value> {
    let text = fixture
        .task(db, "all", &["one"], db)
        .replace("pool-size: 2", &format!("pool-size: 1, on-duplicate-logical: '{on_duplicate}'"))
        .replace("    loader-config", "    route-rules: [r]\n    loader-config");
    let route = format!(
        "routes: {{r: {{schema-pattern: {db}, table-pattern: 's*', target-schema: {db}, \
         target-table: t}}}}"
    );

    fixture.dmctl().json(&["start-task", &fixture.file("task.yaml", &(text + &route))?]).await
}

async fn cutover(fixture: &Fixture, task: &str) -> Result<Value> {
    // The workaround for a collision changes a key of the target.
    fixture
        .dmctl()
        .json(&[
            "cutover",
            task,
            "--block=external",
            "--quiet-time=200ms",
            "--accept-items=schema,settings,rollback",
        ])
        .await
}

async fn collisions_stop_or_are_counted(fixture: Fixture) -> Result<()> {
    create_shards(&fixture, "stops", "(11, 'A-2')").await?;
    let answer = start_task(&fixture, "stops", "").await?;
    says(&answer["checkResult"], &["shards collide", "`number` of `stops`.`t`"])?;

    for _ in 0..2 {
        let error = fixture.wait_error("stops").await?;
        says(&error, &["60823", "`stops`.`s2`", "`stops`.`t`", "by_number"])?;
        ensure!(!error.to_string().contains("A-2"), "{error}");
        // Now the source shows no collision, as if the first row were from another source.
        fixture.at_source(&["SET sql_log_bin = 0", "DELETE FROM stops.s1 WHERE id = 2"]).await?;
        fixture.dmctl().json(&["resume-task", "stops"]).await?;
    }

    fixture.wait_error("stops").await?;
    fixture.at_target(&["ALTER TABLE stops.t DROP KEY by_number"]).await?;
    fixture.dmctl().ok(&["resume-task", "stops"]).await?;
    ensure!(fixture.wait_stage("stops", "Running", "Sync").await?["duplicateRows"] == json!([]));
    ensure!(fixture.count_at_target("stops").await? == 4);

    for (db, setting, kept) in [("replaces", "replace", 11), ("ignores", "ignore", 2)] {
        create_shards(&fixture, db, "(3, 'A-1'), (11, 'A-2'), (12, 'B')").await?;
        if setting == "replace" {
            start_task(&fixture, db, "").await?;
            says(&fixture.wait_error(db).await?, &["on-duplicate-logical: replace"])?;
            fixture.dmctl().ok(&["stop-task", db]).await?;
        }

        says(&start_task(&fixture, db, setting).await?["checkResult"], &["(2 of 4 sampled rows)"])?;
        fixture.wait_stage(db, "Running", "Sync").await?;
        fixture.dmctl().ok(&["stop-task", db]).await?;
        start_task(&fixture, db, setting).await?;

        let status = fixture.wait_stage(db, "Running", "Sync").await?;
        let table = format!("`{db}`.`s2`");
        ensure!(status["duplicateRows"] == json!([{"table": table, "rows": "2"}]), "{status}");

        says(&cutover(&fixture, db).await?, &["61522-", &format!("of each: 2 of {table}")])?;
        ensure!(
            fixture.target.number(&format!("SELECT id FROM {db}.t WHERE number = 'A-2'")).await?
                == kept
        );
    }

    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn collisions_stop_or_are_counted_in_mariadb() -> Result<()> {
    collisions_stop_or_are_counted(start().await?).await
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs TiDB"]
async fn collisions_stop_or_are_counted_in_tidb() -> Result<()> {
    let mut fixture = start().await?;
    fixture.target = Server::start(Version::TIDB, ServerOptions::default()).await?;
    collisions_stop_or_are_counted(fixture).await
}

#[tokio::test(flavor = "multi_thread")]
async fn older_rows_are_replaced_but_not_those_of_another_shard() -> Result<()> {
    let fixture = start().await?;
    for (db, rows) in [("apart", "(11, 'B')"), ("shared", "(11, 'A-2')")] {
        create_shards(&fixture, db, rows).await?;
        fixture
            .at_target(&[
                &format!("CREATE DATABASE {db}"),
                &format!(
                    "CREATE TABLE {db}.t (id INT PRIMARY KEY, number VARCHAR(9), \
                     UNIQUE KEY by_number (number))"
                ),
                &format!("INSERT INTO {db}.t VALUES (11, 'old')"),
            ])
            .await?;

        start_task(&fixture, db, "auto").await?;
    }

    says(&fixture.wait_error("shared").await?, &["60823", "`shared`.`s1`", "key (`number`)"])?;
    says(
        &cutover(&fixture, "apart").await?,
        &["What remains: Data.", "--accept 61522-", "only one of each: 1 of `apart`.`s2`"],
    )
}

#[tokio::test(flavor = "multi_thread")]
async fn the_workaround_for_a_collision_in_replication_keeps_both_rows() -> Result<()> {
    let fixture = start().await?;
    create_shards(&fixture, "app", "(11, 'B')").await?;
    start_task(&fixture, "app", "").await?;
    fixture.wait_stage("app", "Running", "Sync").await?;

    fixture.at_source(&["INSERT INTO app.s2 VALUES (12, 'A-2')"]).await?;
    says(
        &fixture.wait_error("app").await?["Workaround"],
        &["another shard's and must stay", "extend it"],
    )?;
    fixture.at_target(&["ALTER TABLE app.t DROP KEY by_number, ADD UNIQUE (number, id)"]).await?;
    fixture.dmctl().ok(&["resume-task", "app"]).await?;

    says(&cutover(&fixture, "app").await?, &["The cutover is complete"])
}

#[tokio::test(flavor = "multi_thread")]
async fn a_source_that_starts_later_replaces_no_row_of_another_server() -> Result<()> {
    let fixture = Fixture::start(
        ServerKind::MariaDb,
        Options { n_masters: 1, n_workers: 2, ..Options::default() },
    )
    .await?;
    let second =
        Server::start(ServerKind::MariaDb, ServerOptions::default().with_server_id(3)).await?;
    for (name, server, id) in [("one", &fixture.source, 2), ("two", &second, 11)] {
        let create = "CREATE TABLE app.t (id INT PRIMARY KEY, number VARCHAR(9) UNIQUE)";
        execute(
            server,
            &["CREATE DATABASE app", create, &format!("INSERT INTO app.t VALUES ({id}, 'A-2')")],
        )
        .await?;
        fixture
            .dmctl()
            .ok(&["operate-source", "create", &fixture.file("s.yaml", &source_text(name, server))?])
            .await?;
    }

    let file = fixture.file("task.yaml", &fixture.task("app", "all", &["one", "two"], "app"))?;
    fixture.dmctl().ok(&["start-task", &file, "-s", "two"]).await?;
    fixture.wait_stage("app", "Running", "Sync").await?;

    fixture.dmctl().json(&["start-task", &file, "-s", "one"]).await?;
    says(&fixture.wait_error("app").await?, &["60823", "number"])?;
    ensure!(fixture.target.number("SELECT id FROM app.t").await? == 11);

    Ok(())
}
