//! Owns the [`Gate`], executes its actions on the sessions, stores its side, and only then
//! publishes its status.
//!
//! The gate is dm-proxy's state machine: it turns the leader's directives into actions such as a
//! hold. The side is stored for a restart without a master, and the leader must not learn of a
//! complete hold while that file still exists. A `Welcome` is the leader's first message on a
//! stream, with its cluster's id. The gate is contradicted if the masters were restored or
//! replaced, and may lack a cutover that it has obeyed.

use std::{sync::Arc, time::Duration};

use dm_proto::proxy::{Answer, Question, Report, Welcome, proxy_message::Body as Up};
use dm_proxy_gate::{Action, Directive, Gate, Hold, Phase, Status};
use dm_proxy_sessions::{Counters, Held};
use dm_runtime::{Tasks, probes::Readiness};
use futures::future::{BoxFuture, FutureExt, OptionFuture};
use tokio::{
    sync::{mpsc, watch},
    time::{MissedTickBehavior, interval},
};
use tokio_util::sync::CancellationToken;
use tracing::{error, info, warn};

use crate::{
    questions::{QuestionHandler, client_session},
    store::SideWriter,
};

const HEARTBEAT: Duration = Duration::from_secs(1);
/// How many obstacles or closed sessions a report names.
const MAX_NAMED: usize = 100;

type HoldResult = Result<Held, Vec<dm_proxy_sessions::Report>>;

/// What the leader sends. A question passes through here so that the directive before it has taken
/// effect.
pub(crate) enum Input {
    /// The directives that follow are this cluster's.
    Welcome(Box<Welcome>),
    Directive(Directive),
    Question(Question, mpsc::WeakSender<Up>),
}

/// The proxy as the leader, the probes and the metrics see it. It is published at least once a
/// second.
#[derive(Debug, Default)]
pub(crate) struct View {
    pub(crate) status: Status,
    pub(crate) report: Report,
    pub(crate) counters: Counters,
    pub(crate) is_attached: bool,
}

impl View {
    /// A hold, or the loss of the masters, affects all proxies at once, so neither may take one out
    /// of a load balancer.
    pub(crate) fn readiness(&self) -> Readiness {
        self.status.directive.map(drop).ok_or("no leader has named the server yet")
    }
}

pub(crate) struct GateDriver {
    gate: Gate,
    side: SideWriter,
    /// The last welcome, until the gate obeys its cluster.
    welcome: Option<Box<Welcome>>,
    question_handler: Arc<QuestionHandler>,
    holding: Option<BoxFuture<'static, (Hold, HoldResult)>>,
    /// What the report says about the last hold.
    outcome: Report,
    view: watch::Sender<View>,
    drain: CancellationToken,
}

impl GateDriver {
    /// Obeys the directive that a predecessor has stored, if it is `resumed`, and publishes the
    /// first report.
    pub(crate) async fn start(
        question_handler: Arc<QuestionHandler>,
        side: SideWriter,
        resumed: Option<Directive>,
        view: watch::Sender<View>,
        drain: CancellationToken,
    ) -> Self {
        let gate = Gate::default();
        let outcome = Report::default();
        let mut driver = Self {
            gate,
            side,
            welcome: None,
            question_handler,
            holding: None,
            outcome,
            view,
            drain,
        };
        if let Some(directive) = resumed {
            driver.on_directive(directive).await;
        }

        driver.publish();
        driver
    }

