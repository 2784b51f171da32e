//! Mistakes of operators and administrators around a cutover, none of which may lose data silently.

use anyhow::{Context, Result, ensure};
use dm_tests::{Server, ServerKind, Version, config_text, wait};
use mysql_async::prelude::Queryable;
use serde_json::Value;

use crate::cutover::fixture::{
    Environment, SOON, UTF8, application_writes, checklist, items, migrate_application, results,
};

async fn start() -> Result<Environment> {
    let env = Environment::start(ServerKind::MariaDb.into(), 1).await?;
    migrate_application(&env).await?;
    Ok(env)
}

async fn says(env: &Environment, line: &str, parts: &[&str]) -> Result<()> {
    let words: Vec<&str> = line.split(' ').chain(["--output", "table"]).collect();
    let output = env.cluster.dmctl().run(&words).await?;
    let text = output.stdout + &output.stderr;
    ensure!(parts.iter().all(|part| text.contains(part)), "{line}: {text}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_write_of_root_undoes_the_cutover_before_its_commit_point_and_is_reported_afterwards()
-> Result<()> {
    let env = &start().await?;

    // A reader holds up CREATE TRIGGER in the target.
    let mut reader = env.target.root().await?;
    reader.query_drop("BEGIN").await?;
    reader.query_drop("SELECT * FROM moved.book").await?;

    let late_write = async {
        let waiting =
            "SELECT COUNT(*) FROM information_schema.processlist WHERE state LIKE '%metadata lock'";
        wait::until("the trigger", SOON, || async {
            Ok((env.target.number(waiting).await? > 0).then_some(()))
        })
        .await?;

        env.maria.execute_as_root(&["INSERT INTO lib.audit VALUES (100, 0)"]).await?;
        anyhow::Ok(reader.query_drop("COMMIT").await?)
    };

    tokio::try_join!(env.cutover("lib", &[60540]), late_write)?;
    ensure!(env.target.number("SELECT is_cut_over FROM dm_meta.dm_validation").await? == 0);

    env.cutover("lib --no-reverse", &[]).await?;
    ensure!(env.target.number("SELECT COUNT(*) FROM moved.audit").await? == 2);
    ensure!(application_writes(&env.target, "moved").await?);

    env.maria.execute_as_root(&["INSERT INTO lib.audit VALUES (200, 0)"]).await?;
    wait::until("the report of the write", SOON, || async {
        says(
            env,
            "cutover status lib",
            &["60970", "`lib`.`audit`", "has changed since the cutover"],
        )
        .await
        .map(Some)
    })
    .await?;

    // Either would overwrite the application's rows.
    says(env, "start-task given.yaml", &["61600"]).await?;
    says(env, "cutover lib", &["cut over"]).await
}

#[tokio::test(flavor = "multi_thread")]
async fn neither_an_old_scan_nor_resolve_error_hides_damage() -> Result<()> {
    let env = &start().await?;

    // While a cutover waits, passes are not repeated. The trigger keeps it that way between the
    // commands.
    let urgent = "CREATE TRIGGER dm_meta.urgent BEFORE UPDATE ON dm_meta.dm_validation \
                  FOR EACH ROW SET NEW.urgent_until = 1e12";
    env.target.execute(&[urgent]).await?;
    env.cutover("lib --dry-run", &[]).await?;
    env.target.execute(&["TRUNCATE moved.audit"]).await?;

    says(env, "cutover lib", &["`moved`.`audit`", "Not ready"]).await?;
    env.cutover("lib", &[60544]).await?;
    says(env, "validation resolve-error lib --all", &["compared again"]).await?;
    says(env, "cutover lib --accept-items=data", &["(60544)"]).await?;
    ensure!(application_writes(&env.maria, "lib").await?);

    Ok(())
}

/// Runs the one command that a dry run with `arguments` prints for all its findings.
async fn accept_all(env: &Environment, arguments: &str) -> Result<Value> {
    let shown = env.shown(&format!("cutover {arguments} --dry-run")).await?;
    let (_, rest) = shown.split_once("findings, accept them:\n").context(shown.clone())?;
    let command = rest.lines().next().and_then(|line| line.split_once(" cutover "));

    let report = env.json(&format!("cutover {}", command.context(shown.clone())?.1)).await?;
    ensure!(checklist(&report)["mayStart"] == true, "{report}");
    Ok(report)
}

/// The texts of the checklist's findings with `code`.
fn texts(report: &Value, code: u64) -> Vec<&str> {
    let findings = items(&checklist(report)["items"]).flat_map(|item| items(&item["findings"]));
    findings.filter(|it| it["code"] == code).filter_map(|it| it["msg"].as_str()).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn known_differences_block_until_one_command_accepts_them() -> Result<()> {
    let env = &Environment::start(ServerKind::MariaDb.into(), 1).await?;
    let database = format!("CREATE DATABASE app {UTF8}");
    env.maria
        .execute(&[
            &database,
            "CREATE TABLE app.orders (id INT PRIMARY KEY, mood VARCHAR(4) DEFAULT 'é')",
            "CREATE TABLE app.cache (id INT PRIMARY KEY)",
            "CREATE TABLE app._users_old (id INT PRIMARY KEY) SELECT 1 AS id",
        ])
        .await?;
    env.target.execute(&[&database, "CREATE TABLE app.reports (id INT PRIMARY KEY)"]).await?;
    let head = config_text::task_head("app", "all", &config_text::database(env.target.port()));
    let task = format!(
        "{head}mysql-instances: [{{source-id: maria, block-allow-list: b}}]\n\
         block-allow-list: \
         {{b: {{do-dbs: [app], ignore-tables: [{{db-name: app, tbl-name: cache}}]}}}}"
    );
    env.with_file(&["start-task"], &task).await?;

    // The target's own table, the excluded one and the migrated `_users_old` need no acceptance.
    let report = env.cutover("app --block external --dry-run", &[]).await?;
    ensure!(results(&report) == ["Equal"; 2], "{report}");

    env.maria
        .execute_as_root(&[
            "CREATE TABLE app._orders_old (id INT PRIMARY KEY)",
            "CREATE TABLE app.invoices (year INT, n INT AUTO_INCREMENT, PRIMARY KEY (year, n)) \
             ENGINE=Aria",
            "ALTER TABLE app.orders ALTER mood SET DEFAULT '👍'",
            "SET sql_log_bin = 0",
            "INSERT INTO mysql.time_zone VALUES (9001, 'N')",
            "INSERT INTO mysql.time_zone_name VALUES ('Europe/Berlin', 9001)",
            "INSERT INTO mysql.time_zone_transition_type VALUES (9001, 0, 3600, 0, 'CET')",
        ])
        .await?;
    env.json("cutover app --dry-run --recompare").await?;
    env.target
        .execute(&[
            "CREATE TABLE app.cache (id INT PRIMARY KEY)",
            "ALTER TABLE app.orders ALTER mood SET DEFAULT '?'",
        ])
        .await?;

    let codes = [61525, 63621, 61540, 61541, 61722];
    let report = env.cutover("app --block external", &codes).await?;
    ensure!(texts(&report, 61540)[0].contains("`mood` without DEFAULT"), "{report}");
    ensure!(texts(&report, 61541)[0].contains("from 1 for each `year`"), "{report}");

    accept_all(env, "app --block external").await?;
    env.cutover("app --block external --watch 1ms", &[]).await?;

    env.target.execute(&["CREATE TABLE app._orders_new (id INT PRIMARY KEY)"]).await?;
    let report = env.move_application("rollback app --block external --dry-run", &[]).await?;
    let left_out = texts(&report, 61525).concat();
    ensure!(left_out.ends_with(": `app`.`_orders_new`"), "{report}");

    Ok(())
}

/// Values for a JSON document.
const MEMBERS: [&str; 12] = [
    "19.90",
    "19.95",
    "NOW()",
    "CURDATE()",
    "CURTIME()",
    "x'00ff'",
    "0.1e0 + 0.2e0",
    "2e0",
    "'2020-01-02 03:04:05.000000'",
    "'19.90'",
    "18446744073709551615",
    "'base64:type15:AA=='",
];

async fn changed_values_block(target: impl Into<Version>) -> Result<()> {
    let env = &Environment::start(target.into(), 1).await?;
    let mysql = env.mysql().await?;
    let columns: Vec<_> = (0..MEMBERS.len()).map(|idx| format!("c{idx} JSON")).collect();
    let documents = MEMBERS.map(|value| format!("JSON_OBJECT('a \"é', JSON_ARRAY(1, {value}))"));
    let fraction = "JSON_UNQUOTE(JSON_EXTRACT(doc, '$.n'))";
    mysql
        .execute(&[
            &format!("CREATE DATABASE app {UTF8}"),
            &format!("CREATE TABLE app.docs (id INT PRIMARY KEY, {})", columns.join(", ")),
            &format!("INSERT INTO app.docs VALUES (1, {})", documents.join(", ")),
            "CREATE TABLE app.later (id INT PRIMARY KEY, whole JSON, part JSON, plain JSON)",
            &format!(
                "CREATE TABLE app.prices (id INT PRIMARY KEY, doc TEXT, twice INT AS (id * 2), \
                 n VARCHAR(9) AS ({fraction}))"
            ),
            r#"INSERT INTO app.prices (id, doc) VALUES (1, '{"n": 1.10}'), (2, '{"n": 2}')"#,
        ])
        .await?;
    env.migrate("app", &["mysql"], "", "").await?;
    env.cluster.dmctl().ok(&["validation", "start", "app", "--mode=full"]).await?;

    let dry_run = "cutover app --dry-run --recompare --block external --no-reverse";
    let report = env.json(dry_run).await?;
    let reported = texts(&report, 63622).concat();
    for (idx, value) in MEMBERS.iter().enumerate() {
        let member = |document: String| {
            format!("JSON_TYPE(JSON_EXTRACT(JSON_EXTRACT({document}, '$.*[1]'), '$[0]'))")
        };
        let own = member(format!("c{idx}"));
        let parsed = member(format!("CAST(c{idx} AS CHAR)"));
        let changes = mysql.number(&format!("SELECT {own} <> {parsed} FROM app.docs")).await? == 1;
        ensure!(reported.contains(&format!("`c{idx}`")) == changes, "{value}: {reported}");
    }

    let n_in = async |server: &Server| server.text("SELECT n FROM app.prices WHERE id = 1").await;
    let is_miscomputed = n_in(mysql).await? != n_in(&env.target).await?;
    let miscomputed = texts(&report, 63623);
    ensure!(miscomputed.len() == usize::from(is_miscomputed), "{report}");
    ensure!(miscomputed.iter().all(|text| text.contains("`prices`.`n`")), "{report}");
    ensure!(texts(&report, 63620).len() == 1, "{report}");
    accept_all(env, "app --block external --no-reverse").await?;

    // No sample shows these values, because their row is deleted.
    mysql
        .execute_as_root(&[
            "SET binlog_row_value_options = PARTIAL_JSON",
            "INSERT INTO app.later VALUES (1, JSON_ARRAY(NOW()), \
             JSON_ARRAY(REPEAT('a', 20), REPEAT('b', 99)), '[1.50]')",
            "UPDATE app.later SET part = JSON_REPLACE(part, '$[0]', 19.90)",
            "DELETE FROM app.later",
        ])
        .await?;
    let cutover = "cutover app --block external --no-reverse --quiet-time 200ms --watch 1ms";
    let refusal = env.json(cutover).await?.to_string();
    let names = |column: &str| refusal.contains(&format!("`later`.`{column}`"));
    ensure!(names("whole") && names("part") && !names("plain"), "{refusal}");

    let report = env.json(&format!("{cutover} --accept-items=data")).await?;
    ensure!(report["result"] == true, "{report}");

    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn json_types_and_virtual_columns_block_in_mariadb() -> Result<()> {
    Box::pin(changed_values_block(ServerKind::MariaDb)).await
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs TiDB"]
async fn json_types_and_virtual_columns_block_in_tidb() -> Result<()> {
    Box::pin(changed_values_block(Version::TIDB)).await
}
