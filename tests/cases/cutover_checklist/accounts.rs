//! The item Accounts, and the plan that `dmctl prepare` applies. The application's password is
//! `old` until it is rotated.

use anyhow::{Result, ensure};
use dm_config::db::Password;
use dm_cutover::{
    Inventory, Migration,
    checklist::{self, Adoption, Consent, Preparation, Preview},
};
use dm_cutover_machine::{
    checklist::{Severity, Topic},
    plan::Account,
};
use dm_cutover_rules::rollback_plan::reverse_source_id;
use dm_tests::{Server, ServerKind, Version};
use mysql_async::{Conn, prelude::Queryable};

use crate::cutover_checklist::fixture::{Shop, item, migration, ok, run_in_shell};

const APP: &str = "CREATE USER app IDENTIFIED BY 'old'";
const DIFFERS: u32 = 61555;
const TAKEN: u32 = 61760;

pub(crate) async fn definers_come_before_objects_and_their_grants_after(
    shop: &Shop<'_>,
) -> Result<()> {
    let accounts = [
        APP,
        "CREATE USER owner ACCOUNT LOCK",
        "GRANT SELECT ON shop.* TO owner",
        "CREATE DEFINER = owner VIEW shop.sales AS SELECT COUNT(*) AS n FROM shop.orders",
        "CREATE PROCEDURE shop.addOrder() INSERT INTO orders () VALUES ()",
        "GRANT EXECUTE ON PROCEDURE shop.addOrder TO app",
        "GRANT SELECT ON shop.sales TO app",
    ];

    shop.source.execute_as_root(&accounts).await?;
    Box::pin(repair(shop, "old")).await?;
    ensure!(shop.log_in("").await.is_err());

    let mut app = shop.log_in("old").await?;
    let is_tidb = shop.target.version() == Version::TIDB;
    ensure!(is_tidb == app.query_drop("CALL addOrder()").await.is_err());
    ensure!(app.query_first("SELECT n FROM sales").await? == Some(u8::from(!is_tidb)));
    ensure!(app.query_drop("SELECT * FROM orders").await.is_err());

    Ok(())
}

pub(crate) async fn a_global_privilege_becomes_one_on_the_migrated_database(
    shop: &Shop<'_>,
) -> Result<()> {
    shop.expect(Topic::Accounts, &[]).await?;
    shop.source
        .execute_as_root(&[APP, "GRANT SELECT, INSERT, UPDATE, DELETE, PROCESS ON *.* TO app"])
        .await?;
    let remaining = Box::pin(repair(shop, "old")).await?;
    ensure!(remaining.notes.concat().contains("PROCESS"), "{:?}", remaining.notes);

    let mut app = shop.log_in("old").await?;
    app.query_drop("INSERT INTO orders () VALUES (); DELETE FROM orders").await?;
    // TiDB 8.5.8 answers `SELECT 1 FROM mysql.user` without any privilege on that table.
    ensure!(app.query_drop("SELECT user FROM mysql.user").await.is_err());
    ensure!(app.query_drop("DROP TABLE orders").await.is_err());

    Ok(())
}

pub(crate) async fn a_password_that_is_rotated_after_the_script_is_noticed(
    shop: &Shop<'_>,
) -> Result<()> {
    shop.source.execute_as_root(&[APP, "GRANT SELECT ON shop.* TO app"]).await?;
    let review = shop.review().await?;
    let client = format!("mysql --binary-mode -h 127.0.0.1 -P {} -u root", shop.target.port());
    run_in_shell(&review, &format!("{client} < shop-accounts.sql")).await?;

    let needs_password =
        item(&review, Topic::Accounts).findings.iter().any(|finding| finding.code == 61557);
    if needs_password {
        ensure!(shop.log_in("").await.is_err());
        let refusal = Box::pin(apply(shop, Adoption::Refuse, "wrong")).await.err();
        ensure!(refusal.is_some_and(|error| error.to_string().contains("61764")));
        shop.target.execute_as_root(&["ALTER USER app IDENTIFIED BY 'old' ACCOUNT UNLOCK"]).await?;
        let review = shop.review().await?;
        ensure!(item(&review, Topic::Accounts).evidence.as_deref() == Some("all but 1 password"));
    }

    ensure!(blocking(shop).await?.is_empty());

    for password in ["new", r"it's \ newer"] {
        let literal = password.replace('\\', r"\\").replace('\'', "''");
        shop.source
            .execute_as_root(&[&format!("ALTER USER app IDENTIFIED BY '{literal}'")])
            .await?;
        Box::pin(repair(shop, password)).await?;
        shop.log_in(password).await?;
        ensure!(shop.log_in("old").await.is_err());
    }

    shop.target.execute_as_root(&["ALTER USER app IDENTIFIED BY 'other'"]).await?;
    ensure!(blocking(shop).await?.contains(&DIFFERS));

    Ok(())
}

