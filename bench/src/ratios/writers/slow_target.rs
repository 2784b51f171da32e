//! A proxy that makes every statement slower, as in a distributed database. A delay of the network
//! would not, because DM sends many statements in one round trip.

use std::{io, net::Ipv4Addr, time::Duration};

use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::{
        TcpListener, TcpStream,
        tcp::{ReadHalf, WriteHalf},
    },
    task::JoinHandle,
    time::sleep,
};

const HEADER_BYTES: usize = 4;
const COM_QUERY: u8 = 3;

/// Accepts connections without TLS until it is dropped.
pub(super) struct SlowTarget {
    pub port: u16,
    listener: JoinHandle<()>,
}

impl SlowTarget {
    pub(super) async fn start(server_port: u16, delay: Duration) -> io::Result<Self> {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await?;
        let port = listener.local_addr()?.port();
        let listener = tokio::spawn(async move {
            while let Ok((client, _)) = listener.accept().await {
                tokio::spawn(serve(client, server_port, delay));
            }
        });

        Ok(Self { port, listener })
    }
}

impl Drop for SlowTarget {
    fn drop(&mut self) {
        self.listener.abort();
    }
}

async fn serve(mut client: TcpStream, server_port: u16, delay: Duration) -> io::Result<()> {
    let mut server = TcpStream::connect((Ipv4Addr::LOCALHOST, server_port)).await?;
    client.set_nodelay(true)?;
    server.set_nodelay(true)?;

    let (from_client, mut to_client) = client.split();
    let (mut from_server, to_server) = server.split();
    tokio::select! {
        ended = forward_commands(from_client, to_server, delay) => ended,
        ended = tokio::io::copy(&mut from_server, &mut to_client) => ended.map(drop),
    }
}

async fn forward_commands(
    mut from: ReadHalf<'_>,
    mut to: WriteHalf<'_>,
    delay: Duration,
) -> io::Result<()> {
    loop {
        let mut packet = vec![0_u8; HEADER_BYTES];
        from.read_exact(&mut packet).await?;

        let n_bytes = u32::from_le_bytes([packet[0], packet[1], packet[2], 0]);
        let sequence_id = packet[3];
        packet.resize(HEADER_BYTES + n_bytes as usize, 0);
        from.read_exact(&mut packet[HEADER_BYTES..]).await?;

        if let (0, [COM_QUERY, sql @ ..]) = (sequence_id, &packet[HEADER_BYTES..]) {
            // The benchmark's values contain no semicolons.
            let n_statements =
                sql.split(|byte| *byte == b';').filter(|it| !it.trim_ascii().is_empty()).count();
            sleep(delay.mul_f64(n_statements as f64)).await;
        }

        to.write_all(&packet).await?;
    }
}
