//! A cutover compares again the tables that fit into its time, and accounts for the others.

use anyhow::{Context, Result, ensure};
use dm_tests::{Server, ServerKind, Version, wait};
use rand::{RngExt, SeedableRng, rngs::StdRng, seq::IndexedRandom};
use serde_json::Value;

use crate::cutover::fixture::{Environment, SOON, UTF8, checklist, items};

const FLAGS: &str = "--block external --no-reverse --accept-items=schema,accounts,settings \
                     --watch 1ms --quiet-time 200ms --timeout 80s --max-downtime 80s";
/// The tables to which [`no_damage_is_committed`] writes.
const LEAVES: [&str; 4] = ["items", "posts", "keyless", "notes"];

/// No pass follows the first one. `items` is too large for a bundle.
async fn migrate(target: impl Into<Version>) -> Result<Environment> {
    let env = Environment::start(target.into(), 1).await?;
    env.maria.execute(&[&format!("CREATE DATABASE app {UTF8}")]).await?;

    let child = |parent: &str| format!("PRIMARY KEY (id), FOREIGN KEY (v) REFERENCES {parent}");
    for (name, n_rows, keys) in [
        ("users", 5, "PRIMARY KEY (id)".to_owned()),
        ("orders", 5, child("users (id) ON DELETE CASCADE")),
        ("items", 3000, child("orders (id) ON DELETE CASCADE")),
        ("tags", 5, "PRIMARY KEY (id)".to_owned()),
        ("posts", 60, child("tags (id) ON UPDATE CASCADE")),
        ("keyless", 60, "KEY (id)".to_owned()),
        ("notes", 60, "PRIMARY KEY (id)".to_owned()),
    ] {
        let create = format!("CREATE TABLE {name} (id INT, v INT, {keys})");
        let fill = format!("INSERT INTO {name} SELECT seq, LEAST(seq, 5) FROM seq_1_to_{n_rows}");
        env.maria.execute(&["USE app", &create, &fill]).await?;
    }

    let validators = "validators: {v: {mode: full, validate-interval: 1h}}";
    env.migrate("app", &["maria"], "validator-config-name: v", validators).await?;

    Ok(env)
}

/// With this rate limit, the scan of `items` would take 15 seconds.
async fn migrate_with_large_table() -> Result<Environment> {
    let env = migrate(ServerKind::MariaDb).await?;
    env.cluster.dmctl().ok(&["throttle", "app", "--validation-rows-per-second", "200"]).await?;
    Ok(env)
}

async fn unlogged(server: &Server, statements: &[&str]) -> Result<()> {
    let is_tidb = server.version() == Version::TIDB;
    let setup: &[&str] = if is_tidb { &[] } else { &["SET sql_log_bin = 0"] };
    server.execute_as_root(&[setup, statements].concat()).await
}

async fn dry_run(env: &Environment, flags: &str) -> Result<Value> {
    env.json(&format!("cutover app --dry-run {FLAGS} {flags}")).await
}

async fn rehearse(env: &Environment, flags: &str) -> Result<Value> {
    env.json(&format!("cutover rehearse app {FLAGS} {flags}")).await
}

/// The first finding with this code: of the cutover's steps, or else of the item Data.
fn finding(report: &Value, code: u64) -> Option<&Value> {
    let of_data = items(&checklist(report)["items"][0]["findings"]);
    items(&report["cutover"]["findings"]).chain(of_data).find(|finding| finding["code"] == code)
}

fn text(report: &Value, code: u64) -> &str {
    finding(report, code).and_then(|finding| finding["msg"].as_str()).unwrap_or_default()
}

fn accepting(report: &Value, code: u64) -> Result<String> {
    let id = finding(report, code).and_then(|finding| finding["id"].as_str());
    Ok(format!("--accept {}", id.with_context(|| format!("no id of {code} in {report}"))?))
}

/// Waits until a dry run notes exactly these tables as changed by cascades.
async fn until_noted(env: &Environment, names: &[&str]) -> Result<()> {
    let expected: Vec<String> = names.iter().map(|name| format!("`app`.`{name}`")).collect();
    wait::until("the notes about cascades", SOON, || async {
        let report = dry_run(env, "").await?;
        let noted: Vec<&str> = items(&report["tables"])
            .filter(|table| table["notes"].to_string().contains("cascades"))
            .filter_map(|table| table["table"].as_str())
            .collect();

        ensure!(noted == expected, "{report}");
        Ok(Some(()))
    })
    .await
}

