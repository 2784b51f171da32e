//! A column that the target lacks after `binlog skip` or `binlog replace`: the status asks for it,
//! and DM fills it once an operator has added it.

use anyhow::{Context, Result, ensure};
use dm_tests::{ServerKind, cluster::Options, wait};
use serde_json::Value;

use super::fixture::{Fixture, SOON, rows};

/// The target refuses it, because it has the index already.
const ADD: &str = "ALTER TABLE app.t ADD note VARCHAR(9) NOT NULL DEFAULT 'old' AFTER id, \
                   ADD KEY taken (v)";

/// The task `app`, stopped at [`ADD`], with a value of the new column waiting behind it.
async fn stopped(kind: ServerKind, in_target: &[&str]) -> Result<Fixture> {
    let options = Options { n_masters: 1, n_workers: 2, ..Options::default() };
    let fixture = Fixture::start(kind, options).await?;
    fixture.create_source("s").await?;
    fixture.make_rows("app", 4).await?;
    fixture.start_task("app", "all", &["s"], "app").await?;
    fixture.wait_stage("app", "Running", "Sync").await?;
    fixture.same_rows("app").await?;

    fixture.at_target(&["ALTER TABLE app.t ADD KEY taken (v)"]).await?;
    fixture.at_target(in_target).await?;
    fixture.at_source(&[ADD, "UPDATE app.t SET note = 'missed', v = 'new' LIMIT 2"]).await?;
    fixture.wait_error("app").await?;

    Ok(fixture)
}

async fn until_condition(fixture: &Fixture, condition: &str) -> Result<Value> {
    wait::until(condition, SOON, || async {
        let subtask = fixture.subtask("app").await?;
        ensure!(subtask["state"]["condition"] == condition, "{subtask:#}");
        Ok(Some(subtask))
    })
    .await
}

/// Waits until rows have arrived without the column, and returns the statement of the fix.
async fn asked_for(fixture: &Fixture) -> Result<String> {
    wait::until("the rows without the column", SOON, || async {
        let n_rows = fixture.target.number("SELECT COUNT(*) FROM app.t WHERE v = 'new'").await?;
        Ok((n_rows == 2).then_some(()))
    })
    .await?;

    let subtask = until_condition(fixture, "column-missing").await?;
    ensure!(subtask["state"]["actor"] == "operator", "{subtask:#}");
    let fix = subtask["sync"]["missingColumns"][0]["Workaround"].as_str().context("a fix")?;

    Ok(fix[fix.find("ALTER TABLE").context("a statement")?..].to_owned())
}

/// The first state in which nobody must act has all values, and later ones arrive too.
async fn is_filled(fixture: &Fixture) -> Result<()> {
    const ALL: &str = "SELECT * FROM app.t ORDER BY id";
    until_condition(fixture, "replicating").await?;
    let expected = rows(&fixture.source, ALL).await?;
    let found = rows(&fixture.target, ALL).await?;
    ensure!(found == expected, "{found:?}, expected {expected:?}");

    fixture.at_source(&["UPDATE app.t SET note = 'later'"]).await?;
    wait::until("later values", SOON, || async {
        let is_equal = rows(&fixture.target, ALL).await? == rows(&fixture.source, ALL).await?;
        Ok(is_equal.then_some(()))
    })
    .await
}

