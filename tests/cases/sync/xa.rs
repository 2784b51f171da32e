//! XA transactions with two phases. The rows arrive when the transaction is committed, at that place in the binlog, and
//! not before.

use anyhow::{Result, ensure};
use dm_tests::wait;
use mysql_async::prelude::Queryable;

use crate::{fixture::Bench, on_pairs};

const LIMIT: std::time::Duration = std::time::Duration::from_secs(60);
const ROWS: &str = "SELECT COUNT(*) FROM app.t";
const STORED: &str = "SELECT COUNT(*) FROM dm_meta.dm_prepared_transaction";

/// Prepares a transaction. Then its session ends, and another one decides about it.
async fn prepare(bench: &Bench, name: &str, statements: &[&str]) -> Result<()> {
    let mut all = vec![format!("XA START '{name}'")];
    all.extend(statements.iter().map(|sql| (*sql).to_owned()));
    all.extend([format!("XA END '{name}'"), format!("XA PREPARE '{name}'")]);
    bench.on_source(&all.iter().map(String::as_str).collect::<Vec<_>>()).await
}

/// The server lets go of a prepared transaction some time after its session has ended; until then nobody else can decide it.
async fn decide(bench: &Bench, sql: &str) -> Result<()> {
    wait::until(sql, LIMIT, || async { bench.on_source(&[sql]).await.map(Some) }).await
}

async fn prepared_rows_come_when_they_are_committed(bench: Bench) -> Result<()> {
    let run = bench.begin().await?;
    bench
        .on_source(&["CREATE DATABASE app", "CREATE TABLE app.t (id INT PRIMARY KEY, v VARCHAR(50), b LONGBLOB)"])
        .await?;
    bench.on_source(&["INSERT INTO app.t VALUES (1, 'a', NULL), (2, 'b', NULL)"]).await?;
    let change = [
        "UPDATE app.t SET v = 'changed' WHERE id = 1",
        "INSERT INTO app.t VALUES (10, 'ten', REPEAT(x'00ff27', 500000))",
    ];
    prepare(&bench, "first", &change).await?;
    prepare(&bench, "given up", &["DELETE FROM app.t WHERE id = 2", "INSERT INTO app.t VALUES (20, 'twenty', '')"])
        .await?;
    bench.on_source(&["INSERT INTO app.t VALUES (3, 'c', NULL)"]).await?;
    bench.settle(&run).await?;
    ensure!(bench.number_on_target(ROWS).await? == 3, "rows before their COMMIT");
    ensure!(bench.number_on_target(STORED).await? > 2, "nothing is stored");
    run.until("two undecided transactions", |view| {
        view.prepared == ["X'6669727374',X'',1", "X'676976656e207570',X'',1"]
    })
    .await?;
    // another owner, which reads the binlog from a place after PREPARE
    run.drain().await?;
    let run = bench.begin().await?;
    bench.on_source(&["INSERT INTO app.t VALUES (4, 'd', NULL)"]).await?;
    decide(&bench, "XA COMMIT 'first'").await?;
    decide(&bench, "XA ROLLBACK 'given up'").await?;
    bench.settle_same(&run, &["app"]).await?;
    ensure!(bench.number_on_target(STORED).await? == 0, "events stay behind");
    // like applications with a transaction manager; one name is used several times
    for id in 100..130 {
        prepare(&bench, "first", &[&format!("INSERT INTO app.t VALUES ({id}, 'x', NULL)")]).await?;
        decide(&bench, "XA COMMIT 'first'").await?;
    }
    bench
        .on_source(&[
            "XA START 'one phase'",
            "UPDATE app.t SET v = 'y' WHERE id > 100",
            "XA END 'one phase'",
            "XA COMMIT 'one phase' ONE PHASE",
        ])
        .await?;
    bench.settle_same(&run, &["app"]).await?;
    run.drain().await
}

on_pairs!(prepared_rows_come_when_they_are_committed:
    mariadb_to_mariadb = (MariaDb, MariaDb, true),
    mysql_to_mysql = (MySql, MySql, true),
    mysql_to_mariadb_by_position = (MySql, MariaDb, false),
);

/// The task begins after PREPARE, so it does not have the transaction's rows. It must report this and not ignore it.
async fn a_task_that_begins_between_prepare_and_commit_says_so(bench: Bench) -> Result<()> {
    bench.on_source(&["CREATE DATABASE app", "CREATE TABLE app.t (id INT PRIMARY KEY)"]).await?;
    bench.on_target(&["CREATE DATABASE app", "CREATE TABLE app.t (id INT PRIMARY KEY)"]).await?;
    prepare(&bench, "before", &["INSERT INTO app.t VALUES (1)"]).await?;
    let run = bench.begin().await?;
    decide(&bench, "XA COMMIT 'before'").await?;
    let report = run.failure().await?.report;
    ensure!(report.code == 60025 && report.message.contains("X'6265666f7265'"), "{report}");
    Ok(())
}

on_pairs!(a_task_that_begins_between_prepare_and_commit_says_so:
    mariadb_to_mariadb = (MariaDb, MariaDb, true),
    mysql_to_mysql = (MySql, MySql, true),
);

/// The copy waits until the transaction is decided. No view shows its rows, and the binlog contains them before the
/// view's position.
async fn a_copy_begins_when_nothing_is_prepared(mut bench: Bench) -> Result<()> {
    bench.mode = "all";
    bench
        .on_source(&["CREATE DATABASE app", "CREATE TABLE app.t (id INT PRIMARY KEY)", "INSERT INTO app.t VALUES (1)"])
        .await?;
    prepare(&bench, "before", &["INSERT INTO app.t VALUES (2)"]).await?;
    let run = bench.spawn().await?;
    wait::until("the copy to ask for prepared transactions", LIMIT, || async {
        let mut root = bench.source.root().await?;
        let asked: Option<(String, u64)> = root.query_first("SHOW GLOBAL STATUS LIKE 'Com_xa_recover'").await?;
        root.disconnect().await?;
        Ok(asked.is_some_and(|(_, n)| n > 2).then_some(()))
    })
    .await?;
    decide(&bench, "XA COMMIT 'before'").await?;
    bench.settle_same(&run, &["app"]).await?;
    run.drain().await
}

on_pairs!(a_copy_begins_when_nothing_is_prepared:
    mariadb_to_mariadb = (MariaDb, MariaDb, true),
    mysql_to_mysql = (MySql, MySql, true),
);
