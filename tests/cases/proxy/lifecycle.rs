//! A proxy outlives its task and the masters, never guesses its side, and leaves only by SIGINT or
//! an operator.

use anyhow::{Result, ensure};
use dm_tests::{ServerKind, cluster::dmctl::run_program, wait};
use mysql_async::prelude::Queryable;
use nix::sys::signal::Signal;
use tokio::net::TcpStream;

use crate::proxy::{
    application::Application,
    fixture::{SOON, Shop, connect, is_on},
};

#[tokio::test(flavor = "multi_thread")]
async fn it_follows_the_leader_and_outlives_the_task_and_the_masters() -> Result<()> {
    let mut shop = Shop::between(ServerKind::MariaDb, ServerKind::MariaDb, 3).await?;
    let mut proxy = shop.proxy("a").await?;
    let mut application = Application::start(&[&proxy]);
    let leader = shop.cluster.wait_leader(SOON).await?;
    shop.cluster.process(&leader)?.kill()?;
    shop.wait_proxies(&["a forwarding source"]).await?;

    shop.cutover("shop").await?;
    shop.ok("stop-task shop-back").await?;
    shop.ok("cutover forget shop").await?;

    for name in shop.cluster.master_names() {
        shop.cluster.process(&name)?.kill()?;
    }

    proxy.wait_for("/metrics", "dm_proxy_attached 0").await?;
    proxy.wait_for("/readyz", "ok\n").await?;
    application.writes_to(&shop.target).await?;
    application.finish(&[&shop.target]).await?;

    proxy.restart()?;
    proxy.wait_for("/readyz", "ok\n").await?;
    ensure!(is_on(&mut connect(&proxy).await?, &shop.target).await?);

    shop.cluster.master_names().iter().try_for_each(|name| shop.cluster.start_master(name))?;
    shop.wait_proxies(&["a forwarding target"]).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_drain_finishes_transactions_and_detaches() -> Result<()> {
    let shop = Shop::start().await?;
    let mut proxy = shop.proxy("a").await?;
    let mut busy = connect(&proxy).await?;
    let mut idle = connect(&proxy).await?;

    busy.query_drop("BEGIN; INSERT INTO totals VALUES (1, 1)").await?;
    proxy.process.signal(Signal::SIGINT)?;
    proxy.wait_for("/readyz", "shutting down").await?;
    wait::until("a closed port", SOON, || async {
        Ok(TcpStream::connect(("127.0.0.1", proxy.port)).await.err())
    })
    .await?;

    busy.query_drop("COMMIT").await?;
    ensure!(proxy.process.wait_exit(SOON)? == Some(0) && idle.ping().await.is_err());
    ensure!(!proxy.process.log_tail(50).contains("WARN"), "{}", proxy.process.log_tail(50));
    ensure!(shop.source.number("SELECT COUNT(*) FROM shop.totals").await? == 1);

    let unknown =
        ["--master-addr", &shop.cluster.master_addrs()[0], "--task", "shopp", "--listen", "0"];
    let output = run_program("dm-proxy", &unknown, "", shop.folder.path()).await?;
    ensure!(
        output.code == Some(1) && output.stderr.contains("refuses this proxy"),
        "{}",
        output.stderr
    );

    shop.wait_proxies(&[]).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_silent_proxy_blocks_the_cutover_until_an_operator_removes_it() -> Result<()> {
    let shop = Shop::start().await?;
    let (heard, frozen) = tokio::try_join!(shop.proxy("heard"), shop.proxy("frozen"))?;
    let mut application = Application::start(&[&heard]);
    let mut stale = connect(&frozen).await?;
    ensure!(shop.json("offline-member --proxy --name frozen").await?["result"] == false);

    frozen.process.signal(Signal::SIGSTOP)?;
    shop.wait_proxies(&["frozen silent", "heard forwarding source"]).await?;

    let report = shop.json("cutover shop").await?;
    ensure!(
        report["result"] == false && report.to_string().contains("offline-member --proxy"),
        "{report}"
    );

    application.writes_to(&shop.source).await?;

    shop.ok("offline-member --proxy --name frozen").await?;
    shop.cutover("shop").await?;
    application.writes_to(&shop.target).await?;

    let thaw = async { frozen.process.signal(Signal::SIGCONT) };
    let (written, thawed) =
        tokio::join!(stale.query_drop("INSERT INTO totals VALUES (-1, 1)"), thaw);
    ensure!(thawed.is_ok() && written.is_err(), "a session of the removed proxy has written");
    shop.wait_proxies(&["frozen forwarding target", "heard forwarding target"]).await?;
    ensure!(is_on(&mut connect(&frozen).await?, &shop.target).await?);

    application.finish(&[&shop.target, &shop.source]).await
}
