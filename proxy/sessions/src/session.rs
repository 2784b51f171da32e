//! How one session obeys each order. It changes sides only with a capture after which it has
//! forwarded nothing, and which the other server has restored completely. Otherwise it ends.
//!
//! A client session's `Pump` forwards bytes to the active server. A trial here logs the standby
//! connection in, and restores a capture on it; its result is the verdict. A rehearsal is a capture
//! and a trial while the client continues to work. The session publishes a `Stage` for each round,
//! which says whether it could move.

use std::{
    future::poll_fn,
    pin::pin,
    task::{Context, Poll, ready},
    time::Duration,
};

use dm_proxy_gate::{Hold, Policy};
use dm_proxy_protocol::{Pin, Snapshot, Step};
use futures::FutureExt as _;
use tokio::time::{Instant, sleep, timeout};

use crate::{
    error::{End, Result},
    pump::Pump,
    registration::{Registration, Round},
    registry::{Order, Stage},
    standby::{Failure, Standby},
};

/// How long an unneeded standby connection stays open, so that the next attempt of a cutover finds
/// it.
const STANDBY_LINGER: Duration = Duration::from_secs(3);
/// The longest that a rehearsal waits for an obstacle to end, whatever a hold may take.
const MAX_REHEARSAL_WAIT: Duration = Duration::from_secs(2);
/// The pause between two logins of a session that must move and has no standby connection.
const LOGIN_PAUSE: Duration = Duration::from_millis(100);

pub(crate) struct Session<'a> {
    registration: &'a Registration,
    pub(crate) pump: Pump<'a>,
    standby: Standby,
}

impl<'a> Session<'a> {
    pub(crate) fn new(registration: &'a Registration, pump: Pump<'a>) -> Self {
        let session = Self { registration, pump, standby: Standby::default() };
        session.publish(0, Stage::Unchecked, Instant::now());
        session
    }

    pub(crate) async fn run(&mut self) -> Result<!> {
        // The capture of a held session. It is kept across rounds, because the session may see only
        // the last of several orders.
        let mut held = None;
        loop {
            let round = self.registration.take_order();

            // If the side has changed, a held session moves, and any other is closed. The futures
            // here are boxed, so that an idle session does not keep their memory.
            match (round.side, held.take()) {
                (Some(side), _) if side == self.pump.side => {}
                (Some(_), Some((snapshot, hold))) => Box::pin(self.switch(snapshot, hold)).await?,
                (None, _) | (_, None) => return Err(End::Evicted),
            }

            match round.order {
                Order::Forward => Box::pin(self.release_standby()).await?,
                Order::Drain => Box::pin(self.drain(&round)).await?,
                Order::Rehearse(policy) => Box::pin(self.rehearse(&round, policy)).await?,
                Order::Hold(hold) => {
                    held =
                        Box::pin(self.hold(&round, hold)).await?.map(|snapshot| (snapshot, hold));
                    continue;
                }
            }

            // Only the next order ends this.
            self.forward(|_, _, _| false).await?;
        }
    }

