//! The leader's loop that places sources. At every tick, and whenever a session, source or subtask
//! changes, it gives the replicated state and the workers' health to the scheduler, and proposes
//! the commands that the scheduler returns (`control-plane.md B1`).
//!
//! The scheduler expires the sessions of lost workers, assigns their sources to others, and evens
//! out the load if `Balance` allows it. Balancing skips unsettled sources, such as those that are
//! still copying or have an error.

use std::{pin::pin, sync::Arc, time::Duration};

use dm_model::error::Chain;
use dm_raft::StateChange;
use dm_state::scheduler::{
    Balance, Health, LastPlan, Millis, Moves, PlacementStep, Ttl, moving_sources,
};
use tokio::{
    sync::broadcast::error::RecvError,
    time::{MissedTickBehavior, interval, timeout},
};
use tracing::{info, warn};

use super::{LeaderState, now};
use crate::{context::Context, error::Error, leader_state::placements::unsettled};

/// How often sessions are checked; this is short compared to every time limit.
const TICK: Duration = Duration::from_millis(50);

pub(super) async fn run(context: Context, leading: Arc<LeaderState>) {
    let mut changes = leading.cluster.changes();
    let mut tick = interval(TICK);
    tick.set_missed_tick_behavior(MissedTickBehavior::Delay);

    let mut last_check = now();
    let mut moves = Moves::inherit(moving_sources(&leading.cluster.local()), last_check);
    let mut last_plan = LastPlan::default();

    loop {
        tokio::select! {
            biased;
            () = leading.cancel.cancelled() => return,
            _ = tick.tick() => {}
            change = changes.recv() => match change {
                Ok(StateChange::Applied { touched, .. })
                    if touched.sessions.is_empty()
                        && touched.sources.is_empty()
                        && touched.subtasks.is_empty() =>
                {
                    continue;
                }
                Ok(_) | Err(RecvError::Lagged(_)) => {}
                Err(RecvError::Closed) => return,
            },
        }

        check_clock(&context, &leading, &mut last_check);

        // An isolated leader must not give up workers that are connected to another one.
        if leading.cluster.has_quorum_lease() {
            let iteration =
                reconcile_once(&context, &leading, last_check, &mut moves, &mut last_plan);
            with_clock_checks(iteration, || check_clock(&context, &leading, &mut last_check)).await;
        }
    }
}

/// Restarts the leases of all sessions if this process has stalled since the last check. It could
/// not receive heartbeats during that time, so the silence says nothing about the workers.
fn check_clock(context: &Context, leading: &LeaderState, last: &mut Millis) {
    let at = now();
    let gap = Millis(at.0.saturating_sub(last.0));
    *last = at;

    if Ttl::of_keepalive(context.session_ttl, Millis(0)).must_restart_timers(gap) {
        warn!(gap_ms = gap.0, "this dm-master was stalled; session leases are renewed");
        leading.sessions.restart_timers(at);
    }
}

/// Waits for `work`, and checks the clock meanwhile, so that a slow answer is not taken for a
/// standstill.
async fn with_clock_checks(work: impl Future<Output = ()>, mut check: impl FnMut()) {
    let mut work = pin!(work);
    while timeout(TICK, &mut work).await.is_err() {
        check();
    }
}

async fn reconcile_once(
    context: &Context,
    leading: &LeaderState,
    at: Millis,
    moves: &mut Moves,
    last_plan: &mut LastPlan,
) {
    let state = leading.cluster.local();
    let (mut facts, lost) = leading.sessions.facts(&state, at, context.session_ttl);
    facts.overdue_moves = moves.overdue(moving_sources(&state), at);
    facts.reach = leading.logins.review(&state, &facts, at);

    let may_rebalance = !state.cluster().rebalancing_off;
    let balance = leading.placements.balance(&state, &leading.statuses, may_rebalance, at);

    // Only moves read `unanswered`, only balancing reads `unsettled`, and only draining reads
    // `starting`, so none of them is computed otherwise.
    if !moves.is_empty() {
        facts.unanswered = leading.statuses.unanswered();
    }
    if balance != Balance::Never {
        facts.unsettled = unsettled(&state, &leading.statuses);
    }
    if facts.sessions.values().any(|session| session.health == Health::Draining) {
        facts.starting = leading.placements.starting(&state, &leading.statuses, at);
    }

    // An empty plan completes an operator's request to rebalance, unless a move is still under way
    // or may be waiting for a worker's first test login.
    let is_moving = !moves.is_empty() || facts.reach.awaits_probes();
    let plan = last_plan.update(&state, facts, balance);
    leading.placements.planned(plan, balance, is_moving, at);
    for step in &plan.moves {
        info!(%step, "placing");
    }

    // A plan has at most one step for each source, so its steps are independent.
    let commands: Vec<_> = plan.commands().collect();
    let results = leading.propose_all(commands).await;

    let mut failure = None;
    for (step, result) in plan.moves.iter().zip(results) {
        match result {
            Ok(_) => {
                context.metrics.placed(step);
                if let PlacementStep::Expire { .. } = step.step {
                    for session in &lost {
                        context.metrics.session_expired(&session.cause.to_string());
                        if let Some(heard) = session.heard {
                            let took_ms = now().0.saturating_sub(heard.0);
                            context.metrics.failed_over(Duration::from_millis(took_ms));
                        }
                    }
                }
            }
            // The state has changed since the plan was made; the next iteration sees the change.
            Err(Error::Rejected(rejection)) => info!(%rejection, "placement was refused"),
            Err(error) => failure = Some(error),
        }
    }

    if let Some(error) = failure {
        info!(error = %Chain(&error), "placement failed");
    }
}

#[cfg(test)]
mod tests {
    use std::{cell::Cell, future::poll_fn, task::Poll};

    use super::*;

    #[tokio::test]
    async fn the_clock_is_checked_while_an_answer_is_awaited() {
        let n_checks = Cell::new(0);
        // this answer comes after the third check: never, if nobody checks
        let answer = poll_fn(|_| if n_checks.get() < 3 { Poll::Pending } else { Poll::Ready(()) });
        with_clock_checks(answer, || n_checks.set(n_checks.get() + 1)).await;
        assert_eq!(n_checks.get(), 3);
    }
}
