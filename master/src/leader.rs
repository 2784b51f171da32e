//! What a leader does besides answering requests: it serves the sessions of workers, places
//! sources, sends assignments, and writes progress.
//!
//! All of this ends with the leadership. The duties start after a linearizable read. What they
//! still propose after the leadership has ended is refused, because every command carries the
//! leadership under which it was decided. A new leader does not restart subtasks: the sessions of
//! workers continue.

pub mod assignments;
mod credentials;
pub mod evict;
pub mod fence;
pub mod heartbeat;
pub mod locks;
pub mod pusher;
pub mod reconciler;
mod recorder;
pub mod registrar;
pub mod reports;
pub(crate) mod routes;
mod version;
pub mod webhook;
pub mod worker_probe;
pub mod worker_stream;

use std::sync::Arc;

use dm_model::error::Chain;
use dm_raft::node::{LeaderToken, Leadership};
use dm_runtime::Tasks;
use dm_state::scheduler::Millis;
use tokio::{
    sync::watch,
    time::{Duration, Instant, sleep},
};
use tokio_util::sync::CancellationToken;
use tracing::{info, warn};

use self::webhook::Webhook;
use crate::{
    context::{Context, lanes::Lane},
    error::Error,
    leader_state::{
        LeaderState, credentials::Credentials, logins, now, placements::Placements, progress,
        progress::ProgressQueue, proxies::Proxies, routes::Routes, sessions::Sessions,
        statuses::Statuses,
    },
};

/// The pause before a failed start is repeated.
const START_AGAIN: Duration = Duration::from_millis(100);

/// Does the duties of a leader whenever this node leads, until `stop`.
pub async fn supervise(context: Context, webhook: Option<Webhook>, stop: CancellationToken) {
    let mut leadership = context.cluster.leadership();

    // Whether this process has seen a leader. If so, the workers were connected to the cluster a
    // moment ago, and need a shorter grace period.
    let mut was_led = false;
    let mut leaderless_at: Option<Instant> = None;
    loop {
        let present = leadership.borrow_and_update().clone();
        was_led |= matches!(present, Leadership::Follower { .. });
        leaderless_at = match present {
            // The watch keeps only its latest value, so a quick election may never show `NoLeader`.
            Leadership::NoLeader { .. } | Leadership::Leader { .. } => {
                leaderless_at.or_else(|| Some(Instant::now()))
            }
            Leadership::Follower { .. } => None,
        };

        if let Some(token) = present.token() {
            match begin(&context, token, grace(&context, was_led)).await {
                Ok(leading) => {
                    if let Some(since) = leaderless_at.take() {
                        context.metrics.leaderless(since.elapsed());
                    }

                    let ended = async {
                        // an error means that Raft has ended, and the leadership with it
                        let _ = leadership.wait_for(|now| now.token() != Some(token)).await;
                    };
                    lead(&context, leading, webhook.clone(), ended, &stop).await;
                    was_led = true;
                }
                Err(error) => {
                    info!(error = %Chain(&error), "cannot begin to lead yet");
                    tokio::select! {
                        () = stop.cancelled() => return,
                        () = sleep(START_AGAIN) => continue,
                    }
                }
            }
        } else {
            tokio::select! {
                () = stop.cancelled() => return,
                changed = leadership.changed() => if changed.is_err() { return },
            }
        }

        if stop.is_cancelled() {
            return;
        }
    }
}

/// How long workers may need to find a new leader. When all masters were down, they may have been
/// looking for a long time.
fn grace(context: &Context, was_led: bool) -> Millis {
    if was_led {
        let election = context.cluster.node().election_max();
        Millis(u64::try_from(election.as_millis()).unwrap_or(u64::MAX).saturating_mul(4))
    } else {
        context.session_ttl
    }
}

/// Creates the state of one leadership, and the cluster's identity if it has none yet.
async fn begin(
    context: &Context,
    token: LeaderToken,
    grace: Millis,
) -> Result<Arc<LeaderState>, Error> {
    let state = context.cluster.read().await?;
    registrar::bootstrap(&context.cluster, token, &state).await?;

    Ok(Arc::new(LeaderState {
        token,
        cluster: context.cluster.clone(),
        sessions: Sessions::new(now(), grace),
        statuses: Statuses::default(),
        placements: Placements::new(now()),
        credentials: Credentials::default(),
        logins: logins::Logins::default(),
        progress: ProgressQueue::default(),
        proxies: Proxies::default(),
        routes: Routes::default(),
        statements: dm_statement_check::Jobs::default(),
        mirrors: dm_statement_check::Jobs::default(),
        cancel: CancellationToken::new(),
    }))
}

/// Runs the leader's duties until `ended` or `stop`, and waits for them to finish.
async fn lead(
    context: &Context,
    leading: Arc<LeaderState>,
    webhook: Option<Webhook>,
    ended: impl Future<Output = ()>,
    stop: &CancellationToken,
) {
    info!(term = leading.token.term, "this dm-master leads");
    context.metrics.leader_started();

    let duties = Tasks::new();
    duties.spawn("registrar", registrar::run(context.clone(), Arc::clone(&leading)));
    duties.spawn("version", version::raise(context.knows_version, Arc::clone(&leading)));
    duties.spawn("search", worker_probe::run(Arc::clone(&leading)));
    duties.spawn("logins", logins::follow_tasks(Arc::clone(&leading), context.secret_key.clone()));
    duties.spawn("pusher", pusher::run(Arc::clone(&leading)));
    duties.spawn("progress", progress::run(Arc::clone(&leading)));
    duties.spawn("reconciler", reconciler::run(context.clone(), Arc::clone(&leading)));

    {
        // These duties run on the runtime for commands. The check of the masters' network routes
        // parses task files, which must not delay the renewal of a worker's lease.
        let _entered = context.lanes.runtime(Lane::Commands).enter();
        duties.spawn("credentials", credentials::run(context.clone(), Arc::clone(&leading)));
        duties.spawn("routes", routes::periodic_check::run(context.clone(), Arc::clone(&leading)));
    }

    // The recorder writes the tasks' timelines, and tells the webhook which have unsent events.
    let (outbox_tx, outbox) = watch::channel(Vec::new());
    let notified = webhook.as_ref().map(|webhook| webhook.events.clone()).unwrap_or_default();
    duties.spawn("recorder", recorder::run(Arc::clone(&leading), notified, outbox_tx));

    if let Some(webhook) = webhook {
        duties.spawn("webhook", webhook.run(Arc::clone(&leading), context.metrics.clone(), outbox));
    }
    context.leading.send_replace(Some(Arc::clone(&leading)));

    tokio::select! {
        () = ended => warn!(term = leading.token.term, "leadership is over"),
        () = stop.cancelled() => {}
    }

    context.leading.send_replace(None);
    leading.cancel.cancel();
    duties.finish().await;
    context.metrics.hide_workers();
}
