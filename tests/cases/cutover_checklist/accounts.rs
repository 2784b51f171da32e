//! The item Accounts and its scripts.

use anyhow::{Result, ensure};
use dm_cutover::{Inventory, checklist};
use dm_cutover_machine::{checklist::Topic, plan::Account};
use dm_tests::Version;
use mysql_async::{Conn, OptsBuilder, prelude::Queryable};

use crate::fixture::{Shop, expect, item, obey, ok};

const APP: &str = "CREATE USER app IDENTIFIED BY 'old'";

/// The target must be unable to use the source's password hash.
pub(crate) async fn an_account_is_followed_until_it_can_log_in(shop: &Shop<'_>) -> Result<()> {
    let accounts = [
        APP,
        "CREATE USER owner ACCOUNT LOCK",
        "GRANT SELECT ON shop.* TO owner",
        "CREATE DEFINER = owner VIEW shop.sales AS SELECT COUNT(*) AS n FROM shop.orders",
        "CREATE PROCEDURE shop.addOrder() INSERT INTO orders () VALUES ()",
        "GRANT EXECUTE ON PROCEDURE shop.addOrder TO app",
        "GRANT SELECT ON shop.customer TO app",
        "GRANT SELECT ON shop.sales TO app",
    ];
    shop.source.execute_as_root(&accounts).await?;
    let lacks_definer =
        async || anyhow::Ok(item(&shop.review().await?, Topic::Objects).findings.iter().any(|it| it.code == 61544));
    ensure!(lacks_definer().await?);
    shop.fix(Topic::Accounts, &[61555, 61557]).await?;
    ensure!(!lacks_definer().await?);
    ensure!(shop.log_in("").await.is_err());
    let mut app = shop.log_in("new").await?;
    let is_tidb = shop.target.version() == Version::TIDB;
    ensure!(is_tidb == app.query_drop("CALL addOrder()").await.is_err());
    ensure!(app.query_first("SELECT n FROM sales").await? == Some(u8::from(!is_tidb)));

    shop.target.execute_as_root(&["ALTER USER app ACCOUNT LOCK"]).await?;
    let (migration, own_locks) = (shop.migration("dm")?, [Account { user: "app".into(), host: "%".into() }]);
    let inventory = ok(Inventory::read(&migration).await)?;
    expect(
        &ok(Box::pin(checklist::review(&migration, &inventory, &own_locks, &|_| false)).await)?,
        Topic::Accounts,
        &[],
    )?;
    shop.source.execute_as_root(&["GRANT SELECT, UPDATE ON shop.orders TO app"]).await?;
    shop.fix(Topic::Accounts, &[61555, 61556]).await?;
    Ok(shop.log_in("new").await?.query_drop("UPDATE orders SET note = 'a'").await?)
}

pub(crate) async fn global_privileges_count_with_a_session(shop: &Shop<'_>) -> Result<()> {
    shop.expect(Topic::Accounts, &[]).await?;
    shop.source.execute_as_root(&[APP, "GRANT ALL ON *.* TO app"]).await?;
    shop.expect(Topic::Accounts, &[61565]).await?;
    let _session = Conn::new(OptsBuilder::from_opts(shop.source.opts_as("app", "old")).db_name(Some("shop"))).await?;
    shop.fix(Topic::Accounts, &[61555, 61557]).await?;
    let mut app = shop.log_in("new").await?;
    app.query_drop("DELETE FROM orders").await?;
    ensure!(app.query_drop("SELECT 1 FROM mysql.user").await.is_err());
    Ok(())
}

pub(crate) async fn a_native_hash_is_carried_over(shop: &Shop<'_>) -> Result<()> {
    let accounts = [
        APP,
        "CREATE ROLE clerk",
        "GRANT SELECT ON shop.* TO clerk",
        "GRANT clerk TO app",
        "SET DEFAULT ROLE clerk FOR app",
    ];
    shop.source.execute_as_root(&accounts).await?;
    shop.fix(Topic::Accounts, &[61555]).await?;
    Ok(shop.log_in("old").await?.query_drop("SELECT * FROM orders").await?)
}

pub(crate) async fn tidb_without_tls_needs_another_plugin(shop: &Shop<'_>) -> Result<()> {
    let role = [
        "CREATE ROLE clerk",
        "GRANT SELECT ON shop.orders TO clerk",
        "GRANT clerk TO app",
        "SET DEFAULT ROLE clerk TO app",
    ];
    shop.source.execute_as_root(&[&[APP][..], &role].concat()).await?;
    shop.target.execute_as_root(&["CREATE USER app IDENTIFIED WITH caching_sha2_password BY 'old'"]).await?;
    shop.fix(Topic::Accounts, &[61555, 61558]).await?;
    let mut app = shop.log_in("new").await?;
    app.query_drop("SELECT * FROM orders").await?;

    shop.source.execute_as_root(&["GRANT SELECT (name) ON shop.customer TO app"]).await?;
    obey(&shop.expect(Topic::Accounts, &[61555]).await?, Topic::Accounts, shop.target).await?;
    shop.expect(Topic::Accounts, &[61566]).await.map(drop)
}
