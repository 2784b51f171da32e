//! A session's connection to the server that it does not use. Work on it runs in a task of its own,
//! so that a slow or dead server never delays the client, and a login is never cut short.
//!
//! Such a task is a job. Most jobs are trials: they log in if necessary, and restore the session's
//! captured state, the `Snapshot`. Their result is the verdict.

use std::{
    sync::Arc,
    task::{Context, Poll, ready},
    time::Duration,
};

use dm_proxy_gate::Side;
use dm_proxy_protocol::{Dialect, Error, Pin, Snapshot};
use futures::FutureExt as _;
use tokio::{
    task::JoinHandle,
    time::{Instant, timeout},
};
use tokio_util::sync::{CancellationToken, DropGuard};

use crate::{
    login::Identity,
    registry::Shared,
    socket::{COM_QUIT, Socket},
};

/// For a ping or a reset. A connection that takes longer is replaced.
const PING_LIMIT: Duration = Duration::from_secs(5);
/// A connection that has answered within this time gets no ping, so a hold after a survey needs
/// none.
const PING_INTERVAL: Duration = Duration::from_secs(5);
/// For the restore of one session, which may prepare thousands of statements.
const RESTORE_LIMIT: Duration = Duration::from_secs(30);

#[derive(Default)]
pub(crate) struct Standby {
    /// `None` while the job has it.
    connection: Option<Box<StandbyConnection>>,
    /// The result of the last job, if that was a trial.
    pub(crate) verdict: Option<Result<(), Failure>>,
    /// The guard tells the job when nobody waits for it any more.
    job: Option<(JoinHandle<Self>, DropGuard)>,
}

pub(crate) struct StandbyConnection {
    pub(crate) socket: Socket,
    pub(crate) id: u32,
    /// The variables and prepared statements that this connection already has.
    pub(crate) state: dm_proxy_protocol::Standby,
    /// The session has come from it. The write block may allow no new login there, so it is kept
    /// for a rollback.
    pub(crate) is_former: bool,
    pub(crate) answered_at: Instant,
}

#[derive(Debug, Clone, thiserror::Error)]
pub(crate) enum Failure {
    /// The server has accepted the login, but refuses a part of the session's state.
    #[error(transparent)]
    Pinned(Pin),
    /// The password is right, but the account is locked, as by an earlier cutover's write block.
    #[error("{error}")]
    Locked { error: String, is_plaintext: bool },
    /// The login is impossible for another reason, such as an unknown or wrong password.
    #[error("{0}")]
    Denied(String),
    /// The server has failed or is full, so a later trial may succeed.
    #[error("{0}")]
    Unavailable(String),
}

impl Standby {
    /// Frees what the session has left in its former connection, such as a read view.
    pub(crate) fn former(mut former: StandbyConnection) -> Self {
        Self::running(|_| async move {
            let reset = timeout(PING_LIMIT, former.state.reset(&mut former.socket)).await;
            Self {
                connection: matches!(reset, Ok(Ok(()))).then(|| Box::new(former)),
                verdict: None,
                job: None,
            }
        })
    }

