//! `validation repair` makes rows equal or says why not, and replication continues in either case.

use anyhow::{Context, Result, ensure};
use dm_tests::{
    Pair, Version, subtask::LIMIT, validated_task::ValidatedTask, wait, writer::Writer,
};
use mysql_async::prelude::Queryable;
use serde_json::json;

use crate::validation::{
    damage::{COMMON, Damage, GEOMETRY, MARIADB, VECTOR},
    fixture::{pair, script, start},
};

const MARIA: Version = Version::MARIADB_10_11;
const DIFFERENCES: &str = "dm_meta.dm_validation_difference";

async fn damaged(
    versions: [Version; 2],
    tables: &str,
    damage: &str,
) -> Result<(Pair, ValidatedTask)> {
    let pair = pair(versions[0], versions[1], "validate-interval: 1h").await?;
    script(&pair.source, tables).await?;
    let task = start(&pair, 1).await?;
    script(&pair.target, damage).await?;
    task.run_pass().await?;
    Ok((pair, task))
}

async fn until_true(pair: &Pair, sql: &str) -> Result<()> {
    wait::until(sql, LIMIT, || async { Ok((pair.target.number(sql).await? == 1).then_some(())) })
        .await
}

/// Waits for the requested repairs, and returns the notes of the differences that they have left
/// open.
async fn refusals(pair: &Pair) -> Result<Vec<String>> {
    until_true(
        pair,
        &format!("SELECT COUNT(*) = 0 FROM {DIFFERENCES} WHERE state = 'repair-requested'"),
    )
    .await?;

    let sql = format!(
        "SELECT CONCAT(src_table, ' ', note) FROM {DIFFERENCES} WHERE state = 'open' ORDER BY 1"
    );
    Ok(pair.target.session().await?.query(sql).await?)
}

async fn ends_equal(pair: &Pair, task: &ValidatedTask) -> Result<()> {
    let refused = refusals(pair).await?;
    ensure!(refused.is_empty(), "{refused:#?}");
    task.validated(&pair.source).await?;
    pair.same(&["app"]).await?;
    task.ensure_no_panic()
}

async fn keep_writing(pair: &Pair, sql: &'static str) -> Result<Writer> {
    let mut conn = pair.source.session().await?;
    Ok(Writer::spawn(move |control| async move {
        while !control.is_stopped() {
            conn.query_drop(sql).await?;
            conn.query_drop("DO SLEEP(0.02)").await?;
            control.count_change();
        }
        Ok(())
    }))
}

/// In the table without a key, each damaged row follows an intact twin, which a DELETE must not
/// take for it.
async fn all_types_are_repaired(versions: [Version; 2], further: &[Damage]) -> Result<()> {
    let damages = [COMMON, further].concat();
    let columns: Vec<_> =
        damages.iter().enumerate().map(|(at, it)| format!("c{at} {} NULL", it.0)).collect();
    let values = damages.iter().map(|it| it.1).collect::<Vec<_>>().join(",");
    let rows: Vec<_> = (0..=damages.len()).map(|id| format!("({id}, {values})")).collect();

    let columns = columns.join(",");
    let rows = rows.join(",");
    let tables = format!(
        "CREATE TABLE t (id INT PRIMARY KEY, {columns}); INSERT INTO t VALUES {rows};
         CREATE TABLE keyless (id INT, {columns}); INSERT INTO keyless VALUES {rows}"
    );

    let updates: Vec<_> = damages
        .iter()
        .enumerate()
        .map(|(at, it)| format!("UPDATE t SET c{at} = {} WHERE id = {at}", it.2))
        .collect();
    let damage = format!(
        "{}; INSERT INTO keyless SELECT * FROM t; UPDATE t SET id = 999 WHERE id = {}",
        updates.join(";"),
        damages.len()
    );
    let (pair, task) = damaged(versions, &tables, &damage).await?;

    let answer = task.dmctl("validation repair t --all --dry-run").await?;
    let planned = answer["repairs"].as_array().context("the repairs")?;

    for (key, action, columns) in
        [("id=3", "UPDATE", json!(["c3"])), ("id=999", "DELETE", json!([]))]
    {
        ensure!(
            planned
                .iter()
                .any(|it| it["key"] == key && it["action"] == action && it["columns"] == columns),
            "{key}"
        );
    }

    ensure!(
        refusals(&pair).await?.len() == 2 * damages.len() + 3,
        "the dry run has changed something"
    );

    task.dmctl("validation repair t --all").await?;
    ends_equal(&pair, &task).await
}

