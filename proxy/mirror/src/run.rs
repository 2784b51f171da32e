//! One mirror, from its start to its result. All of its connections work in one task, so it cannot
//! take more than one thread of the runtime from the clients.
//!
//! It ends at the leader's order, without orders, and as soon as a cutover prepares the sessions. A
//! statement that is running then is not abandoned, because only its connection's task would kill
//! it.
//!
//! Statements arrive from the sessions through the `Intake`, the analysis thread turns them into
//! jobs, *executors* try those in the target, and the `Tally` collects the results. `Control`
//! repeats a refused trial in the source, to rule out that the mirror itself has caused the error.

use std::{
    io,
    sync::{Arc, OnceLock, atomic::Ordering::Relaxed, mpsc},
    time::Duration,
};

use dm_proto::proxy::MirrorResult;
use dm_proxy_gate::Side;
use dm_proxy_protocol::trial::Table;
use dm_proxy_sessions::Handle;
use dm_statement::mirror::{Method, Trial};
use futures::future::{join, join_all};
use parking_lot::Mutex;
use tokio::{
    sync::{
        RwLock,
        mpsc::{UnboundedReceiver, unbounded_channel},
    },
    time::{Instant, sleep, timeout},
};
use tokio_util::sync::{CancellationToken, DropGuard};
use tracing::info;

use crate::{
    analysis::{self, Job, Work},
    catalog::Rules,
    connection::{Connection, ConnectionFailure, Outcome, Server},
    control::Control,
    limits::{PAUSE, PAUSE_EVERY, TIME_LIMIT},
    pool::{Failure, Need, Pool},
    sequence::Reservation,
    state::Setup,
    tally::{Example, Tally},
    tap::{Input, Intake, Tap},
};

/// Statements that run in the target at once.
const N_EXECUTORS: usize = 16;
/// A mirror ends if the leader has not repeated its order for so long.
const LEASE: Duration = Duration::from_secs(30);
/// How soon a mirror notices a cutover.
const WATCH_EVERY: Duration = Duration::from_millis(50);
/// How long a mirror that is finished keeps trying the statements in its queue.
const DRAIN_LIMIT: Duration = Duration::from_secs(3);
/// The reads whose plans are in the result.
const N_PLANS: usize = 32;
/// No further plan is read after this time.
const PLANS_LIMIT: Duration = Duration::from_secs(4);
/// The longest wait for the result of a mirror that is finished. A login to a server that hangs
/// takes longer.
const FINISH_LIMIT: Duration = Duration::from_secs(9);

/// Dropping it ends the mirror.
pub(crate) struct Run {
    pub(crate) id: u64,
    shared: Arc<Shared>,
    _stops: DropGuard,
}

struct Shared {
    tap: Tap,
    intake: Arc<Intake>,
    sessions: Handle,
    /// The side that the clients use.
    side: Side,
    control: Control,
    tally: Mutex<Tally>,
    renewed_at: Mutex<Instant>,
    /// An executor holds it shared while it uses a connection; a pause holds it exclusively.
    pause_lock: RwLock<()>,
    /// The leader wants the result.
    finish: CancellationToken,
    /// No further statement is tried or counted.
    stop: CancellationToken,
    /// The result is complete.
    done: CancellationToken,
    interruption: OnceLock<&'static str>,
}

impl Run {
    /// Mirrors `percent` of the statements that the sessions send to `side`.
    pub(crate) fn start(
        id: u64,
        percent: u32,
        rules: Box<Rules>,
        tap: &Tap,
        sessions: &Handle,
        side: Side,
    ) -> io::Result<Self> {
        // The slots of the intake limit both queues.
        let (queue, inputs) = mpsc::channel();
        let (job_tx, job_rx) = unbounded_channel();
        analysis::start(rules, inputs, job_tx)?;

        let stop = CancellationToken::new();
        let source = Pool::new(Server { sessions: sessions.clone(), side }, stop.clone());
        let shared = Arc::new(Shared {
            tap: tap.clone(),
            intake: Arc::new(Intake::new(percent, queue)),
            sessions: sessions.clone(),
            side,
            control: Control::new(source),
            tally: Mutex::default(),
            renewed_at: Mutex::new(Instant::now()),
            pause_lock: RwLock::default(),
            finish: CancellationToken::new(),
            stop,
            done: CancellationToken::new(),
            interruption: OnceLock::new(),
        });

        tap.open(&shared.intake);
        info!(id, percent, "mirror starts");

        // It ends by itself after `stop`. Nobody joins it, because a login to a server that hangs
        // would delay the caller.
        tokio::spawn(Box::pin(Arc::clone(&shared).drive(job_rx)));

        Ok(Self { id, _stops: shared.stop.clone().drop_guard(), shared })
    }

