//! The target's tables: they are created like the source's, created again when they are outdated,
//! and refused if rows would not stay as they are.

use anyhow::{Result, ensure};
use dm_store::fence::ensure_meta_tables;
use dm_tests::{ServerKind, subtask::LIMIT, wait};

use super::pair::Pair;

/// The source alters a table after its copy was planned and before any row was read. A new plan
/// replaces the old one.
async fn altered_before_the_first_chunk(kind: ServerKind) -> Result<()> {
    let pair = Pair::start(kind).await?;
    pair.on_source(&[
        "CREATE DATABASE early DEFAULT CHARSET utf8mb4 COLLATE utf8mb4_general_ci",
        "CREATE TABLE early.t (id INT PRIMARY KEY, gone INT)",
        "INSERT INTO early.t VALUES (1, 1), (2, 2)",
    ])
    .await?;

    let gate = dm_tests::gate::Gate::close_to_plans(&pair.target, "early").await?;
    let run = pair.run("early", 1, "threads: 1")?;
    wait::until("the plan to wait", LIMIT, || async {
        let sql = "SELECT COUNT(*) FROM information_schema.processlist WHERE state = 'User sleep'";
        Ok((pair.target.number(sql).await? > 0).then_some(()))
    })
    .await?;

    pair.on_source(&[
        "ALTER TABLE early.t DROP COLUMN gone, ADD COLUMN v VARCHAR(9) DEFAULT 'new'",
    ])
    .await?;
    gate.open().await?;
    pair.until_sync(&run).await?;

    pair.on_source(&["INSERT INTO early.t VALUES (3, 'later')"]).await?;
    pair.catch_up(&run).await?;
    pair.same("early", "t", "id, v").await?;

    run.drain().await
}

#[tokio::test(flavor = "multi_thread")]
async fn mariadb_table_altered_before_the_first_chunk() -> Result<()> {
    altered_before_the_first_chunk(ServerKind::MariaDb).await
}

#[tokio::test(flavor = "multi_thread")]
async fn mysql_table_altered_before_the_first_chunk() -> Result<()> {
    altered_before_the_first_chunk(ServerKind::MySql).await
}

/// An owner dies after it has created the target tables and before it has copied anything. The
/// source alters the table before the next owner starts.
#[tokio::test(flavor = "multi_thread")]
async fn an_outdated_empty_table_is_made_again() -> Result<()> {
    let pair = Pair::start(ServerKind::MariaDb).await?;
    pair.on_source(&[
        "CREATE DATABASE old DEFAULT CHARSET utf8mb4 COLLATE utf8mb4_general_ci",
        "CREATE TABLE old.t (id INT PRIMARY KEY, gone INT)",
        "INSERT INTO old.t VALUES (1, 1), (2, 2)",
    ])
    .await?;

    let gate = dm_tests::gate::Gate::close_to_checkpoints(&pair.target, "old").await?;
    let first = pair.run("old", 1, "threads: 1")?;
    wait::until("the target table", LIMIT, || async {
        let sql = "SELECT COUNT(*) FROM information_schema.tables WHERE table_schema = 'old'";
        Ok((pair.target.number(sql).await? > 0).then_some(()))
    })
    .await?;

    first.abort().await;
    pair.on_source(&["ALTER TABLE old.t DROP COLUMN gone, ADD COLUMN v INT DEFAULT 7"]).await?;
    gate.open().await?;

    let second = pair.run("old", 2, "threads: 1")?;
    pair.until_sync(&second).await?;
    pair.catch_up(&second).await?;
    pair.same("old", "t", "id, v").await?;

    second.drain().await
}

/// Tables whose storage engine has no transactions, found by the copy and later by replication.
async fn engines_that_cannot_roll_back_become_innodb(kind: ServerKind) -> Result<()> {
    let pair = Pair::start(kind).await?;
    let mut options =
        vec!["ENGINE=MyISAM", "ENGINE=MyISAM ROW_FORMAT=FIXED", "ENGINE=MEMORY", "ENGINE=CSV"];
    if kind == ServerKind::MariaDb {
        options
            .extend(["ENGINE=Aria", "ENGINE=Aria TRANSACTIONAL=1 PAGE_CHECKSUM=1 ROW_FORMAT=PAGE"]);
    }

    let make = |first: usize| {
        let tables = options.iter().zip(first..).flat_map(|(options, at)| {
            let table = format!("engines.t{at}");
            [
                format!("CREATE TABLE {table} (id INT NOT NULL, v INT NOT NULL) {options}"),
                format!("INSERT INTO {table} VALUES (1, {at}), (2, {at})"),
            ]
        });
        tables.collect::<Vec<String>>()
    };

    let run_on_source = async |statements: Vec<String>| {
        pair.on_source(&statements.iter().map(String::as_str).collect::<Vec<_>>()).await
    };

    pair.on_source(&["CREATE DATABASE engines DEFAULT CHARSET utf8mb4 COLLATE utf8mb4_general_ci"])
        .await?;
    run_on_source(make(0)).await?;

    let run = pair.run("engines", 1, "threads: 1")?;
    pair.until_sync(&run).await?;
    run_on_source(make(10)).await?;

    pair.on_source(&[
        "ALTER TABLE engines.t0 ENGINE=MEMORY",
        "INSERT INTO engines.t0 VALUES (3, 3)",
    ])
    .await?;
    pair.catch_up(&run).await?;

    for at in (0..options.len()).chain(10..10 + options.len()) {
        pair.same("engines", &format!("t{at}"), "id, v").await?;
    }

    let others = "SELECT COUNT(*) FROM information_schema.tables \
                  WHERE table_schema = 'engines' AND engine <> 'InnoDB'";
    ensure!(pair.target.number(others).await? == 0);

    run.drain().await
}

