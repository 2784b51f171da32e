//! What an operator does with dmctl: precheck, validation and repair, table copy, update, shard
//! merge and cutover.

use std::fs;

use anyhow::{Result, ensure};
use dm_tests::{subtask::LIMIT, validated_task::ValidatedTask, wait};

use crate::columns::fixture::{Fixture, MARIA, rule, script};

const VALIDATOR: &str = "validators: {v: {mode: full, budget: 100%}}\n";

/// Writes `new.yaml` with another rule.
fn edit(it: &mut Fixture, task: &ValidatedTask, rule: &str) -> Result<()> {
    it.pair.sections = format!("{VALIDATOR}{rule}");
    Ok(fs::write(task.cluster().folder().join("new.yaml"), it.pair.task_yaml())?)
}

async fn refused(task: &ValidatedTask, command: &str, text: &str) -> Result<()> {
    let error = task.dmctl(command).await.err().map(|error| format!("{error:#}"));
    ensure!(
        error.as_ref().is_some_and(|it| it.contains(text)),
        "{command} must fail with `{text}`: {error:?}"
    );
    Ok(())
}

async fn shows(task: &ValidatedTask, text: &str) -> Result<()> {
    wait::until(text, LIMIT, || async {
        let status = task.dmctl("query-status t").await?.to_string();
        ensure!(status.contains(text), "{status}");
        Ok(Some(()))
    })
    .await
}

async fn becomes(it: &Fixture, table: &str, query: &str) -> Result<()> {
    wait::until(query, LIMIT, || async { it.equals(table, query).await.map(Some) }).await
}

async fn prepare() -> Result<(Fixture, ValidatedTask)> {
    let mut it = Fixture::start(MARIA, MARIA).await?;
    it.pair.instance = "validator-config-name: v".to_owned();
    it.pair.sections += VALIDATOR;
    let task = Box::pin(ValidatedTask::prepare(&it.pair, 1)).await?;
    Ok((it, task))
}

#[tokio::test]
async fn bad_rules_and_bad_updates_are_refused() -> Result<()> {
    let (mut it, task) = prepare().await?;
    let good = rule("ssn", "");
    for (rule, text) in [
        (rule("snn", ""), "has no column `snn`"),
        (rule("id", ""), "identifies the rows"),
        (good.replace("users", "usres"), "matches no migrated table"),
        (good.replace("}]", ", source-ids: [two]}]"), "61400"),
        (format!("{good}online-ddl: false"), "61407"),
        (format!("{good}ignore-checking-items: [all]"), "61407"),
    ] {
        edit(&mut it, &task, &rule)?;
        refused(&task, "start-task new.yaml", text).await?;
    }

    task.start().await?;
    let update = "config task update new.yaml";
    edit(&mut it, &task, "")?;
    refused(&task, update, "61406").await?;

    edit(&mut it, &task, &rule("ssn, name", ""))?;
    refused(&task, update, "DROP COLUMN `name`").await?;

    it.source(
        "ALTER TABLE users RENAME COLUMN ssn TO tax; INSERT INTO users VALUES (4, 'SECRET4', 'd')",
    )
    .await?;

    shows(&task, "61404").await?;
    script(&it.pair.target, "ALTER TABLE users DROP name").await?;
    edit(&mut it, &task, &rule("tax, name", "ssn"))?;
    task.dmctl(update).await?;
    task.dmctl("resume-task t").await?;
    becomes(&it, "users", "SELECT id FROM app.users").await?;

    it.source("ALTER IGNORE TABLE users ADD a INT; UPDATE users SET a = id").await?;
    shows(&task, "61405").await?;
    task.cluster()
        .dmctl()
        .ok(&["binlog", "replace", "t", "ALTER TABLE app.users ADD a INT"])
        .await?;
    becomes(&it, "users", "SELECT id, a FROM app.users").await?;

    // A new copy does not read the DDL that the table has missed.
    task.dmctl("table suspend t app.users").await?;
    it.source("ALTER TABLE users RENAME COLUMN tax TO other").await?;

    let _may_report_the_refusal = task.dmctl("table copy t app.users").await;
    shows(&task, "has no column `tax`").await?;
    it.same("users", "id, a").await
}

