//! A TCP proxy that makes a server seem distant. It adds latency, and does not limit the bandwidth.

pub mod trace;

use std::{
    io,
    net::Ipv4Addr,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};

use anyhow::Result;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::{
        TcpListener, TcpStream,
        tcp::{ReadHalf, WriteHalf},
    },
    sync::mpsc,
    task::JoinHandle,
    time::{Instant, sleep, sleep_until},
};

use self::trace::{Direction, Tap, Trace};

const READ_BYTES: usize = 64 * 1024;
/// With [`READ_BYTES`], this is a TCP window of at most 16 MiB.
const N_IN_FLIGHT: usize = 256;

/// Accepts connections until it is dropped.
#[derive(Debug)]
pub struct DelayProxy {
    port: u16,
    n_requests: Arc<AtomicUsize>,
    listener: JoinHandle<()>,
}

impl DelayProxy {
    /// # Errors
    /// No loopback port is free.
    pub async fn start(server_port: u16, round_trip: Duration) -> Result<Self> {
        Self::listen(server_port, round_trip, None).await
    }

    /// Also reports its traffic to `trace`.
    ///
    /// # Errors
    /// No loopback port is free.
    pub async fn traced(server_port: u16, round_trip: Duration, trace: Trace) -> Result<Self> {
        Self::listen(server_port, round_trip, Some(trace)).await
    }

    async fn listen(server_port: u16, round_trip: Duration, trace: Option<Trace>) -> Result<Self> {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await?;
        let port = listener.local_addr()?.port();
        let n_requests = Arc::new(AtomicUsize::new(0));
        let counter = Arc::clone(&n_requests);
        let listener = tokio::spawn(async move {
            while let Ok((client, _)) = listener.accept().await {
                let tap = trace.as_ref().map(Trace::tap).unwrap_or_default();
                tokio::spawn(serve(client, server_port, round_trip, Arc::clone(&counter), tap));
            }
        });

        Ok(Self { port, n_requests, listener })
    }

    pub fn port(&self) -> u16 {
        self.port
    }

    /// How often a client has sent something: once for each round trip, and more often for a large
    /// request.
    pub fn n_requests(&self) -> usize {
        self.n_requests.load(Ordering::Relaxed)
    }
}

impl Drop for DelayProxy {
    fn drop(&mut self) {
        self.listener.abort();
    }
}

async fn serve(
    mut client: TcpStream,
    server_port: u16,
    round_trip: Duration,
    n_requests: Arc<AtomicUsize>,
    tap: Tap,
) -> io::Result<()> {
    // TCP's handshake
    sleep(round_trip).await;
    let mut server = TcpStream::connect((Ipv4Addr::LOCALHOST, server_port)).await?;
    client.set_nodelay(true)?;
    server.set_nodelay(true)?;

    let (from_client, to_client) = client.split();
    let (from_server, to_server) = server.split();
    let n_replies = AtomicUsize::new(0);
    tokio::try_join!(
        forward(from_client, to_server, round_trip / 2, &n_requests, (&tap, Direction::Request)),
        forward(from_server, to_client, round_trip / 2, &n_replies, (&tap, Direction::Reply))
    )?;

    Ok(())
}

async fn forward(
    mut from: ReadHalf<'_>,
    mut to: WriteHalf<'_>,
    delay: Duration,
    n_reads: &AtomicUsize,
    (tap, direction): (&Tap, Direction),
) -> io::Result<()> {
    let (sender, mut in_flight) = mpsc::channel(N_IN_FLIGHT);
    let read = async move {
        let mut buffer = vec![0; READ_BYTES];
        loop {
            let n_bytes = from.read(&mut buffer).await?;
            n_reads.fetch_add(1, Ordering::Relaxed);
            let bytes = buffer[..n_bytes].to_vec();
            tap.on_sent(direction, &bytes);
            if n_bytes == 0 || sender.send((Instant::now() + delay, bytes)).await.is_err() {
                return Ok(());
            }
        }
    };

    let write = async {
        while let Some((arrival, bytes)) = in_flight.recv().await {
            sleep_until(arrival).await;
            tap.on_arrived(direction);
            to.write_all(&bytes).await?;
        }
        to.shutdown().await
    };

    tokio::try_join!(read, write).map(drop)
}
