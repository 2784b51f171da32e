//! A TCP proxy that can delay what a server sends, which adds latency and limits bandwidth.

use std::time::Duration;

use anyhow::Result;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::{TcpListener, TcpStream},
    sync::watch,
};

pub(super) struct SlowLink {
    pub(super) port: u16,
    delay: watch::Sender<Duration>,
}

impl SlowLink {
    pub(super) async fn start(server_port: u16) -> Result<Self> {
        let listener = TcpListener::bind("127.0.0.1:0").await?;
        let port = listener.local_addr()?.port();
        let (delay, delay_rx) = watch::channel(Duration::ZERO);
        tokio::spawn(async move {
            while let Ok((client, _)) = listener.accept().await {
                tokio::spawn(relay(client, server_port, delay_rx.clone()));
            }
        });

        Ok(Self { port, delay })
    }

    /// Delays every 16 KiB, or less, of each connection.
    pub(super) fn set_delay_ms(&self, delay_ms: u64) {
        self.delay.send_replace(Duration::from_millis(delay_ms));
    }
}

async fn relay(
    mut client: TcpStream,
    server_port: u16,
    delay: watch::Receiver<Duration>,
) -> Result<()> {
    let mut server = TcpStream::connect(("127.0.0.1", server_port)).await?;
    client.set_nodelay(true)?;
    server.set_nodelay(true)?;

    let (mut from_client, mut to_client) = client.split();
    let (mut from_server, mut to_server) = server.split();
    let responses = async {
        let mut buffer = vec![0; 16 << 10];
        while let n_bytes @ 1.. = from_server.read(&mut buffer).await? {
            let delay = *delay.borrow();
            if !delay.is_zero() {
                tokio::time::sleep(delay).await;
            }
            to_client.write_all(&buffer[..n_bytes]).await?;
        }

        anyhow::Ok(())
    };

    tokio::select! {
        _ = tokio::io::copy(&mut from_client, &mut to_server) => Ok(()),
        ended = responses => ended,
    }
}