#[tokio::test]
async fn all_types_are_repaired_in_mariadb() -> Result<()> {
    all_types_are_repaired([MARIA; 2], MARIADB).await
}

#[tokio::test]
async fn all_types_are_repaired_in_mysql_9() -> Result<()> {
    all_types_are_repaired([Version::MYSQL_9_7; 2], &[GEOMETRY, VECTOR]).await
}

#[tokio::test]
#[ignore = "needs TiDB"]
async fn all_types_are_repaired_from_mysql_in_tidb() -> Result<()> {
    all_types_are_repaired([Version::MYSQL_8_4, Version::TIDB], &[]).await
}

/// Without a key, a repeated INSERT would leave a second row.
#[tokio::test]
async fn a_killed_repair_is_done_once() -> Result<()> {
    let tables = "CREATE TABLE t (n INT); INSERT INTO t SELECT seq FROM seq_1_to_1500";
    let (pair, mut task) = damaged([MARIA; 2], tables, "DELETE FROM t").await?;
    task.dmctl("validation repair t --all").await?;

    for _ in 0..2 {
        let n_rows = pair.target.number("SELECT COUNT(*) FROM app.t").await?;
        until_true(&pair, &format!("SELECT COUNT(*) > LEAST({n_rows}, 1499) FROM app.t")).await?;
        task.kill_owner().await?;
    }

    ends_equal(&pair, &task).await?;
    task.until("all count as repaired", |it| it.differences.n_repaired == 1500).await.map(drop)
}

/// The source changes each row only once, so replication would not correct a stale write.
#[tokio::test]
async fn a_repair_overwrites_no_newer_change() -> Result<()> {
    let tables =
        "CREATE TABLE t (id INT PRIMARY KEY, n INT); INSERT INTO t SELECT seq, 0 FROM seq_1_to_600";
    let (pair, task) =
        damaged([MARIA; 2], tables, "UPDATE t SET n = -1; DELETE FROM t WHERE id % 2").await?;
    let writer = keep_writing(
        &pair,
        "UPDATE app.t SET n = 1 WHERE n = 0 AND id % 3 ORDER BY RAND() LIMIT 1",
    )
    .await?;

    task.dmctl("validation repair t --all").await?;
    refusals(&pair).await?;
    writer.stop().await?;

    ends_equal(&pair, &task).await
}

#[tokio::test]
async fn failed_repairs_are_reopened_and_replication_continues() -> Result<()> {
    let tables =
        "CREATE TABLE t (id INT PRIMARY KEY, n INT); INSERT INTO t VALUES (1, 0), (2, 0), (3, 0)";
    let (pair, task) = damaged([MARIA; 2], tables, "UPDATE t SET n = 9 WHERE id < 3").await?;
    let mut changer = pair.source.session().await?;
    let mut locker = pair.target.session().await?;

    changer.query_drop("BEGIN; UPDATE app.t SET n = 1 WHERE id = 1").await?;
    locker.query_drop("BEGIN; UPDATE app.t SET n = 8 WHERE id = 2").await?;
    task.dmctl("validation repair t --all").await?;

    let refused = refusals(&pair).await?;
    let is_explained = matches!(
        &refused[..],
        [hot, locked] if hot.contains("keeps changing") && locked.contains("1205")
    );
    ensure!(is_explained, "{refused:#?}");

    script(&pair.source, "UPDATE t SET n = 1 WHERE id = 3").await?;
    until_true(&pair, "SELECT n FROM app.t WHERE id = 3").await?;

    changer.disconnect().await?;
    locker.disconnect().await?;
    task.dmctl("validation repair t --all").await?;

    ends_equal(&pair, &task).await
}