    /// Extends the lease, and replaces the rules if there are newer ones.
    pub(crate) fn renew(&self, rules: Option<Box<Rules>>) {
        *self.shared.renewed_at.lock() = Instant::now();
        if let Some(rules) = rules {
            let _may_have_ended = self.shared.intake.queue.send(Input::Rules(rules));
        }
    }

    pub(crate) async fn finish(&self) {
        self.shared.finish.cancel();
        let _plans_may_be_missing = timeout(FINISH_LIMIT, self.shared.done.cancelled()).await;
    }

    pub(crate) fn result(&self) -> MirrorResult {
        let Shared { intake, tally, stop, interruption, .. } = &*self.shared;
        let tally = tally.lock();
        let ended = stop.is_cancelled();
        let unsampled = intake.n_unsampled.load(Relaxed);
        let n_statements = intake.n_statements.load(Relaxed);

        // What was still queued at the end counts as dropped.
        let n_missing = n_statements.saturating_sub(unsampled + tally.n_statements());
        let measured = tally.to_message();

        MirrorResult {
            id: self.id,
            ended,
            interruption: interruption.get().copied().unwrap_or_default().to_owned(),
            statements: n_statements + measured.statements,
            unsampled,
            dropped: if ended { n_missing } else { intake.n_dropped.load(Relaxed) },
            time_limit_micros: TIME_LIMIT.as_micros() as u64,
            ..measured
        }
    }
}

impl Shared {
    async fn drive(self: Arc<Self>, jobs: UnboundedReceiver<Job>) {
        let pool = self.pool(self.side.other(), self.stop.clone());
        let jobs = tokio::sync::Mutex::new(jobs);
        let mut executors = Vec::new();
        for _ in 0..N_EXECUTORS {
            executors.push(Box::pin(self.execute_jobs(&pool, &jobs)));
        }

        tokio::select! {
            biased;
            _ = join(Box::pin(self.supervise()), join_all(executors)) => {}
            never = self.pause_regularly() => match never {},
        }

        pool.close().await;
    }

    async fn supervise(&self) {
        let _done = self.done.drop_guard_ref();
        let interruption = self.watch().await;
        self.tap.close(&self.intake);

        if let Some(reason) = interruption {
            self.interruption.get_or_init(|| reason);
        } else {
            self.drain().await;
        }

        self.stop.cancel();
        let _may_have_ended = self.intake.queue.send(Input::End);
        info!(interruption, "mirror ends");

        if interruption.is_none() {
            Box::pin(self.read_plans()).await;
        }
    }

    /// Returns when the mirror must end, with the reason unless the leader has finished it.
    async fn watch(&self) -> Option<&'static str> {
        while timeout(WATCH_EVERY, self.finish.cancelled()).await.is_err() {
            if self.stop.is_cancelled() {
                return Some("another mirror has replaced it");
            }

            if !self.is_steady() {
                return Some("a cutover has begun");
            }
            if self.renewed_at.lock().elapsed() > LEASE {
                return Some("the leader has stopped asking for its result");
            }
        }

