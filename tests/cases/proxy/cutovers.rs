//! Cutovers under writes, of which the application notices nothing.

use anyhow::{Result, ensure};
use dm_tests::{ServerKind, proxy::Proxy};
use mysql_async::{Conn, prelude::Queryable};

use crate::proxy::{
    application::Application,
    fixture::{PASSWORD, Shop, connect, is_on},
};

async fn there_and_back(shop: &Shop, proxies: &[&Proxy], flags: &str) -> Result<()> {
    let mut application = Application::start(proxies);
    let mut idle = connect(proxies[0]).await?;
    application.writes_to(&shop.source).await?;

    let there = ("cutover", &shop.source, &shop.target);
    for (verb, from, to) in [there, ("rollback", &shop.target, &shop.source), there] {
        shop.move_application(&format!("{verb} shop {flags}")).await?;
        application.writes_to(to).await?;

        let bypass = async {
            Conn::new(from.opts_as("app", PASSWORD))
                .await?
                .query_drop("DELETE FROM shop.totals")
                .await
        };
        ensure!(bypass.await.is_err(), "the server that the {verb} has left is writable");
    }

    ensure!(is_on(&mut idle, &shop.target).await?);
    application.finish(&[&shop.target, &shop.source]).await
}

#[tokio::test(flavor = "multi_thread")]
async fn two_proxies_move_an_application_there_and_back() -> Result<()> {
    let shop = Shop::start().await?;
    let (a, b) = tokio::try_join!(shop.proxy("a"), shop.proxy("b"))?;
    there_and_back(&shop, &[&a, &b], "").await?;
    a.wait_for("/metrics", "dm_proxy_side{side=\"target\"} 1\n").await?;
    a.wait_for("/metrics", "dm_proxy_closed_sessions_total 0\n").await?;
    shop.wait_proxies(&["a forwarding target", "b forwarding target"]).await
}

#[tokio::test(flavor = "multi_thread")]
async fn between_mysql_servers() -> Result<()> {
    let shop = Shop::between(ServerKind::MySql, ServerKind::MySql, 1).await?;
    there_and_back(&shop, &[&shop.proxy("a").await?], "").await
}

#[tokio::test(flavor = "multi_thread")]
async fn from_mariadb_to_mysql_with_a_password_that_is_added_later() -> Result<()> {
    let shop = Shop::between(ServerKind::MariaDb, ServerKind::MySql, 1).await?;
    let file = shop.folder.path().join("passwords");
    std::fs::write(&file, "")?;

    let proxy = Proxy::start(&shop.cluster, "shop", "a", &["--password-file", "passwords"]).await?;
    let mut early = connect(&proxy).await?;
    let report = shop.json("cutover shop --dry-run --accept-items=substitutes,settings").await?;
    ensure!(
        report["result"] == false && report.to_string().contains("--password-file"),
        "{report}"
    );

    std::fs::write(&file, format!("app:{PASSWORD}\n"))?;
    there_and_back(&shop, &[&proxy], "--accept-items=substitutes,settings").await?;
    ensure!(is_on(&mut early, &shop.target).await?);

    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_rehearsal_and_a_read_only_block_cause_no_error() -> Result<()> {
    let shop = Shop::start().await?;
    let proxy = shop.proxy("a").await?;
    let mut application = Application::start(&[&proxy]);
    application.writes_to(&shop.source).await?;

    for (arguments, server) in
        [("rehearse shop", &shop.source), ("shop --block server --no-reverse", &shop.target)]
    {
        shop.cutover(arguments).await?;
        application.writes_to(server).await?;
    }

    application.finish(&[&shop.target]).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cutover_and_a_rollback_print_twenty_lines_at_most() -> Result<()> {
    Box::pin(print_twenty_lines_at_most("reverse")).await
}

#[tokio::test(flavor = "multi_thread")]
async fn the_other_methods_of_a_rollback_print_twenty_lines_at_most() -> Result<()> {
    Box::pin(print_twenty_lines_at_most("compare")).await?;
    Box::pin(print_twenty_lines_at_most("discard")).await
}

async fn print_twenty_lines_at_most(method: &str) -> Result<()> {
    let shop = Shop::start().await?;
    let (a, b) = tokio::try_join!(shop.proxy("a"), shop.proxy("b"))?;
    let mut sessions = [connect(&a).await?, connect(&b).await?];
    let rollback = ["rollback", "--yes", "--method", method];
    for (command, primary) in [(&["cutover"][..], &shop.target), (&rollback[..], &shop.source)] {
        let words =
            [command, &["shop", "--output=table", "--max-hold=10s", "--max-downtime=60s"]].concat();
        let output = shop.cluster.dmctl().run(&words).await?;
        let text = format!("{}{}", output.stderr, output.stdout);

        // A loaded machine has long waits, each of which adds a line.
        let n_lines = text.lines().filter(|line| !line.contains(": waiting for ")).count();
        let is_discard = command.contains(&"discard");
        let now = if is_discard { "" } else { "now " };
        let verdict = format!("the primary is {now}127.0.0.1:{}/shop", primary.port());
        ensure!(output.code == Some(0) && n_lines <= 20 && text.contains(&verdict), "{text}");

        // A discard closes the sessions of the proxies.
        if is_discard {
            sessions[0] = connect(&a).await?;
        }
        ensure!(is_on(&mut sessions[0], primary).await?);
    }

    Ok(())
}