#[tokio::test]
async fn too_many_rows_need_a_table_copy() -> Result<()> {
    let tables =
        "CREATE TABLE t (id INT PRIMARY KEY); INSERT INTO t SELECT seq FROM seq_1_to_10100";
    let (pair, task) = damaged([MARIA; 2], tables, "DELETE FROM t").await?;
    let answer = task.dmctl("validation repair t --all").await?;
    ensure!(answer["repairs"] == json!([]), "rows are repaired");

    task.dmctl(&format!(
        "table copy t {}",
        answer["tableCopies"][0]["table"].as_str().context("an offer")?
    ))
    .await?;
    task.until("no difference is left", |it| it.differences.n_open == 0).await?;

    ends_equal(&pair, &task).await
}

#[tokio::test]
async fn the_rows_of_another_task_are_not_deleted() -> Result<()> {
    let mut pair = pair(MARIA, MARIA, "validate-interval: 1h").await?;
    pair.instance += ", block-allow-list: b, route-rules: [r]";
    pair.sections += "block-allow-list: {b: {do-dbs: [app]}}\n\
                      routes: {r: {schema-pattern: app2, target-schema: app}}";

    let tables = "CREATE TABLE t (id INT PRIMARY KEY); INSERT INTO t VALUES (1); \
                      CREATE TABLE own LIKE t;
                  CREATE DATABASE app2; CREATE TABLE app2.t LIKE t; INSERT INTO app2.t VALUES (2)";
    script(&pair.source, tables).await?;

    let task = start(&pair, 1).await?;
    let second = pair
        .task_yaml()
        .replacen("name: t", "name: second", 1)
        .replace("[app]", "[app2]")
        .replace("source-id: one", "source-id: one, loader: {on-duplicate-logical: auto}");
    std::fs::write(
        task.cluster().folder().join("second.yaml"),
        second.replace("127.0.0.1", "localhost"),
    )?;

    let started = task.dmctl("start-task second.yaml").await?;
    ensure!(started.to_string().contains("task t also writes to `app`.`t`"), "{started:#}");
    until_true(&pair, "SELECT COUNT(*) = 2 FROM app.t").await?;
    script(&pair.target, "INSERT INTO own VALUES (9)").await?;
    task.run_pass().await?;

    for command in [["validation", "repair", "t", "--all"], ["table", "copy", "t", "app.t"]] {
        let answer = task.cluster().dmctl().json(&command).await?.to_string();
        ensure!(answer.contains("60943") && answer.contains("task second"), "{answer}");
    }

    let id = pair
        .target
        .number(&format!("SELECT id FROM {DIFFERENCES} WHERE src_table = 'own'"))
        .await?;
    task.dmctl(&format!("validation repair t {id}")).await?;
    until_true(&pair, "SELECT COUNT(*) = 0 FROM app.own").await?;

    let ignoring = pair.task_yaml().replace("mode: full", "mode: full, extra-rows: ignore");
    std::fs::write(task.cluster().folder().join("task.yaml"), ignoring)?;
    task.dmctl("stop-task t").await?;
    task.start().await?;
    task.until("no difference is left", |it| it.differences.n_open == 0).await?;
    ensure!(pair.target.number("SELECT COUNT(*) FROM app.t").await? == 2);

    Ok(())
}

/// Waits for a duplicate key error, and returns the repair command in its workaround.
async fn offered_repair(task: &ValidatedTask) -> Result<Option<String>> {
    let status = wait::until("a duplicate key", LIMIT, || async {
        Ok(Some(task.dmctl("query-status t").await?.to_string())
            .filter(|status| status.contains("Error 1062")))
    });
    Ok(status.await?.split('`').find_map(|quoted| {
        Some(format!("validation repair {}", quoted.strip_prefix("dmctl validation repair ")?))
    }))
}

