//! A worker loses only large packets, as behind a VPN with a wrong MTU. Its logins still work.

use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use dm_config::db::DbConfig;
use dm_mysql::connector::login_probe::{Outcome, probe};
use dm_tests::{
    Server, ServerKind, ServerOptions, Version,
    cluster::{Options, faults::Route},
};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::{
        TcpListener, TcpStream,
        tcp::{ReadHalf, WriteHalf},
    },
    time::sleep,
};

use super::fixture::{Fixture, SOON, says};

/// The MTU of a network with jumbo frames. That of the loopback interface is even larger.
const JUMBO_BYTES: u64 = 9_001;
/// Between two transactions, each of which is larger than a packet.
const WRITE_PAUSE: Duration = Duration::from_millis(500);
const ABORTED: &str = "SELECT CAST(variable_value AS UNSIGNED) \
                       FROM information_schema.global_status \
                       WHERE variable_name = 'ABORTED_CLIENTS'";

async fn exchanges_large_packets(server: &Server) -> Result<()> {
    let listener = TcpListener::bind("127.0.0.1:0").await?;
    let db = DbConfig { port: listener.local_addr()?.port(), ..server.config() };
    let count = async {
        let (mut client, _) = listener.accept().await?;
        let mut upstream = TcpStream::connect(("127.0.0.1", server.port())).await?;
        let (mut n_sent, mut n_received) = (0, 0);
        let (mut from_client, mut to_client) = client.split();
        let (mut from_server, mut to_server) = upstream.split();
        tokio::select! {
            () = forward(&mut from_client, &mut to_server, &mut n_sent) => {}
            () = forward(&mut from_server, &mut to_client, &mut n_received) => {}
        }

        anyhow::Ok((n_sent, n_received))
    };

    let (outcome, counts) = tokio::join!(probe(&db), count);
    let (n_sent, n_received) = counts?;
    ensure!(outcome == Outcome::Reached, "{outcome:?}");
    ensure!(n_sent.min(n_received) > JUMBO_BYTES, "{n_sent} and {n_received} bytes");

    Ok(())
}

/// Counts the bytes until the connection ends, which may be by a reset.
async fn forward(from: &mut ReadHalf<'_>, to: &mut WriteHalf<'_>, n_bytes: &mut u64) {
    let mut buffer = vec![0; 1 << 14];
    while let Ok(n_read @ 1..) = from.read(&mut buffer).await
        && to.write_all(&buffer[..n_read]).await.is_ok()
    {
        *n_bytes += n_read as u64;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_probe_exceeds_one_packet_in_both_directions() -> Result<()> {
    let server = Server::start(ServerKind::MariaDb, ServerOptions::default()).await?;
    exchanges_large_packets(&server).await?;

    let n_aborted = server.number(ABORTED).await?;
    ensure!(probe(&server.config()).await == Outcome::Reached);
    ensure!(server.number(ABORTED).await? == n_aborted, "the server has counted a failure");

    // An error of the server is an answer, and so no fault of the network.
    server
        .execute_as_root(&["CREATE USER old@'127.0.0.1' IDENTIFIED BY 'dm' PASSWORD EXPIRE"])
        .await?;
    ensure!(probe(&server.config_as("old", "dm")).await == Outcome::Reached);

    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn mysql_answers_a_probe() -> Result<()> {
    exchanges_large_packets(&Server::start(ServerKind::MySql, ServerOptions::default()).await?)
        .await
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs TiDB"]
async fn tidb_answers_a_probe() -> Result<()> {
    exchanges_large_packets(&Server::start(Version::TIDB, ServerOptions::default()).await?).await
}

/// The owner loses large packets of the server that `faulty` chooses, until the rows have arrived.
async fn source_moves(route: Route, faulty: fn(&Fixture) -> &Server) -> Result<()> {
    let options = Options { n_masters: 1, n_workers: 2, has_faults: true, ..Options::default() };
    let fixture = Fixture::start(ServerKind::MariaDb, options).await?;
    fixture.create_source("s").await?;
    fixture.make_rows("shop", 50).await?;
    fixture.start_task("shop", "all", &["s"], "shop").await?;
    fixture.wait_stage("shop", "Running", "Sync").await?;

    let owner = fixture.worker_of("s").await?;
    let port = faulty(&fixture).port();
    fixture.cluster.faults()?.set_route(&owner, port, route)?;

    let begun = Instant::now();
    let moved = format!("moved from {owner}");
    let address = format!("127.0.0.1:{port}");
    let reason = [moved.as_str(), &address, "MTU"];
    let mut next_id = 1_000;
    while says(&fixture.dmctl().json(&["query-status", "shop"]).await?, &reason).is_err() {
        ensure!(begun.elapsed() < SOON, "no move: {}", fixture.cluster.log_tails());
        fixture.add_rows("shop", next_id, 200).await?;
        next_id += 200;
        sleep(WRITE_PAUSE).await;
    }

    fixture.same_rows("shop").await?;
    println!("{route:?}: all rows have arrived after {:.1?}", begun.elapsed());
    fixture.prove("shop", "s", "shop").await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_source_leaves_a_worker_that_loses_large_packets_from_the_source() -> Result<()> {
    source_moves(Route::LosesLargeReceived, |fixture| &fixture.source).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_source_leaves_a_worker_that_loses_large_packets_to_the_source() -> Result<()> {
    source_moves(Route::LosesLargeSent, |fixture| &fixture.source).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_source_leaves_a_worker_that_loses_large_packets_from_the_target() -> Result<()> {
    source_moves(Route::LosesLargeReceived, |fixture| &fixture.target).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_source_leaves_a_worker_that_loses_large_packets_to_the_target() -> Result<()> {
    source_moves(Route::LosesLargeSent, |fixture| &fixture.target).await
}
