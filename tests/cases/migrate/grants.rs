//! One round of the printed GRANT statements is enough for the copy, replication, the cutover and the way back.

use anyhow::{Result, ensure};
use dm_tests::{ServerKind, ServerOptions, Version};

use crate::fixture::Shop;

const LINE: &str = "mysql://mover@SRC/shop mysql://mover@DST";

/// Runs the statements of the output, each on the server whose heading precedes it.
async fn run_printed(shop: &Shop, output: &str) -> Result<()> {
    let (source, target) = output.split_once("Run this on the target").unwrap_or((output, ""));
    for (server, text) in [(&shop.source, source), (&shop.target, target)] {
        server.execute_as_root(&text.lines().filter(|line| line.ends_with(';')).collect::<Vec<_>>()).await?;
    }
    Ok(())
}

async fn one_round_is_enough(version: Version) -> Result<()> {
    let shop = Shop::start_with(version, version, ServerOptions::default().with_gtid(false)).await?;
    for server in [&shop.source, &shop.target] {
        server.execute_as_root(&["CREATE USER mover"]).await?;
    }
    shop.source
        .execute_as_root(&[
            "CREATE VIEW shop.names AS SELECT name FROM shop.users",
            "CREATE FUNCTION shop.twice(n INT) RETURNS INT DETERMINISTIC RETURN 2 * n",
            "CREATE TRIGGER shop.noted AFTER INSERT ON shop.users FOR EACH ROW INSERT INTO shop.log VALUES (NEW.id)",
            "CREATE EVENT shop.nightly ON SCHEDULE EVERY 1 DAY DO DO 1",
            "SET GLOBAL binlog_format = MIXED",
        ])
        .await?;
    run_printed(&shop, &shop.refuses(LINE, "MIXED, not ROW")?).await?;

    let output = shop.refuses(LINE, "no database that 'mover'@'%' can see")?;
    let is_too_wide = |line: &str| line.contains("ON *.*") && (line.contains("SELECT") || line.contains("INSERT"));
    ensure!(!output.lines().any(is_too_wide), "{output}");
    run_printed(&shop, &output).await?;

    let run = shop.migrate(LINE)?.prints("In sync").await?;
    ensure!(!run.output().contains("GRANT") && !run.output().contains("privilege"), "{}", run.output());
    shop.refuses(LINE, "another dmctl migrate is running")?;
    shop.replicates().await
}

#[tokio::test]
async fn one_round_is_enough_for_mariadb() -> Result<()> {
    one_round_is_enough(Version::MARIADB_10_11).await
}

#[tokio::test]
async fn one_round_is_enough_for_mysql() -> Result<()> {
    one_round_is_enough(Version::MYSQL_8_4).await
}

#[tokio::test]
async fn the_copy_starts_without_the_privileges_of_the_cutover() -> Result<()> {
    let shop = Shop::start_with(ServerKind::MariaDb, ServerKind::MariaDb, ServerOptions::default()).await?;
    let reader = ["GRANT SELECT ON shop.* TO mover", "GRANT REPLICATION SLAVE, REPLICATION CLIENT ON *.* TO mover"];
    shop.source.execute_as_root(&[&["CREATE USER mover"][..], &reader].concat()).await?;

    let output = shop.refuses("mysql://mover@SRC/shpo* DST", "matches `shpo*`; the nearest name is `shop`")?;
    ensure!(!output.contains("SELECT ON *.*") && output.contains("ON `shpo%`.*"), "{output}");

    let output = shop.migrate("mysql://mover@SRC/shop DST")?.prints("In sync").await?.output();
    ensure!(output.contains("CREATE USER") && output.matches("Run this on").count() == 1, "{output}");
    Ok(())
}
