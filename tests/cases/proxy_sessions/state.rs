//! A session keeps its state, whenever it is captured or moved (`dm-proxy-protocol` on real
//! servers).

mod capabilities;
mod client;
mod moves;
mod stories;

use anyhow::Result;
use dm_proxy_protocol::Programs;
use dm_tests::{MariaDb, MySql, Server, ServerOptions, Version};
use mysql_async::prelude::Queryable;
use tokio::task::spawn_blocking;

async fn with_schema(server: Server) -> Result<Server> {
    let lines = include_str!("state/schema.sql").lines();
    let lines =
        lines.take_while(|line| server.version() != Version::TIDB || !line.starts_with("--"));
    server
        .execute_as_root(&lines.filter(|line| !line.starts_with("--")).collect::<Vec<_>>())
        .await?;

    Ok(server)
}

async fn programs(source: &Server) -> Result<Programs> {
    let mut root = source.root().await?;
    let variables = root
        .query_map("SHOW GLOBAL VARIABLES", |(name, _): (String, mysql_async::Value)| name)
        .await?;
    Ok(Programs::new(root.query(Programs::QUERY).await?, &variables.into_iter().collect()))
}

async fn check(source: &Server, target: &Server) -> Result<()> {
    let ports = [source.port(), target.port()];
    let stored = programs(source).await?;
    spawn_blocking(move || {
        stories::play_all(ports, &stored).and_then(|()| moves::check_all(ports))
    })
    .await??;

    spawn_blocking(move || capabilities::check_all(ports)).await??;
    source
        .execute_as_root(&["SET GLOBAL init_connect = 'SET time_zone = ''+05:00'', @tenant = 7'"])
        .await?;

    let initial = programs(source).await?;
    spawn_blocking(move || moves::state_of_the_login_returns(ports, &initial)).await??;
    source.execute_as_root(&["SET GLOBAL init_connect = ''"]).await
}

/// Two connections to one server share no session state.
#[tokio::test]
async fn stays_within_mariadb() -> Result<()> {
    let server = with_schema(MariaDb::start().await?).await?;
    check(&server, &server).await
}

#[tokio::test]
async fn stays_between_mariadb_and_mysql() -> Result<()> {
    let mariadb = with_schema(MariaDb::start().await?).await?;
    let mysql = with_schema(MySql::start().await?).await?;
    check(&mariadb, &mysql).await?;
    check(&mysql, &mysql).await?;
    check(&mysql, &mariadb).await
}

#[tokio::test]
#[ignore = "needs TiDB"]
async fn stays_on_the_way_to_tidb() -> Result<()> {
    let tidb = with_schema(Server::start(Version::TIDB, ServerOptions::default()).await?).await?;
    check(&with_schema(MariaDb::start().await?).await?, &tidb).await?;
    check(&with_schema(MySql::start().await?).await?, &tidb).await
}
