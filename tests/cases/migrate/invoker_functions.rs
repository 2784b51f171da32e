//! A user of one MariaDB database plants a function that copies another account's password hash
//! whenever somebody else opens a view. It does not run with DM's account, unless the operator
//! accepts that.

use anyhow::{Context, Result, ensure};
use dm_model::error::Coded;
use dm_mysql::inspector::Inspector;
use dm_tests::{MariaDb, Server};
use mysql_async::{Conn, prelude::Queryable};

use crate::migrate::{fixture::Shop, grants::run_printed};

const ATTACK: [&str; 3] = [
    "CREATE TABLE shop.loot (hash TEXT)",
    "CREATE FUNCTION shop.f() RETURNS CHAR(1) DETERMINISTIC SQL SECURITY INVOKER BEGIN \
     IF CURRENT_USER() <> 'app@%' THEN \
     INSERT INTO shop.loot SELECT authentication_string FROM mysql.user WHERE user = 'dm'; \
     END IF; RETURN '!'; END",
    "CREATE SQL SECURITY INVOKER VIEW shop.bait AS SELECT 'a%' LIKE 'a!%' ESCAPE shop.f() AS n",
];

const ACCOUNTS: [&str; 4] = [
    "CREATE USER mover, app",
    "GRANT ALL ON shop.* TO app",
    // The test's own account becomes an administrator, which the cutover does not lock.
    "GRANT USAGE ON *.* TO dm WITH GRANT OPTION",
    "SET GLOBAL log_bin_trust_function_creators = ON",
];

async fn run_as(user: &str, server: &Server, statements: &[&str]) -> Result<()> {
    let mut session = Conn::new(server.opts_as(user, "")).await?;
    for sql in statements {
        session.query_drop(*sql).await.with_context(|| (*sql).to_owned())?;
    }
    Ok(session.disconnect().await?)
}

async fn attacked_shop() -> Result<Shop> {
    let shop = Shop::start().await?;
    tokio::try_join!(
        shop.source.execute_as_root(&ACCOUNTS),
        shop.target.execute_as_root(&ACCOUNTS)
    )?;
    run_as("app", &shop.source, &ATTACK).await?;

    Ok(shop)
}

async fn n_stolen(server: &Server) -> Result<u64> {
    server.number("SELECT COUNT(*) FROM shop.loot WHERE hash LIKE '*%'").await
}

#[tokio::test]
async fn the_printed_grants_move_the_function_and_its_view_without_running_it() -> Result<()> {
    let shop = attacked_shop().await?;
    let line = "mysql://mover@SRC/shop mysql://mover@DST";
    let output = shop.refuses(line, "no database that 'mover'@'%' can see")?;
    ensure!(!output.contains("EXECUTE"), "{output}");

    run_printed(&shop, &output).await?;
    let _run = shop.migrate(line)?.prints("In sync").await?;
    shop.dmctl().ok(&["cutover", "shop", "--accounts", "app"]).await?;

    let mut app = Conn::new(shop.target.opts_as("app", "")).await?;

    // With the stub's NULL as the escape character, the result would be 0.
    ensure!(app.query_first::<u8, _>("SELECT n FROM shop.bait").await? == Some(1));

    run_as(
        "mover",
        &shop.target,
        &["SELECT * FROM information_schema.tables WHERE table_schema = 'shop'"],
    )
    .await?;

    let kept = "SELECT COUNT(*) FROM mysql.procs_priv WHERE user = 'mover' \
                AND FIND_IN_SET('Execute', proc_priv)";
    ensure!(shop.target.number(kept).await? == 0);
    ensure!(n_stolen(&shop.source).await? == 0 && n_stolen(&shop.target).await? == 0);

    Ok(())
}

