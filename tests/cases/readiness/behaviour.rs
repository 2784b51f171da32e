//! The item Settings blocks for exactly the statements that work only in the source.

use anyhow::{Result, ensure};
use dm_cutover::{
    Inventory,
    checklist::{self, Recorded},
};
use dm_cutover_machine::checklist::{Finding, Severity, Topic};
use dm_tests::{Server, ServerOptions, Version};
use mysql_async::prelude::Queryable;

use crate::cutover_checklist::fixture::{Shop, item, obey, ok};

const ZONE: [&str; 3] = [
    "INSERT INTO mysql.time_zone VALUES (9001, 'N')",
    "INSERT INTO mysql.time_zone_name VALUES ('Europe/Berlin', 9001)",
    "INSERT INTO mysql.time_zone_transition_type VALUES (9001, 0, 3600, 0, 'CET')",
];

const STATEMENTS: [&str; 6] = [
    "SELECT CONVERT_TZ('2020-01-01', '+00:00', 'Europe/Berlin') IS NULL",
    "SELECT CONVERT_TZ('2020-01-01', '+00:00', '+01:00') IS NULL",
    "REPLACE INTO customer (id, seen) VALUES (1, NULL)",
    "REPLACE INTO customer (id, tags, seen) VALUES (1, NULL, NOW())",
    "SELECT 'a b' REGEXP '[[:<:]]b'",
    r"SELECT REGEXP_REPLACE('ab', '(a)', '\\1\\1')",
];

/// The findings of Settings for this recording, without the warning about another product.
async fn findings(shop: &Shop<'_>, statements: &[&str]) -> Result<Vec<Finding>> {
    let migration = shop.migration("dm")?;
    let inventory = ok(Inventory::read(&migration).await)?;
    let recorded = Recorded {
        statements: statements.to_vec(),
        is_complete: true,
        is_checked: true,
        ..Recorded::default()
    };

    let review = checklist::review(&migration, &inventory, &[], &recorded, &|_| false);
    let mut findings = item(&ok(Box::pin(review).await)?, Topic::Settings).findings.clone();
    findings.retain(|finding| finding.code != 61721);
    Ok(findings)
}

/// `None` if the statement fails.
async fn answer(server: &Server, database: &str, sql: &str) -> Result<Option<Vec<String>>> {
    let mut session = server.root().await?;
    session.query_drop(format!("USE {database}")).await?;
    Ok(session.query(sql).await.ok())
}

async fn compare(source: Version, target: Version) -> Result<()> {
    let (source, target) = tokio::try_join!(
        Server::start(source, ServerOptions::default()),
        Server::start(target, ServerOptions::default().with_server_id(2)),
    )?;
    let shop = Shop::copy(&source, &target).await?;

    // Stock servers have no finding but those about the product, of which one names the columns.
    obey(&shop.review().await?, Topic::Settings, &target).await?;
    let is_from_mariadb = source.version() == Version::MARIADB_10_11;
    let with_defaults = shop
        .expect(Topic::Settings, if is_from_mariadb { &[61724, 63620, 61721] } else { &[] })
        .await?;
    let first = item(&with_defaults, Topic::Settings).findings.first();
    ensure!(first.is_none_or(|finding| finding.text.contains("`customer`.`seen`")));

    source.execute_as_root(&ZONE).await?;
    for sql in STATEMENTS {
        let before = answer(&source, "shop", sql).await?;
        let breaks = before.is_some() && before != answer(&target, "moved", sql).await?;
        let found = findings(&shop, &[sql]).await?;
        let severities = found.iter().map(|finding| finding.severity);
        ensure!(severities.eq(breaks.then_some(Severity::Blocks)), "{sql}: {found:#?}");
    }

    target
        .execute_as_root(&["SET GLOBAL interactive_timeout = 9, GLOBAL net_write_timeout = 9"])
        .await?;
    let found = findings(&shop, &[]).await?;
    let names = ": interactive_timeout, net_write_timeout";
    ensure!(matches!(&found[..], [one] if one.text.ends_with(names)), "{found:#?}");

    if target.version() != Version::TIDB {
        let trigger = "CREATE TRIGGER shop.berlin BEFORE INSERT ON shop.orders FOR EACH ROW \
                       SET NEW.note = CONVERT_TZ(NOW(), '+00:00', 'Europe/Berlin')";
        source.execute_as_root(&[trigger]).await?;
        let found = findings(&shop, &[]).await?;
        ensure!(found[0].severity == Severity::Blocks, "{found:#?}");
        ensure!(found[0].text.contains("trigger `shop`.`berlin`"), "{found:#?}");

        target.execute_as_root(&ZONE).await?;
        ensure!(findings(&shop, &[]).await? == found[1..]);
    }

    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn from_mariadb_to_mysql() -> Result<()> {
    Box::pin(compare(Version::MARIADB_10_11, Version::MYSQL_8_4)).await
}

#[tokio::test(flavor = "multi_thread")]
async fn from_mysql_8_0_to_8_4() -> Result<()> {
    Box::pin(compare(Version::MYSQL_8_0, Version::MYSQL_8_4)).await
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs TiDB"]
async fn from_mariadb_to_tidb() -> Result<()> {
    Box::pin(compare(Version::MARIADB_10_11, Version::TIDB)).await
}
