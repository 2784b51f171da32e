//! Copies bytes between a client and its server, and shows them to the protocol's state machine.
//!
//! A command costs two reads and two writes, and no shared lock, timer or message. Bytes pass
//! through a buffer of the thread. A session keeps only what a peer has not taken, and reads no
//! more for that peer until it has.
//!
//! `Session` decides when the pump runs.

use std::{
    cell::RefCell,
    future::poll_fn,
    mem,
    sync::atomic::Ordering,
    task::{Context, Poll, ready},
    time::Duration,
};

use dm_proxy_gate::{Policy, Side};
use dm_proxy_protocol::{
    Dialect, Error, IdleTransactions, Intent, Link as _, Pin, Programs, SessionTracker, Snapshot,
    Step,
};
use tokio::time::{Instant, timeout};

use crate::{
    Recorder,
    error::{End, Result},
    login::{self, Connection, Identity, Stream},
    registration::Registration,
    socket::{COM_QUIT, Socket, error_packet},
    standby::StandbyConnection,
};

/// The most that one read takes, and so the most that a slow reader makes the proxy keep.
const READ_BYTES: usize = 64 << 10;
/// How long the proxy tries to deliver the error of a server that has closed the connection.
const LAST_ERROR_LIMIT: Duration = Duration::from_secs(1);

thread_local! {
    /// What was read, and what goes to the server.
    static BUFFERS: RefCell<(Vec<u8>, Vec<u8>)> = RefCell::new((vec![0; READ_BYTES], Vec::new()));
}

pub(crate) struct Pump<'a> {
    registration: &'a Registration,
    pub(crate) identity: Identity,
    pub(crate) protocol: SessionTracker,
    pub(crate) side: Side,
    pub(crate) connection_id: u32,
    /// When bytes of the client were last forwarded.
    pub(crate) active_at: Instant,
    client: Socket,
    server: Socket,
    /// Pipelined or held commands.
    waiting: Vec<u8>,
    recorder: Option<Box<dyn Recorder>>,
}

impl<'a> Pump<'a> {
    pub(crate) fn new(
        registration: &'a Registration,
        side: Side,
        client: Stream,
        server: Connection,
        identity: Identity,
    ) -> Self {
        let mut protocol = SessionTracker::new(
            identity.capabilities().bits(),
            Dialect::of(&server.version),
            identity.database(),
        )
        .with_extended(identity.login.extended);
        protocol.on_login(server.status);

        Self {
            registration,
            identity,
            protocol,
            side,
            connection_id: server.id,
            active_at: Instant::now(),
            client: Socket::new(client),
            server: Socket::new(server.stream),
            waiting: Vec::new(),
            recorder: registration.shared.options.recorder.as_ref().map(|create| create()),
        }
    }

    /// Whether every forwarded command has been answered, and the answer sent.
    pub(crate) fn is_idle(&self) -> bool {
        self.protocol.is_idle() && self.client.is_flushed() && self.server.is_flushed()
    }

    /// Forwards one piece in one direction, never beyond the end of a command. Any other result
    /// than [`Step::Forward`] must be passed to [`Self::complete`].
    pub(crate) fn poll_step(&mut self, cx: &mut Context<'_>) -> Poll<Result<Step>> {
        BUFFERS.with_borrow_mut(|(input, output)| match self.poll_response(cx, input)? {
            Poll::Ready(()) => Poll::Ready(Ok(Step::Forward)),
            Poll::Pending => self.poll_command(cx, input, output),
        })
    }

    fn poll_response(&mut self, cx: &mut Context<'_>, buffer: &mut [u8]) -> Poll<Result<()>> {
        if !self.client.is_flushed() {
            return self.client.poll_flush(cx).map_err(End::from);
        }

        let n_bytes = ready!(self.server.poll_read(cx, buffer))?;
        let was_idle = self.protocol.is_idle();
        let to_client = self.protocol.on_server(&mut buffer[..n_bytes])?;

        if self.protocol.has_read_connection_id() {
            self.registration.claim(self.connection_id);
        }

        let is_answered = !was_idle && self.protocol.is_idle();

        // An XA step is recorded before the client has the answer. Otherwise another session could
        // commit the transaction before its XA PREPARE is recorded.
        if is_answered {
            self.protocol.xa_steps().iter().for_each(|step| self.registration.on_xa(step));
        }
        self.client.write(cx, &to_client)?;

        if is_answered {
            self.registration.shared.n_commands.fetch_add(1, Ordering::Relaxed);
            if let Some(recorder) = &mut self.recorder {
                recorder.record(&self.protocol, &self.identity, self.active_at);
            }
        }

        Poll::Ready(Ok(()))
    }