    /// Forwards until the next order, or until `is_done`. Its last argument says that a command has
    /// just begun or ended.
    async fn forward(
        &mut self,
        mut is_done: impl FnMut(&mut Standby, &mut Context<'_>, bool) -> bool,
    ) -> Result<()> {
        let mut is_boundary = false;
        loop {
            let unusual = poll_fn(|cx| {
                while !self.registration.has_order() && !is_done(&mut self.standby, cx, is_boundary)
                {
                    let was_idle = self.pump.is_idle();
                    let step = ready!(self.pump.poll_step(cx));
                    is_boundary = was_idle || self.pump.is_idle();
                    if !matches!(step, Ok(Step::Forward)) {
                        return Poll::Ready(Some(step));
                    }
                }
                Poll::Ready(None)
            });
            let Some(step) = unusual.await else { return Ok(()) };

            // The standby connection belongs to the former account.
            if matches!(step, Ok(Step::ChangeUser(_))) {
                self.standby = Standby::default();
            }
            Box::pin(self.pump.complete(step)).await?;
        }
    }

    async fn forward_while_standby_works(&mut self) -> Result<()> {
        self.forward(|standby, cx, _| standby.poll_finished(cx).is_ready()).await
    }

    /// Closes the standby connection after `STANDBY_LINGER`, unless it is the one that the session
    /// has come from, which a rollback needs.
    async fn release_standby(&mut self) -> Result<()> {
        self.forward_while_standby_works().await?;
        if self.standby.is_replaceable() {
            let mut linger = pin!(sleep(STANDBY_LINGER));
            self.forward(|_, cx, _| linger.poll_unpin(cx).is_ready()).await?;
            if !self.registration.has_order() {
                self.standby = Standby::default();
            }
        }

        Ok(())
    }

    /// Ends the session as soon as nothing pins it.
    async fn drain(&mut self, round: &Round) -> Result<()> {
        while !self.registration.has_order() {
            if self.pump.capture(&round.programs, Policy::default()).await?.is_ok() {
                return Err(End::Drained);
            }
            self.forward(|_, _, is_boundary| is_boundary).await?;
        }
        Ok(())
    }

    /// Publishes whether the session could move. A pinned one is captured again after each command
    /// until the deadline; if it stays pinned, the trial tests only its login.
    async fn rehearse(&mut self, round: &Round, policy: Policy) -> Result<()> {
        self.forward_while_standby_works().await?;
        let since = self.pump.active_at;
        let mut deadline =
            pin!(sleep(Duration::from_millis(policy.max_hold_ms).min(MAX_REHEARSAL_WAIT)));
        let mut lasting_pin = None;

        while !self.registration.has_order() {
            let (snapshot, pin) = match self.pump.capture(&round.programs, policy).await? {
                Ok(snapshot) => (Some(snapshot), None),
                Err(pin) if deadline.is_elapsed() => (None, lasting_pin.take().or(Some(pin))),
                Err(pin) => {
                    // A running statement must not hide a temporary table.
                    lasting_pin = Some(pin).filter(|pin| !pin.is_transient()).or(lasting_pin);
                    self.forward(|_, cx, is_boundary| {
                        deadline.poll_unpin(cx).is_ready() || is_boundary
                    })
                    .await?;
                    continue;
                }
            };

            self.start_trial(snapshot);
            self.forward_while_standby_works().await?;

            // COM_CHANGE_USER discards the trial.
            if self.standby.verdict.is_some() {
                let tables = self.pump.protocol.tables().collect();
                self.registration.publish(|entry| entry.report.tables = tables);
                self.publish(round.number, self.stage(pin), since);
                break;
            }
        }

        Ok(())
    }

    /// Returns at the next order, with the session's state if it is held.
    async fn hold(&mut self, round: &Round, hold: Hold) -> Result<Option<Snapshot>> {
        let registration = self.registration;
        let mut since = self.pump.active_at;
        while !registration.has_order() {
            match self.pump.capture(&round.programs, hold.policy).await? {
                Err(pin) => self.publish(round.number, Stage::Pinned(pin), since),
                Ok(snapshot) => {
                    // A session that the other server has refused before stays pinned until it is
                    // accepted.
                    if matches!(self.stage(None), Stage::Ready | Stage::Unchecked) {
                        registration.publish(|entry| entry.stage = Stage::Unchecked);
                    }

                    if registration.until_order(self.restore(&snapshot)).await.is_none() {
                        break;
                    }

                    self.publish(round.number, self.stage(None), since);
                    if self.stage(None) == Stage::Ready {
                        let pass = registration.until_order(self.await_pass(hold)).await;
                        let has_new_order = pass.transpose()?.is_none();
                        if has_new_order {
                            return Ok(Some(snapshot));
                        }
                        since = Instant::now();
                    }
                }
            }

            self.forward(|_, _, is_boundary| is_boundary).await?;
        }

        Ok(None)
    }

    /// Runs a trial of `snapshot`, which leaves its verdict in `self.standby`. Cancel-safe.
    async fn restore(&mut self, snapshot: &Snapshot) {
        self.standby.finished().await;
        // An account that an earlier cutover has locked in the other server stays locked until
        // after the commit point, so the session logs in only in `switch`.
        if !self.standby.is_locked() {
            self.start_trial(Some(snapshot.clone()));
            self.standby.finished().await;
        }
    }

    /// Returns when the hold lets the client's next command through, and fails one that has been
    /// held for too long. An idle session waits without a limit, and ignores its server: it can
    /// move without it.
    async fn await_pass(&mut self, hold: Hold) -> Result<()> {
        let intent = self.pump.next_command().await?;
        timeout(Duration::from_millis(hold.max_wait_ms), self.registration.await_pass(intent))
            .await
            .map_err(|_| End::Expired)
    }

    /// Moves a held session to the other server. If the standby connection is not ready, it tries
    /// new ones for up to `max_wait_ms`, unless the server refuses the login or the state.
    async fn switch(&mut self, snapshot: Snapshot, hold: Hold) -> Result<()> {
        let started = Instant::now();
        let mut restored = self.standby.take_restored();
        let connection = loop {
            if let Some(connection) = restored {
                break connection;
            }

            self.start_trial(Some(snapshot.clone()));
            self.standby.finished().await;
            restored = self.standby.take_restored();

            match self.standby.verdict.take() {
                _ if restored.is_some() => {}
                Some(Ok(()) | Err(Failure::Unavailable(_)))
                    if started.elapsed().as_millis() < hold.max_wait_ms.into() =>
                {
                    sleep(LOGIN_PAUSE).await;
                }
                Some(Err(failure)) => return Err(End::Stranded(failure.to_string())),
                Some(Ok(())) | None => {
                    return Err(End::Stranded("the server closes its connections".to_owned()));
                }
            }
        };

        self.standby = Standby::former(self.pump.switch(connection));
        self.registration.shared.lock().counters.n_moved += 1;
        self.publish(0, Stage::Unchecked, started);

        Ok(())
    }

    fn start_trial(&mut self, snapshot: Option<Snapshot>) {
        let Pump { identity, side, .. } = &self.pump;
        self.standby.start_trial(
            self.registration.shared.clone(),
            identity.clone(),
            side.other(),
            snapshot,
        );
    }

    /// What follows from a capture and its trial.
    fn stage(&self, pin: Option<Pin>) -> Stage {
        match (pin, self.standby.verdict.clone()) {
            (Some(pin), _) | (None, Some(Err(Failure::Pinned(pin)))) => Stage::Pinned(pin),
            (None, Some(Ok(()) | Err(Failure::Locked { .. }))) => Stage::Ready,
            (None, Some(Err(Failure::Denied(_)))) => Stage::Denied,
            (None, Some(Err(Failure::Unavailable(_)))) => Stage::Unavailable,
            (None, None) => Stage::Unchecked,
        }
    }

    fn publish(&self, round: u64, stage: Stage, since: Instant) {
        let Self { registration, pump, standby } = self;
        let login_error = match &standby.verdict {
            Some(Err(
                Failure::Locked { error, .. }
                | Failure::Denied(error)
                | Failure::Unavailable(error),
            )) => Some(error.clone()),
            Some(Ok(()) | Err(Failure::Pinned(_))) | None => None,
        };

        let user = pump.identity.user();
        let database = String::from_utf8_lossy(pump.protocol.database().unwrap_or_default())
            .replace(char::is_control, "?");
        registration.publish(|entry| {
            (entry.side, entry.round, entry.stage, entry.since) = (pump.side, round, stage, since);
            (entry.published_at, entry.waiter) = (Instant::now(), None);

            let report = &mut entry.report;
            report.loses_tls = pump.is_encrypted() && standby.is_plaintext();
            (report.user, report.database) = (user, database);
            report.connection = pump.protocol.connection_id().unwrap_or(pump.connection_id.into());
            report.standby_connection = standby.id();
            (report.login_error, report.is_locked) = (login_error, standby.is_locked());
        });
    }
}