#[tokio::test]
async fn validation_repair_table_copy_and_cutover() -> Result<()> {
    let (it, task) = prepare().await?;
    it.source(
        "CREATE TABLE users_log (ssn TEXT, n INT); INSERT INTO users_log \
         VALUES ('SECRET', 1), ('SECRET', 2)",
    )
    .await?;
    task.start().await?;
    task.validated(&it.pair.source).await?;
    it.source("UPDATE users SET ssn = CONCAT(ssn, 'x'), name = id; UPDATE users_log SET n = n + 1")
        .await?;
    task.validated(&it.pair.source).await?;
    ensure!(task.differences().await?.is_empty());

    let damage = "DELETE FROM users WHERE id = 1; UPDATE users SET name = 'x' WHERE id = 2; \
                  DELETE FROM users_log LIMIT 1";
    script(&it.pair.target, damage).await?;
    task.run_pass().await?;
    let differences = task.differences().await?;
    ensure!(differences.len() == 3, "{differences:?}");
    task.dmctl("validation repair t --all").await?;
    becomes(&it, "users", "SELECT id, name FROM app.users").await?;
    becomes(&it, "users_log", "SELECT n FROM app.users_log").await?;

    task.dmctl("table suspend t app.users").await?;
    it.source("ALTER TABLE users MODIFY ssn VARCHAR(50), ADD a INT DEFAULT 7").await?;
    task.dmctl("table copy t app.users").await?;
    becomes(&it, "users", "SELECT id, name, a FROM app.users").await?;
    shows(&task, "\"synced\":true").await?;
    task.run_pass().await?;

    refused(&task, "cutover t --block external --reverse", "reverse").await?;
    let report =
        task.dmctl("cutover t --block external --quiet-time 200ms --accept-items=data").await?;
    ensure!(report.to_string().contains("`app`.`users`.`ssn`"), "{report}");

    // The target lacks the unique key and the CHECK on `ssn`, which must not count as differences.
    let mut items = report["cutover"]["checklist"]["items"].as_array().into_iter().flatten();
    ensure!(items.any(|item| item["name"] == "schema" && item["state"] == "ok"), "{report}");

    it.same("users", "id, name, a").await
}

async fn shards(mode: &str) -> Result<()> {
    let mut it = Fixture::start(MARIA, MARIA).await?;
    it.source("CREATE TABLE users2 LIKE users; INSERT INTO users2 VALUES (11, 'SECRET1', 'k')")
        .await?;
    it.pair.instance = "route-rules: [r]".to_owned();
    it.pair.sections = format!(
        "{}shard-mode: {mode}\nroutes: {{r: {{schema-pattern: app, table-pattern: 'u*', \
         target-schema: app, target-table: merged}}}}",
        rule("ssn", "phone")
    );

    let task = Box::pin(ValidatedTask::prepare(&it.pair, 1)).await?;
    task.start().await?;
    it.source(
        "ALTER TABLE users MODIFY ssn VARCHAR(30) NOT NULL;
         ALTER TABLE users ADD phone TEXT, ADD a INT AFTER ssn; \
             UPDATE users SET a = id, phone = 'SECRET';
         UPDATE users2 SET name = 'l';
         ALTER TABLE users2 ADD phone TEXT, ADD a INT AFTER ssn; \
             UPDATE users2 SET a = id, phone = 'SECRET'",
    )
    .await?;

    let union = |tables: &[&str]| {
        tables
            .iter()
            .map(|table| format!("SELECT id, a, name FROM app.{table}"))
            .collect::<Vec<_>>()
            .join(" UNION ")
    };
    becomes(&it, "merged", &union(&["users", "users2"])).await?;

    it.source(
        "CREATE TABLE users3 LIKE users; INSERT INTO users3 \
         VALUES (21, 'SECRET', 1, 'm', 'SECRET')",
    )
    .await?;

    let all = union(&["users", "users2", "users3"]);
    becomes(&it, "merged", &all).await?;
    script(&it.pair.target, "UPDATE merged SET name = 'damaged' WHERE id = 11").await?;

    task.dmctl("table copy t app.users2").await?;
    becomes(&it, "merged", &all).await?;
    it.source(
        "CREATE TABLE u4 (id INT PRIMARY KEY, ssn TEXT); INSERT INTO u4 VALUES (31, 'SECRET')",
    )
    .await?;
    shows(&task, "61404").await?;

    it.equals("merged", &all).await
}

#[tokio::test]
async fn optimistic_shards() -> Result<()> {
    shards("optimistic").await
}

#[tokio::test]
async fn pessimistic_shards() -> Result<()> {
    shards("pessimistic").await
}
