//! Generated releases: after a rollback by comparison, the former source has the definitions and
//! rows of a copy on which the same release ran directly, or the plan has named the difference.
//!
//! Each release has a database of its own, and ten of them share one cutover and rollback. A run
//! reports all that fail. `DM_SEED` is the first seed (0), and `DM_SEEDS` the number of releases.

mod catalog;
mod generator;
mod release;

use std::collections::BTreeMap;

use anyhow::{Context, Result, ensure};
use dm_tests::{Server, ServerKind, ServerOptions, Version, config_text};
use futures::future::try_join_all;
use serde_json::Value;

use self::{
    generator::{CHANGES, Change, Target},
    release::{Finding, Release},
};
use super::schema::{LIMITS, succeeds};
use crate::cutover::fixture::{Environment, checklist, items};

/// So many releases share one cutover and rollback.
const BATCH_SIZE: u64 = 10;
const ACCEPTED: &str = "--accept-items=data,schema,objects,settings,accounts,statements,rollback";
const IS_READ_ONLY: &str = "SELECT @@super_read_only";
const ACCOUNT: [&str; 2] = ["CREATE USER app", "GRANT SELECT, INSERT ON `app%`.* TO app"];

#[derive(Default)]
struct Outcome {
    changes: BTreeMap<Change, usize>,
    /// The differences that a plan has named.
    named: Vec<String>,
    /// Those that the target itself has.
    of_target: Vec<String>,
    failures: Vec<String>,
}

#[tokio::test(flavor = "multi_thread")]
async fn three_return_from_mariadb_to_mysql() -> Result<()> {
    Box::pin(run(ServerKind::MySql, ServerKind::MariaDb.into(), 3)).await
}

