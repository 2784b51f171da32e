//! Binlog dump threads that wait for events are neither load nor lost connections.

use std::time::Duration;

use anyhow::{Result, ensure};
use dm_mysql::{
    Connector, Purpose, facts,
    replica::{DumpStart, Events},
    schema,
    source::load::LoadMeter,
};
use dm_tests::{Server, ServerOptions, Version, subtask::LIMIT, wait};

/// A stream at the end of the binlog, for which the server sends no heartbeats.
async fn stream(server: &Server, server_id: u32, silence: Duration) -> Result<Events> {
    let mut conn = server.root().await?;
    let facts = facts(&mut conn).await?;
    let end = schema::binlog_status(&mut conn, &facts).await?.unwrap_or_default().position;
    let mut replica =
        Connector::new(&server.config(), Purpose::Replication).replica(silence).await?;
    replica.prepare_mariadb(None);

    let mut events = replica
        .dump(server_id, &DumpStart::Position { file: end.file, offset: end.offset })
        .await?;
    ensure!(events.next().await?.is_some(), "the stream lacks its rotate event");
    ensure!(events.next().await?.is_some(), "the stream lacks its format description");

    Ok(events)
}

async fn are_no_load(version: Version) -> Result<()> {
    const N_STREAMS: u32 = 8;

    let server = Server::start(version, ServerOptions::default()).await?;
    let grant = "GRANT REPLICATION SLAVE ON *.* TO without_process";
    server
        .execute_as_root(&["CREATE USER without_process IDENTIFIED BY 'Secret-1'", grant])
        .await?;

    let mut streams = Vec::new();
    for server_id in 700..700 + N_STREAMS {
        streams.push(stream(&server, server_id, LIMIT).await?);
    }

    let connector =
        Connector::new(&server.config_as("without_process", "Secret-1"), Purpose::Check);

    wait::until("an idle source", LIMIT, || async {
        // MySQL's event scheduler is a running thread, too.
        let n_running = LoadMeter::connect(&connector).await?.threads_running().await?;
        Ok((n_running <= 1).then_some(()))
    })
    .await
}

#[tokio::test]
async fn they_are_no_load_in_mariadb() -> Result<()> {
    are_no_load(Version::MARIADB_10_11).await
}

#[tokio::test]
async fn they_are_no_load_in_mysql() -> Result<()> {
    are_no_load(Version::MYSQL_8_4).await
}

#[tokio::test]
async fn a_stream_from_mariadb_outlasts_missing_heartbeats() -> Result<()> {
    const CHECKS: &str = "SELECT CAST(variable_value AS UNSIGNED) \
                          FROM information_schema.global_status \
                          WHERE variable_name = 'COM_SHOW_BINLOG_STATUS'";

    let server = Server::start(Version::MARIADB_10_11, ServerOptions::default()).await?;
    let mut events = stream(&server, 700, Duration::from_secs(1)).await?;
    let n_before = server.number(CHECKS).await?;
    let write_later = async {
        // A second check shows that the stream has survived the first one.
        wait::until("two checks of the binlog's end", LIMIT, || async {
            Ok((server.number(CHECKS).await? >= n_before + 2).then_some(()))
        })
        .await?;
        server.execute_as_root(&["SET sql_log_bin = 1", "CREATE DATABASE after_the_silence"]).await
    };

    let read = async {
        while let Some(event) = events.next().await? {
            if String::from_utf8_lossy(&event).contains("after_the_silence") {
                return Ok(());
            }
        }
        anyhow::bail!("the server has ended the stream")
    };

    tokio::try_join!(write_later, read).map(drop)
}