#[tokio::test(flavor = "multi_thread")]
async fn mariadb_engines_that_cannot_roll_back_become_innodb() -> Result<()> {
    engines_that_cannot_roll_back_become_innodb(ServerKind::MariaDb).await
}

#[tokio::test(flavor = "multi_thread")]
async fn mysql_engines_that_cannot_roll_back_become_innodb() -> Result<()> {
    engines_that_cannot_roll_back_become_innodb(ServerKind::MySql).await
}

/// In a key of several columns, MyISAM counts AUTO_INCREMENT separately for each value of the first
/// column. InnoDB cannot do this.
#[tokio::test(flavor = "multi_thread")]
async fn a_table_that_counts_in_the_second_column_of_a_key_is_copied_and_replicated() -> Result<()>
{
    let pair = Pair::start(ServerKind::MariaDb).await?;
    let table = |name: &str| {
        format!(
            "CREATE TABLE counted.{name} (a INT, n INT AUTO_INCREMENT, PRIMARY KEY (a, n)) \
             ENGINE=MyISAM"
        )
    };

    let rows =
        |name: &str| format!("INSERT INTO counted.{name} (a) VALUES (1), (1), (2), (1), (2)");
    pair.on_source(&["CREATE DATABASE counted", &table("t"), &rows("t")]).await?;

    let run = pair.run("counted", 1, "threads: 1")?;
    pair.until_sync(&run).await?;
    pair.on_source(&[&table("u"), &rows("u"), &rows("t")]).await?;
    pair.catch_up(&run).await?;

    for name in ["t", "u"] {
        pair.same("counted", name, "a, n").await?;
    }

    run.drain().await
}

/// A trigger in the target would run again for every row. The task stops before the first one, and
/// continues when the trigger was removed.
#[tokio::test(flavor = "multi_thread")]
async fn triggers_in_the_target_stop_the_task_by_name() -> Result<()> {
    let pair = Pair::start(ServerKind::MariaDb).await?;
    let tables = [
        "CREATE DATABASE shop DEFAULT CHARSET utf8mb4 COLLATE utf8mb4_general_ci",
        "CREATE TABLE shop.t (id INT PRIMARY KEY)",
        "CREATE TABLE shop.log (id INT)",
        "CREATE TRIGGER shop.noted AFTER INSERT ON shop.t FOR EACH ROW INSERT INTO shop.log \
         VALUES (NEW.id)",
    ];
    pair.on_source(&tables).await?;
    pair.on_source(&["INSERT INTO shop.t VALUES (1), (2)"]).await?;
    pair.target.execute(&tables).await?;

    let failure = pair.run("shop", 1, "threads: 1")?.failure().await?;
    ensure!(
        failure.report.code == 60055 && failure.report.message.contains("`shop`.`noted`"),
        "{failure:#?}"
    );
    ensure!(pair.target.number("SELECT COUNT(*) FROM shop.t").await? == 0);

    pair.target.execute(&["DROP TRIGGER shop.noted"]).await?;
    let run = pair.run("shop", 2, "threads: 1")?;
    pair.until_sync(&run).await?;

    pair.on_source(&["INSERT INTO shop.t VALUES (3)"]).await?;
    pair.catch_up(&run).await?;
    pair.same("shop", "log", "id").await?;
    run.drain().await?;

    // replication without a copy checks this, too
    pair.target.execute(&tables[3..]).await?;
    let failure = pair.run("shop", 3, "threads: 1")?.failure().await?;
    ensure!(failure.report.code == 60055, "{failure:#?}");

    Ok(())
}

/// The source is the target of another migration and contains its meta tables.
#[tokio::test(flavor = "multi_thread")]
async fn progress_of_another_migration_stays_where_it_is() -> Result<()> {
    let pair = Pair::start(ServerKind::MariaDb).await?;
    let mut root = pair.source.root().await?;
    ensure_meta_tables(&mut root, "progress").await?;
    root.disconnect().await?;

    let row =
        "INSERT INTO progress.dm_fence_session (task, source, applier) VALUES ('other', 'one', 0)";
    pair.on_source(&[
        "CREATE TABLE progress.t (id INT PRIMARY KEY)",
        "CREATE TABLE progress.other_syncer_checkpoint (id INT PRIMARY KEY)",
        "SET SESSION sql_mode = ''",
        row,
    ])
    .await?;

    let run = pair.run("progress", 1, "threads: 1")?;
    pair.until_sync(&run).await?;
    pair.on_source(&["SET SESSION sql_mode = ''", "DELETE FROM progress.dm_fence_session", row])
        .await?;
    pair.on_source(&["INSERT INTO progress.t VALUES (1)"]).await?;
    pair.catch_up(&run).await?;
    ensure!(Pair::tables(&pair.target, "progress").await? == ["t"]);

    pair.same("progress", "t", "id").await?;
    run.drain().await
}
