//! Findings are accepted one by one, and the verdict says what its evidence is.

use std::fs;

use anyhow::{Context, Result, ensure};
use dm_tests::{ServerKind, Version};
use serde_json::Value;

use crate::cutover::fixture::{Environment, UTF8, checklist, items};

const DRY_RUN: &str = "cutover wiki --dry-run --block external --no-reverse";

/// A session as MediaWiki opens it, and one of DM's.
const WIKI_SESSION: &str = "\t\t     7 Connect\twiki@localhost on wiki using TCP/IP\n\
                            \t\t     7 Query\tSELECT VERSION()\n\
                            \t\t     7 Query\tSET /* DatabaseMySQL::open */ group_concat_max_len = \
                            262144, `sql_mode` = ''\n\
                            \t\t     7 Query\tSELECT GROUP_CONCAT(title) FROM page WHERE id = 1\n\
                            \t\t     8 Connect\tdm@localhost on  using TCP/IP\n\
                            \t\t     8 Query\tSELECT `id` FROM `wiki`.`page` WHERE `id` = 1\n";

/// A session that relies on the server's `sql_mode`, with a statement that DM does not run.
const OTHER_SESSION: &str = "\t\t     9 Connect\tjob@localhost on wiki using TCP/IP\n\
                             \t\t     9 Query\tSET group_concat_max_len = 262144\n\
                             \t\t     9 Query\tSELECT title FROM page WHERE id = 2\n\
                             \t\t     9 Query\tCALL nightly()\n";

async fn start(target: impl Into<Version>, source: &str) -> Result<Environment> {
    let env = Environment::start(target.into(), 1).await?;
    let server = if source == "maria" { &env.maria } else { env.mysql().await? };
    server.execute(&[&format!("CREATE DATABASE wiki {UTF8}")]).await?;
    server
        .execute(&[
            "CREATE TABLE wiki.page (id INT PRIMARY KEY, title TEXT)",
            "INSERT INTO wiki.page VALUES (1, 'Main')",
        ])
        .await?;
    env.migrate("wiki", &[source], "", "").await?;

    Ok(env)
}

fn item<'a>(report: &'a Value, name: &str) -> Result<&'a Value> {
    items(&checklist(report)["items"])
        .find(|item| item["name"] == name)
        .with_context(|| format!("{name} in {report}"))
}

/// The finding of the item Settings whose text has `part`.
fn setting<'a>(report: &'a Value, part: &str) -> Result<&'a Value> {
    let found = items(&item(report, "settings")?["findings"])
        .find(|it| it["msg"].to_string().contains(part));
    found.with_context(|| format!("{part} in {report}"))
}

fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

/// The items that the verdict calls not checked.
fn not_checked(report: &Value) -> &str {
    text(&report["msg"]).split_once("Not checked:").map_or("", |(_, names)| names)
}

async fn record(env: &Environment, log: &str) -> Result<Value> {
    fs::write(env.folder.path().join("general.txt"), log)?;
    env.cluster.dmctl().run(&["check-statements", "wiki", "--log", "general.txt"]).await?;
    env.json(DRY_RUN).await
}

#[tokio::test(flavor = "multi_thread")]
async fn findings_are_accepted_one_by_one_or_excused_by_the_sessions() -> Result<()> {
    let env = &start(ServerKind::MariaDb, "maria").await?;
    Box::pin(an_acceptance_lasts_until_its_values_change(env)).await?;
    Box::pin(a_setting_that_all_sessions_set_does_not_block(env)).await
}

