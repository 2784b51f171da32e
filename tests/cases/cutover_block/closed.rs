//! The former source after a cutover: a restart does not open it, and its readers are named.

use anyhow::{Context, Result, ensure};
use dm_cutover::{Inventory, write_block};
use dm_cutover_machine::{
    Options,
    checklist::{Item, Severity},
    options::BlockKind,
};
use dm_tests::{Server, ServerKind, ServerOptions, server::replica, wait};
use mysql_async::{BinlogStream, BinlogStreamRequest, Conn, prelude::Queryable};

use crate::cutover_block::fixture::{INCREMENT, SOON, Shop, migration, ok, sendable, with};

/// The errors of MySQL and MariaDB.
const ACCOUNT_LOCKED: [u16; 2] = [3118, 4151];

async fn start(kind: ServerKind) -> Result<(Server, Server)> {
    tokio::try_join!(
        Server::start(kind, ServerOptions::default()),
        Server::start(ServerKind::MariaDb, ServerOptions::default().with_server_id(2))
    )
}

/// The block has no reverse task, as for every TiDB target.
async fn survives_a_restart(kind: ServerKind, options: Options) -> Result<()> {
    let (mut source, target) = start(kind).await?;
    let attempt =
        Shop::reset(&source, &target).await?.assess_as("dm", options, false).await?.finds(&[])?;
    let attempt = attempt.plans(BlockKind::Server, &["account app@% locked", "read_only on"])?;
    attempt.impose().await?;
    source.restart().await?;
    ensure!(source.number("SELECT @@read_only").await? == 0);

    let login = Conn::new(source.opts_as("app", "dm")).await.err();
    ensure!(
        matches!(
            &login,
            Some(mysql_async::Error::Server(it)) if ACCOUNT_LOCKED.contains(&it.code)
        ),
        "{login:?}"
    );

    attempt.lift().await?;

    Ok(Conn::new(source.opts_as("app", "dm")).await?.query_drop(INCREMENT).await?)
}

#[tokio::test(flavor = "multi_thread")]
async fn the_default_block_of_mysql_survives_a_restart() -> Result<()> {
    Box::pin(survives_a_restart(ServerKind::MySql, Options::default())).await
}

#[tokio::test(flavor = "multi_thread")]
async fn the_server_block_of_mariadb_survives_a_restart() -> Result<()> {
    Box::pin(survives_a_restart(ServerKind::MariaDb, with(BlockKind::Server))).await
}

/// It registers as a worker does, without a port.
async fn read_binlog(source: &Server, user: &str, server_id: u32) -> Result<BinlogStream> {
    let conn = Conn::new(source.opts_as(user, "dm")).await?;
    Ok(conn.get_binlog_stream(BinlogStreamRequest::new(server_id)).await?)
}

async fn readers(shop: &Shop<'_>, user: &str, starts_reverse: bool) -> Result<Item> {
    let (migration, _) = migration(user, shop.source, shop.target, Options::default())?;
    let inventory = ok(Inventory::read(&migration).await)?;
    ok(sendable(write_block::readers(&migration, &inventory, &[], starts_reverse)).await)
}

async fn readers_are_named(kind: ServerKind) -> Result<()> {
    const N_READERS: &str =
        "SELECT COUNT(*) FROM information_schema.processlist WHERE command LIKE 'Binlog Dump%'";

    let (source, target) = start(kind).await?;
    let shop = Shop::reset(&source, &target).await?;
    shop.add_lean().await?;

    let _worker = read_binlog(&source, "dm", 70).await?;
    shop.has("the worker's connection", N_READERS, 1).await?;
    let alone = readers(&shop, "dm", false).await?;
    ensure!(alone.findings.is_empty(), "{alone:?}");

    // The replica shares DM's user, so only the server's list of replicas reveals it. In MariaDB,
    // that list needs a privilege for which DM does not ask.
    if kind == ServerKind::MariaDb {
        shop.run(&["GRANT REPLICATION MASTER ADMIN ON *.* TO dm"]).await?;
    }

    let _replica = replica::start(&source).await?;
    let _client = read_binlog(&source, "lean", 71).await?;
    let names_both =
        |text: &str| text.contains("with server_id 3") && text.contains(" of lean from ");
    wait::until("both readers", SOON, || async {
        let item = readers(&shop, "dm", false).await?;
        let finding = item.findings.first().context("a finding")?;
        ensure!(
            (finding.severity, finding.code) == (Severity::Blocks, 62602)
                && names_both(&finding.text),
            "{item:?}"
        );

        Ok(Some(()))
    })
    .await?;

    let fed = readers(&shop, "dm", true).await?;
    ensure!(
        fed.findings.is_empty() && fed.summary.contains("until the reverse task is stopped"),
        "{fed:?}"
    );

    let hidden = readers(&shop, "lean", true).await?;
    ensure!(
        matches!(&hidden.findings[..], [it] if it.code == 62603 && it.command.contains("PROCESS")),
        "{hidden:?}"
    );

    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn the_readers_of_mariadb_are_named() -> Result<()> {
    Box::pin(readers_are_named(ServerKind::MariaDb)).await
}

#[tokio::test(flavor = "multi_thread")]
async fn the_readers_of_mysql_are_named() -> Result<()> {
    Box::pin(readers_are_named(ServerKind::MySql)).await
}
