//! A proxy in front of a server that loses selected statements or their answers.
//!
//! It searches client packets for a text (`COMMIT` by default). For each packet with it, it follows
//! the next instruction of a script; without an instruction, the packet is passed on. To lose a
//! packet, it closes both connections, like a broken network. [`Loss::Hang`] simulates a server
//! that hangs with a COMMIT that it has received.

use std::{
    collections::VecDeque,
    net::{Ipv4Addr, SocketAddr},
    sync::{Arc, Mutex},
    time::Duration,
};

use anyhow::{Context, Result};
use dm_model::quoting;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::{TcpListener, TcpStream},
    sync::watch,
    task::JoinHandle,
};

/// What happens to a packet with the text.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Loss {
    Pass,
    /// The server never gets it.
    Statement,
    /// The server executes it; the client never hears.
    Answer,
    /// It passes, and the client's next packet is held: from then on nobody gets through, until
    /// [`LossyProxy::wake`]. The server gets that packet then, or with [`LossyProxy::deliver`].
    Hang,
}

/// What clients see of the server.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Seen {
    Answering,
    /// Hanging, and a packet for it is held.
    Held,
    /// Hanging, with the packet in its socket.
    Delivered,
}

#[derive(Debug)]
struct Script {
    text: Vec<u8>,
    next: VecDeque<Loss>,
}

#[derive(Debug)]
pub struct LossyProxy {
    port: u16,
    script: Arc<Mutex<Script>>,
    seen: watch::Sender<Seen>,
    accepting: JoinHandle<()>,
}

impl LossyProxy {
    pub async fn start(server_port: u16) -> Result<Self> {
        Self::start_at(Ipv4Addr::LOCALHOST, server_port).await
    }

    /// Listens on another address of this machine; the server is still behind 127.0.0.1.
    ///
    /// # Errors
    /// The address is not this machine's.
    pub async fn start_at(listen: Ipv4Addr, server_port: u16) -> Result<Self> {
        let listener = TcpListener::bind((listen, 0)).await?;
        let port = listener.local_addr()?.port();
        let script =
            Arc::new(Mutex::new(Script { text: b"COMMIT".to_vec(), next: VecDeque::new() }));
        let shared = Arc::clone(&script);

        let seen = watch::Sender::new(Seen::Answering);
        let seen_by_all = seen.clone();
        let accepting = tokio::spawn(async move {
            while let Ok((client, _)) = listener.accept().await {
                let script = Arc::clone(&shared);
                let seen = seen_by_all.clone();
                tokio::spawn(async move {
                    // An error is a closed connection, which is what this proxy is about.
                    let server = SocketAddr::from(([127, 0, 0, 1], server_port));
                    let _closed = Box::pin(relay(client, server, script, seen)).await;
                });
            }
        });

        Ok(Self { port, script, seen, accepting })
    }

    pub fn port(&self) -> u16 {
        self.port
    }

    /// From now on, packets with `text` suffer these losses in order, across connections.
    pub fn play(&self, text: &str, losses: impl IntoIterator<Item = Loss>) {
        let mut script = self.script.lock().expect("invariant: no holder panics");
        script.text = text.as_bytes().to_vec();
        script.next = losses.into_iter().collect();
    }

    pub fn is_hung(&self) -> bool {
        *self.seen.borrow() != Seen::Answering
    }

    /// Waits until the server hangs.
    ///
    /// # Errors
    /// Nobody has sent what it hangs at within a minute.
    pub async fn hung(&self) -> Result<()> {
        let mut seen = self.seen.subscribe();
        let hung = seen.wait_for(|seen| *seen != Seen::Answering);
        tokio::time::timeout(Duration::from_secs(60), hung)
            .await
            .context("wait until the server hangs")??;
        Ok(())
    }