async fn repair(env: &Environment) -> Result<()> {
    env.cluster.dmctl().ok(&["validation", "repair", "app", "--all"]).await?;
    let unrepaired = "SELECT COUNT(*) FROM dm_meta.dm_validation_difference \
                      WHERE state NOT IN ('repaired', 'resolved')";
    wait::until("the repair", SOON, || async {
        Ok((env.target.number(unrepaired).await? == 0).then_some(()))
    })
    .await
}

/// Damages a random table in each round, between logged writes to other rows. In the end, the
/// servers' own checksums decide whether the cutover has committed equal tables.
async fn no_damage_is_committed(target: impl Into<Version>, n_rounds: u32) -> Result<()> {
    let env = &migrate(target).await?;
    let seed = std::env::var("DM_SEED").map_or(Ok(1), |seed| seed.parse())?;
    let mut rng = StdRng::seed_from_u64(seed);
    let cutover = format!("cutover app {FLAGS}");

    for round in 0..n_rounds {
        let table = LEAVES.choose(&mut rng).context("no table")?;
        let id = 10 + round;
        let damage = match rng.random_range(0..3) {
            0 => format!("INSERT INTO app.{table} VALUES ({}, 5)", 5000 + id),
            1 => format!("UPDATE app.{table} SET v = 4 WHERE id = {id}"),
            _ => format!("DELETE FROM app.{table} WHERE id = {id}"),
        };

        let n_writes = rng.random_range(0..4);
        let damaged_at = rng.random_range(0..=n_writes);
        for step in 0..=n_writes {
            if step != damaged_at {
                let id = 10_000 + 10 * round + step;
                env.maria.execute(&[&format!("INSERT INTO app.{table} VALUES ({id}, 5)")]).await?;
                continue;
            }

            match round % 3 {
                0 => unlogged(&env.maria, &[&damage]).await?,
                1 => unlogged(&env.target, &[&damage]).await?,
                _ => env.target.execute(&[&damage]).await?,
            }
        }

        let report = env.json(&cutover).await?;
        let is_named = text(&report, 60544).ends_with(&format!(": `app`.`{table}`"));
        ensure!(report["result"] == false && is_named, "seed {seed}, {damage}: {report}");

        // The next cutover waits for the repair.
        env.cluster.dmctl().ok(&["validation", "repair", "app", "--all"]).await?;
    }

    let report = env.json(&cutover).await?;
    ensure!(report["result"] == true && finding(&report, 63571).is_none(), "{report}");
    ensure!(report.to_string().contains("A cutover compares 7 tables again"), "{report}");
    for table in LEAVES {
        let sum = format!("SELECT CAST(SUM(CRC32(CONCAT(id, ':', v))) AS CHAR) FROM app.{table}");
        ensure!(env.maria.text(&sum).await? == env.target.text(&sum).await?, "{table} differs");
    }

    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn no_cutover_commits_damage_between_mariadbs() -> Result<()> {
    no_damage_is_committed(ServerKind::MariaDb, 3).await
}

#[tokio::test(flavor = "multi_thread")]
async fn no_cutover_commits_damage_into_mysql() -> Result<()> {
    no_damage_is_committed(ServerKind::MySql, 24).await
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs TiDB"]
async fn no_cutover_commits_damage_into_tidb() -> Result<()> {
    no_damage_is_committed(Version::TIDB, 12).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_wrong_row_that_a_cascade_has_left_in_a_large_table_blocks_the_cutover() -> Result<()> {
    let mut env = migrate_with_large_table().await?;

    // These changes cannot cascade.
    let harmless = [
        "INSERT INTO app.users VALUES (6, 0)",
        "INSERT INTO app.tags VALUES (6, 0)",
        "UPDATE app.tags SET v = 9",
        "DELETE FROM app.tags WHERE id = 6",
    ];
    env.maria.execute(&harmless).await?;
    let report = rehearse(&env, "").await?;
    ensure!(report["result"] == true, "{report}");
    ensure!(text(&report, 63571).ends_with(" ago: `app`.`items`"), "{report}");

    // The cascade below will miss this row in the target. No binlog ever names it.
    unlogged(&env.target, &["UPDATE app.items SET v = 5 WHERE id = 1"]).await?;

    // One cascade is stored before the worker's restart, and the other is read after it.
    env.maria.execute(&["DELETE FROM app.users WHERE id = 1"]).await?;
    until_noted(&env, &["items", "orders"]).await?;

    let worker = env.cluster.worker_names().remove(0);
    env.cluster.process(&worker)?.kill()?;
    env.maria.execute(&["UPDATE app.tags SET id = 7 WHERE id = 1"]).await?;
    env.cluster.start_worker(&worker)?;
    until_noted(&env, &["items", "orders", "posts"]).await?;

    let report = rehearse(&env, "").await?;
    ensure!(report["result"] == false && text(&report, 63572).contains("cascade"), "{report}");
    let report = rehearse(&env, "--recompare").await?;
    ensure!(text(&report, 60544).ends_with(": `app`.`items`"), "{report}");

    // Whatever has damaged that row may have gone on.
    repair(&env).await?;
    let report = dry_run(&env, "").await?;
    ensure!(report["result"] == false && text(&report, 63572).contains("repair"), "{report}");
    let report = rehearse(&env, &accepting(&report, 63572)?).await?;
    ensure!(report["result"] == true && finding(&report, 63571).is_some(), "{report}");

    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_large_table_blocks_after_an_unlogged_write_or_a_day() -> Result<()> {
    let env = &migrate_with_large_table().await?;
    let touch =
        ["UPDATE app.items SET v = 4 WHERE id = 9", "UPDATE app.items SET v = 5 WHERE id = 9"];

    // A write within a few seconds after the scan is no sign, so it is repeated.
    for (server, side) in [(&env.maria, "the source's"), (&env.target, "the target's")] {
        wait::until("the sign of an unlogged write", SOON, || async {
            unlogged(server, &touch).await?;
            Ok(text(&dry_run(env, "").await?, 63572).contains(side).then_some(()))
        })
        .await?;

        ensure!(rehearse(env, "").await?["result"] == false);
        let report = dry_run(env, "--recompare").await?;
        ensure!(report["result"] == true, "{report}");
        ensure!(dry_run(env, "").await?["result"] == true);
    }

    let aged = "UPDATE dm_meta.dm_validation_table SET status = JSON_SET(status, '$.compared_at', \
                CAST(JSON_VALUE(status, '$.compared_at') AS SIGNED) - 25 * 3600 * 1000)";
    unlogged(&env.target, &[aged]).await?;
    let report = dry_run(env, "").await?;
    ensure!(report["result"] == false, "{report}");
    ensure!(text(&report, 63573).ends_with(": `app`.`items`"), "{report}");
    let report = dry_run(env, &accepting(&report, 63573)?).await?;
    ensure!(report["result"] == true, "{report}");
    ensure!(report["msg"].to_string().contains("Data (compared 25 h"), "{report}");

    // Logged writes are no sign, however soon the question follows.
    let scanned_at = tokio::time::Instant::now();
    while scanned_at.elapsed().as_secs() < 6 {
        env.maria.execute(&touch).await?;
        let report = dry_run(env, "").await?;
        ensure!(finding(&report, 63572).is_none(), "{report}");
    }

    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_table_whose_scan_does_not_finish_counts_as_left_out() -> Result<()> {
    let env = &migrate(ServerKind::MariaDb).await?;
    env.maria.execute(&["DELETE FROM app.users WHERE id = 1"]).await?;
    until_noted(env, &["items", "orders"]).await?;

    // The trigger discards what the scans of `items` store, so the cutover never sees one finish.
    let trigger = "CREATE TRIGGER dm_meta.unfinished BEFORE UPDATE ON dm_meta.dm_validation_table \
                   FOR EACH ROW SET NEW.status = \
                   IF(OLD.src_table = 'items', OLD.status, NEW.status)";
    unlogged(&env.target, &[trigger]).await?;

    let report = rehearse(env, "").await?;
    ensure!(report["result"] == false && text(&report, 63572).contains("`items`"), "{report}");
    ensure!(env.target.text("SELECT rescans FROM dm_meta.dm_validation").await? == "[]");

    let report = rehearse(env, &accepting(&report, 63572)?).await?;
    ensure!(report["result"] == true, "{report}");
    ensure!(text(&report, 63571).ends_with(" ago: `app`.`items`"), "{report}");

    unlogged(&env.target, &["DROP TRIGGER dm_meta.unfinished"]).await?;
    let report = rehearse(env, "--recompare").await?;
    ensure!(report["result"] == true && finding(&report, 63571).is_none(), "{report}");

    Ok(())
}
