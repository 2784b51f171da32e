//! Mistakes of operators and administrators around a cutover, none of which may lose data silently.

use anyhow::{Result, ensure};
use dm_tests::{ServerKind, wait};
use mysql_async::prelude::Queryable;

use crate::cutover::fixture::{Environment, SOON, application_writes, migrate_application};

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