#[tokio::test(flavor = "multi_thread")]
async fn three_return_from_mysql_to_mariadb() -> Result<()> {
    Box::pin(run(ServerKind::MariaDb, ServerKind::MySql.into(), 3)).await
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs TiDB"]
async fn a_hundred_return_from_tidb_to_mysql() -> Result<()> {
    Box::pin(run(ServerKind::MySql, Version::TIDB, 100)).await
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs TiDB"]
async fn a_hundred_return_from_tidb_to_mariadb() -> Result<()> {
    Box::pin(run(ServerKind::MariaDb, Version::TIDB, 100)).await
}

async fn run(source: ServerKind, target: Version, n_releases: u64) -> Result<()> {
    let setting = |name, default| std::env::var(name).map_or(Ok(default), |text| text.parse());
    let first: u64 = setting("DM_SEED", 0)?;
    let seeds: Vec<u64> = (first..first + setting("DM_SEEDS", n_releases)?).collect();
    let copy = Server::start(source, ServerOptions::default()).await?;

    let mut outcome = Outcome::default();
    for batch in seeds.chunk_by(|one, next| one / BATCH_SIZE == next / BATCH_SIZE) {
        if let Err(error) = Box::pin(run_batch(batch, &copy, target, &mut outcome)).await {
            outcome.failures.push(format!("the seeds {batch:?}: {error:#}"));
        }
    }

    let Outcome { changes, named, of_target, failures } = outcome;
    println!("{} releases with {changes:?}", seeds.len());
    println!("{} differences were named by a plan:\n{}", named.len(), named.join("\n"));
    println!("{} exist in the target, too:\n{}", of_target.len(), of_target.join("\n"));
    ensure!(failures.is_empty(), "{} failures:\n\n{}", failures.len(), failures.join("\n\n"));
    ensure!(seeds.len() < 100 || changes.len() == CHANGES.len(), "a kind of change is missing");

    Ok(())
}

async fn run_batch(
    seeds: &[u64],
    copy: &Server,
    target: Version,
    outcome: &mut Outcome,
) -> Result<()> {
    let env = &Environment::start(target, 1).await?;
    let (id, former) = match copy.kind() {
        ServerKind::MySql => ("mysql", env.mysql().await?),
        ServerKind::MariaDb => ("maria", &env.maria),
    };

    let is_tidb = target == Version::TIDB;
    let keeps_checks = !is_tidb || seeds[0] / BATCH_SIZE % 2 == 1;
    if is_tidb {
        let checks = format!("SET GLOBAL tidb_enable_check_constraint = {keeps_checks}");
        env.target.execute_as_root(&[&checks]).await?;
    }

    let target = Target { has_auto_random: is_tidb, keeps_checks };
    let mut releases: Vec<Release> = seeds.iter().map(|seed| Release::new(*seed, target)).collect();
    for release in &releases {
        tokio::try_join!(release.install(former), release.install(copy))?;
    }

    Box::pin(cut_over(env, id, former)).await?;
    try_join_all(releases.iter_mut().map(|release| release.apply(copy, &env.target))).await?;
    for change in releases.iter().flat_map(Release::changes) {
        *outcome.changes.entry(change).or_default() += 1;
    }

    let plan = Box::pin(roll_back(env, former, &mut releases, &mut outcome.failures)).await?;
    for release in &releases {
        let comparison = release.compare(copy, former, &env.target, &plan).await?;
        outcome.named.extend(comparison.named);
        outcome.of_target.extend(comparison.of_target);
        if !comparison.unnamed.is_empty() {
            outcome.failures.push(release.failure(&comparison.unnamed, &plan));
        }
    }

    Ok(())
}

async fn cut_over(env: &Environment, id: &str, source: &Server) -> Result<()> {
    tokio::try_join!(source.execute_as_root(&ACCOUNT), env.target.execute_as_root(&ACCOUNT))?;

    let task = format!(
        "{}mysql-instances: [{{source-id: {id}, block-allow-list: b}}]\n\
         block-allow-list: {{b: {{do-dbs: ['app*']}}}}",
        config_text::task_head("app", "all", &config_text::database(env.target.port()))
    );
    env.with_file(&["start-task"], &task).await?;
    env.json("cutover app --dry-run --recompare --timeout 80s").await?;

    succeeds(env, &format!("cutover app --no-reverse {ACCEPTED}")).await.map(drop)
}

/// Consents to whatever the plan asks, and returns that plan. A release that stops the rollback is
/// a failure. It is then removed from both servers, so that the others can be judged.
async fn roll_back(
    env: &Environment,
    former: &Server,
    releases: &mut Vec<Release>,
    failures: &mut Vec<String>,
) -> Result<release::Plan> {
    loop {
        let dry_run = env.json("rollback app --dry-run --quiet-time 200ms").await?;
        let plan = release::Plan {
            findings: findings(&dry_run),
            statements: texts(&dry_run["repairPlan"]["statements"]),
        };
        let losses = texts(&dry_run["repairPlan"]["losses"]);
        let consent: String = losses.iter().flat_map(|id| [" --lose ", id]).collect();

        let report = env.json(&format!("rollback app --yes {ACCEPTED} {LIMITS}{consent}")).await?;
        if report["result"] == true {
            return Ok(plan);
        }

        let mut obstacles = findings(&report);
        obstacles.retain(|finding| finding.blocks);
        let is_named = |release: &Release| {
            obstacles.iter().any(|obstacle| release.is_named_in(&obstacle.text))
        };
        let idx = releases.iter().position(is_named).with_context(|| report.to_string())?;

        let release = releases.remove(idx);
        let own = obstacles.iter().filter(|obstacle| release.is_named_in(&obstacle.text));
        let reasons: Vec<String> = own.map(|it| format!("the rollback fails: {it}")).collect();
        failures.push(release.failure(&reasons, &plan));

        let drop = format!("DROP DATABASE {}", release.database);
        let mut unlogged = vec!["SET sql_log_bin = 0", &drop];
        if former.kind() == ServerKind::MySql && former.number(IS_READ_ONLY).await? == 1 {
            unlogged.insert(0, "SET GLOBAL super_read_only = OFF");
            unlogged.push("SET GLOBAL super_read_only = ON");
        }
        former.execute_as_root(&unlogged).await?;
        env.target.execute_as_root(&[&drop]).await?;
    }
}

/// Those of the checklist, and those with which a rollback has failed.
fn findings(report: &Value) -> Vec<Finding> {
    let lists = items(&checklist(report)["items"]).chain([&report["cutover"]]);
    let finding = |finding: &Value| {
        Some(Finding {
            code: finding["code"].as_u64()?,
            text: finding["msg"].as_str()?.to_owned(),
            blocks: finding["severity"] == "blocks",
        })
    };

    lists.flat_map(|list| items(&list["findings"])).filter_map(finding).collect()
}

fn texts(list: &Value) -> Vec<String> {
    items(list).filter_map(Value::as_str).map(str::to_owned).collect()
}
