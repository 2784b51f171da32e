//! From a checklist that blocks to an application that runs, with `dmctl prepare`. The test program
//! `cutover_checklist` has the single findings.

use anyhow::{Result, ensure};
use dm_tests::{ServerKind, Version};
use mysql_async::{Conn, prelude::Queryable};

use crate::cutover::fixture::{Environment, items, migrate_library};

const ACCOUNTS: [&str; 3] = [
    "CREATE USER app IDENTIFIED BY 'x'",
    "GRANT INSERT ON lib.* TO app",
    "GRANT SELECT ON lib.a_count TO app",
];

/// Prepares the target as far as it can take the source's objects.
async fn prepare(env: &Environment) -> Result<()> {
    std::fs::write(env.folder.path().join("passwords"), "app=x")?;
    let report =
        env.json("prepare lib --yes --admin root --passwords passwords --change-settings").await?;
    ensure!(
        report["result"] == false && items(&report["accountChanges"]).next().is_none(),
        "{report}"
    );

    Ok(())
}

async fn the_application_works(env: &Environment) -> Result<()> {
    let mut app = Conn::new(env.target.opts_as("app", "x")).await?;
    app.query_drop("INSERT INTO moved.book VALUES (2)").await?;
    ensure!(app.query_first("SELECT n FROM moved.a_count").await? == Some(2));
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn what_mariadb_cannot_take_of_mysql_must_be_accepted() -> Result<()> {
    let env = &Environment::start(ServerKind::MariaDb.into(), 1).await?;
    migrate_library(env, "mysql", env.mysql().await?).await?;
    let views = [
        "CREATE VIEW lib.own AS SELECT n FROM lib.book, LATERAL (SELECT id AS n) d",
        "CREATE VIEW lib.on_own AS SELECT n FROM lib.own",
        "CREATE VIEW lib.`w\x1b[2J\x1b[32m` AS SELECT 1",
    ];
    env.mysql().await?.execute_as_root(&[ACCOUNTS, views].concat()).await?;
    let text = env.shown("cutover lib --dry-run").await?;

    ensure!(
        text.contains("What remains: Objects, Accounts, Settings.") && !text.contains('\x1b'),
        "{text}"
    );
    let script = env.file("lib-objects.sql")?;
    ensure!(script.matches("-- SKIPPED").count() == 3 && !script.contains('\x1b'), "{script}");
    prepare(env).await?;
    env.cutover("lib --dry-run --accept-items=untried", &[61543]).await?;
    env.cutover("lib --accept-items=objects --watch 0s", &[]).await?;
    the_application_works(env).await?;
    ensure!(env.target.number("SELECT COUNT(*) FROM moved.audit").await? == 2);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs TiDB"]
async fn tidb_takes_only_the_views_of_mysql() -> Result<()> {
    let env = &Environment::start(Version::TIDB, 1).await?;
    migrate_library(env, "mysql", env.mysql().await?).await?;
    env.mysql().await?.execute_as_root(&ACCOUNTS).await?;
    prepare(env).await?;

    // The application may insert into the view `z_ids`, and the source records no statements.
    env.cutover("lib --dry-run --accept-items=untried", &[61543, 62140]).await?;
    env.cutover("lib --accept-items=objects --watch 0s", &[]).await?;
    the_application_works(env).await
}