async fn rows_that_block_replication_are_repaired(versions: [Version; 2]) -> Result<()> {
    let tables = "CREATE TABLE t (id INT PRIMARY KEY, u VARCHAR(9) UNIQUE, n INT); \
                      INSERT INTO t VALUES (1, 'a', 1);
                  CREATE TABLE b (id VARBINARY(99) PRIMARY KEY, n INT)";
    let (pair, task) =
        damaged(versions, tables, "INSERT INTO t VALUES (2, 'x', 0), (3, 'y', 0), (9, 'C', 0)")
            .await?;

    script(
        &pair.source,
        "INSERT INTO t VALUES (2, 'b', 2), (3, 'c', 3); UPDATE t SET n = 4 WHERE id = 2",
    )
    .await?;
    offered_repair(&task).await?.context("an offer")?;
    task.dmctl("validation repair t --all").await?;
    ends_equal(&pair, &task).await?;
    ensure!(task.status().await?.differences.n_repaired == 3);

    // Validation has not seen these rows. The second is legitimate apart from its unique value.
    let binary = |n| format!("INSERT INTO b VALUES (REPEAT(x'ff00275c0a0d1a22', 12), {n})");
    let unique = |id| format!("UPDATE t SET u = 'z' WHERE id = {id}");
    for (damage, change) in [(binary(0), binary(1)), (unique(1), unique(2))] {
        script(&pair.target, &damage).await?;
        script(&pair.source, &change).await?;
        task.dmctl(&offered_repair(&task).await?.context("an offer")?).await?;
        ends_equal(&pair, &task).await?;
    }

    // The source has both rows, so neither may be deleted.
    script(&pair.target, "ALTER TABLE t ADD UNIQUE (n)").await?;
    script(&pair.source, "INSERT INTO t VALUES (5, 'e', 1)").await?;
    ensure!(offered_repair(&task).await?.is_none() && task.status().await?.differences.n_open == 0);

    Ok(())
}

#[tokio::test]
async fn rows_that_block_replication_are_repaired_in_mariadb() -> Result<()> {
    rows_that_block_replication_are_repaired([MARIA; 2]).await
}

#[tokio::test]
async fn rows_that_block_replication_are_repaired_in_mysql_8() -> Result<()> {
    rows_that_block_replication_are_repaired([Version::MYSQL_8_4; 2]).await
}

#[tokio::test]
#[ignore = "needs TiDB"]
async fn rows_that_block_replication_are_repaired_in_tidb() -> Result<()> {
    rows_that_block_replication_are_repaired([MARIA, Version::TIDB]).await
}

#[tokio::test]
async fn a_row_that_blocks_a_suspended_table_is_repaired_without_validation() -> Result<()> {
    let mut pair = pair(MARIA, MARIA, "").await?;
    pair.set_validator("mode: none");
    pair.sections += "on-refused-row: suspend";
    script(&pair.source, "CREATE TABLE t (id INT PRIMARY KEY)").await?;

    let task = Box::pin(ValidatedTask::prepare(&pair, 1)).await?;
    task.start().await?;
    script(&pair.target, "INSERT INTO t VALUES (1)").await?;
    script(&pair.source, "INSERT INTO t VALUES (1), (2)").await?;
    task.dmctl(&offered_repair(&task).await?.context("an offer")?).await?;
    ensure!(refusals(&pair).await?.is_empty());

    pair.same(&["app"]).await.map(drop)
}

#[tokio::test]
async fn a_row_that_blocks_a_shard_is_repaired_unless_another_shard_has_it() -> Result<()> {
    let mut pair = pair(MARIA, MARIA, "validate-interval: 1h").await?;
    pair.instance += ", route-rules: [r]";
    pair.sections += "shard-mode: optimistic\n\
                      routes: {r: {schema-pattern: app, table-pattern: 't?', target-schema: app, \
                      target-table: t}}";
    script(&pair.source, "CREATE TABLE t1 (id INT PRIMARY KEY, n INT); CREATE TABLE t2 LIKE t1")
        .await?;

    let task = start(&pair, 1).await?;
    script(&pair.target, "INSERT INTO t VALUES (1, 0)").await?;
    task.run_pass().await?;

    script(&pair.source, "INSERT INTO t2 VALUES (1, 2)").await?;
    offered_repair(&task).await?;
    task.dmctl("validation repair t --all").await?;
    until_true(&pair, "SELECT n = 2 FROM app.t").await?;
    ensure!(refusals(&pair).await?.is_empty());
    task.validated(&pair.source).await?;

    script(&pair.source, "INSERT INTO t1 VALUES (1, 1)").await?;
    ensure!(offered_repair(&task).await?.is_none() && task.status().await?.differences.n_open == 0);

    Ok(())
}