#[tokio::test]
async fn root_is_refused_until_the_risk_is_accepted() -> Result<()> {
    let shop = attacked_shop().await?;
    let output = shop.refuses("mysql://root@SRC/shop mysql://root@DST", "61370")?;
    ensure!(output.contains("app@% can alter") && output.contains("`shop`.`f`"), "{output}");
    ensure!(n_stolen(&shop.source).await? == 0);

    let accepted = "mysql://root@SRC/shop?accept-invoker-functions=true mysql://root@DST";
    let _run = shop.migrate(accepted)?.prints("In sync").await?;
    ensure!(
        n_stolen(&shop.source).await? > 0,
        "the attack no longer works, so these tests prove nothing"
    );

    // The target's account has EXECUTE too, and nobody has accepted that.
    let report = shop
        .dmctl()
        .json(&["cutover", "shop", "--accounts", "app", "--dry-run"])
        .await?
        .to_string();
    ensure!(report.contains("it has SQL SECURITY INVOKER"), "{report}");
    Ok(())
}

#[tokio::test]
async fn every_way_to_alter_the_function_is_found_or_reported_as_unknown() -> Result<()> {
    let server = MariaDb::start().await?;
    let setup = [
        "CREATE DATABASE shop",
        "CREATE USER app, blind",
        "CREATE ROLE author",
        "CREATE FUNCTION shop.f() RETURNS INT DETERMINISTIC SQL SECURITY INVOKER RETURN 1",
        "GRANT EXECUTE ON shop.* TO blind",
    ];
    server.execute_as_root(&setup).await?;

    let root = server.config_as("root", "");
    let blind = server.config_as("blind", "");
    let error =
        Inspector::connect(&blind).await.err().context("an account that cannot read the grants")?;
    ensure!(error.code().number == 61371, "{error}");

    for (privilege, holder) in [
        ("ALTER ROUTINE ON *.*", "app"),
        ("CREATE ROUTINE ON `sh%`.*", "app"),
        ("ALTER ROUTINE ON FUNCTION shop.f", "app"),
        ("ALTER ROUTINE ON shop.*", "author"),
        ("ALTER ROUTINE ON shop.*", "PUBLIC"),
    ] {
        server.execute_as_root(&[&format!("GRANT {privilege} TO {holder}")]).await?;
        let error = Inspector::connect(&root).await.err().context(privilege)?;
        ensure!(error.code().number == 61370 && error.to_string().starts_with(holder), "{error}");
        server.execute_as_root(&[&format!("REVOKE {privilege} FROM {holder}")]).await?;
    }

    // Now only administrators can alter `shop.f` and the functions of `sys`.
    server.execute_as_root(&["GRANT ALL ON other.* TO app"]).await?;
    Inspector::connect(&root).await?;

    Ok(())
}

#[tokio::test]
async fn an_execute_that_show_grants_omits_is_found() -> Result<()> {
    let server = MariaDb::start().await?;
    let setup = [
        "CREATE DATABASE shop",
        "CREATE USER app, mover@'127.0.0.1', mover@'%', ''@'%'",
        "CREATE FUNCTION shop.f() RETURNS INT DETERMINISTIC SQL SECURITY INVOKER RETURN 1",
        "GRANT ALL ON shop.* TO app",
        "GRANT SELECT ON mysql.* TO mover@'127.0.0.1'",
    ];
    server.execute_as_root(&setup).await?;

    let mover = server.config_as("mover", "");
    for (level, holder) in
        [("shop.*", "mover@'%'"), ("FUNCTION shop.f", "mover@'%'"), ("shop.*", "''@'%'")]
    {
        server.execute_as_root(&[&format!("GRANT EXECUTE ON {level} TO {holder}")]).await?;
        run_as("mover", &server, &["DO shop.f()"]).await?;
        let error = Inspector::connect(&mover)
            .await
            .err()
            .with_context(|| format!("{level} of {holder}"))?;
        ensure!(error.code().number == 61370, "{error}");
        server.execute_as_root(&[&format!("REVOKE EXECUTE ON {level} FROM {holder}")]).await?;
    }

    Inspector::connect(&mover).await?;

    Ok(())
}
