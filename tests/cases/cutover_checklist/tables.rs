//! The items Schema, Settings and Statistics.

use anyhow::{Result, ensure};
use dm_cutover::{Inventory, checklist};
use dm_cutover_machine::checklist::Topic;
use dm_cutover_rules::rollback_plan::reverse_source_id;
use dm_tests::ServerKind;
use mysql_async::prelude::Queryable;

use crate::cutover_checklist::fixture::{Shop, expect, item, migration, obey, ok, review};

pub(crate) async fn what_a_table_has_lost_is_repaired(shop: &Shop<'_>) -> Result<()> {
    shop.expect(Topic::Schema, &[]).await?;

    let damage = [
        "ALTER TABLE moved.orders DROP FOREIGN KEY buyer",
        "ALTER TABLE moved.orders MODIFY id INT, MODIFY is_paid TINYINT(1), DROP KEY by_note, \
         MODIFY note VARCHAR(20) COLLATE utf8mb4_bin",
    ];
    shop.target.execute(&damage).await?;

    let text = shop.fix(Topic::Schema, &[61540]).await?.findings.remove(0).text;
    for loss in ["AUTO_INCREMENT", "DEFAULT", "utf8mb4_bin", "by_note", "FOREIGN KEY"] {
        ensure!(text.contains(loss), "{text}");
    }

    if shop.source.kind() == ServerKind::MariaDb && shop.target.kind() != ServerKind::MariaDb {
        shop.target
            .execute(&["ALTER TABLE moved.customer MODIFY tags LONGTEXT COLLATE utf8mb4_bin"])
            .await?;
        shop.expect(Topic::Schema, &[61953]).await?;
    }

    shop.target.execute(&["SET foreign_key_checks = 0", "DROP TABLE moved.customer"]).await?;
    shop.expect(Topic::Schema, &[61541]).await.map(drop)
}

/// The source must be a MariaDB.
pub(crate) async fn a_rollback_expects_the_original_tables(shop: &Shop<'_>) -> Result<()> {
    shop.source.execute(&["CREATE TABLE shop.device (id UUID PRIMARY KEY)"]).await?;
    shop.target.execute(&["CREATE TABLE moved.device (id CHAR(36) PRIMARY KEY)"]).await?;
    shop.expect(Topic::Schema, &[]).await?;
    let back =
        |id: &str| migration("shop-back", id, "dm", (shop.target, "moved"), (shop.source, "shop"));
    expect(&review(&back("s2")?).await?, Topic::Schema, &[61540])?;

    let back = back(&reverse_source_id("shop"))?;
    expect(&review(&back).await?, Topic::Schema, &[])?;
    shop.target.execute(&["ALTER TABLE moved.customer ADD KEY (name)"]).await?;

    expect(&review(&back).await?, Topic::Schema, &[61540])
}

pub(crate) async fn settings_are_aligned(shop: &Shop<'_>) -> Result<()> {
    shop.source
        .execute(&["SET GLOBAL time_zone = '+09:00', GLOBAL sql_mode = 'STRICT_TRANS_TABLES'"])
        .await?;
    shop.target
        .execute(&["SET GLOBAL sql_mode = 'STRICT_TRANS_TABLES,ONLY_FULL_GROUP_BY'"])
        .await?;

    let works = async |server: &dm_tests::Server, database: &str| {
        let mut session = server.connect().await?;
        session.query_drop(format!("USE {database}; SET NAMES utf8mb4; SET @name = 'a'")).await?;
        anyhow::Ok([
            session.query_first("SELECT HOUR(FROM_UNIXTIME(0))").await? == Some(9),
            session.query_drop("SELECT note FROM orders GROUP BY is_paid").await.is_ok(),
            session.query_drop("SELECT 1 FROM customer WHERE name = @name").await.is_ok(),
        ])
    };
    let expected = works(shop.source, "shop").await?;
    let before = works(shop.target, "moved").await?;

    // In MySQL, a connection does not have the collation of these tables.
    let is_from_mariadb = shop.source.kind() == ServerKind::MariaDb;
    ensure!(before[..2] == [false; 2] && !(is_from_mariadb && before[2]), "{before:?}");

    obey(&shop.review().await?, Topic::Settings, shop.target).await?;
    let after = works(shop.target, "moved").await?;
    ensure!(
        expected.iter().zip(after).all(|(needed, works)| works || !needed),
        "{expected:?} {after:?}"
    );

    let product =
        |server: &dm_tests::Server| (server.kind(), server.version() == dm_tests::Version::TIDB);
    let of_product: &[u32] = match product(shop.source) == product(shop.target) {
        true => &[],
        false if is_from_mariadb => &[61724, 63620, 61721],
        false => &[63620, 61721],
    };

    shop.expect(Topic::Settings, of_product).await.map(drop)
}

pub(crate) async fn loaded_tables_are_analysed(shop: &Shop<'_>) -> Result<()> {
    let load = [
        "ALTER TABLE moved.customer STATS_AUTO_RECALC = 0",
        "INSERT INTO moved.customer (id) VALUES (1), (2)",
    ];
    shop.target.execute(&load).await?;

    let summary = async || {
        anyhow::Ok(
            item(&shop.expect(Topic::Statistics, &[]).await?, Topic::Statistics).summary.clone(),
        )
    };
    ensure!(summary().await? == "The cutover analyses 1 table first.");

    let migration = shop.migration("dm")?;
    ok(checklist::analyze(&migration, &ok(Inventory::read(&migration).await)?).await)?;
    ensure!(
        shop.target
            .number("SELECT n_rows FROM mysql.innodb_table_stats WHERE table_name = 'customer'")
            .await?
            == 2
    );
    ensure!(summary().await? == "The statistics of all tables are current.");

    Ok(())
}
