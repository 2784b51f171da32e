//! `show-refused-row` prints the one row of many that the target has refused, and nothing else
//! reveals its values.

use anyhow::{Result, ensure};
use dm_tests::{ServerKind, Version};

use crate::terminal::fixture::Shop;

const SECRET: &str = "s3cret";

async fn refused(shop: &Shop, parts: &[&str]) -> Result<()> {
    shop.soon_says("show-refused-row shop", parts).await?;
    shop.soon_says("query-status shop", &["of `shop`.`t`", "show-refused-row"]).await?;
    let dmctl = shop.cluster.dmctl();
    ensure!(dmctl.ok(&["show-refused-row", "shop"]).await?["rows"].to_string().contains(SECRET));
    ensure!(!dmctl.ok(&["query-status", "shop"]).await?.to_string().contains(SECRET));
    ensure!(shop.cluster.log_lines_with(SECRET).is_empty());

    Ok(())
}

async fn in_copy_and_replication(target: Version) -> Result<()> {
    let shop = &Shop::start(ServerKind::MariaDb, target).await?;
    let source = &shop.source;
    let target = &shop.target;
    let resume = async |fix: &str| {
        target.execute(&[fix]).await?;
        shop.says("resume-task shop", &[]).await
    };

    let rows = [
        "CREATE TABLE shop.t (id INT PRIMARY KEY, `a ) b` VARCHAR(99), n INT)",
        r"INSERT INTO shop.t SELECT seq, 's3cret''),(\\', seq FROM shop.seq_1_to_1200",
        "UPDATE shop.t SET `a ) b` = 's3cret, far too long \x1b[2J' WHERE id = 1100",
        "UPDATE shop.t SET n = 7 WHERE id = 1050",
    ];
    source.execute(&rows).await?;

    let stricter = "CREATE TABLE shop.t (id INT PRIMARY KEY, `a ) b` VARCHAR(12), n SMALLINT, \
                    UNIQUE KEY n (n))";
    target.execute(&["CREATE DATABASE shop CHARSET utf8mb4", stricter]).await?;
    shop.says("start-task task.yaml", &[]).await?;
    refused(shop, &["`id` = 1050", r"'s3cret\'),(\\'", "1062"]).await?;
    ensure!(
        target.number("SELECT COUNT(*) FROM shop.t").await? == 0,
        "the search for the row commits nothing"
    );

    resume("ALTER TABLE shop.t DROP KEY n").await?;
    refused(
        shop,
        &["INSERT on `shop`.`t`", "`id` = 1100", r"'s3cret, far too long \u{1b}[2J'", "1406"],
    )
    .await?;

    resume("ALTER TABLE shop.t MODIFY `a ) b` VARCHAR(99)").await?;
    shop.soon_says("query-status shop", &["synced"]).await?;
    shop.says("show-refused-row shop", &["no refused row"]).await?;

    source.execute(&["UPDATE shop.t SET n = IF(id = 5, 99999, 0) WHERE id < 10"]).await?;
    refused(shop, &["UPDATE on `shop`.`t`", "`id` = 5\n", "99999"]).await?;

    shop.says("stop-task shop", &["stopped"]).await?;
    shop.write_task("on-refused-row: suspend\n")?;
    shop.says("start-task task.yaml", &["started"]).await?;
    refused(shop, &["UPDATE on `shop`.`t`", "`id` = 5\n"]).await?;

    shop.says("table copy shop shop.t", &["accepted"]).await?;
    refused(shop, &["INSERT on `shop`.`t`", "`id` = 5\n"]).await?;

    target.execute(&["ALTER TABLE shop.t MODIFY n INT"]).await?;
    shop.says("table copy shop shop.t", &["accepted"]).await?;
    shop.soon_says("show-refused-row shop", &["no refused row"]).await?;
    let sum = "SELECT SUM(id * n + CRC32(`a ) b`)) FROM shop.t";
    ensure!(source.number(sum).await? == target.number(sum).await?);

    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn into_mariadb() -> Result<()> {
    in_copy_and_replication(ServerKind::MariaDb.into()).await
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs TiDB"]
async fn into_tidb() -> Result<()> {
    in_copy_and_replication(Version::TIDB).await
}
