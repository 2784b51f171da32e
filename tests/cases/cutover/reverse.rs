//! Rollbacks by the reverse task and by discarding; adding that task later; chains.
//! `migrate/grants.rs` checks which tables and databases it covers.

use anyhow::{Context, Result, ensure};
use dm_tests::{Server, ServerKind, config_text, contents, server::printed_grants, wait};
use mysql_async::{Row, prelude::Queryable};

use crate::cutover::fixture::{
    Environment, SOON, application_writes, migrate_application, migrate_library, source_text,
};

const ENABLED_EVENTS: &str =
    "SELECT COUNT(*) FROM information_schema.events WHERE status = 'ENABLED'";
/// The library has no account of an application, and the defaults of MySQL and MariaDB differ.
const ACROSS_FLAVORS: &str = "--block external --accept-items=substitutes,settings";

/// Returns the output of a command that must fail with `text`.
async fn refuses(env: &Environment, line: &str, text: &str) -> Result<String> {
    let output = env.cluster.dmctl().run(&line.split(' ').collect::<Vec<_>>()).await?;
    let all = output.stdout + &output.stderr;
    ensure!(output.code == Some(1) && all.contains(text), "{line}: {all}");
    Ok(all)
}

async fn succeeds(env: &Environment, line: &str) -> Result<()> {
    let report = env.json(line).await?;
    ensure!(report["result"] == true, "{line}: {report}");
    Ok(())
}

async fn migrate_from_mysql() -> Result<Environment> {
    let env = Environment::start(ServerKind::MariaDb.into(), 1).await?;
    env.target.execute_as_root(&["SET GLOBAL event_scheduler = ON"]).await?;
    migrate_library(&env, "mysql", env.mysql().await?).await?;
    Ok(env)
}

async fn converges(env: &Environment, source: &Server) -> Result<()> {
    let compare =
        || async { contents::same((source, "lib"), (&env.target, "moved")).await.map(Some) };
    wait::until("equal tables", SOON, compare).await
}

