//! `--shard-column`: shards that all count from 1, with equal names on two servers.

use anyhow::{Result, ensure};
use dm_tests::{MariaDb, ServerKind, ServerOptions, Version, wait};
use nix::sys::signal::Signal;

use crate::migrate::fixture::{LIMIT, Shop};

const TABLES: &str = "CREATE TABLE users (id INT AUTO_INCREMENT PRIMARY KEY, \
                      name VARCHAR(9) UNIQUE, n INT);CREATE TABLE orders (id INT PRIMARY KEY, \
                      u INT, v INT, CONSTRAINT buyer FOREIGN KEY (u) REFERENCES users (id) \
                      ON DELETE CASCADE, CONSTRAINT seller FOREIGN KEY (v) REFERENCES users (id) \
                      ON DELETE SET NULL);CREATE TABLE log_1 (id INT PRIMARY KEY); \
                      CREATE TABLE log_2 LIKE log_1;INSERT INTO users \
                      VALUES (1, 'Ada', 1), (2, 'Grace', 2); INSERT INTO orders VALUES (1, 1, 2), \
                      (2, 2, 1);INSERT INTO log_1 VALUES (1); INSERT INTO log_2 VALUES (1)";

async fn colliding_shards_are_merged(target: impl Into<Version>) -> Result<()> {
    let shop = Shop::start_with(ServerKind::MariaDb, target, ServerOptions::default()).await?;
    let second = MariaDb::start().await?;
    let shards = [(&shop.source, "s_1"), (&second, "s_1"), (&second, "s_2")];
    let on = async |range: std::ops::Range<usize>, sql: &str| {
        for (server, database) in &shards[range] {
            let sql = format!("CREATE DATABASE IF NOT EXISTS {database}; USE {database}; {sql}");
            server.execute(&sql.split(';').collect::<Vec<_>>()).await?;
        }
        anyhow::Ok(())
    };

    let has = async |table: &str, columns: &str, expected: &str| {
        let sql = format!(
            "SELECT IFNULL(GROUP_CONCAT(CONCAT_WS(' ', shard, {columns}) ORDER BY shard, id), '') \
             FROM m.{table}"
        );
        let compare = || async {
            let rows = shop.target.text(&sql).await?;
            ensure!(rows == expected, "{rows}");
            Ok(Some(()))
        };

        let outcome = wait::until(expected, LIMIT, compare).await;
        ensure!(
            outcome.is_ok(),
            "{outcome:?}\n{}",
            shop.dmctl().json(&["query-status", "m"]).await?
        );

        anyhow::Ok(())
    };

    on(0..2, TABLES).await?;
    let line = format!("SRC {} DST --merge s_*.*=m.* --merge s_*.log_*=m.log", second.root_dsn());
    on(0..2, "CREATE TABLE tags (id INT AUTO_INCREMENT PRIMARY KEY) SELECT 1 AS id").await?;

    let refusal = shop.refuses(&line, "`id` of `m`.`log`")?;
    ensure!(
        refusal.contains("m.orders,m.tags,m.users") && refusal.contains("--shard-column shard"),
        "{refusal}"
    );

    let line = format!("{line} --shard-column shard");
    shop.target.execute(&["CREATE DATABASE m", "CREATE TABLE m.log (id INT PRIMARY KEY)"]).await?;
    shop.refuses(&line, "without the shard column")?;

    shop.target.execute(&["DROP DATABASE m"]).await?;
    let run = shop.migrate(&line)?.prints("In sync").await?.prints("no differences").await?;
    ensure!(
        run.output().contains("(v) is left out") && !run.output().contains("shards collide"),
        "{}",
        run.output()
    );

    // A new shard joins. Cascades and TRUNCATE reach only the rows of their own shard.
    on(2..3, TABLES).await?;
    on(0..1, "DELETE FROM users WHERE id = 1; TRUNCATE log_1; UPDATE log_2 SET id = 2").await?;
    has("orders", "id, v", "m-1:s_1 2,m-2:s_1 1 2,m-2:s_1 2 1,m-2:s_2 1 2,m-2:s_2 2 1").await?;
    has(
        "log",
        "id",
        "m-1:s_1.log_2 2,m-2:s_1.log_1 1,m-2:s_1.log_2 1,m-2:s_2.log_1 1,m-2:s_2.log_2 1",
    )
    .await?;

    on(
        0..1,
        "RENAME TABLE log_2 TO log_9, log_1 TO log_2, log_9 TO log_3; UPDATE log_3 SET id = 3",
    )
    .await?;
    has("log WHERE shard LIKE 'm-1%'", "id", "m-1:s_1.log_3 3").await?;

    for ddl in [
        "ALTER TABLE users ADD UNIQUE (n)",
        "ALTER TABLE users DROP name",
        "ALTER TABLE users ADD code INT UNIQUE",
        "ALTER TABLE orders DROP FOREIGN KEY seller",
        "CREATE TABLE notes (id INT PRIMARY KEY, u INT); INSERT INTO notes VALUES (1, 2)",
        "ALTER TABLE notes ADD CONSTRAINT author FOREIGN KEY (u) REFERENCES users (id)",
    ] {
        on(0..3, ddl).await?;
    }

    on(0..3, "DELETE FROM users WHERE id = 1; UPDATE users SET code = 7").await?;
    has("users", "id, code", "m-1:s_1 2 7,m-2:s_1 2 7,m-2:s_2 2 7").await?;
    has("notes", "id", "m-1:s_1 1,m-2:s_1 1,m-2:s_2 1").await?;
    shop.target.execute(&["UPDATE m.log SET id = 9 WHERE shard = 'm-2:s_2.log_1'"]).await?;
    shop.dmctl().ok(&["table", "copy", "m", "s_2.log_1"]).await?;
    has("log WHERE shard LIKE '%log_1'", "id", "m-2:s_1.log_1 1,m-2:s_2.log_1 1").await?;

    let words = [
        "cutover",
        "m",
        "--block=external",
        "--quiet-time=200ms",
        "--recompare",
        "--accept=61568-3507b4cee8",
        "--accept-items=settings,rollback",
    ];
    let ready = || async {
        let report = shop.dmctl().run(&[&words[..], &["--dry-run"]].concat()).await?;
        ensure!(report.code == Some(0), "{}", report.stdout);
        Ok(Some(report.stdout))
    };

    let checklist = wait::until("a ready checklist", LIMIT, ready).await?;
    ensure!(
        checklist.contains("`shard` must be in") && !checklist.contains("63281"),
        "{checklist}"
    );

    // A dropped shard's rows leave with it.
    on(2..3, "DROP TABLE log_2").await?;
    has("log WHERE shard LIKE '%s_2%'", "id", "m-2:s_2.log_1 1").await?;
    let checklist = wait::until("a ready checklist", LIMIT, ready).await?;
    ensure!(checklist.contains("left the merge: `s_2`.`log_2` in source m-2"), "{checklist}");

    shop.dmctl().ok(&words).await?;
    shop.target.execute(&["INSERT INTO m.users (n) VALUES (5)"]).await?;
    ensure!(shop.target.number("SELECT id FROM m.users WHERE shard = ''").await? > 2);

    run.stop(Signal::SIGTERM).await
}

#[tokio::test]
async fn colliding_shards_are_merged_in_mariadb() -> Result<()> {
    Box::pin(colliding_shards_are_merged(ServerKind::MariaDb)).await
}

#[tokio::test]
#[ignore = "needs TiDB"]
async fn colliding_shards_are_merged_in_tidb() -> Result<()> {
    Box::pin(colliding_shards_are_merged(Version::TIDB)).await
}
