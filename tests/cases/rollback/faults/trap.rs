//! A proxy that holds one statement back, so that a fault hits at exactly that point. The server
//! gets it later, as from a frozen process that wakes up.

use std::sync::{Arc, Mutex};

use anyhow::Result;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::{TcpListener, TcpStream},
    sync::oneshot,
};

/// Dropping it lets the statement pass.
pub(in crate::rollback) type Held = oneshot::Sender<()>;
type Trigger = Arc<Mutex<Option<(String, oneshot::Sender<Held>)>>>;

/// It ends with the test's runtime.
pub(in crate::rollback) struct Trap {
    pub(in crate::rollback) port: u16,
    trigger: Trigger,
}

impl Trap {
    pub(in crate::rollback) async fn start(server_port: u16) -> Result<Self> {
        let listener = TcpListener::bind(("127.0.0.1", 0)).await?;
        let this = Self { port: listener.local_addr()?.port(), trigger: Trigger::default() };

        let trigger = Arc::clone(&this.trigger);
        tokio::spawn(async move {
            while let Ok((client, _)) = listener.accept().await {
                tokio::spawn(relay(client, server_port, Arc::clone(&trigger)));
            }
        });

        Ok(this)
    }

    /// Holds the next statement that contains `text`.
    pub(in crate::rollback) fn set(&self, text: &str) -> oneshot::Receiver<Held> {
        let (tx, rx) = oneshot::channel();
        *self.trigger.lock().unwrap() = Some((text.to_owned(), tx));
        rx
    }
}

async fn relay(mut client: TcpStream, server_port: u16, trigger: Trigger) -> Result<()> {
    let mut server = TcpStream::connect(("127.0.0.1", server_port)).await?;
    client.set_nodelay(true)?;
    server.set_nodelay(true)?;
    dm_tests::server::greeting::withhold_tls(&mut server, &mut client).await?;
    let (mut from_client, mut to_client) = client.split();
    let (mut from_server, mut to_server) = server.split();

    let requests = async {
        let mut buffer = vec![0; 1 << 16];
        while let n_bytes @ 1.. = from_client.read(&mut buffer).await? {
            let sent = String::from_utf8_lossy(&buffer[..n_bytes]);
            let caught = trigger.lock().unwrap().take_if(|(text, _)| sent.contains(text.as_str()));
            if let Some((_, test)) = caught {
                let (held, released) = oneshot::channel();
                drop(test.send(held));
                let _dropped = released.await;
            }
            to_server.write_all(&buffer[..n_bytes]).await?;
        }

        Ok(())
    };

    tokio::select! {
        ended = requests => ended,
        ended = tokio::io::copy(&mut from_server, &mut to_client) => Ok(ended.map(drop)?),
    }
}
