//! The listener, and the life of a client connection from its login to its end. Each has one task.

use std::{net::SocketAddr, sync::Arc, time::Duration};

use futures::future::BoxFuture;
use tokio::{
    io::AsyncWriteExt as _,
    net::{TcpListener, TcpStream},
    sync::{OwnedSemaphorePermit, Semaphore},
    task::{JoinError, JoinSet},
    time::{sleep, timeout},
};
use tokio_util::sync::CancellationToken;
use tracing::{debug, error, warn};

use crate::{
    Handle, Options, error::End, login::Comparison, pump::Pump, registration::Registration,
    registry::Shared, session::Session, socket::error_packet,
};

/// Connections that have not logged in yet. Further ones wait in the kernel's backlog.
const MAX_LOGINS: usize = 4_096;
/// How long a new client waits for a proxy that serves nobody, unless a hold has its own limit.
const ADMISSION_LIMIT: Duration = Duration::from_secs(30);
/// The pause after `accept` has failed, which it keeps doing while no file descriptor is free.
const ACCEPT_PAUSE: Duration = Duration::from_millis(200);

/// Accepts clients. They wait until the first [`Handle::forward`].
pub struct Service {
    listener: TcpListener,
    shared: Arc<Shared>,
    replaced: CancellationToken,
}

impl Service {
    pub fn new(listener: TcpListener, options: Options) -> (Self, Handle) {
        let shared = Arc::new(Shared::new(options));
        (
            Self { listener, shared: shared.clone(), replaced: CancellationToken::new() },
            Handle(shared),
        )
    }

    /// Cancel this when another process accepts on the same socket. The service then accepts no
    /// more, and ends when its sessions have.
    pub fn replaced(&self) -> CancellationToken {
        self.replaced.clone()
    }

    /// Serves until `drain`. Then it closes the listener, ends each session once it has no
    /// transaction, lock or temporary table, and returns after the last. A cutover goes first.
    /// Dropping the future closes all sessions.
    // The box keeps the code of the sessions in this crate, which is optimised for speed.
    pub fn run(self, drain: CancellationToken) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            let Self { listener, shared, replaced } = self;
            let Options { authenticator, source, target, .. } = &shared.options;
            let _comparison =
                Comparison::start(authenticator.clone(), source.clone(), target.clone()).await;
            let logins = Arc::new(Semaphore::new(MAX_LOGINS));
            let mut tasks = JoinSet::new();

            loop {
                let accept =
                    async { (logins.clone().acquire_owned().await, listener.accept().await) };
                tokio::select! {
                    biased;
                    () = drain.cancelled() => break,
                    () = replaced.cancelled() => break,
                    Some(result) = tasks.join_next() => log_panic(result),
                    (Ok(permit), accepted) = accept => match accepted {
                        Ok((socket, address)) => {
                            tasks.spawn(serve(shared.clone(), socket, address, permit));
                        }
                        Err(error) => {
                            warn!(%error, "cannot accept a connection");
                            sleep(ACCEPT_PAUSE).await;
                        }
                    },
                }
            }

            drop(listener);
            // A service that was only replaced lets its sessions end by themselves until `drain`.
            while let Some(Some(result)) = drain.run_until_cancelled(tasks.join_next()).await {
                log_panic(result);
            }

            shared.order(|registry| registry.is_draining = true);
            while let Some(result) = tasks.join_next().await {
                log_panic(result);
            }
        })
    }
}

/// Answers every client with an error that contains `reason`. For a proxy that knows no server yet.
pub async fn refuse(listener: &TcpListener, reason: &str) -> ! {
    loop {
        match listener.accept().await {
            // The packet fits into the socket's buffer, so no client can delay the others.
            Ok((mut socket, _)) => drop(socket.write_all(&error_packet(0, reason)).await),
            Err(_) => sleep(ACCEPT_PAUSE).await,
        }
    }
}

fn log_panic(result: Result<(), JoinError>) {
    if let Err(error) = result {
        error!(%error, "session failed");
    }
}

async fn serve(
    shared: Arc<Shared>,
    mut socket: TcpStream,
    address: SocketAddr,
    permit: OwnedSemaphorePermit,
) {
    let limit =
        shared.lock().hold.map_or(ADMISSION_LIMIT, |hold| Duration::from_millis(hold.max_wait_ms));
    let Ok((registration, side)) = timeout(limit, Registration::admit(&shared, address)).await
    else {
        shared.lock().counters.n_failed_logins += 1;
        let _ = socket
            .write_all(&error_packet(0, "no dm-master has confirmed which server is active"))
            .await;
        return;
    };

    let options = &shared.options;
    let announce = |id| registration.announce(id, side);
    let on_response = || registration.publish(|entry| entry.silent_since = None);
    let mut session = match options
        .authenticator
        .accept(socket, options.server(side), announce, on_response)
        .await
    {
        Ok((client, server, identity)) => {
            Session::new(&registration, Pump::new(&registration, side, client, server, identity))
        }
        Err(error) if error.is_abandoned() => return,
        Err(error) => {
            shared.lock().counters.n_failed_logins += 1;
            // The client has the error, and anybody could fill the log with these.
            return debug!(%address, %error, "login failed");
        }
    };

    drop(permit);
    shared.lock().counters.n_logins += 1;

    let Err(end) = registration.supervise(session.run()).await;
    match end {
        End::Quit
        | End::Drained
        | End::Connection(_)
        | End::CommandRejected
        | End::ChangeUser(_) => {
            debug!(%address, reason = %end, "session ended");
        }
        End::Violation(_) | End::Evicted | End::Expired | End::Stranded(_) => {
            shared.lock().counters.n_closed += 1;
            warn!(user = session.pump.identity.user(), %address, reason = %end, "session closed");
        }
    }

    session.pump.close(&end);
}
