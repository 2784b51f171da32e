//! Equal servers under writes: what a statement leaves open, and rows that change, are no findings.

use anyhow::{Result, ensure};
use mysql_async::prelude::Queryable;

use crate::statements::fixture::{Shop, expect};

const HARMLESS: [&str; 18] = [
    "SELECT NOW(6), id FROM users",
    "SELECT id FROM orders WHERE RAND() < 0.5",
    "SELECT id FROM orders ORDER BY RAND() LIMIT 3",
    "SELECT id, UUID(), CONNECTION_ID(), DATABASE() FROM users",
    "SELECT * FROM heap",
    "SELECT id FROM heap LIMIT 1",
    "SELECT id, name FROM heap ORDER BY name LIMIT 2",
    "SELECT id FROM (SELECT id FROM heap LIMIT 1) first",
    "SELECT SUM(amount) FROM heap",
    "SELECT name FROM heap GROUP BY name HAVING SUM(amount) > 0",
    "SELECT DISTINCT name FROM heap",
    "SELECT GROUP_CONCAT(id) FROM heap",
    "SELECT id, COUNT(*) FROM heap GROUP BY name",
    "SELECT MATCH (body) AGAINST ('apple') FROM posts",
    "SELECT id FROM posts WHERE MATCH (body) AGAINST ('apple') > 0.15",
    "SELECT n_visits FROM users WHERE id = 1",
    "SELECT id FROM users WHERE n_visits % 2 = 0",
    "SELECT COUNT(*) FROM orders WHERE id > 900",
];

pub(crate) async fn only_the_real_difference_is_found(shop: &Shop) -> Result<()> {
    // The same rows in the opposite physical order. Their sum is 1 in the source, and 0 in the
    // target.
    let rows = "INSERT INTO shop.heap VALUES (1, 'a', 1e20), (2, 'A', -1e20), (3, 'ä', 1)";
    shop.replicate(&["CREATE TABLE shop.heap (id INT, name VARCHAR(9), amount DOUBLE)", rows])
        .await?;

    let reversed = "INSERT INTO moved.heap VALUES (3, 'ä', 1), (2, 'A', -1e20), (1, 'a', 1e20)";
    let binary = "ALTER TABLE moved.users MODIFY login VARCHAR(20) COLLATE utf8mb4_bin";
    shop.pair.on_target(&["TRUNCATE moved.heap", reversed, binary]).await?;

    // Relevance depends on the estimated number of rows.
    let posts = "CREATE TABLE shop.posts (id INT PRIMARY KEY, body TEXT, \
                 FULLTEXT (body)) STATS_AUTO_RECALC = 0";
    shop.replicate(&[posts, "INSERT INTO shop.posts VALUES (1, 'apple'), (2, 'pear')"]).await?;

    let estimate = "UPDATE mysql.innodb_table_stats SET n_rows = 50 WHERE table_name = 'posts'";
    shop.pair.target.execute_as_root(&[estimate, "FLUSH TABLE moved.posts"]).await?;

    let statements =
        [&HARMLESS[..], &["SELECT n_visits FROM users WHERE login = 'ALICE'"]].concat();
    let mut report = tokio::select! {
        // The pauses keep this one writing while the others wait for replication.
        Err(error) =
            write(shop, "UPDATE shop.users SET n_visits = n_visits + 1; DO SLEEP(0.004)") => {
            return Err(error);
        }
        Err(error) = write(shop, "UPDATE shop.users SET n_visits = n_visits + 1") => {
            return Err(error);
        }
        Err(error) = write(
            shop,
            "INSERT INTO shop.orders (id) VALUES (999); DELETE FROM shop.orders WHERE id = 999",
        ) => return Err(error),
        report = shop.check(&statements) => report?,
    };

    // Three statements read changing rows, and two may choose between 'a' and 'ä'.
    ensure!(report.checked.n_kinds >= 14, "{report:#?}");
    report.gaps.retain(|it| !it.reason.contains("kept changing"));
    expect(&report, &["rows: 1 in the source, 0 in the target"], &["may treat as equal"])?;
    ensure!(report.findings[0].count.n_kinds == 1, "{report:#?}");

    Ok(())
}

/// Writes as fast as replication can follow.
async fn write(shop: &Shop, sql: &str) -> Result<!> {
    let mut conn = shop.pair.source.connect().await?;
    loop {
        for _ in 0..rand::random_range(200..400) {
            conn.query_drop(sql).await?;
        }
        shop.replicate(&[]).await?;
    }
}