pub(crate) async fn roles_are_active_as_in_the_source(shop: &Shop<'_>) -> Result<()> {
    let role = [APP, "CREATE ROLE clerk", "GRANT INSERT ON shop.* TO clerk", "GRANT clerk TO app"];
    shop.source
        .execute_as_root(&[&role[..], &["GRANT SELECT ON shop.orders TO app"]].concat())
        .await?;
    Box::pin(repair(shop, "old")).await?;

    let mut app = shop.log_in("old").await?;
    let insert = "INSERT INTO moved.orders () VALUES ()";
    ensure!(app.query_drop(insert).await.is_err());

    app.query_drop("SET ROLE clerk").await?;
    app.query_drop(insert).await?;

    let (activate, deactivate) = match shop.source.kind() {
        ServerKind::MariaDb => ("SET DEFAULT ROLE clerk FOR app", "SET DEFAULT ROLE NONE FOR app"),
        ServerKind::MySql => (
            "SET GLOBAL activate_all_roles_on_login = ON",
            "SET GLOBAL activate_all_roles_on_login = OFF",
        ),
    };

    for (change, is_active) in [(activate, true), (deactivate, false)] {
        shop.source.execute_as_root(&[change]).await?;
        Box::pin(repair(shop, "old")).await?;
        ensure!(
            shop.log_in("old").await?.query_drop(insert).await.is_ok() == is_active,
            "{change}"
        );
    }

    Ok(())
}

pub(crate) async fn access_that_the_source_takes_away_ends(shop: &Shop<'_>) -> Result<()> {
    shop.source.execute_as_root(&[APP, "GRANT SELECT, DELETE ON shop.* TO app"]).await?;
    Box::pin(repair(shop, "old")).await?;
    shop.source
        .execute_as_root(&[
            "REVOKE DELETE ON shop.* FROM app",
            "GRANT DELETE ON shop.orders TO app",
        ])
        .await?;
    Box::pin(repair(shop, "old")).await?;
    let mut app = shop.log_in("old").await?;
    app.query_drop("DELETE FROM orders").await?;
    ensure!(app.query_drop("DELETE FROM customer").await.is_err());

    shop.source.execute_as_root(&["ALTER USER app ACCOUNT LOCK"]).await?;
    Box::pin(repair(shop, "old")).await?;
    ensure!(shop.log_in("old").await.is_err());
    shop.source.execute_as_root(&["DROP USER app"]).await?;
    Box::pin(repair(shop, "old")).await?;
    ensure!(shop.target.number("SELECT COUNT(*) FROM mysql.user WHERE user = 'app'").await? == 0);
    Ok(())
}

pub(crate) async fn somebody_elses_account_needs_consent(shop: &Shop<'_>) -> Result<()> {
    shop.source.execute_as_root(&[APP, "GRANT SELECT ON shop.* TO app"]).await?;
    shop.target
        .execute_as_root(&[
            "CREATE USER app IDENTIFIED BY 'tenant'",
            "GRANT SELECT ON crm.* TO app",
        ])
        .await?;
    ensure!(blocking(shop).await? == [TAKEN]);
    ensure!(!Box::pin(apply(shop, Adoption::Refuse, "old")).await?.is_complete());

    // The locks of another task's cutover do not excuse its privileges on other databases, as a
    // rollback would.
    let migration = shop.migration("dm")?;
    let own_locks = [Account { user: "crm".into(), host: "%".into() }];
    let beside = Preparation { own_locks: &own_locks, ..preparation(&migration, Adoption::Refuse) };
    let findings = ok(Box::pin(beside.preview()).await)?.findings;
    ensure!(
        findings.iter().any(|finding| finding.code == TAKEN && finding.text.contains("crm")),
        "{findings:?}"
    );

    let mut tenant = Conn::new(shop.target.opts_as("app", "tenant")).await?;
    ensure!(tenant.query_drop("SELECT * FROM moved.orders").await.is_err());

    Box::pin(apply(shop, Adoption::Adopt, "old")).await?;
    shop.expect(Topic::Accounts, &[]).await?;

    Ok(shop.log_in("old").await?.query_drop("SELECT * FROM orders").await?)
}

