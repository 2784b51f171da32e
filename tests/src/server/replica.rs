//! A replica of a source, for failovers. Every function fails if a server refuses a statement.

mod clusters;

use std::time::Duration;

use anyhow::Result;
use mysql_async::{Row, prelude::Queryable};

pub use self::clusters::{start_galera, start_group};
use super::{Server, ServerKind, ServerOptions, Version};
use crate::wait;

/// Starts a primary and its replica, in this order. `options` are the replica's. The server ids are
/// `primary_id` and the next number.
pub async fn start_with_primary(
    version: impl Into<Version>,
    primary_id: u32,
    options: ServerOptions,
) -> Result<(Server, Server)> {
    let version = version.into();
    let (primary, replica) = tokio::try_join!(
        Server::start(version, ServerOptions::default().with_server_id(primary_id)),
        Server::start(version, options.with_server_id(primary_id + 1))
    )?;

    reset_binlog(&replica).await?;
    follow(&primary, &replica).await?;

    Ok((primary, replica))
}

/// Starts a server that replicates all of `source` by GTID.
pub async fn start(source: &Server) -> Result<Server> {
    let replica = Server::start(source.kind(), ServerOptions::default().with_server_id(3)).await?;

    reset_binlog(&replica).await?;
    follow(source, &replica).await?;

    Ok(replica)
}

/// Lets a running server replicate from `source` by GTID. MariaDB starts at its `gtid_slave_pos`.
pub async fn follow(source: &Server, replica: &Server) -> Result<()> {
    let port = source.port();
    let follow = match source.kind() {
        ServerKind::MariaDb => format!(
            "CHANGE MASTER TO MASTER_HOST='127.0.0.1', MASTER_PORT={port}, MASTER_USER='dm', \
             MASTER_PASSWORD='dm', MASTER_USE_GTID=slave_pos, MASTER_CONNECT_RETRY=1"
        ),
        ServerKind::MySql => format!(
            "CHANGE REPLICATION SOURCE TO SOURCE_HOST='127.0.0.1', SOURCE_PORT={port}, \
             SOURCE_USER='dm', SOURCE_PASSWORD='dm', SOURCE_AUTO_POSITION=1, \
             GET_SOURCE_PUBLIC_KEY=1, SOURCE_CONNECT_RETRY=1"
        ),
    };

    replica.execute(&[&follow, "START REPLICA"]).await
}

/// The statements that created a server's users are in its own binlog, where they would disturb
/// the test.
async fn reset_binlog(server: &Server) -> Result<()> {
    let reset = match server.kind() {
        ServerKind::MariaDb => "RESET MASTER",
        ServerKind::MySql if server.version() == Version::MYSQL_8_0 => "RESET MASTER",
        ServerKind::MySql => "RESET BINARY LOGS AND GTIDS",
    };
    server.execute(&[reset]).await
}

async fn gtids(server: &Server) -> Result<String> {
    let variable = match server.kind() {
        ServerKind::MariaDb => "gtid_binlog_pos",
        ServerKind::MySql => "gtid_executed",
    };
    let mut conn = server.session().await?;
    let set: Option<String> = conn.query_first(format!("SELECT @@GLOBAL.{variable}")).await?;
    conn.disconnect().await?;

    Ok(set.unwrap_or_default())
}

/// Waits until the replica has every transaction that the source has now.
pub async fn caught_up(source: &Server, replica: &Server) -> Result<()> {
    let wanted = gtids(source).await?;
    let has_all = match source.kind() {
        ServerKind::MariaDb => format!("SELECT MASTER_GTID_WAIT('{wanted}', 0) = 0"),
        ServerKind::MySql => format!("SELECT GTID_SUBSET('{wanted}', @@GLOBAL.gtid_executed)"),
    };

    let done = wait::until("the replica catches up", Duration::from_secs(30), || async {
        // In MariaDB, the query misses what a former primary wrote itself.
        let is_level = gtids(replica).await? == wanted;
        Ok((is_level || replica.number(&has_all).await? == 1).then_some(()))
    })
    .await;
    if done.is_err() {
        let mut conn = replica.session().await?;
        let status: Option<Row> = conn.query_first("SHOW REPLICA STATUS").await?;
        eprintln!("{wanted} against {}: {status:?}", gtids(replica).await?);
    }

    done
}

/// Makes the replica a source of its own.
pub async fn promote(replica: &Server) -> Result<()> {
    replica.execute(&["STOP REPLICA", "RESET REPLICA ALL"]).await
}