    fn running<Job: Future<Output = Self> + Send + 'static>(
        job: impl FnOnce(CancellationToken) -> Job,
    ) -> Self {
        let abandoned = CancellationToken::new();
        Self {
            connection: None,
            verdict: None,
            job: Some((tokio::spawn(job(abandoned.clone())), abandoned.drop_guard())),
        }
    }

    /// Starts to log in to `side` if necessary, and to restore `snapshot`. The last job must have
    /// finished.
    pub(crate) fn start_trial(
        &mut self,
        shared: Arc<Shared>,
        identity: Identity,
        side: Side,
        snapshot: Option<Snapshot>,
    ) {
        let mut connection = self.connection.take();
        *self = Self::running(|abandoned| async move {
            let verdict =
                trial(&mut connection, &shared, &identity, side, snapshot, abandoned).await;
            Self { connection, verdict: Some(verdict), job: None }
        });
    }

    pub(crate) fn poll_finished(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        if let Some((job, _)) = &mut self.job {
            *self = ready!(job.poll_unpin(cx)).unwrap_or_else(|panic| Self {
                connection: None,
                verdict: Some(Err(Failure::Unavailable(panic.to_string()))),
                job: None,
            });
        }
        Poll::Ready(())
    }

    /// Cancel-safe.
    pub(crate) async fn finished(&mut self) {
        std::future::poll_fn(|cx| self.poll_finished(cx)).await;
    }

    pub(crate) fn id(&self) -> Option<u64> {
        self.connection.as_ref().map(|connection| connection.id.into())
    }

    /// Whether it has a connection without TLS, or will get one when its account is unlocked.
    pub(crate) fn is_plaintext(&self) -> bool {
        self.connection.as_ref().is_some_and(|connection| !connection.socket.stream.is_tls())
            || matches!(self.verdict, Some(Err(Failure::Locked { is_plaintext: true, .. })))
    }

    pub(crate) fn is_locked(&self) -> bool {
        matches!(self.verdict, Some(Err(Failure::Locked { .. })))
    }

    /// Whether it has a connection that a new login can replace.
    pub(crate) fn is_replaceable(&self) -> bool {
        self.connection.as_ref().is_some_and(|connection| !connection.is_former)
    }

    /// The connection, if its trial has succeeded and it is still open.
    pub(crate) fn take_restored(&mut self) -> Option<StandbyConnection> {
        let mut connection = self.connection.take_if(|_| matches!(self.verdict, Some(Ok(()))))?;
        (!connection.socket.is_closed()).then_some(*connection)
    }
}

impl Drop for Standby {
    /// Otherwise the server logs an aborted connection.
    fn drop(&mut self) {
        if let Some(connection) = &mut self.connection {
            connection.socket.send_last(&COM_QUIT);
        }
    }
}

impl StandbyConnection {
    async fn is_alive(&mut self) -> bool {
        if self.answered_at.elapsed() < PING_INTERVAL {
            return !self.socket.is_closed();
        }
        self.answered_at = Instant::now();
        matches!(timeout(PING_LIMIT, self.socket.ping()).await, Ok(Ok(())))
    }
}

/// Leaves the connection in `slot` if it stays usable.
async fn trial(
    slot: &mut Option<Box<StandbyConnection>>,
    shared: &Shared,
    identity: &Identity,
    side: Side,
    snapshot: Option<Snapshot>,
    abandoned: CancellationToken,
) -> Result<(), Failure> {
    let connection = if let Some(mut connection) = slot.take()
        && connection.is_alive().await
    {
        slot.insert(connection)
    } else {
        // Short sessions must not pile up logins behind a slow server.
        let permit = abandoned.run_until_cancelled(shared.standby_logins.acquire()).await;
        let _permit =
            permit.ok_or_else(|| Failure::Unavailable("the session has ended".to_owned()))?;
        let (login, status) =
            shared.options.authenticator.attempt(identity, shared.options.server(side)).await?;
        if let Some(error) = status.as_ref().err().filter(|error| error.is_locked()) {
            let is_plaintext = !login.stream.is_tls();
            return Err(Failure::Locked { error: error.to_string(), is_plaintext });
        }
        status?;

        let socket = Socket::new(login.stream);
        let state = dm_proxy_protocol::Standby::new(Dialect::of(&login.version));

        slot.insert(Box::new(StandbyConnection {
            socket,
            id: login.id,
            state,
            is_former: false,
            answered_at: Instant::now(),
        }))
    };

    let Some(snapshot) = snapshot else { return Ok(()) };
    let reason =
        match timeout(RESTORE_LIMIT, connection.state.restore(&mut connection.socket, &snapshot))
            .await
        {
            Ok(Ok(())) => return Ok(()),
            Ok(Err(Error::Pinned(pin))) => return Err(Failure::Pinned(pin)),
            Ok(Err(error)) => error.to_string(),
            Err(_) => format!("the server has not restored the session within {RESTORE_LIMIT:?}"),
        };

    *slot = None;
    Err(Failure::Unavailable(reason))
}

impl From<crate::login::Error> for Failure {
    fn from(error: crate::login::Error) -> Self {
        if error.is_unavailable() {
            Self::Unavailable(error.to_string())
        } else {
            Self::Denied(error.to_string())
        }
    }
}