#[tokio::test(flavor = "multi_thread")]
async fn objects_move_there_and_back_until_the_target_dies() -> Result<()> {
    let mut env = migrate_from_mysql().await?;
    let there = ("cutover", &env.target, "moved");
    for (n_books, (verb, server, db)) in
        (2..).zip([there, ("rollback", env.mysql().await?, "lib"), there])
    {
        env.move_application(&format!("{verb} lib {ACROSS_FLAVORS}"), &[]).await?;
        server.execute(&[&format!("CALL {db}.add_book({n_books})")]).await?;
        ensure!(
            server.number(&format!("SELECT {db}.twice(n) FROM {db}.a_count")).await? == 2 * n_books
        );
        ensure!(server.number(&format!("SELECT COUNT(*) FROM {db}.audit")).await? == n_books);
        ensure!(server.number(ENABLED_EVENTS).await? == 1);
    }

    ensure!(env.file("lib-validation.html")?.contains("audit"));
    ensure!(env.file("lib-validation.html")? != env.file("lib-validation-2.html")?);
    ensure!(
        env.cluster
            .dmctl()
            .json(&["start-task", "given.yaml"])
            .await?
            .to_string()
            .contains("61600")
    );
    refuses(&env, "cutover lib-back", "dmctl rollback lib").await?;
    refuses(&env, "rollback lib --method discard", "To lose nothing").await?;
    converges(&env, env.mysql().await?).await?;
    ensure!(env.mysql().await?.number(ENABLED_EVENTS).await? == 0);

    env.target.kill();
    let status = env.json("cutover status lib").await?["cutover"].take();
    ensure!(status["summary"].to_string().contains("dmctl rollback lib"), "{status}");
    ensure!(!status["nextSteps"].to_string().contains("the application to"), "{status}");
    refuses(&env, "rollback lib --method reverse", "61582").await?;

    let loss = refuses(&env, "rollback lib --yes", "The target does not answer").await?;
    ensure!(
        loss.contains("lib-back has applied the target's binlog up to") && loss.contains("--yes"),
        "{loss}"
    );

    succeeds(&env, "rollback lib --method discard --yes").await?;
    env.mysql().await?.execute(&["CALL lib.add_book(5)"]).await?;
    ensure!(env.mysql().await?.number("SELECT COUNT(*) FROM lib.audit").await? == 5);
    ensure!(env.mysql().await?.number(ENABLED_EVENTS).await? == 1);

    let status = env.cluster.dmctl().json(&["query-status", "lib-back"]).await?;
    ensure!(status["result"] == false, "the reverse task still exists: {status}");

    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cutover_is_abandoned_and_a_later_reverse_task_loses_nothing() -> Result<()> {
    let mut owned = Environment::start(ServerKind::MariaDb.into(), 1).await?;
    let env = &owned;
    migrate_application(env).await?;

    // Without a key, a change that is applied twice shows.
    env.maria
        .execute(&["CREATE TABLE lib.visit (n INT)", "INSERT INTO lib.visit VALUES (1)"])
        .await?;
    Box::pin(is_abandoned_after_a_purge(env)).await?;

    // The target has a task of its own.
    printed_grants::for_source(&env.target, &["moved"]).await?;
    env.with_file(&["operate-source", "create"], &source_text("middle", &env.target)).await?;
    let head =
        config_text::task_head("tail", "all", &config_text::database(env.mysql().await?.port()));
    let rest = "mysql-instances: [{source-id: middle, block-allow-list: b}]\n\
                block-allow-list: {b: {do-dbs: [moved]}}";
    env.with_file(&["start-task"], &format!("{head}{rest}")).await?;

    env.cutover("lib --no-reverse", &[]).await?;

    let changes = [
        "INSERT INTO moved.visit VALUES (10)",
        "ALTER TABLE moved.visit ADD note INT",
        "FLUSH BINARY LOGS",
    ];
    env.target.execute_as_root(&changes).await?;
    ensure!(application_writes(&env.target, "moved").await?);

    succeeds(env, "cutover reverse lib").await?;
    converges(env, &env.maria).await?;
    ensure!(!application_writes(&env.maria, "lib").await?);
    refuses(env, "cutover reverse lib", "reverse task has been started").await?;

    env.move_application("rollback lib", &[]).await?;
    ensure!(
        application_writes(&env.maria, "lib").await?
            && !application_writes(&env.target, "moved").await?
    );

    env.maria.execute_as_root(&["INSERT INTO lib.visit (n) VALUES (100)"]).await?;
    converges(env, &env.maria).await?;

    let compare = || async {
        contents::same((&env.target, "moved"), (env.mysql().await?, "moved")).await.map(Some)
    };
    wait::until("the end of the chain", SOON, compare).await?;

    let totals = "SELECT CONCAT(SUM(n), ' ', (SELECT COUNT(*) FROM moved.audit)) FROM moved.visit";
    ensure!(env.mysql().await?.text(totals).await? == "111 4");
    Box::pin(falls_back_before_the_task_is_stopped(&mut owned)).await
}

/// The target dies just after the commit point, while the cutover waits to enable its event.
async fn falls_back_before_the_task_is_stopped(env: &mut Environment) -> Result<()> {
    let mut holder = env.target.root().await?;
    holder.query_drop("LOCK TABLES mysql.event READ").await?;

    let dmctl = env.cluster.dmctl();
    let fall_back = async {
        wait::until("the wait for the event", SOON, || async {
            let status = &env.json("cutover status lib").await?["cutover"];
            ensure!(
                status["stage"] == "Committed"
                    && status["waitingFor"].to_string().contains("nightly"),
                "{status}"
            );
            Ok(Some(()))
        })
        .await?;

        env.target.kill();
        succeeds(env, "rollback lib --method discard --yes").await
    };

    let (cutover, ()) = tokio::try_join!(dmctl.run(&["cutover", "lib"]), fall_back)?;
    ensure!(cutover.code == Some(1) && application_writes(&env.maria, "lib").await?, "{cutover:?}");
    ensure!(
        dmctl.json(&["query-status", "lib"]).await?["result"] == false,
        "the task can be resumed"
    );

    Ok(())
}

/// Adds one book, and leaves the task replicating.
async fn is_abandoned_after_a_purge(env: &Environment) -> Result<()> {
    env.cutover("lib --no-reverse", &[]).await?;
    env.target.execute_as_root(&["INSERT INTO moved.book VALUES (2)", "FLUSH BINARY LOGS"]).await?;

    let end: Option<Row> = env.target.root().await?.query_first("SHOW MASTER STATUS").await?;
    env.target
        .purge_binlogs_to(&end.and_then(|row| row.get::<String, _>(0)).context("a binlog")?)
        .await?;
    refuses(env, "cutover reverse lib", "61581").await?;

    env.target.freeze()?;
    let refusal = refuses(env, "rollback lib", "No task will replicate").await;
    env.target.thaw()?;
    refusal?;
    refuses(
        env,
        "rollback lib --method discard",
        "every write to the target since the cutover is lost",
    )
    .await?;
    ensure!(!application_writes(&env.maria, "lib").await?);

    succeeds(env, "rollback lib --method discard --yes").await?;
    ensure!(env.json("cutover lib --dry-run --recompare").await?.to_string().contains("60544"));

    env.cluster.dmctl().ok(&["validation", "repair", "lib", "--all"]).await?;
    converges(env, &env.maria).await?;
    ensure!(application_writes(&env.maria, "lib").await?);

    converges(env, &env.maria).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_trigger_of_mysql_keeps_its_meaning_or_stays() -> Result<()> {
    let env = &migrate_from_mysql().await?;
    let head = "CREATE TRIGGER lib.g BEFORE INSERT ON lib.book FOR EACH ROW SET";
    let mut author = env.mysql().await?.session().await?;
    author.query_drop("SET NAMES sjis").await?;
    author
        .query_drop(
            [head.as_bytes(), b" @a = '\x81\x5f', @b = '; CREATE DATABASE owned; -- '"].concat(),
        )
        .await?;
    let report = refuses(env, &format!("cutover lib {ACROSS_FLAVORS},objects"), "61576").await?;
    ensure!(report.contains("could not restore TRIGGER `lib`.`g`"), "{report}");
    ensure!(!env.file("lib-restore-source.sql")?.contains("owned"));

    let commented =
        format!("{head} NEW.id = 2 /*M!999999 + 100 */ /*M!999999 ; CREATE DATABASE owned; */ + 0");
    env.mysql().await?.execute(&["DROP TRIGGER lib.g", &commented]).await?;
    env.cutover(&format!("lib {ACROSS_FLAVORS}"), &[]).await?;
    env.stop("lib-back").await?;
    env.run_script("lib-restore-source.sql", env.mysql().await?).await?;
    for (server, db) in [(env.mysql().await?, "lib"), (&env.target, "moved")] {
        server.execute(&[&format!("CALL {db}.add_book(9)"), "CREATE DATABASE owned"]).await?;
        ensure!(server.number(&format!("SELECT MAX(id) FROM {db}.book")).await? == 2);
    }
    Ok(())
}
