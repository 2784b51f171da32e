//! The printed `dm-proxy` command works, and its proxy and its token outlive a `dmctl migrate`.

use std::fs;

use anyhow::{Context, Result, ensure};
use dm_tests::{
    process::{Process, free_port},
    wait,
};
use mysql_async::{Conn, OptsBuilder, prelude::Queryable};
use nix::sys::signal::Signal;

use crate::fixture::{LIMIT, Shop};

#[tokio::test]
async fn the_printed_proxy_outlives_dmctl_and_moves_a_session() -> Result<()> {
    let (shop, port) = (Shop::start().await?, free_port()?);
    shop.add_application().await?;
    let run = shop.migrate("SRC/shop DST")?.prints("dm-proxy --").await?;
    let output = run.output().replace(":6033 ", &format!(":{port} "));
    let command = output.lines().find_map(|line| line.trim().strip_prefix("dm-proxy ")).context("no command")?;
    let args: Vec<_> = command.split(' ').map(str::to_owned).collect();
    let proxy = Process::start(shop.folder(), "proxy", "dm-proxy", &args, &[])?;
    let opts = OptsBuilder::from_opts(shop.source.opts_as("shop_app", "")).tcp_port(port);
    let login = wait::until("a login", LIMIT, || async { Ok(Some(Conn::new(opts.clone()).await?)) });
    let mut conn = login.await.with_context(|| proxy.log_tail(20))?;

    let file = shop.folder().join("dm/migrate/shop/proxy-token");
    let token = fs::read_to_string(&file)?;
    run.stop(Signal::SIGINT).await?;
    ensure!(!file.exists(), "the proxy would attach to whoever takes the master's port");
    conn.query_drop("INSERT INTO shop.log VALUES (77)").await?;
    let run = shop.migrate("SRC/shop DST")?.prints("In sync").await?;
    ensure!(fs::read_to_string(&file)? == token);
    shop.dmctl().ok(&["cutover", "shop", "--max-hold=10s", "--max-downtime=1m"]).await?;
    run.stop(Signal::SIGINT).await?;
    ensure!(conn.query_first("SELECT @@port").await? == Some(shop.target.port()));
    shop.same("log").await
}