/// The first two requests are as a worker leaves them that dies between its write and its read.
#[tokio::test]
async fn an_automatic_repair_deletes_only_orphans_even_when_it_is_retried() -> Result<()> {
    let tables = "CREATE TABLE p (id INT PRIMARY KEY); INSERT INTO p VALUES (1); \
                  CREATE TABLE c (id INT PRIMARY KEY, p INT REFERENCES p (id) ON DELETE CASCADE)";
    let (pair, task) = damaged([MARIA, MARIA], tables, "DO 0").await?;

    for (id, parent, note, is_kept) in [
        (1, 1, "after a cascade (row written)", true),
        (2, 2, "after a cascade (row written)", false),
        (3, 1, "after a cascade", true),
        (4, 2, "after a DDL", true),
        (5, 2, "by a later release", true),
    ] {
        let insert = format!("SET foreign_key_checks = 0; INSERT INTO c VALUES ({id}, {parent})");
        script(&pair.target, &insert).await?;
        task.run_pass().await?;

        let request = format!(
            "UPDATE {DIFFERENCES} SET state = 'repair-requested', note = '{note}' WHERE note = ''"
        );
        script(&pair.target, &request).await?;
        refusals(&pair).await?;

        let count = format!("SELECT COUNT(*) FROM app.c WHERE id = {id}");
        ensure!(pair.target.number(&count).await? == u64::from(is_kept), "row {id}, {note}");
    }

    task.ensure_no_panic()
}

/// In `ring`, the cycle is longer than a batch. In `own`, replacing a row would lose a value.
async fn exchanged_unique_values(versions: [Version; 2]) -> Result<()> {
    let ring: Vec<_> = (0..120).map(|id| format!("({id}, {id})")).collect();
    let tables = format!(
        "CREATE TABLE two (id INT PRIMARY KEY, u INT NOT NULL UNIQUE);
         INSERT INTO two VALUES (1, 1), (2, 2), (3, 3);
         CREATE TABLE child (id INT PRIMARY KEY, two INT,
                             FOREIGN KEY (two) REFERENCES two (id) ON DELETE CASCADE);
         INSERT INTO child VALUES (1, 1);
         CREATE TABLE own LIKE two; INSERT INTO own SELECT * FROM two;
         CREATE TABLE ring LIKE two; INSERT INTO ring VALUES {}",
        ring.join(",")
    );
    let damage = "UPDATE two SET u = -u WHERE id < 3; UPDATE two SET u = 3 + u WHERE id < 3;
         ALTER TABLE own ADD note INT; UPDATE own SET note = 7;
         UPDATE own SET u = -u WHERE id < 3; UPDATE own SET u = 3 + u WHERE id < 3;
         UPDATE ring SET u = u + 1000; UPDATE ring SET u = (id + 1) % 120";
    let (pair, task) = damaged(versions, &tables, damage).await?;

    task.dmctl("validation repair t --all").await?;
    let refused = refusals(&pair).await?;
    ensure!(refused.len() == 2 && refused[1].starts_with("own "), "{refused:#?}");
    ensure!(pair.target.number("SELECT COUNT(*) FROM app.own WHERE note = 7").await? == 3);

    let offered = refused[0].split("`dmctl ").nth(1).context("a command")?;
    task.dmctl(offered.trim_end_matches('`')).await?;
    until_true(&pair, "SELECT COUNT(*) = 3 FROM app.own WHERE u = id").await?;
    script(&pair.target, "ALTER TABLE own DROP note").await?;
    pair.same(&["app"]).await?;
    task.ensure_no_panic()
}

#[tokio::test]
async fn exchanged_unique_values_are_repaired_in_mariadb() -> Result<()> {
    exchanged_unique_values([MARIA; 2]).await
}

#[tokio::test]
async fn exchanged_unique_values_are_repaired_in_mysql_9() -> Result<()> {
    exchanged_unique_values([Version::MYSQL_9_7; 2]).await
}

#[tokio::test]
#[ignore = "needs TiDB"]
async fn exchanged_unique_values_are_repaired_from_mysql_in_tidb() -> Result<()> {
    exchanged_unique_values([Version::MYSQL_9_7, Version::TIDB]).await
}
