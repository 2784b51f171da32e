//! A rollback builds on what the cutover has proven: rows, accounts and settings.

use anyhow::{Context, Result, ensure};
use dm_tests::{ServerKind, Version, contents};
use mysql_async::prelude::Queryable;
use serde_json::Value;

use crate::cutover::fixture::{Environment, UTF8, checklist, items};

pub(super) const LIMITS: &str = "--quiet-time 200ms --timeout 80s --max-downtime 80s";
const INHERITED: &str = "SELECT COALESCE(GROUP_CONCAT(src_table ORDER BY 1), '') \
                         FROM dm_meta.dm_validation_table WHERE status LIKE '%inherited%'";

/// Migrates the database `app` from MariaDB, and prepares the target for the account `app`.
pub(super) async fn migrate(
    target: impl Into<Version>,
    statements: &[&str],
) -> Result<Environment> {
    migrate_in(Environment::start(target.into(), 1).await?, statements).await
}

/// As [`migrate`], between servers that are running.
pub(super) async fn migrate_in(env: Environment, statements: &[&str]) -> Result<Environment> {
    let database = format!("CREATE DATABASE app {UTF8}");
    let head = [&database, "USE app", "CREATE USER app", "GRANT SELECT, INSERT ON app.* TO app"];
    env.maria.execute_as_root(&[&head, statements].concat()).await?;

    env.migrate("app", &["maria"], "", "").await?;

    // It reports a failure if it leaves an account locked for lack of its password.
    env.cluster.dmctl().json(&["prepare", "app", "--yes", "--admin=root"]).await?;
    Ok(env)
}

pub(super) async fn succeeds(env: &Environment, line: &str) -> Result<Value> {
    let report = env.json(&format!("{line} {LIMITS}")).await?;
    ensure!(report["result"] == true, "{line}: {report}");
    Ok(report)
}

/// The findings of the checklist's item `name`.
pub(super) fn findings<'a>(report: &'a Value, name: &str) -> Vec<&'a Value> {
    let named = items(&checklist(report)["items"]).filter(|item| item["name"] == name);
    named.flat_map(|item| items(&item["findings"])).collect()
}

/// Lets the reverse task begin with stopped validation, so that only a rollback scans a table.
async fn prevent_background_passes(env: &Environment) -> Result<()> {
    let shown = "SHOW CREATE TABLE dm_meta.dm_validation";
    let (_, table): (String, String) =
        env.target.root().await?.query_first(shown).await?.context(shown)?;

    let stop = "ALTER TABLE dm_validation ALTER is_stopped SET DEFAULT 1";
    env.maria.execute_as_root(&["CREATE DATABASE dm_meta", "USE dm_meta", &table, stop]).await
}

