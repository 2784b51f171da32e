//! DDL jobs that wait, fail, or lose their client or their server.

use anyhow::{Result, ensure};
use dm_model::TableName;
use dm_subtask::assignment::TableAction;
use dm_tests::Version;
use mysql_async::prelude::Queryable;

use super::setup::{blocker, job, n_finished, nonzero, pair, same_table_def, shows, stops_with};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs TiDB"]
async fn a_waiting_job_says_why_and_stops_only_its_table() -> Result<()> {
    let pair = pair(Version::TIDB).await?;
    let run = pair.begin().await?;
    let blocker = blocker(&pair.target).await?;

    let mut user = pair.target.root().await?;
    let foreign =
        tokio::spawn(
            async move { user.query_drop("ALTER TABLE app.t ADD INDEX theirs (v)").await },
        );
    let theirs = job(&pair.target, "INDEX theirs").await?;

    pair.on_source(&[
        "ALTER TABLE app.t ADD COLUMN ours INT, ADD COLUMN more INT AFTER ours",
        "INSERT INTO app.t VALUES (3, 3, 3, 3)",
        "ALTER TABLE app.other ADD COLUMN w INT",
        "INSERT INTO app.other VALUES (1, 1, 1)",
    ])
    .await?;

    let ours = job(&pair.target, "COLUMN ours").await?;
    let kill = format!("KILL {}", blocker.id());
    shows(&run, &format!("job {ours} is queued behind job {theirs}")).await?;
    shows(&run, &kill).await?;
    nonzero(&pair.target, "SELECT COUNT(w) FROM app.other").await?;

    // From here on a catch-up stream follows the same job.
    for action in [TableAction::Suspend, TableAction::Resume] {
        run.command(TableName::new("app", "t"), action).await?;
    }

    pair.on_target(&[&format!("ADMIN PAUSE DDL JOBS {ours}")]).await?;
    let resume = format!("ADMIN RESUME DDL JOBS {ours}");
    shows(&run, &format!("paused by a user: `{resume}`")).await?;
    pair.on_target(&[&kill]).await?;
    foreign.await??;

    nonzero(
        &pair.target,
        "SELECT COUNT(*) FROM information_schema.ddl_jobs WHERE state = 'paused'",
    )
    .await?;
    pair.on_target(&[&resume]).await?;
    pair.settle_same(&run, &["app"]).await?;
    assert_eq!(n_finished(&pair.target, "COLUMN ours").await?, 1);

    run.drain().await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs TiDB"]
async fn an_adopted_job_that_is_cancelled_or_fails_stops_the_task() -> Result<()> {
    let pair = pair(Version::TIDB).await?;
    pair.on_target(&["INSERT INTO app.t VALUES (8, 424242), (9, 424242)"]).await?;
    pair.begin().await?.drain().await?;
    pair.on_source(&["ALTER TABLE app.t ADD UNIQUE by_v (v)"]).await?;

    for number in [8214, 1062] {
        let mut blocker = blocker(&pair.target).await?;
        let run = pair.begin().await?;
        let cancel = format!("ADMIN CANCEL DDL JOBS {}", job(&pair.target, "UNIQUE by_v").await?);
        run.abort().await;

        let run = pair.begin().await?;
        shows(&run, &cancel).await?;
        if number == 8214 {
            pair.on_target(&[&cancel]).await?;
        }

        blocker.query_drop("COMMIT").await?;
        let report = stops_with(run, number).await?;
        ensure!(!format!("{report:?}").contains("424242"), "{report:?}");
    }

    pair.on_target(&["DELETE FROM app.t WHERE id > 2"]).await?;
    let run = pair.begin().await?;
    pair.settle_same(&run, &["app"]).await?;
    assert_eq!(n_finished(&pair.target, "UNIQUE by_v").await?, 3);

    run.drain().await
}

/// The first owner dies while TiDB executes the whole. The second one adopts it, and sends the
/// corrections.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs TiDB"]
async fn an_alter_that_tidb_reads_otherwise_goes_whole_and_is_corrected() -> Result<()> {
    let pair = pair(Version::TIDB).await?;
    let run = pair.begin().await?;
    pair.on_source(&["ALTER TABLE app.t ADD p INT, ADD q INT, ADD s CHAR(3), ADD KEY (v)"]).await?;
    pair.settle(&run).await?;
    run.drain().await?;

    let refers = |name, column| {
        format!("ADD CONSTRAINT {name} FOREIGN KEY ({column}) REFERENCES app.other (id)")
    };
    let conversion = "CONVERT TO CHARACTER SET utf8mb4 COLLATE utf8mb4_bin";
    for (number, clauses) in [
        "DROP KEY v, ADD UNIQUE (v)".to_owned(),
        format!("{}, ADD KEY k (p, id)", refers("f", "p")),
        format!("{}, {}", refers("g", "q"), refers("h", "q")),
        format!("COLLATE utf8mb4_general_ci, {conversion}"),
    ]
    .iter()
    .enumerate()
    {
        let mut blocker = blocker(&pair.target).await?;
        let run = pair.begin().await?;
        pair.on_source(&[&format!("ALTER TABLE app.t ADD w{number} CHAR(1), {clauses}")]).await?;
        job(&pair.target, "ALTER TABLE").await?;
        run.abort().await;

        let run = pair.begin().await?;
        shows(&run, "ALTER TABLE").await?;
        blocker.query_drop("COMMIT").await?;
        pair.settle_same(&run, &["app"]).await?;
        run.drain().await?;
        assert_eq!(n_finished(&pair.target, &format!("ADD w{number} %, ")).await?, 1, "{clauses}");
        same_table_def(&pair, clauses).await?;
    }

    Ok(())
}

/// Only the target has the child, so nothing in the source tells whether TiDB will refuse the
/// whole.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs TiDB"]
async fn a_replaced_key_goes_whole_or_in_steps_and_a_new_owner_knows_which() -> Result<()> {
    let pair = pair(Version::TIDB).await?;
    let run = pair.begin().await?;
    pair.on_source(&["ALTER TABLE app.t ADD UNIQUE k0 (v)"]).await?;
    pair.settle(&run).await?;
    run.drain().await?;

    for (old, new, first_job, n_jobs) in
        [("k0", "k1", "UNIQUE k1", 1), ("k1", "k2", "RENAME INDEX `k1`", 3)]
    {
        let n_before = n_finished(&pair.target, "ALTER TABLE").await?;
        let mut blocker = blocker(&pair.target).await?;
        let run = pair.begin().await?;
        pair.on_source(&[&format!("ALTER TABLE app.t DROP KEY {old}, ADD UNIQUE {new} (v)")])
            .await?;
        job(&pair.target, first_job).await?;
        run.abort().await;

        if n_jobs == 3 {
            // TiDB would not refuse the whole for this reason any more.
            pair.on_target(&["DROP TABLE other.child"]).await?;
        }

        let run = pair.begin().await?;
        shows(&run, first_job).await?;
        blocker.query_drop("COMMIT").await?;
        pair.settle_same(&run, &["app"]).await?;
        run.drain().await?;
        assert_eq!(n_finished(&pair.target, "ALTER TABLE").await? - n_before, n_jobs);

        let child = "CREATE TABLE other.child (v INT, FOREIGN KEY (v) REFERENCES app.t (v))";
        pair.on_target(&["CREATE DATABASE IF NOT EXISTS other", child]).await?;
    }

    Ok(())
}
