//! Transactions that fit the target one by one still fit when a backlog puts them into one batch.

use anyhow::{Result, ensure};
use dm_tests::{
    Pair, Version,
    server::lossy_proxy::{Loss, LossyProxy},
    subtask::{LIMIT, Run},
    wait,
};
use mysql_async::prelude::Queryable;

/// Makes the deletion of a user take 0.2 s in the target. That of user 21 also waits while the
/// user-level lock `gate` is held. A task does not start while the target has a trigger.
const SLOW_TRIGGER: &str = "CREATE TRIGGER app.slow AFTER DELETE ON app.users FOR EACH ROW BEGIN \
                            DO SLEEP(0.2); \
                            WHILE OLD.id = 21 AND IS_USED_LOCK('gate') DO DO SLEEP(0.01); \
                            END WHILE; END";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_backlog_fits_the_binlog_cache_of_mariadb() -> Result<()> {
    a_backlog_fits(Version::MARIADB_10_11, "max_binlog_cache_size", 1 << 20, 200).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_backlog_fits_the_binlog_cache_of_mysql() -> Result<()> {
    a_backlog_fits(Version::MYSQL_8_4, "max_binlog_cache_size", 1 << 20, 200).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs TiDB"]
async fn a_backlog_fits_the_memory_quota_on_its_own_tidb() -> Result<()> {
    a_backlog_fits(Version::TIDB, "tidb_mem_quota_query", 32 << 20, 3_000).await
}

/// The cascades of `n_users` exceed the target's `variable`.
async fn a_backlog_fits(target: Version, variable: &str, limit: u64, n_users: u64) -> Result<()> {
    let pair = start(target, 2 * n_users).await?;
    pair.target.execute_as_root(&[&format!("SET GLOBAL {variable} = {limit}")]).await?;
    let run = pair.begin().await?;

    delete_in_a_backlog(&pair, &run, n_users).await?;
    pair.settle(&run).await?;

    // Reading all rows would exceed TiDB's quota too, so that waits until the end.
    let anonymous = "SELECT COUNT(*) FROM app.posts WHERE author IS NULL";
    assert_eq!(pair.number_on_target(anonymous).await?, 10 * n_users);
    assert_eq!(run.view().counts.n_rows_diverged, 0);

    // Later batches are neither refused again and again, nor reduced to single transactions.
    let metrics = run.cell.metrics();
    let n_splits = n_splits(&run, "too-large");
    let n_cascades = metrics.count("syncer_statements_total", &["cascade"]);
    ensure!((1..=6).contains(&n_splits), "{n_splits} splits");
    ensure!((2..n_users / 5).contains(&n_cascades), "{n_cascades} cascades");
    assert_eq!(metrics.count("syncer_batch_fallbacks_total", &["row-by-row"]), 0);

    let deletes = ["delete", "q_0", "app", "users"];
    assert_eq!(metrics.count("syncer_added_jobs_total", &deletes), n_users);
    assert_eq!(metrics.count("syncer_finished_jobs_total", &deletes), n_users);

    // The same work in one transaction cannot fit, and no row is to blame.
    pair.on_source(&["DELETE FROM app.users"]).await?;
    let report = run.failure().await?.report;
    ensure!(report.message.contains("a single transaction is too large"), "{report}");
    ensure!(report.message.contains(&format!("{n_users} rows of `app`.`users`")), "{report}");
    ensure!(report.workaround.contains(&format!("SET GLOBAL {variable}")), "{report}");
    assert_eq!(pair.number_on_target("SELECT COUNT(*) FROM app.users").await?, n_users);

    pair.target.execute_as_root(&[&format!("SET GLOBAL {variable} = {}", 1 << 30)]).await?;
    let run = pair.begin().await?;
    pair.settle_same(&run, &["app"]).await?;
    run.drain().await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_slow_batch_is_split_and_a_slow_transaction_is_retried() -> Result<()> {
    const N_TIMEOUTS: &str = "SELECT variable_value FROM information_schema.global_status \
                              WHERE variable_name = 'MAX_STATEMENT_TIME_EXCEEDED'";

    let pair = start(Version::MARIADB_10_11, 22).await?;
    let mut gate = pair.target.root().await?;
    gate.query_drop("DO GET_LOCK('gate', 0)").await?;
    pair.target.execute_as_root(&["SET GLOBAL max_statement_time = 3"]).await?;
    let run = pair.begin().await?;
    pair.target.execute_as_root(&[SLOW_TRIGGER]).await?;

    delete_in_a_backlog(&pair, &run, 20).await?;
    pair.settle_same(&run, &["app"]).await?;
    ensure!(n_splits(&run, "timeout") > 0);

    // The second attempt is row by row, and a refusal of that would stop the task.
    let n_before = pair.target.number(N_TIMEOUTS).await?;
    pair.on_source(&["DELETE FROM app.users WHERE id = 21"]).await?;
    until_target_has(&pair, N_TIMEOUTS, n_before + 2).await?;

    gate.disconnect().await?;
    pair.settle_same(&run, &["app"]).await?;

    // One that always needs more time passes after the workaround.
    let workaround = "SET GLOBAL max_statement_time = 60";
    run.drain().await?;
    pair.target.execute_as_root(&["DROP TRIGGER app.slow", workaround]).await?;

    let run = pair.begin().await?;
    pair.target.execute_as_root(&[&SLOW_TRIGGER.replace("0.2", "3.5")]).await?;
    pair.on_source(&["DELETE FROM app.users"]).await?;
    pair.settle_same(&run, &["app"]).await?;
    run.drain().await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_slow_batch_is_split_only_if_its_unanswered_commit_has_failed() -> Result<()> {
    const N_AT_GATE: &str =
        "SELECT COUNT(*) FROM information_schema.processlist WHERE info = 'DO SLEEP(0.01)'";

    for (loss, n_expected_splits) in [(Loss::Answer, 0), (Loss::Statement, 1)] {
        let mut pair = start(Version::MARIADB_10_11, 21).await?;
        let proxy = LossyProxy::start(pair.target.port()).await?;
        pair.target_port = Some(proxy.port());

        let mut gate = pair.target.root().await?;
        let run = pair.begin().await?;
        gate.query_drop(format!("DO GET_LOCK('gate', 0); {SLOW_TRIGGER}")).await?;
        delete_in_a_backlog(&pair, &run, 21).await?;

        until_target_has(&pair, N_AT_GATE, 1).await?;
        proxy.play("\u{3}COMMIT", [loss]);
        gate.disconnect().await?;

        // A DELETE that ran twice would count as a diverged row.
        pair.settle_same(&run, &["app"]).await?;
        assert_eq!(proxy.n_left(), 0);
        assert_eq!(n_splits(&run, "timeout"), n_expected_splits, "{loss:?}");
        assert_eq!(run.view().counts.n_rows_diverged, 0);
        run.drain().await?;
    }

    Ok(())
}

/// Both servers have users with ten posts of 2 KB each.
async fn start(target: Version, n_users: u64) -> Result<Pair> {
    let mut pair = Pair::start(Version::MARIADB_10_11, target, true).await?;
    pair.set_validator("mode: none");
    pair.syncer = "worker-count: 1".to_owned();

    let users: Vec<String> = (1..=n_users).map(|id| format!("({id})")).collect();
    let mut statements = vec![
        "CREATE DATABASE app CHARSET utf8mb4 COLLATE utf8mb4_general_ci".to_owned(),
        "CREATE TABLE app.users (id INT PRIMARY KEY)".to_owned(),
        "CREATE TABLE app.posts (id INT PRIMARY KEY, author INT, body TEXT, KEY (author), \
         FOREIGN KEY (author) REFERENCES app.users (id) ON DELETE SET NULL)"
            .to_owned(),
        format!("INSERT INTO app.users VALUES {}", users.join(",")),
    ];
    statements.extend((0..10).map(|post| {
        format!(
            "INSERT INTO app.posts SELECT id * 10 + {post}, id, REPEAT('x', 2000) FROM app.users"
        )
    }));

    let statements: Vec<&str> = statements.iter().map(String::as_str).collect();
    tokio::try_join!(pair.on_source(&statements), pair.on_target(&statements))?;

    Ok(pair)
}

/// Deletes the first `n_users` with autocommit. A lock in the target blocks the first transaction
/// until the worker has read all others.
async fn delete_in_a_backlog(pair: &Pair, run: &Run, n_users: u64) -> Result<()> {
    let mut locker = pair.target.root().await?;
    locker.query_drop("BEGIN; SELECT id FROM app.users WHERE id = 1 FOR UPDATE").await?;

    let mut source = pair.source.root().await?;
    for id in 1..=n_users {
        source.query_drop(format!("DELETE FROM app.users WHERE id = {id}")).await?;
        if id == 1 || id == n_users {
            run.until("the backlog", |sync| sync.n_transactions_in_flight == id).await?;
        }
    }

    Ok(locker.query_drop("ROLLBACK").await?)
}

async fn until_target_has(pair: &Pair, sql: &str, at_least: u64) -> Result<()> {
    wait::until(sql, LIMIT, || async {
        Ok((pair.target.number(sql).await? >= at_least).then_some(()))
    })
    .await
}

fn n_splits(run: &Run, cause: &str) -> u64 {
    run.cell.metrics().count("syncer_batch_splits_total", &[cause])
}