    fn poll_command(
        &mut self,
        cx: &mut Context<'_>,
        buffer: &mut [u8],
        output: &mut Vec<u8>,
    ) -> Poll<Result<Step>> {
        if !self.server.is_flushed() {
            return self
                .server
                .poll_flush(cx)
                .map_ok(|()| Step::Forward)
                .map_err(|_| End::CommandRejected);
        }

        if !self.protocol.wants_client() || !self.client.is_flushed() {
            // The server must notice a client that leaves during its statement.
            ready!(self.poll_waiting(cx, buffer))?;
            return Poll::Pending;
        }

        let waiting = mem::take(&mut self.waiting);
        let mut input = &waiting[..];
        if input.is_empty() {
            let n_bytes = ready!(self.client.poll_read(cx, buffer))?;
            input = &buffer[..n_bytes];
        }
        output.clear();

        let step = self
            .protocol
            .on_client(&mut input, output, &|id| self.registration.kill_id(id, self.side))?;
        self.waiting.extend(input);

        // Before the write, during which a server on this host may already execute the command.
        self.active_at = Instant::now();
        self.server.write(cx, output).map_err(|_| End::CommandRejected)?;
        Poll::Ready(Ok(step))
    }

    /// Reads from the client into `waiting`, unless that has bytes already.
    fn poll_waiting(&mut self, cx: &mut Context<'_>, buffer: &mut [u8]) -> Poll<Result<()>> {
        if self.waiting.is_empty() {
            let n_bytes = ready!(self.client.poll_read(cx, buffer))?;
            self.waiting.extend(&buffer[..n_bytes]);
        }
        Poll::Ready(Ok(()))
    }

    /// Waits for the client's next command without forwarding it. Cancel-safe.
    pub(crate) async fn next_command(&mut self) -> Result<Intent> {
        poll_fn(|cx| BUFFERS.with_borrow_mut(|(buffer, _)| self.poll_waiting(cx, buffer))).await?;
        Ok(self.protocol.intent(&self.waiting))
    }

    /// Whether the connection to the server has TLS.
    pub(crate) fn is_encrypted(&self) -> bool {
        self.server.stream.is_tls()
    }

    /// Does the rare part of a step, which needs exchanges of its own.
    pub(crate) async fn complete(&mut self, step: Result<Step>) -> Result<()> {
        match step {
            Ok(Step::Forward) => {}
            Ok(Step::Prelude) => {
                let mut command = Vec::new();
                self.protocol.prelude(&mut self.server, &mut command).await?;
                self.server.send(&command).await?;
            }
            Ok(Step::ChangeUser(payload)) => {
                let client = &mut self.client.stream;
                let server = &mut self.server.stream;
                let authenticator = &self.registration.shared.options.authenticator;
                match authenticator.change_user(client, server, &mut self.identity, &payload).await
                {
                    Ok(status) => {
                        self.protocol.change_user(self.identity.database());
                        self.protocol.on_login(status);
                    }
                    Err(login::Error::Refused(_)) if self.protocol.survives_refused_user() => {}
                    Err(error) => return Err(error.into()),
                }

                self.recorder =
                    self.registration.shared.options.recorder.as_ref().map(|create| create());
            }
            Ok(Step::Quit) => return Err(End::Quit),
            // Such as "Got a packet bigger than 'max_allowed_packet' bytes".
            Err(End::CommandRejected) if self.client.is_flushed() => {
                let copy = tokio::io::copy(&mut self.server.stream, &mut self.client.stream);
                let _ = timeout(LAST_ERROR_LIMIT, copy).await;
                return Err(End::CommandRejected);
            }
            Err(end) => return Err(end),
        }

        Ok(())
    }

    /// Reads the session's state, or determines what pins it. Not cancel-safe.
    pub(crate) async fn capture(
        &mut self,
        programs: &Programs,
        policy: Policy,
    ) -> Result<Result<Snapshot, Pin>> {
        // The server has answered, but the command counts as running until all its bytes are sent.
        if self.protocol.is_idle() && !self.is_idle() {
            return Ok(Err(Pin::Command));
        }

        let idle = if policy.moves_idle_transactions {
            IdleTransactions::Move
        } else {
            IdleTransactions::Wait
        };
        match Box::pin(self.protocol.capture(&mut self.server, programs, idle)).await {
            Ok(snapshot) => Ok(Ok(snapshot)),
            Err(Error::Pinned(pin)) => Ok(Err(pin)),
            Err(error) => Err(error.into()),
        }
    }

    /// Continues on `standby`, which has restored the last capture, and returns the former
    /// connection.
    pub(crate) fn switch(&mut self, standby: StandbyConnection) -> StandbyConnection {
        self.side = self.side.other();
        StandbyConnection {
            socket: mem::replace(&mut self.server, standby.socket),
            id: mem::replace(&mut self.connection_id, standby.id),
            state: self.protocol.switch(standby.state),
            is_former: true,
            answered_at: Instant::now(),
        }
    }

    /// Tells the peers about an end that the proxy has chosen between two commands.
    pub(crate) fn close(&mut self, end: &End) {
        if matches!(end, End::Expired | End::Stranded(_)) {
            self.client.send_last(&error_packet(1, &end.to_string()));
        }
        if matches!(end, End::Expired | End::Drained) {
            self.server.send_last(&COM_QUIT);
        }
    }
}
