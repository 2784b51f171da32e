//! A proxy starts without masters, is replaced without a refused connection, and is not passed by a
//! cutover whose masters do not know it.

use std::cell::Cell;

use anyhow::{Result, ensure};
use dm_tests::{Server, ServerKind, ServerOptions, proxy::Proxy, wait};
use mysql_async::prelude::Queryable;
use nix::sys::signal::Signal;

use crate::proxy::fixture::{SOON, Shop, connect, is_on};

fn kill_master(shop: &mut Shop) -> Result<String> {
    let name = shop.cluster.master_names().remove(0);
    shop.cluster.process(&name)?.kill()?;
    Ok(name)
}

async fn refuses_clients(proxy: &Proxy) -> Result<()> {
    proxy.wait_for("/readyz", "not ready").await?;
    let error = connect(proxy).await.err().map(|error| format!("{error:#}")).unwrap_or_default();
    ensure!(error.contains("the active server is unknown"), "{error}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn without_masters_it_serves_after_a_restart_but_not_after_it_has_left() -> Result<()> {
    let mut shop = Shop::start().await?;
    let mut proxy = shop.proxy("a").await?;
    ensure!(proxy.process.terminate(SOON)? == Some(0));
    shop.wait_proxies(&["a silent"]).await?;
    let master = kill_master(&mut shop)?;
    proxy.restart()?;
    proxy.wait_for("/readyz", "ok\n").await?;
    ensure!(is_on(&mut connect(&proxy).await?, &shop.source).await?);

    shop.cluster.start_master(&master)?;
    shop.wait_proxies(&["a forwarding source"]).await?;
    proxy.process.signal(Signal::SIGINT)?;
    proxy.process.wait_exit(SOON)?;
    shop.wait_proxies(&[]).await?;
    kill_master(&mut shop)?;
    proxy.restart()?;
    refuses_clients(&proxy).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_proxy_that_dies_in_a_hold_refuses_clients_until_a_master_returns() -> Result<()> {
    let mut shop = Shop::start().await?;
    let (mut proxy, slow) = tokio::try_join!(shop.proxy("a"), shop.proxy("slow"))?;

    // This keeps the other proxy's hold incomplete, and so the first one held.
    let mut pinned = connect(&slow).await?;
    pinned.query_drop("CREATE TEMPORARY TABLE cart (id INT)").await?;

    tokio::select! {
        held = proxy.wait_for("/metrics", "dm_proxy_state{state=\"held\"} 1") => held?,
        report =
            shop.json("cutover shop --accept-items=proxies --max-hold 60s --max-downtime 90s") => {
            anyhow::bail!("the cutover has ended: {report:?}")
        }
    }

    let master = kill_master(&mut shop)?;
    proxy.restart()?;
    refuses_clients(&proxy).await?;

    shop.cluster.start_master(&master)?;
    shop.wait_proxies(&["a forwarding source", "slow forwarding source"]).await?;
    ensure!(is_on(&mut connect(&proxy).await?, &shop.source).await?);

    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_second_process_takes_over_without_a_refused_connection() -> Result<()> {
    let shop = Shop::start().await?;
    let mut proxy = shop.proxy("a").await?;
    let mut locker = connect(&proxy).await?;
    locker.query_drop("DO GET_LOCK('cron', 0)").await?;

    let mut old = proxy.replace()?;
    let is_over = Cell::new(false);
    let visitors = async {
        while !is_over.get() {
            let mut visitor = connect(&proxy).await?;
            ensure!(is_on(&mut visitor, &shop.source).await?);
            visitor.disconnect().await?;
        }
        anyhow::Ok(())
    };

    let replacement = async {
        let taken = || async { Ok(proxy.process.log_tail(50).find("has taken over the port")) };
        wait::until("the handover", SOON, taken).await?;

        // The new process serves while the old one still has the session with the lock.
        ensure!(is_on(&mut connect(&proxy).await?, &shop.source).await?);
        ensure!(locker.query_first("SELECT RELEASE_LOCK('cron')").await? == Some(1));

        drop(locker);
        proxy.wait_for("/metrics", "dm_proxy_attached 1").await?;
        shop.wait_proxies(&["a forwarding source"]).await?;
        is_over.set(true);

        anyhow::Ok(())
    };

    tokio::try_join!(visitors, replacement)?;
    ensure!(old.wait_exit(SOON)? == Some(0));
    shop.wait_proxies(&["a forwarding source"]).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_cluster_moves_the_sessions_of_the_former_cluster() -> Result<()> {
    let mut shop = Shop::start().await?;
    let proxy = shop.proxy("a").await?;
    let mut session = connect(&proxy).await?;
    let worker = shop.cluster.worker_names().remove(0);
    let master = kill_master(&mut shop)?;

    shop.cluster.process(&worker)?.kill()?;
    std::fs::remove_dir_all(shop.cluster.folder().join(format!("{master}.data")))?;
    shop.target.execute_as_root(&["DROP DATABASE dm_meta", "DROP DATABASE shop"]).await?;
    shop.cluster.start_master(&master)?;
    shop.cluster.start_worker(&worker)?;
    shop.cluster.wait_leader(SOON).await?;
    shop.cluster.wait_workers().await?;

    shop.start_task().await?;
    shop.wait_proxies(&["a forwarding source"]).await?;
    shop.cutover("shop").await?;
    ensure!(is_on(&mut session, &shop.target).await?);

    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn the_sessions_of_a_removed_proxy_block_the_cutover() -> Result<()> {
    let (source, target) = tokio::try_join!(
        Server::start(
            ServerKind::MariaDb,
            ServerOptions::default().with("--performance-schema=ON")
        ),
        Server::start(ServerKind::MariaDb, ServerOptions::default().with_server_id(2)),
    )?;

    let shop = Shop::on(source, target, 1).await?;
    let proxy = shop.proxy("a").await?;
    let _session = connect(&proxy).await?;
    let finding = format!(":{} forwards to", proxy.port);
    let report = shop.json("cutover shop --dry-run").await?;
    ensure!(!report.to_string().contains(&finding), "{report}");

    proxy.process.signal(Signal::SIGSTOP)?;
    shop.wait_proxies(&["a silent"]).await?;
    shop.ok("offline-member --proxy --name a").await?;
    let report = shop.json("cutover shop --dry-run").await?;
    ensure!(report["result"] == false && report.to_string().contains(&finding), "{report}");

    Ok(())
}