    /// Runs until `inbox` is closed.
    pub(crate) async fn run(mut self, mut inbox: mpsc::Receiver<Input>, tasks: &Tasks) {
        let mut beat = interval(HEARTBEAT);
        beat.set_missed_tick_behavior(MissedTickBehavior::Delay);

        loop {
            tokio::select! {
                biased;
                input = inbox.recv() => match input {
                    Some(Input::Welcome(welcome)) => self.welcome = Some(welcome),
                    Some(Input::Directive(directive)) => self.on_directive(directive).await,
                    Some(Input::Question(Question { id, body }, outbox)) => {
                        let question_handler = Arc::clone(&self.question_handler);
                        tasks.spawn("question", async move {
                            let body = Some(question_handler.answer(body).await);
                            outbox.upgrade()?.send(Up::Answer(Answer { id, body })).await.ok()
                        });
                    }
                    None => return,
                },
                Some((hold, result)) = OptionFuture::from(self.holding.as_mut()) => {
                    self.on_hold(hold, result).await
                }
                _ = beat.tick() => {}
            }

            self.publish();
        }
    }

    async fn on_directive(&mut self, directive: Directive) {
        let is_foreign =
            self.welcome.as_ref().is_some_and(|new| new.cluster_id != self.side.welcome.cluster_id);
        let actions = if is_foreign {
            self.gate.on_foreign_directive(directive)
        } else {
            self.gate.on_directive(directive)
        };

        let is_obeyed = !self.gate.status().is_contradicted;
        if let Some(welcome) = self.welcome.take_if(|_| is_obeyed) {
            self.side.welcome = *welcome;
        }
        self.execute(actions).await;
    }

    async fn execute(&mut self, actions: Vec<Action>) {
        let sessions = &self.question_handler.sessions;
        for action in actions {
            (self.holding, self.outcome) = (None, Report::default());
            match action {
                Action::Forward(side) => sessions.forward(side),
                Action::Prepare(policy) => sessions.prepare(policy),
                Action::Hold(hold) => {
                    self.holding = Some(sessions.hold(hold).map(move |it| (hold, it)).boxed())
                }
                Action::Close => sessions.close().await,
            }
        }
    }

    async fn on_hold(&mut self, hold: Hold, result: HoldResult) {
        let brief = |session: dm_proxy_sessions::Report| {
            client_session(dm_proxy_sessions::Report { tables: Vec::new(), ..session })
        };
        let named = |sessions: Vec<_>| sessions.into_iter().take(MAX_NAMED).map(brief).collect();

        self.holding = None;
        match result {
            Ok(Held { connections, closed, losing_tls }) => {
                self.gate.on_held(hold);
                (self.outcome.held_connections, self.outcome.closed) = (connections, named(closed));
                self.outcome.losing_tls = losing_tls.into_iter().map(brief).collect();
            }
            Err(obstacles) => {
                let actions = self.gate.on_hold_failed(hold);
                self.execute(actions).await;
                warn!(
                    attempt = hold.attempt,
                    sessions = obstacles.len(),
                    "hold released: some sessions cannot move"
                );
                self.outcome.obstacles = named(obstacles);
            }
        }
    }

    fn publish(&mut self) {
        let new = self.gate.status();
        let old = self.view.borrow().status;
        // If the stored side cannot be deleted, the leader keeps seeing the old status.
        let status = if self.side.update(new) { new } else { old };
        let counters = self.question_handler.sessions.counters();
        let sessions = counters.n_sessions.try_into().unwrap_or(u32::MAX);
        let report = Report {
            status: serde_json::to_vec(&status).expect("invariant: all keys are strings").into(),
            sessions,
            draining: self.drain.is_cancelled(),
            ..self.outcome.clone()
        };

        self.view.send_modify(|view| {
            (view.status, view.report, view.counters) = (status, report, counters)
        });

        let shown = |status: Status| Some((status.as_str(), status.directive?.side));
        let Some((state, side)) = shown(status).filter(|it| Some(*it) != shown(old)) else {
            return;
        };

        if status.is_contradicted {
            error!(
                "the masters were restored from a backup or replaced; \
                 restart this proxy, so that the leader checks its side again"
            );
        } else if status.phase == Phase::Forwarding {
            info!(
                side = side.as_str(),
                server = self.question_handler.servers.address(side),
                sessions,
                "{state}"
            );
        } else if status.phase != old.phase {
            info!(sessions, "{state}");
        }
    }
}