        None
    }

    async fn drain(&self) {
        let began = Instant::now();
        while self.is_steady() && began.elapsed() < DRAIN_LIMIT && !self.intake.is_drained() {
            sleep(WATCH_EVERY).await;
        }
    }

    /// Whether the clients still use `side`, and no cutover is preparing or holding their sessions.
    fn is_steady(&self) -> bool {
        self.sessions.steady_side() == Some(self.side)
    }

    /// Regularly lets all trials end, so that a replicated DDL gets its metadata locks; see
    /// [`crate::limits`]. The lock is fair, so no executor gets it while this waits.
    async fn pause_regularly(&self) -> ! {
        loop {
            sleep(PAUSE_EVERY).await;
            let _exclusive = self.pause_lock.write().await;
            sleep(PAUSE).await;
        }
    }

    async fn execute_jobs(&self, pool: &Pool, jobs: &tokio::sync::Mutex<UnboundedReceiver<Job>>) {
        loop {
            let next = async { jobs.lock().await.recv().await };
            let Some(Some(Job { work, reservation, _slot })) =
                self.stop.run_until_cancelled(next).await
            else {
                return;
            };

            match work {
                Work::Unrelated => self.count(Tally::add_unrelated),
                Work::Untried(reason) => {
                    self.count(|tally| tally.add_coverage_gap(reason, String::new()))
                }
                Work::Send { trial, setup, source_latency } => {
                    match Box::pin(self.send(pool, &trial, &setup, reservation)).await {
                        Ok(outcome) => {
                            let outcome = outcome.after(source_latency);
                            self.count(|tally| tally.add(&trial, &setup, source_latency, outcome));
                        }
                        Err(Failure::Refused(reason)) => self
                            .count(|tally| tally.add_coverage_gap(reason, setup.identity.user())),
                        Err(failure @ (Failure::Unavailable(_) | Failure::Connection(_))) => {
                            self.count(|tally| {
                                tally.add_coverage_gap(failure.to_string(), String::new())
                            });
                        }
                    }
                }
            }
        }
    }

    async fn send(
        &self,
        pool: &Pool,
        trial: &Trial,
        setup: &Setup,
        reservation: Reservation,
    ) -> Result<Outcome, Failure> {
        let _in_sequence = reservation.wait(|| self.intake.has_backlog()).await;
        // A SET is executed when the connection restores its session, so only the answer is needed.
        let need = if matches!(trial.method(), Method::Set | Method::Role) {
            Need::Answers
        } else {
            Need::State
        };

        let mut connection = Box::pin(pool.take(setup, need)).await?;
        let refused = connection.restore(&setup.sets).await?;
        for (set, error) in &refused {
            if !self.control.refuses(set, setup, error.code).await {
                self.count(|tally| tally.add_refused_set(set, setup, error));
            }
        }

        let (mut outcome, mut health) = self.attempt(&mut connection, trial).await;
        // A write or a locking read is only prepared. Its `lookup`, the plain SELECT that finds the
        // same rows, is timed instead.
        if let (Outcome::Accepted, Some(lookup)) = (&outcome, trial.lookup()) {
            (outcome, health) = self.attempt(&mut connection, lookup).await;

            // The application never sends this query, and may lack the privilege for it.
            if matches!(outcome, Outcome::Refused(_)) {
                outcome = Outcome::Accepted;
            }
        }

        if health.is_ok() {
            pool.give_back(connection);
        }

        if let Outcome::Refused(error) = &outcome
            && self.control.refuses(trial, setup, error.code).await
        {
            let reason = "outside the client's session, the source refuses the statement too";
            return Ok(Outcome::Untried(reason.to_owned()));
        }

        Ok(outcome)
    }

    async fn attempt(
        &self,
        connection: &mut Connection,
        trial: &Trial,
    ) -> (Outcome, Result<(), ConnectionFailure>) {
        let _shared = self.pause_lock.read().await;
        if self.stop.is_cancelled() {
            return (Outcome::Untried("the mirror has ended".to_owned()), Ok(()));
        }
        Box::pin(connection.attempt(trial)).await
    }

    fn count(&self, change: impl FnOnce(&mut Tally)) {
        let mut tally = self.tally.lock();
        if !self.stop.is_cancelled() {
            change(&mut tally);
        }
    }

    /// Has one connection to the source at a time, as [`Control`] has.
    async fn read_plans(&self) {
        let began = Instant::now();
        let examples = self.tally.lock().worst(N_PLANS);
        let source = self.pool(self.side, CancellationToken::new());
        let target = self.pool(self.side.other(), CancellationToken::new());

        for example in &examples {
            if began.elapsed() > PLANS_LIMIT || !self.is_steady() {
                break;
            }

            let plans =
                join(Box::pin(explain(&source, example)), Box::pin(explain(&target, example)))
                    .await;
            self.tally.lock().add_plans(
                &example.trial,
                &plans.0.unwrap_or_default(),
                &plans.1.unwrap_or_default(),
            );
        }
    }

    fn pool(&self, side: Side, stop: CancellationToken) -> Pool {
        Pool::new(Server { sessions: self.sessions.clone(), side }, stop)
    }
}

async fn explain(pool: &Pool, example: &Example) -> Result<Table, Failure> {
    let mut connection = Box::pin(pool.take(&example.setup, Need::State)).await?;
    connection.restore(&example.setup.sets).await?;
    let plan = connection.explain(example.trial.lookup().unwrap_or(&example.trial)).await?;
    connection.close().await;
    Ok(plan)
}
