//! `migrate` with tables and databases whose names differ only by case.

use anyhow::{Result, ensure};
use dm_tests::{Server, ServerKind, ServerOptions, Version, contents};
use nix::sys::signal::Signal;

use crate::migrate::{
    cutover::LINE,
    fixture::{LIMIT, Shop},
};

const TWINS: [&str; 4] = [
    "CREATE TABLE shop.Users (id INT PRIMARY KEY AUTO_INCREMENT, age INT)",
    "INSERT INTO shop.Users VALUES (1, 36), (7, 85)",
    "CREATE DATABASE Shop",
    "CREATE TABLE Shop.users (n INT PRIMARY KEY)",
];

fn cut_over(shop: &Shop) -> Result<()> {
    let line = format!("--master-addr=:{} cutover shop --block=server", shop.port);
    let mut dmctl = shop.dmctl_under(&[], &line, &[])?;
    ensure!(dmctl.wait_exit(LIMIT)? == Some(0), "{}", dmctl.log_tail(usize::MAX));
    Ok(())
}

#[tokio::test]
async fn twins_are_moved_validated_and_cut_over() -> Result<()> {
    let shop = Shop::start().await?;
    shop.source.execute(&TWINS).await?;
    shop.add_application().await?;

    let run = shop.migrate(LINE)?.prints("case matters in these patterns: shop").await?;
    let run = run.prints("Validated").await?;
    shop.source
        .execute(&["INSERT INTO shop.Users VALUES (8, 1)", "DELETE FROM shop.users WHERE id = 1"])
        .await?;

    cut_over(&shop)?;
    contents::same((&shop.source, "shop"), (&shop.target, "shop")).await?;
    ensure!(contents::tables(&shop.target, "Shop").await?.is_empty());

    // The reverse task keeps them apart too.
    shop.target
        .execute(&["INSERT INTO shop.Users VALUES (9, 2)", "INSERT INTO shop.users VALUES (9, '')"])
        .await?;
    shop.same("Users").await?;
    shop.same("users").await?;

    run.stop(Signal::SIGINT).await
}

#[tokio::test]
async fn a_difference_in_one_twin_is_found() -> Result<()> {
    let shop = Shop::start().await?;
    shop.source.execute(&TWINS).await?;
    let run = shop.migrate(LINE)?.prints("Validated").await?;

    shop.target.execute(&["UPDATE shop.Users SET age = 0 WHERE id = 7"]).await?;
    let refusal = cut_over(&shop).err().map(|error| error.to_string()).unwrap_or_default();
    ensure!(refusal.contains("`Users`") && !refusal.contains("`users`"), "{refusal}");

    run.stop(Signal::SIGINT).await
}

/// The fixes are those that the errors print.
async fn printed_exclusions_work(target: Version, options: ServerOptions) -> Result<()> {
    let mut shop = Shop::start().await?;
    shop.target = Server::start(target, options.with_server_id(2)).await?;
    shop.source.execute(&TWINS[..2]).await?;

    shop.refuses(LINE, "--exclude '`shop`.`Users`'")?;
    let mut line = format!("{LINE} --exclude=Users --yes");
    let mut run = shop.migrate(&line)?.prints("Validated").await?;
    shop.same("users").await?;

    for (statements, exclusion) in [
        (
            "CREATE TABLE shop.LOG (n INT); INSERT INTO shop.LOG VALUES (5); DROP TABLE shop.LOG",
            "`shop`.`LOG`",
        ),
        ("CREATE DATABASE SHOP; CREATE TABLE SHOP.log (n INT); DROP DATABASE SHOP", "`SHOP`.*"),
    ] {
        shop.source.execute(&statements.split("; ").collect::<Vec<_>>()).await?;
        run.prints(&format!("--exclude '{exclusion}'")).await?.stop(Signal::SIGINT).await?;

        line = format!("{line} --exclude={exclusion}");
        run = shop.migrate(&line)?;
        shop.replicates().await?;
    }

    ensure!(contents::tables(&shop.target, "shop").await? == ["log", "users"]);
    run.prints("Validated").await?.stop(Signal::SIGINT).await
}

#[tokio::test]
async fn printed_exclusions_work_in_mariadb() -> Result<()> {
    let options = ServerOptions::default().with("--lower-case-table-names=1");
    printed_exclusions_work(ServerKind::MariaDb.into(), options).await
}

#[tokio::test]
#[ignore = "needs TiDB"]
async fn printed_exclusions_work_in_tidb() -> Result<()> {
    printed_exclusions_work(Version::TIDB, ServerOptions::default()).await
}