    /// The held packet goes into the server's socket; nobody else gets through yet. A server that
    /// is frozen by now has it when it is thawed, one that runs would end the transaction for its
    /// silence.
    pub fn deliver(&self) {
        self.seen.send_replace(Seen::Delivered);
    }

    /// Clients get through again, and so does the held packet.
    pub fn wake(&self) {
        self.seen.send_replace(Seen::Answering);
    }

    /// The number of losses that have not happened yet.
    pub fn n_left(&self) -> usize {
        self.script.lock().expect("invariant: no holder panics").next.len()
    }
}

impl Drop for LossyProxy {
    fn drop(&mut self) {
        self.accepting.abort();
    }
}

async fn relay(
    mut client: TcpStream,
    server: SocketAddr,
    script: Arc<Mutex<Script>>,
    seen: watch::Sender<Seen>,
) -> Result<()> {
    let mut changes = seen.subscribe();
    if *changes.borrow_and_update() != Seen::Answering {
        return Ok(());
    }

    let mut hangs_next = false;
    let mut server = TcpStream::connect(server).await?;
    client.set_nodelay(true)?;
    server.set_nodelay(true)?;
    super::greeting::withhold_tls(&mut server, &mut client).await?;

    let (mut client_read, mut client_write) = client.split();
    let (mut server_read, mut server_write) = server.split();
    let mut pending = Vec::new();
    let mut from_client = [0; 16 * 1024];
    let mut from_server = [0; 16 * 1024];

    loop {
        tokio::select! {
            // clients of a hung server give up sooner or later; here at once
            () = async { drop(changes.wait_for(|seen| *seen != Seen::Answering).await) } => {
                return Ok(());
            }
            n = client_read.read(&mut from_client) => {
                let n = n?;
                if n == 0 {
                    return Ok(());
                }

                pending.extend_from_slice(&from_client[..n]);
                while let Some(packet) = take_packet(&mut pending) {
                    if hangs_next {
                        seen.send_replace(Seen::Held);
                        client_write.shutdown().await?;
                        drop(changes.wait_for(|seen| *seen != Seen::Held).await?);
                        server_write.write_all(&packet).await?;
                        let _n_swallowed = server_read.read(&mut from_server).await?;
                        return Ok(());
                    }

                    match next_loss(&script, &packet) {
                        Loss::Pass => server_write.write_all(&packet).await?,
                        Loss::Hang => {
                            server_write.write_all(&packet).await?;
                            hangs_next = true;
                        }
                        Loss::Statement => return Ok(()),
                        Loss::Answer => {
                            server_write.write_all(&packet).await?;
                            // The answer means that it was executed; it goes nowhere.
                            let _n_swallowed = server_read.read(&mut from_server).await?;
                            return Ok(());
                        }
                    }
                }
            }
            n = server_read.read(&mut from_server) => {
                let n = n?;
                if n == 0 {
                    return Ok(());
                }
                client_write.write_all(&from_server[..n]).await?;
            }
        }
    }
}

/// The first whole packet: three bytes of length, one of sequence, the body.
pub(super) fn take_packet(pending: &mut Vec<u8>) -> Option<Vec<u8>> {
    let [a, b, c, ..] = pending[..] else {
        return None;
    };
    let n = 4 + usize::from(a) + (usize::from(b) << 8) + (usize::from(c) << 16);
    (pending.len() >= n).then(|| pending.drain(..n).collect())
}

fn next_loss(script: &Mutex<Script>, packet: &[u8]) -> Loss {
    let mut script = script.lock().expect("invariant: no holder panics");
    let has = |text: &[u8]| packet.windows(text.len()).any(|window| window == text);

    // The text of a DDL travels in hexadecimal.
    let in_hex = || has(quoting::binary(&script.text).trim_matches(['x', '\'']).as_bytes());
    if has(&script.text) || (!script.next.is_empty() && has(b";PREPARE ") && in_hex()) {
        script.next.pop_front().unwrap_or(Loss::Pass)
    } else {
        Loss::Pass
    }
}
