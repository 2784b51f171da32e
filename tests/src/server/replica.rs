//! A replica of a source, for failovers. Every function fails if a server refuses a statement.

use std::time::Duration;

use anyhow::Result;
use mysql_async::{Row, prelude::Queryable};

use super::{Server, ServerKind, ServerOptions};
use crate::wait;

/// Starts a server that replicates all of `source` by GTID.
pub async fn start(source: &Server) -> Result<Server> {
    let kind = source.kind();
    let replica = Server::start(kind, ServerOptions::default().with_server_id(3)).await?;
    let port = source.port();
    let follow = match kind {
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

    // the statements that created the server's users are in its own binlog, where they would
    // disturb the test
    let clean = match kind {
        ServerKind::MariaDb => "RESET MASTER",
        ServerKind::MySql => "RESET BINARY LOGS AND GTIDS",
    };
    replica.execute(&[clean, &follow, "START REPLICA"]).await?;

    Ok(replica)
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

/// Waits until the replica has every transaction of a source that takes no writes.
pub async fn caught_up(source: &Server, replica: &Server) -> Result<()> {
    let wanted = gtids(source).await?;
    let done = wait::until("the replica catches up", Duration::from_secs(30), || async {
        Ok((gtids(replica).await? == wanted).then_some(()))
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
