//! A proxy in front of a source that connects clients to another server, or delays or damages
//! events.
//!
//! It only understands the header of packets. Which event to damage is configured in advance, and
//! happens once.

use std::sync::{
    Arc, Mutex,
    atomic::{AtomicU16, Ordering},
};

use anyhow::{Context as _, Result};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::{TcpListener, TcpStream},
    sync::watch,
    task::JoinHandle,
};

/// What happens to the first event that contains a certain text.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Harm {
    /// One byte of the text is changed.
    Flip,
    /// The event and its packet are too short.
    Shorten,
    /// The connection ends in the middle of the event.
    Cut,
    /// The event gets an unknown type and a correct checksum.
    UnknownType { ignorable: bool },
}

#[derive(Debug)]
struct Plan {
    text: Vec<u8>,
    harm: Harm,
    /// Every such event is damaged, not only the first.
    always: bool,
}

#[derive(Debug)]
pub struct SourceProxy {
    port: u16,
    server: Arc<AtomicU16>,
    plan: Arc<Mutex<Option<Plan>>>,
    cut: watch::Sender<u64>,
    held: watch::Sender<Option<&'static str>>,
    accepting: JoinHandle<()>,
}

impl SourceProxy {
    pub async fn start(server_port: u16) -> Result<Self> {
        let listener = TcpListener::bind(("127.0.0.1", 0)).await?;
        let port = listener.local_addr()?.port();
        let server = Arc::new(AtomicU16::new(server_port));
        let plan = Arc::new(Mutex::new(None));
        let (cut, cuts) = watch::channel(0);
        let (held, holds) = watch::channel(None);

        let to = Arc::clone(&server);
        let harms = Arc::clone(&plan);
        let accepting = tokio::spawn(async move {
            while let Ok((client, _)) = listener.accept().await {
                let to = to.load(Ordering::Relaxed);
                let harms = Arc::clone(&harms);
                let mut cuts = cuts.clone();
                cuts.mark_unchanged();

                let holds = holds.clone();
                tokio::spawn(async move {
                    // An error closes the connection too. Nothing may pass after a cut.
                    tokio::select! {
                        biased;
                        _ = cuts.changed() => {}
                        _closed = relay(client, to, harms, holds) => {}
                    }
                });
            }
        });

        Ok(Self { port, server, plan, cut, held, accepting })
    }

    pub fn port(&self) -> u16 {
        self.port
    }

    /// Ends all connections. New ones go to this port.
    pub fn switch(&self, server_port: u16) {
        self.redirect(server_port);
        self.cut();
    }

    /// New connections go to this port. The open ones stay.
    pub fn redirect(&self, server_port: u16) {
        self.server.store(server_port, Ordering::Relaxed);
    }

    /// Ends all connections.
    pub fn cut(&self) {
        self.cut.send_modify(|n| *n += 1);
    }

    /// Damages the next event from the server that contains `text`.
    pub fn harm(&self, text: &str, harm: Harm) {
        self.set(Some(Plan { text: text.as_bytes().to_vec(), harm, always: false }));
    }

    /// Like [`harm`](Self::harm), but damages every such event until [`spare`](Self::spare) is
    /// called.
    pub fn harm_always(&self, text: &str, harm: Harm) {
        self.set(Some(Plan { text: text.as_bytes().to_vec(), harm, always: true }));
    }

    /// Stalls each connection at the first packet from the server that contains `text`, until
    /// [`spare`](Self::spare).
    pub fn hold(&self, text: &'static str) {
        self.held.send_replace(Some(text));
    }

    pub fn spare(&self) {
        self.held.send_replace(None);
        self.set(None);
    }

    fn set(&self, plan: Option<Plan>) {
        *self.plan.lock().expect("invariant: no holder panics") = plan;
    }

    /// Returns true if no more damage is planned.
    pub fn is_done(&self) -> bool {
        self.plan.lock().expect("invariant: no holder panics").is_none()
    }
}

impl Drop for SourceProxy {
    fn drop(&mut self) {
        self.accepting.abort();
    }
}

async fn relay(
    mut client: TcpStream,
    server: u16,
    plan: Arc<Mutex<Option<Plan>>>,
    mut held: watch::Receiver<Option<&'static str>>,
) -> Result<()> {
    let mut server = TcpStream::connect(("127.0.0.1", server)).await?;
    client.set_nodelay(true)?;
    server.set_nodelay(true)?;
    super::greeting::withhold_tls(&mut server, &mut client).await?;

    let (mut client_read, mut client_write) = client.into_split();
    let (mut server_read, mut server_write) = server.into_split();
    let up = async move {
        tokio::io::copy(&mut client_read, &mut server_write).await.context("to the server")?;
        anyhow::Ok(())
    };

    let down = async move {
        loop {
            let mut head = [0; 4];
            server_read.read_exact(&mut head).await?;

            let len = usize::from(head[0]) | usize::from(head[1]) << 8 | usize::from(head[2]) << 16;
            let mut body = vec![0; len];
            server_read.read_exact(&mut body).await?;

            let is_absent =
                |text: &str| body.windows(text.len()).all(|window| window != text.as_bytes());

            // The wait also ends when the proxy is dropped.
            drop(held.wait_for(|text| text.is_none_or(is_absent)).await);
            let ends = apply(&plan, &mut body);

            // if the connection is to end inside the packet, the header still has the full length
            let len = if ends { len } else { body.len() }.to_le_bytes();
            let mut packet = vec![len[0], len[1], len[2], head[3]];
            packet.extend(body);
            client_write.write_all(&packet).await?;

            if ends {
                client_write.shutdown().await?;
                return anyhow::Ok(());
            }
        }
    };

    tokio::select! {
        done = up => done,
        done = down => done,
    }
}

/// Damages the packet of an event if it is the planned one. Returns true if the connection must
/// end.
fn apply(plan: &Mutex<Option<Plan>>, body: &mut Vec<u8>) -> bool {
    const HEADER: usize = 19;

    let mut plan = plan.lock().expect("invariant: no holder panics");
    let Some(Plan { text, harm, always }) = plan.as_ref() else { return false };

    // the packet has an OK byte, the event's header and its body
    if body.first() != Some(&0) || body.len() < 1 + HEADER {
        return false;
    }
    let Some(at) = body.windows(text.len()).position(|window| window == text.as_slice()) else {
        return false;
    };

    let harm = *harm;
    if !always {
        *plan = None;
    }

    match harm {
        Harm::Flip => body[at] ^= 0x20,
        Harm::Shorten => body.truncate(body.len() - 9),
        Harm::Cut => {
            body.truncate(at);
            return true;
        }
        Harm::UnknownType { ignorable } => {
            body[1 + 4] = 120;
            body[1 + 17] |= if ignorable { 0x80 } else { 0 };
            let end = body.len() - 4;
            let crc = crc32(&body[1..end]);
            body[end..].copy_from_slice(&crc.to_le_bytes());
        }
    }

    false
}

fn crc32(bytes: &[u8]) -> u32 {
    !bytes.iter().fold(!0, |crc, byte| {
        (0..8).fold(crc ^ u32::from(*byte), |crc, _| {
            if crc & 1 == 1 { crc >> 1 ^ 0xEDB8_8320 } else { crc >> 1 }
        })
    })
}