#[tokio::test(flavor = "multi_thread")]
async fn only_tables_that_have_lost_their_proof_are_scanned() -> Result<()> {
    let table = |name: &str, key: &str| {
        format!(
            "CREATE TABLE {name} (id INT AUTO_INCREMENT PRIMARY KEY, v INT{key}) \
             SELECT seq AS id, seq AS v FROM seq_1_to_5"
        )
    };
    let child = |name, parent| {
        let actions = "ON DELETE CASCADE ON UPDATE CASCADE";
        table(name, &format!(", FOREIGN KEY (v) REFERENCES {parent} (id) {actions}"))
    };
    let plain = ["altered", "deleted", "rekeyed", "skipped", "strayed", "updated"];
    let mut tables = plain.map(|name| table(name, "")).to_vec();
    tables.extend([
        child("child", "deleted"),
        child("grandchild", "child"),
        child("moved", "rekeyed"),
        child("untouched", "updated"),
        "CREATE TRIGGER g BEFORE INSERT ON updated FOR EACH ROW SET NEW.v = 1".to_owned(),
    ]);

    let tables: Vec<_> = tables.iter().map(String::as_str).collect();
    let env = &migrate(ServerKind::MariaDb, &tables).await?;
    prevent_background_passes(env).await?;
    succeeds(env, "cutover app --skip app.skipped --accept-items=data --watch 1ms").await?;

    let report = env.json("rollback app --dry-run --quiet-time 200ms").await?;
    let unproven = findings(&report, "data").into_iter().find(|finding| finding["code"] == 62617);
    let command = &unproven.with_context(|| report.to_string())?["command"];
    ensure!(command == "dmctl rollback app --dry-run --skip app.skipped", "{command}");

    let changes = [
        "ALTER TABLE app.altered ADD w INT",
        "DELETE FROM app.deleted WHERE id = 1",
        "UPDATE app.rekeyed SET id = 9 WHERE id = 1",
        "UPDATE app.updated SET v = 0",
    ];
    env.target.execute(&changes).await?;
    env.maria.execute_as_root(&["UPDATE app.strayed SET v = 0 WHERE id = 1"]).await?;

    let report = env.json(&format!("rollback app {LIMITS}")).await?;
    ensure!(report.to_string().contains("tables differ: `app`.`strayed`\""), "{report}");

    succeeds(env, "rollback app --method reverse --skip app.strayed --accept-items=data").await?;
    assert_eq!(env.maria.text(INHERITED).await?, "deleted,rekeyed,untouched,updated");

    env.target.execute_as_root(&["UPDATE app.strayed SET v = 0 WHERE id = 1"]).await?;
    contents::same((&env.maria, "app"), (&env.target, "app")).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_gap_in_the_former_sources_binlog_ends_the_proof() -> Result<()> {
    let env = &migrate(ServerKind::MariaDb, &["CREATE TABLE t (id INT PRIMARY KEY)"]).await?;
    prevent_background_passes(env).await?;
    succeeds(env, "cutover app --watch 1ms").await?;
    assert_eq!(env.maria.text(INHERITED).await?, "t");

    env.target.execute(&["INSERT INTO app.t VALUES (1)"]).await?;
    env.maria.execute_as_root(&["INSERT INTO app.t VALUES (2)", "FLUSH BINARY LOGS"]).await?;
    let current = "SELECT variable_value FROM information_schema.global_status \
                   WHERE variable_name = 'binlog_snapshot_file'";
    env.maria.purge_binlogs_to(&env.maria.text(current).await?).await?;

    let report = env.json(&format!("rollback app {LIMITS}")).await?;
    ensure!(report.to_string().contains("tables differ: `app`.`t`"), "{report}");
    Ok(())
}

async fn only_changes_are_judged(target: impl Into<Version>) -> Result<()> {
    let statements = [
        "CREATE TABLE t (id CHAR(32) PRIMARY KEY)",
        "CREATE TABLE django_migrations (id INT PRIMARY KEY)",
        "CREATE USER backup@localhost IDENTIFIED VIA unix_socket",
        "GRANT SELECT, RELOAD, LOCK TABLES ON *.* TO backup@localhost",
    ];
    let env = &migrate(target, &statements).await?;
    succeeds(env, "cutover app --accept-items=settings,accounts,statements,substitutes").await?;

    let dry_run = "rollback app --dry-run --quiet-time 200ms";
    let report = env.json(dry_run).await?;
    let old = findings(&report, "settings");
    ensure!(old.iter().all(|finding| finding["code"] == 61721), "{old:?}");
    ensure!(checklist(&report)["mayStart"] == true, "{report}");

    let changes = ["SET GLOBAL time_zone = '+03:00'", "GRANT DELETE ON app.* TO app"];
    env.target.execute_as_root(&changes).await?;
    let report = env.json(dry_run).await?;
    ensure!(format!("{:?}", findings(&report, "settings")).contains("+03:00"), "{report}");
    ensure!(checklist(&report)["mayStart"] == false, "{report}");

    env.cluster.dmctl().ok(&["prepare", "app", "--yes", "--admin=root"]).await?;
    succeeds(env, "rollback app --yes").await?;
    ensure!(!env.maria.text("SHOW CREATE USER backup@localhost").await?.contains("LOCK"));
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn only_changes_are_judged_in_mysql() -> Result<()> {
    Box::pin(only_changes_are_judged(ServerKind::MySql)).await
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs TiDB"]
async fn only_changes_are_judged_in_tidb() -> Result<()> {
    Box::pin(only_changes_are_judged(Version::TIDB)).await
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "a measurement"]
async fn measure_the_time_to_the_commit_point() -> Result<()> {
    for n_rows in [2_000, 200_000] {
        let table = format!(
            "CREATE TABLE t (id INT PRIMARY KEY, v CHAR(64)) \
             SELECT seq AS id, SHA2(seq, 256) AS v FROM seq_1_to_{n_rows}"
        );
        let env = &migrate(ServerKind::MariaDb, &[&table]).await?;
        prevent_background_passes(env).await?;
        succeeds(env, "cutover app").await?;
        env.target.execute(&["UPDATE app.t SET v = '' WHERE id <= 1000"]).await?;

        let began_ms = dm_runtime::clock::wall().0;
        let report = succeeds(env, "rollback app").await?;
        let open = items(&report["cutover"]["steps"]).find(|step| step["name"] == "open");
        let commit_ms: i64 = open
            .and_then(|step| step["beganAt"].as_str())
            .context("find the commit point")?
            .parse()?;

        println!("{n_rows} rows: {} ms to the commit point", commit_ms - began_ms);
        for step in items(&report["cutover"]["steps"]).take_while(|step| step["name"] != "open") {
            println!("  {}: {} ms", step["name"], step["durationMs"]);
        }

        assert_eq!(env.maria.text(INHERITED).await?, "t");
    }

    Ok(())
}