async fn added_by_hand(kind: ServerKind) -> Result<()> {
    let fixture = &stopped(kind, &[]).await?;
    fixture.dmctl().ok(&["binlog", "skip", "app"]).await?;
    let fix = asked_for(fixture).await?;
    fixture.at_target(&[&fix]).await?;
    is_filled(fixture).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_column_that_is_added_by_hand_is_filled() -> Result<()> {
    added_by_hand(ServerKind::MariaDb).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_column_that_is_added_by_hand_is_filled_in_mysql() -> Result<()> {
    added_by_hand(ServerKind::MySql).await
}

/// DM does not repair a table with cascades by itself.
#[tokio::test(flavor = "multi_thread")]
async fn a_table_that_cannot_be_repaired_asks_for_its_copy() -> Result<()> {
    let fixture = &stopped(ServerKind::MariaDb, &[]).await?;
    let child = "CREATE TABLE app.child (id INT PRIMARY KEY REFERENCES t (id) ON DELETE CASCADE)";
    fixture.at_source(&[child, "INSERT INTO app.child VALUES (1)"]).await?;
    fixture.dmctl().ok(&["binlog", "skip", "app"]).await?;
    let fix = asked_for(fixture).await?;
    fixture.at_target(&[&fix]).await?;

    let subtask = wait::until("the suspension", SOON, || async {
        let subtask = fixture.subtask("app").await?;
        Ok((subtask["sync"]["detachedTables"][0]["state"] == "Suspended").then_some(subtask))
    })
    .await?;
    ensure!(subtask["state"]["actor"] == "operator", "{subtask:#}");

    let command = subtask["sync"]["detachedTables"][0]["command"].as_str().context("a command")?;
    fixture.dmctl().ok(&command.split(' ').skip(1).collect::<Vec<_>>()).await?;
    is_filled(fixture).await
}

/// The column is finally added while the task is paused.
#[tokio::test(flavor = "multi_thread")]
async fn the_need_outlasts_a_failover_and_a_new_definition() -> Result<()> {
    let mut fixture = stopped(ServerKind::MariaDb, &[]).await?;
    fixture.dmctl().ok(&["binlog", "replace", "app", "ALTER TABLE app.t COMMENT 'no'"]).await?;
    let fix = asked_for(&fixture).await?;

    let owner = fixture.worker_of("s").await?;
    fixture.cluster.process(&owner)?.kill()?;
    let fixture = &fixture;
    wait::until("another worker", SOON, || async {
        Ok((fixture.worker_of("s").await? != owner).then_some(()))
    })
    .await?;
    ensure!(asked_for(fixture).await? == fix);

    fixture.at_source(&["ALTER TABLE app.t MODIFY note VARCHAR(20) NOT NULL DEFAULT ''"]).await?;
    fixture.wait_error("app").await?;
    fixture.dmctl().ok(&["binlog", "skip", "app"]).await?;
    let fix = wait::until("the new definition", SOON, || async {
        Ok(Some(asked_for(fixture).await?).filter(|fix| fix.contains("varchar(20)")))
    })
    .await?;

    fixture.dmctl().ok(&["pause-task", "app"]).await?;
    fixture.at_target(&[&fix]).await?;
    fixture.dmctl().ok(&["resume-task", "app"]).await?;
    is_filled(fixture).await
}

#[tokio::test(flavor = "multi_thread")]
async fn an_ignored_or_dropped_column_needs_nobody() -> Result<()> {
    let fixture = &stopped(ServerKind::MariaDb, &[]).await?;
    fixture.dmctl().ok(&["binlog", "skip", "app"]).await?;
    asked_for(fixture).await?;

    let text = fixture.task("app", "all", &["s"], "app")
        + "ignore-columns: [{schema-pattern: app, table-pattern: t, columns: [note]}]\n";
    fixture.dmctl().ok(&["config", "task", "update", &fixture.file("new.yaml", &text)?]).await?;
    until_condition(fixture, "replicating").await?;

    fixture.at_target(&["ALTER TABLE app.t ADD KEY second (v, id)"]).await?;
    fixture.at_source(&["ALTER TABLE app.t ADD other INT, ADD KEY second (v, id)"]).await?;
    fixture.wait_error("app").await?;
    fixture.dmctl().ok(&["binlog", "skip", "app"]).await?;
    ensure!(!asked_for(fixture).await?.contains("note"));

    fixture.at_source(&["ALTER TABLE app.t DROP other"]).await?;
    until_condition(fixture, "replicating").await.map(drop)
}

/// A comparison would overwrite the target's own default in the two rows that were not updated.
#[tokio::test(flavor = "multi_thread")]
async fn a_column_that_the_target_has_at_the_skip_is_left_alone() -> Result<()> {
    let own = "ALTER TABLE app.t ADD note VARCHAR(9) NOT NULL DEFAULT 'own' AFTER id";
    let fixture = &stopped(ServerKind::MariaDb, &[own]).await?;
    fixture.dmctl().ok(&["binlog", "skip", "app"]).await?;
    until_condition(fixture, "replicating").await?;

    let notes = rows(&fixture.target, "SELECT note FROM app.t ORDER BY id").await?;
    ensure!(notes == ["missed", "missed", "own", "own"], "{notes:?}");

    Ok(())
}
