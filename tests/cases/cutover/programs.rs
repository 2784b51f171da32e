//! What replication does with the views that an undone cutover has left, and the events that an
//! outage skips.

use anyhow::{Result, ensure};
use dm_tests::{ServerKind, wait};
use mysql_async::prelude::Queryable;

use crate::cutover::fixture::{Environment, SOON, migrate_application};

async fn until_target_has(env: &Environment, sql: &str, expected: u64) -> Result<()> {
    wait::until(sql, SOON, || async {
        Ok((env.target.number(sql).await? == expected).then_some(()))
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_replicated_table_takes_the_name_only_of_a_view_that_dm_has_created() -> Result<()> {
    let env = &Environment::start(ServerKind::MariaDb.into(), 1).await?;
    migrate_application(env).await?;
    let rehearsal = env.json("cutover rehearse lib --recompare --timeout 80s").await?;
    ensure!(rehearsal["result"] == true, "{rehearsal}");
    ensure!(env.target.number("SELECT n FROM moved.a_count").await? == 1);

    // `z_ids` is updatable, so the rows of a table with its name could reach `book`.
    let release = [
        "USE lib",
        "DROP VIEW a_count, z_ids",
        "CREATE TABLE IF NOT EXISTS z_ids (id INT PRIMARY KEY)",
        "INSERT INTO z_ids VALUES (70)",
        "CREATE TABLE counted (n INT PRIMARY KEY)",
        "RENAME TABLE counted TO a_count",
        "INSERT INTO a_count VALUES (80)",
    ];

    env.maria.execute(&release).await?;
    until_target_has(
        env,
        "SELECT (SELECT SUM(id) FROM moved.z_ids) + (SELECT SUM(n) FROM moved.a_count)",
        150,
    )
    .await?;

    env.target.execute(&["CREATE VIEW moved.theirs AS SELECT id FROM moved.book"]).await?;
    env.maria
        .execute(&[
            "CREATE TABLE lib.theirs (id INT PRIMARY KEY)",
            "INSERT INTO lib.theirs VALUES (90)",
        ])
        .await?;
    wait::until("the refusal", SOON, || async {
        let status = env.cluster.dmctl().json(&["query-status", "lib"]).await?;
        Ok(status.to_string().contains("62100").then_some(()))
    })
    .await?;

    env.target.execute(&["DROP VIEW moved.theirs"]).await?;
    env.cluster.dmctl().ok(&["resume-task", "lib"]).await?;
    until_target_has(env, "SELECT SUM(id) FROM moved.theirs", 90).await?;
    ensure!(env.target.number("SELECT COUNT(*) FROM moved.book").await? == 1);

    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn an_event_that_is_due_during_the_outage_is_reported() -> Result<()> {
    let env = &Environment::start(ServerKind::MariaDb.into(), 1).await?;
    migrate_application(env).await?;
    for server in [&env.maria, &env.target] {
        server.execute_as_root(&["SET GLOBAL event_scheduler = ON"]).await?;
    }
    env.maria.execute(&["CREATE EVENT lib.tick ON SCHEDULE EVERY 1 SECOND DO DO 1"]).await?;

    // A reader holds up CREATE TRIGGER in the target, until the disabled event is overdue.
    let mut reader = env.target.root().await?;
    reader.query_drop("BEGIN; SELECT * FROM moved.book").await?;

    let release = async {
        let overdue = "SELECT COUNT(*) FROM information_schema.events WHERE event_name = 'tick' \
                       AND status = 'DISABLED' AND last_altered < NOW() - INTERVAL 1 SECOND";
        wait::until("an overdue event", SOON, || async {
            Ok((env.maria.number(overdue).await? == 1).then_some(()))
        })
        .await?;
        anyhow::Ok(reader.query_drop("COMMIT").await?)
    };

    tokio::try_join!(env.cutover("lib --no-reverse", &[]), release)?;
    let status = env.json("cutover status lib").await?.to_string();
    ensure!(
        status.contains("`lib`.`tick` did not run") && !status.contains("`nightly` did not run"),
        "{status}"
    );

    Ok(())
}
