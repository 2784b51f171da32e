//! The reverse task: going back, no circle, and chains.

use anyhow::{Result, ensure};
use dm_tests::{ServerKind, config_text};
use mysql_async::prelude::Queryable;

use crate::fixture::{Environment, migrate_library, source_text};

#[tokio::test(flavor = "multi_thread")]
async fn objects_move_from_mysql_and_back_and_there_again() -> Result<()> {
    let env = &Environment::start(ServerKind::MariaDb.into(), 1).await?;
    migrate_library(env, "mysql", &env.mysql).await?;
    env.cutover("lib --reverse", &[60963]).await?;

    let there = ("lib", &env.target, "moved");
    for (n_books, (task, server, db)) in (2..).zip([there, ("lib-back", &env.mysql, "lib"), there]) {
        // The quiet time does not apply to a read-only source.
        env.cutover(&format!("{task} --set-read-only --create-objects --reverse --quiet-time 1h"), &[]).await?;
        ensure!(server.number("SELECT @@read_only").await? == 0);
        server.execute(&[&format!("CALL {db}.add_book({n_books})")]).await?;
        ensure!(server.number(&format!("SELECT {db}.twice(n) FROM {db}.a_count")).await? == 2 * n_books);
        ensure!(server.number(&format!("SELECT COUNT(*) FROM {db}.audit")).await? == n_books);
    }
    ensure!(env.file("lib-validation.html")?.contains("audit"));
    ensure!(env.file("lib-validation.html")? != env.file("lib-validation-2.html")?);
    let original = env.cluster.dmctl().json(&["start-task", "given.yaml"]).await?;
    ensure!(original.to_string().contains("60968"), "{original}");
    env.cutover("lib-back --dry-run", &[]).await?;
    let events = "SELECT COUNT(*) FROM information_schema.events WHERE status = 'ENABLED'";
    ensure!((env.mysql.number(events).await?, env.target.number(events).await?) == (0, 1));

    env.stop("lib-back").await?;
    env.run_script("lib-restore-source.sql", &env.mysql).await?;
    env.mysql.execute(&["CALL lib.add_book(5)"]).await?;
    ensure!(env.mysql.number("SELECT COUNT(*) FROM lib.audit").await? == 5 && env.mysql.number(events).await? == 1);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_chain_that_ends_in_mysql_loses_nothing() -> Result<()> {
    let env = &Environment::start(ServerKind::MariaDb.into(), 1).await?;
    migrate_library(env, "maria", &env.maria).await?;
    // Without a key, a change that is applied twice shows.
    env.maria.execute(&["CREATE TABLE lib.visit (n INT)", "INSERT INTO lib.visit VALUES (1)"]).await?;
    env.cutover("lib --dry-run", &[]).await?;
    env.with_file(&["operate-source", "create"], &source_text("middle", &env.target)).await?;
    let head = config_text::task_head("tail", "all", &config_text::database(env.mysql.port()));
    let rest = "mysql-instances: [{source-id: middle, block-allow-list: b}]\nblock-allow-list: {b: {do-dbs: [moved]}}";
    env.with_file(&["start-task"], &format!("{head}{rest}")).await?;
    env.cutover("lib --create-objects --reverse", &[]).await?;
    env.target.execute(&["CALL moved.add_book(2)", "INSERT INTO moved.visit VALUES (10)"]).await?;
    env.cutover("lib-back --create-objects --reverse", &[]).await?;
    env.maria.execute(&["CALL lib.add_book(3)", "INSERT INTO lib.visit VALUES (100)"]).await?;
    env.cutover("lib --dry-run", &[]).await?;
    env.cutover("tail --dry-run", &[]).await?;
    ensure!(env.mysql.number("SELECT COUNT(*) FROM moved.audit").await? == 3);
    for (server, db) in [(&env.maria, "lib"), (&env.target, "moved"), (&env.mysql, "moved")] {
        ensure!(server.number(&format!("SELECT SUM(n) FROM {db}.visit")).await? == 111);
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_trigger_of_mysql_keeps_its_meaning_or_stays() -> Result<()> {
    let env = &Environment::start(ServerKind::MariaDb.into(), 1).await?;
    migrate_library(env, "mysql", &env.mysql).await?;
    let head = "CREATE TRIGGER lib.g BEFORE INSERT ON lib.book FOR EACH ROW SET";
    let mut author = env.mysql.session().await?;
    author.query_drop("SET NAMES sjis").await?;
    author.query_drop([head.as_bytes(), b" @a = '\x81\x5f', @b = '; CREATE DATABASE owned; -- '"].concat()).await?;
    let report = env.cutover("lib --create-objects --accept-incomplete --reverse", &[60963]).await?;
    ensure!(report.to_string().contains("could not restore TRIGGER `lib`.`g`"), "{report}");
    ensure!(!env.file("lib-restore-source.sql")?.contains("owned"));

    let commented = format!("{head} NEW.id = 2 /*M!999999 + 100 */ /*M!999999 ; CREATE DATABASE owned; */ + 0");
    env.mysql.execute(&["DROP TRIGGER lib.g", &commented]).await?;
    env.cutover("lib --create-objects --reverse", &[]).await?;
    env.stop("lib-back").await?;
    env.run_script("lib-restore-source.sql", &env.mysql).await?;
    for (server, db) in [(&env.mysql, "lib"), (&env.target, "moved")] {
        server.execute(&[&format!("CALL {db}.add_book(9)"), "CREATE DATABASE owned"]).await?;
        ensure!(server.number(&format!("SELECT MAX(id) FROM {db}.book")).await? == 2);
    }
    Ok(())
}
