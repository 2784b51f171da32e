//! The item Accounts and its scripts.

use anyhow::{Result, ensure};
use dm_cutover_machine::{checklist::Topic, plan::Account};
use dm_inventory::Inventory;
use mysql_async::{Conn, OptsBuilder, prelude::Queryable};

use crate::fixture::{Shop, expect, obey, ok};

const APP: &str = "CREATE USER app IDENTIFIED BY 'old'";

/// The target must be unable to use the source's password hash.
pub(crate) async fn an_account_is_followed_until_it_can_log_in(shop: &Shop<'_>) -> Result<()> {
    let accounts = [
        APP,
        "CREATE USER owner ACCOUNT LOCK",
        "GRANT SELECT ON shop.* TO owner",
        "CREATE DEFINER = owner VIEW shop.sales AS SELECT COUNT(*) AS n FROM shop.orders",
        "GRANT INSERT ON shop.* TO app",
        "GRANT SELECT ON shop.sales TO app",
    ];
    shop.source.execute_as_root(&accounts).await?;
    shop.expect(Topic::Objects, &[61544]).await?;
    shop.fix(Topic::Accounts, &[61555, 61557]).await?;
    shop.expect(Topic::Objects, &[]).await?;
    ensure!(shop.log_in("").await.is_err());
    let mut app = shop.log_in("new").await?;
    app.query_drop("INSERT INTO orders () VALUES ()").await?;
    ensure!(app.query_first("SELECT n FROM sales").await? == Some(1));

    shop.target.execute_as_root(&["ALTER USER app ACCOUNT LOCK"]).await?;
    let (migration, own_locks) = (shop.migration("dm")?, [Account { user: "app".into(), host: "%".into() }]);
    let inventory = ok(Inventory::read(&migration).await)?;
    expect(&ok(Box::pin(dm_checklist::review(&migration, &inventory, &own_locks)).await)?, Topic::Accounts, &[])?;
    shop.source.execute_as_root(&["GRANT UPDATE (note) ON shop.orders TO app"]).await?;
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
    shop.source.execute_as_root(&[APP, "GRANT SELECT ON shop.* TO app"]).await?;
    let by_hand = ["CREATE USER app IDENTIFIED WITH caching_sha2_password BY 'old'", "GRANT SELECT ON moved.* TO app"];
    shop.target.execute_as_root(&by_hand).await?;
    obey(&shop.expect(Topic::Accounts, &[61558]).await?, Topic::Accounts, shop.target).await?;
    shop.log_in("new").await?;
    shop.expect(Topic::Accounts, &[]).await.map(drop)
}