async fn an_acceptance_lasts_until_its_values_change(env: &Environment) -> Result<()> {
    env.target
        .execute_as_root(&["SET GLOBAL auto_increment_increment = 7, time_zone = '+05:45'"])
        .await?;
    let report = env.json(DRY_RUN).await?;
    ensure!(setting(&report, "drivers").is_err(), "the product is the same: {report}");

    let command = text(&setting(&report, "auto_increment_increment")?["acceptCommand"]);
    let arguments = command.strip_prefix("dmctl ").context("find the command that accepts")?;
    ensure!(env.shown(DRY_RUN).await?.contains(arguments));

    let report = env.json(arguments).await?;
    ensure!(setting(&report, "auto_increment_increment")?["severity"] == "accepted", "{report}");
    ensure!(
        setting(&report, "time_zone")?["severity"] == "blocks" && report["result"] == false,
        "{report}"
    );

    let id = text(&setting(&report, "time_zone")?["id"]);
    env.cutover(&format!("wiki --dry-run --block external --no-reverse --accept {id}"), &[])
        .await?;

    let report =
        env.json("cutover rehearse wiki --block external --no-reverse --quiet-time 200ms").await?;
    let verdict = text(&checklist(&report)["verdict"]);
    ensure!(
        report["result"] == true && verdict.contains("Accepted: 2 findings of Settings."),
        "{report}"
    );

    env.target.execute_as_root(&["SET GLOBAL time_zone = '+03:15'"]).await?;
    let report = env.json("cutover wiki --block external --no-reverse").await?;
    ensure!(
        setting(&report, "time_zone")?["severity"] == "blocks" && report["result"] == false,
        "{report}"
    );
    ensure!(setting(&report, "auto_increment_increment")?["severity"] == "accepted", "{report}");

    let id = text(&setting(&report, "auto_increment_increment")?["id"]);
    let report = env.json(&format!("{DRY_RUN} --revoke {id}")).await?;
    ensure!(setting(&report, "auto_increment_increment")?["severity"] == "blocks", "{report}");

    env.target
        .execute_as_root(&["SET GLOBAL auto_increment_increment = DEFAULT, time_zone = DEFAULT"])
        .await?;

    Ok(())
}

async fn a_setting_that_all_sessions_set_does_not_block(env: &Environment) -> Result<()> {
    env.target
        .execute_as_root(&[
            "SET GLOBAL group_concat_max_len = 1024, sql_mode = 'ONLY_FULL_GROUP_BY'",
        ])
        .await?;

    let severities = |report: &Value| -> Result<String> {
        let length = setting(report, "group_concat_max_len")?;
        let mode = setting(report, "sql_mode")?;
        Ok(format!("{}, {}", text(&length["severity"]), text(&mode["severity"])))
    };

    let report = env.json(DRY_RUN).await?;
    assert_eq!(severities(&report)?, "blocks, blocks");
    ensure!(not_checked(&report).contains("Statements"), "{report}");

    let report = record(env, WIKI_SESSION).await?;
    assert_eq!(severities(&report)?, "warning, warning");
    ensure!(!item(&report, "settings")?.to_string().contains("SET GLOBAL"), "{report}");

    let report = record(env, &[WIKI_SESSION, OTHER_SESSION].concat()).await?;
    assert_eq!(severities(&report)?, "warning, blocks");

    let verdict = text(&report["msg"]);
    let statements = item(&report, "statements")?;
    ensure!(
        verdict.contains("Statements (")
            && verdict.contains("% of ")
            && !not_checked(&report).contains("Statements"),
        "{report}"
    );
    ensure!(
        statements["state"] == "partial"
            && items(&statements["findings"]).all(|it| it["severity"] == "warning"),
        "{statements}"
    );

    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs TiDB"]
async fn into_tidb_the_second_comparison_is_announced_and_drivers_are_named() -> Result<()> {
    let env = &start(Version::TIDB, "mysql").await?;
    let report = env.json(&format!("{DRY_RUN} --recompare --timeout 80s")).await?;
    let data = item(&report, "data")?;
    let summary = text(&data["summary"]);
    ensure!(data["state"] == "ok" && summary.contains("A cutover compares"), "{report}");
    ensure!(!summary.contains("no other writer"), "{report}");
    ensure!(text(&setting(&report, "drivers")?["fix"]).contains("Restart"), "{report}");

    Ok(())
}
