//! Mistakes of operators and administrators around a cutover, none of which may lose data silently.

use anyhow::{Context, Result, ensure};
use dm_tests::{ServerKind, wait};
use mysql_async::{Conn, prelude::Queryable};

use crate::fixture::{Environment, SOON, migrate_library};

async fn start() -> Result<Environment> {
    let env = Environment::start(ServerKind::MariaDb.into(), 1).await?;
    migrate_library(&env, "maria", &env.maria).await?;
    Ok(env)
}

async fn says(env: &Environment, line: &str, parts: &[&str]) -> Result<String> {
    let text = env.shown(line).await?;
    ensure!(parts.iter().all(|part| text.contains(part)), "{line}: {text}");
    Ok(text)
}

#[tokio::test(flavor = "multi_thread")]
async fn broad_grants_are_narrowed_and_an_event_of_root_is_stopped() -> Result<()> {
    let env = &start().await?;
    let in_source = [
        "USE lib",
        "CREATE USER adm IDENTIFIED BY 'y', app IDENTIFIED BY 'x', monitor",
        "GRANT SELECT, INSERT, TRIGGER, RELOAD ON *.* TO adm",
        "GRANT INSERT ON `li%`.* TO app",
        "GRANT DELETE ON `%`.* TO app",
        "GRANT PROCESS ON *.* TO monitor",
        "CREATE DEFINER = adm TRIGGER early BEFORE INSERT ON book FOR EACH ROW INSERT INTO audit (book_id) VALUES (0)",
        "CREATE EVENT tick ON SCHEDULE EVERY 1 SECOND DO INSERT INTO audit (book_id) VALUES (0)",
        "SET GLOBAL event_scheduler = ON",
    ];
    env.maria.execute_as_root(&in_source).await?;
    let in_target = ["CREATE VIEW moved.z_ids AS SELECT 7 AS id", "REVOKE READ_ONLY ADMIN ON *.* FROM dm"];
    env.target.execute_as_root(&in_target).await?;
    let warnings = [
        "lose privileges: `adm`@`%`, `app`@`%`",
        "`lib`.`tick`",
        "lacks READ_ONLY ADMIN",
        "source: VIEW `moved`.`z_ids`",
    ];
    says(env, "cutover lib --dry-run --reverse", &warnings).await?;
    env.run_script("lib-accounts.sql", &env.target).await?;
    env.cutover("lib --set-read-only --create-objects", &[]).await?;
    ensure!(env.maria.text("SELECT @@event_scheduler").await? == "OFF");
    ensure!(env.target.number("SELECT COUNT(*) FROM information_schema.events WHERE status = 'ENABLED'").await? == 2);
    let mut app = Conn::new(env.target.opts_as("app", "x")).await?;
    app.query_drop("INSERT INTO moved.book VALUES (2)").await?;
    ensure!(app.query_drop("DELETE FROM moved.book").await.is_err());
    let excess = "SELECT COUNT(*) FROM mysql.user WHERE user = 'monitor' OR (user = 'adm' AND select_priv = 'Y')";
    ensure!(env.target.number(excess).await? == 0);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn nothing_is_repaired_until_a_cutover_is_abandoned() -> Result<()> {
    let env = &start().await?;
    env.cutover("lib --set-read-only", &[]).await?;
    env.target.execute(&["INSERT INTO moved.book VALUES (2)"]).await?;
    ensure!(env.cutover("lib", &[60544]).await?.to_string().contains("do not repair"));
    says(env, "validation repair lib --all", &["60969"]).await?;
    // As if it had been requested before the cutover.
    env.target.execute(&["UPDATE dm_meta.dm_validation_difference SET state = 'repair-requested'"]).await?;
    env.maria.execute_as_root(&["SET GLOBAL read_only = OFF"]).await?;
    let warning = says(env, "resume-task lib", &["resumed", "was cut over"]).await?;
    wait::until("the refusal", SOON, || async {
        says(env, "validation show-error lib", &["was cut over"]).await.map(Some)
    })
    .await?;
    let books = "SELECT COUNT(*) FROM moved.book";
    ensure!(env.target.number(books).await? == 2);

    env.target.execute(&[&warning[warning.find("UPDATE").context("the statement")?..]]).await?;
    says(env, "validation repair lib --all", &["Repairs requested"]).await?;
    wait::until("the repair", SOON, || async { Ok((env.target.number(books).await? == 1).then_some(())) }).await?;
    env.cutover("lib --set-read-only", &[]).await.map(drop)
}

#[tokio::test(flavor = "multi_thread")]
async fn neither_an_old_scan_nor_resolve_error_hides_damage() -> Result<()> {
    let env = &start().await?;
    // While a cutover waits, rounds are not repeated. The trigger keeps it that way between the commands.
    let urgent =
        "CREATE TRIGGER dm_meta.urgent BEFORE UPDATE ON dm_meta.dm_validation FOR EACH ROW SET NEW.urgent_until = 1e12";
    env.target.execute(&[urgent]).await?;
    env.cutover("lib --dry-run", &[]).await?;
    env.target.execute(&["TRUNCATE moved.audit", "ALTER TABLE moved.book DROP PRIMARY KEY"]).await?;
    let findings = ["`moved`.`audit` (60971)", "oldest table scan", "`book` lacks unique keys of the source: PRIMARY"];
    says(env, "cutover lib --set-read-only", &findings).await?;
    env.cutover("lib", &[60544]).await?;
    says(env, "validation resolve-error lib --all", &["compared again"]).await?;
    says(env, "cutover lib --set-read-only", &["(60544)"]).await.map(drop)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_write_of_root_during_the_handover_undoes_the_cutover() -> Result<()> {
    let env = &start().await?;
    let line = "lib --set-read-only --create-objects --reverse";
    // A reader holds up CREATE TRIGGER in the target, or the later DROP TRIGGER in the source.
    for (id, server, database) in [(100, &env.target, "moved"), (101, &env.maria, "lib")] {
        let mut reader = server.session().await?;
        reader.query_drop("BEGIN").await?;
        reader.query_drop(format!("SELECT * FROM {database}.book")).await?;
        let late_write = async {
            let waiting = "SELECT COUNT(*) FROM information_schema.processlist WHERE state LIKE '%metadata lock'";
            wait::until("the trigger", SOON, || async { Ok((server.number(waiting).await? > 0).then_some(())) })
                .await?;
            env.maria.execute_as_root(&[&format!("INSERT INTO lib.audit VALUES ({id}, 0)")]).await?;
            anyhow::Ok(reader.query_drop("COMMIT").await?)
        };
        tokio::try_join!(env.cutover(line, &[60540]), late_write)?;
        ensure!(env.target.number("SELECT is_cut_over FROM dm_meta.dm_validation").await? == 0);
    }
    env.cutover(line, &[]).await?;
    ensure!(env.target.number("SELECT COUNT(*) FROM moved.audit").await? == 3);
    Ok(())
}