pub(crate) async fn the_plan_back_has_only_what_has_changed(shop: &Shop<'_>) -> Result<()> {
    shop.source.execute_as_root(&[APP, "GRANT SELECT ON *.* TO app"]).await?;
    Box::pin(repair(shop, "old")).await?;
    shop.source.execute_as_root(&["ALTER USER app ACCOUNT LOCK"]).await?;

    let back = migration(
        "shop-back",
        &reverse_source_id("shop"),
        "dm",
        (shop.target, "moved"),
        (shop.source, "shop"),
    )?;

    let own_locks = [Account { user: "app".into(), host: "%".into() }];
    let preparation = Preparation { own_locks: &own_locks, ..preparation(&back, Adoption::Refuse) };
    let plan = ok(Box::pin(preparation.preview()).await)?;
    ensure!(
        plan.is_complete() && plan.findings.is_empty(),
        "{:?} {:?}",
        plan.accounts,
        plan.findings
    );

    shop.target
        .execute_as_root(&[
            "GRANT INSERT ON moved.orders TO app",
            "ALTER USER app IDENTIFIED BY 'new'",
        ])
        .await?;

    let inventory = ok(Inventory::read(&back).await)?;
    let review = ok(Box::pin(checklist::review(
        &back,
        &inventory,
        &own_locks,
        &Default::default(),
        &|_| false,
    ))
    .await)?;
    ensure!(item(&review, Topic::Accounts).findings.iter().any(|finding| finding.code == DIFFERS));
    ensure!(ok(Box::pin(preparation.apply(&consent("new"))).await)?.is_complete());
    ensure!(write(shop.source, "new").await.is_err(), "the write block is lifted");

    shop.source.execute_as_root(&["ALTER USER app ACCOUNT UNLOCK"]).await?;
    write(shop.source, "new").await
}

pub(crate) async fn a_native_hash_is_carried_over(shop: &Shop<'_>) -> Result<()> {
    shop.source.execute_as_root(&[APP, "GRANT SELECT ON shop.* TO app"]).await?;
    Box::pin(repair(shop, "not needed")).await?;
    Ok(shop.log_in("old").await?.query_drop("SELECT * FROM orders").await?)
}

pub(crate) async fn tidb_without_tls_needs_another_plugin(shop: &Shop<'_>) -> Result<()> {
    shop.source.execute_as_root(&[APP, "GRANT SELECT ON shop.orders TO app"]).await?;
    let unusable = [
        "CREATE USER app IDENTIFIED WITH caching_sha2_password BY 'old'",
        "GRANT SELECT ON moved.orders TO app",
    ];
    shop.target.execute_as_root(&unusable).await?;
    ensure!(blocking(shop).await? == [TAKEN]);
    Box::pin(apply(shop, Adoption::Adopt, "old")).await?;
    shop.log_in("old").await?.query_drop("SELECT * FROM orders").await?;

    shop.source.execute_as_root(&["GRANT SELECT (name) ON shop.customer TO app"]).await?;
    Box::pin(apply(shop, Adoption::Refuse, "old")).await?;
    shop.expect(Topic::Accounts, &[61566]).await.map(drop)
}

/// The item must block, and be `ok` after the plan is applied. Returns what remains of the plan.
async fn repair(shop: &Shop<'_>, password: &str) -> Result<Preview> {
    ensure!(blocking(shop).await?.contains(&DIFFERS));
    let remaining = Box::pin(apply(shop, Adoption::Refuse, password)).await?;
    ensure!(remaining.accounts.is_empty(), "{:?}", remaining.accounts);
    shop.expect(Topic::Accounts, &[]).await?;
    Ok(remaining)
}

async fn apply(shop: &Shop<'_>, adoption: Adoption, password: &str) -> Result<Preview> {
    let migration = shop.migration("dm")?;
    ok(Box::pin(preparation(&migration, adoption).apply(&consent(password))).await)
}

fn preparation(migration: &Migration, adoption: Adoption) -> Preparation<'_> {
    Preparation { migration, own_locks: &[], adoption, recorded: Box::leak(Box::default()) }
}

/// As with `--admin root`, and the application's `password`.
fn consent(password: &str) -> Consent {
    Consent {
        administrator: Some(("root".to_owned(), Password::default())),
        passwords: [("app".to_owned(), Password(password.to_owned()))].into(),
        ..Consent::default()
    }
}

async fn blocking(shop: &Shop<'_>) -> Result<Vec<u32>> {
    let review = shop.review().await?;
    let findings = item(&review, Topic::Accounts).findings.iter();
    Ok(findings
        .filter(|finding| finding.severity == Severity::Blocks)
        .map(|finding| finding.code)
        .collect())
}

async fn write(source: &Server, password: &str) -> Result<()> {
    Ok(Conn::new(source.opts_as("app", password))
        .await?
        .query_drop("INSERT INTO shop.orders () VALUES ()")
        .await?)
}
