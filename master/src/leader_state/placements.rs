//! What the leader remembers about placing sources: why each source is where it is, and since when
//! nothing has changed.
//!
//! Loads are balanced only after a quiet time. Each worker that joins, leaves or restarts begins
//! that time again, so a rolling restart does not move sources around. A new leader begins with the
//! wait. The moves of one round of balancing do not wait for each other, as long as all sources
//! that the round has moved replicate again.

use std::collections::{BTreeMap, BTreeSet};

use dm_model::{SessionId, SourceId, Stage, UnitKind};
use dm_state::{
    State,
    record::{DesiredStage, Subtask},
    scheduler::{Balance, Millis, Move, PlacementPlan, PlacementStep, Reason},
};
use parking_lot::Mutex;

use super::{report::ObservedSubtask, statuses::Statuses};

/// Loads are balanced only when workers and placements have not changed for this long.
pub const QUIET: Millis = Millis(10_000);
/// A source is moved when a worker has at least this many more than another. With a smaller
/// difference nothing is gained.
const GAP: usize = 2;
/// A source counts as starting for at most this long after those before it have begun to run, so
/// that a server that does not answer cannot stop a drain.
const START_LIMIT: Millis = Millis(5_000);

#[derive(Debug)]
pub struct Placements {
    inner: Mutex<Inner>,
}

#[derive(Debug)]
struct Inner {
    /// When the sessions or the placements last changed. The quiet time counts from here.
    busy_at: Millis,
    sessions: BTreeSet<SessionId>,
    reasons: BTreeMap<SourceId, (Millis, String)>,
    /// An operator has asked to balance at once. This stays set until no move is left to make.
    now: bool,
    round: Round,
    arrivals: Arrivals,
}

/// The sources that were placed, and may not run yet.
#[derive(Debug, Default)]
struct Arrivals(BTreeMap<SourceId, Arrival>);

#[derive(Debug, Clone, Copy)]
struct Arrival {
    placed_at: Millis,
    /// When it was placed, or when the latest source before it in its worker's queue began to run.
    advanced_at: Millis,
}

impl Arrivals {
    fn add(&mut self, source: SourceId, at: Millis) {
        self.0.insert(source, Arrival { placed_at: at, advanced_at: at });
    }

    fn forget_stuck(&mut self, at: Millis) {
        self.0.retain(|_, arrival| at.0.saturating_sub(arrival.advanced_at.0) < START_LIMIT.0);
    }

    /// Returns the sources that are still starting. The time in a queue that advances does not
    /// count towards [`START_LIMIT`]. Otherwise a slow worker would get further sources faster than
    /// it starts them.
    fn starting<W: PartialEq>(
        &mut self,
        at: Millis,
        is_starting: impl Fn(&SourceId) -> bool,
        worker_of: impl Fn(&SourceId) -> W,
    ) -> BTreeSet<SourceId> {
        self.forget_stuck(at);
        let mut begun = Vec::new();
        self.0.retain(|source, arrival| {
            let is_kept = is_starting(source);
            if !is_kept {
                begun.push((worker_of(source), arrival.placed_at));
            }
            is_kept
        });

        for (source, arrival) in &mut self.0 {
            let worker = worker_of(source);
            if begun
                .iter()
                .any(|(other, placed_at)| *other == worker && placed_at.0 <= arrival.placed_at.0)
            {
                arrival.advanced_at = at;
            }
        }

        self.0.keys().cloned().collect()
    }
}

/// The sources that were moved to balance loads since the last other change.
#[derive(Debug, Default)]
struct Round {
    moving: Option<SourceId>,
    moved: BTreeSet<SourceId>,
}

impl Round {
    /// Notes a planned step. A move for balance has two: `BeginMove` tells the old worker to end
    /// the source's subtasks, and `Assign` places the drained source on the new worker. Any other
    /// step ends the round.
    fn follow(&mut self, planned: &Move) {
        match (&planned.step, &planned.reason) {
            (PlacementStep::BeginMove { source, .. }, Reason::Uneven { .. }) => {
                self.moving = Some(source.clone())
            }
            (PlacementStep::Assign { source, .. }, Reason::Drained)
                if self.moving.as_ref() == Some(source) =>
            {
                self.moved.extend(self.moving.take());
            }
            _ => *self = Self::default(),
        }
    }

    /// Whether the next source may move at once. A worker on which sources fail must not attract
    /// more of them quickly.
    fn may_continue(&self, state: &State, statuses: &Statuses) -> bool {
        let mut subtasks = self.moved.iter().flat_map(|source| state.subtasks_of_source(source));
        self.moving.is_none()
            && !self.moved.is_empty()
            && !subtasks.any(|subtask| is_awaited(subtask, statuses, is_settled))
    }
}

impl Placements {
    pub fn new(now: Millis) -> Self {
        let inner = Inner {
            busy_at: now,
            sessions: BTreeSet::new(),
            reasons: BTreeMap::new(),
            now: false,
            round: Round::default(),
            arrivals: Arrivals::default(),
        };
        Self { inner: Mutex::new(inner) }
    }

    /// Whether loads may be balanced now; `on` is the operators' switch.
    pub fn balance(&self, state: &State, statuses: &Statuses, on: bool, at: Millis) -> Balance {
        let mut inner = self.inner.lock();
        let sessions: BTreeSet<SessionId> = state.sessions().map(|session| session.id).collect();
        if sessions != inner.sessions {
            inner.sessions = sessions;
            inner.round = Round::default();
            inner.busy_at = at;
        }

        inner.reasons.retain(|source, _| state.source(source).is_some());
        let is_quiet = at.0.saturating_sub(inner.busy_at.0) >= QUIET.0;
        if inner.now || (on && (is_quiet || inner.round.may_continue(state, statuses))) {
            Balance::AtGap(GAP)
        } else {
            Balance::Never
        }
    }

    /// Balance now, without the wait, and also if it is switched off.
    pub fn balance_now(&self) {
        self.inner.lock().now = true;
    }

    /// Notes the scheduler's `plan`, which was made with the setting `balance`. `is_moving` says
    /// that a move is still under way, or may be waiting for a worker's first test login. Otherwise
    /// an empty plan completes an operator's request to balance.
    pub fn planned(&self, plan: &PlacementPlan, balance: Balance, is_moving: bool, at: Millis) {
        let mut inner = self.inner.lock();
        if !plan.is_empty() {
            inner.busy_at = at;
        } else if balance != Balance::Never && !is_moving {
            inner.now = false;
        }

        for planned in &plan.moves {
            inner.round.follow(planned);
        }

        inner.arrivals.forget_stuck(at);
        for (source, reason) in plan.moves.iter().flat_map(|step| step.placed()) {
            inner.arrivals.add(source.clone(), at);
            inner.reasons.insert(source, (at, reason));
        }
    }

    /// The sources that this leader has placed a moment ago, and that have a subtask which has not
    /// begun to run.
    pub(crate) fn starting(
        &self,
        state: &State,
        statuses: &Statuses,
        at: Millis,
    ) -> BTreeSet<SourceId> {
        let has_begun = |report: &ObservedSubtask| report.stage != Some(Stage::New);
        let is_starting = |source: &SourceId| {
            state.subtasks_of_source(source).any(|subtask| is_awaited(subtask, statuses, has_begun))
        };

        self.inner
            .lock()
            .arrivals
            .starting(at, is_starting, |source| state.worker_of(source).map(|worker| &worker.name))
    }

    /// Why a source is where it is, and how long ago it was placed, if this leader has placed it.
    pub fn reason(&self, source: &SourceId, at: Millis) -> Option<(Millis, String)> {
        let inner = self.inner.lock();
        let (since, reason) = inner.reasons.get(source)?;
        Some((Millis(at.0.saturating_sub(since.0)), reason.clone()))
    }

    /// How long the wait still takes.
    pub fn quiet_in(&self, at: Millis) -> Millis {
        let inner = self.inner.lock();
        Millis((inner.busy_at.0 + QUIET.0).saturating_sub(at.0))
    }
}

/// The sources that must not be moved to balance loads, because one of their subtasks is starting,
/// copying, or has an error (see `is_settled`). This is unrelated to a report's field `unsettled`.
pub fn unsettled(state: &State, statuses: &Statuses) -> BTreeSet<SourceId> {
    state
        .subtasks()
        .filter(|subtask| is_awaited(subtask, statuses, is_settled))
        .map(|subtask| subtask.id.source.clone())
        .collect()
}

/// Whether the subtask has work left, and its present owner has not sent a report that `is_reached`
/// accepts.
fn is_awaited(
    subtask: &Subtask,
    statuses: &Statuses,
    is_reached: impl Fn(&ObservedSubtask) -> bool,
) -> bool {
    let has_reached = statuses.inspect(&subtask.id, |latest| {
        subtask.owner.is_some_and(|owner| owner.epoch == latest.report.epoch)
            && is_reached(&latest.report)
    });
    !subtask.finished && subtask.desired_stage != DesiredStage::Stopped && has_reached != Some(true)
}

/// The subtask replicates or was paused by an operator, as DM demands it for `transfer-source`, and
/// has no error.
fn is_settled(report: &ObservedSubtask) -> bool {
    let rests = match report.stage {
        Some(Stage::Running) => report.unit == Some(UnitKind::Sync),
        Some(Stage::Paused | Stage::Finished) => true,
        Some(Stage::New | Stage::Stopped | Stage::Pausing | Stage::Resuming | Stage::Stopping)
        | None => false,
    };
    rests && report.errors.is_empty()
}

#[cfg(test)]
mod tests {
    use dm_model::WorkerName;

    use super::*;

    #[test]
    fn a_round_of_balancing_continues_at_once_until_something_else_is_placed() {
        let state = State::default();
        let statuses = Statuses::default();
        let placements = Placements::new(Millis(0));
        let source = SourceId::parse("s").unwrap();
        let worker = WorkerName::parse("w").unwrap();

        let balance_after = |step: &PlacementStep, reason| {
            let plan = PlacementPlan { moves: vec![Move { step: step.clone(), reason }] };
            placements.planned(&plan, Balance::Never, false, QUIET);
            placements.balance(&state, &statuses, true, QUIET)
        };

        let begin = PlacementStep::BeginMove { source: source.clone(), to: Some(worker.clone()) };
        let assign = PlacementStep::Assign { source, worker, session: SessionId(1), expect: None };
        assert_eq!(balance_after(&begin, Reason::Uneven { most: 9, least: 0 }), Balance::Never);
        assert_eq!(balance_after(&assign, Reason::Drained), Balance::AtGap(GAP));
        assert_eq!(
            balance_after(&assign, Reason::Drained),
            Balance::Never,
            "an operator has moved it back"
        );
    }

    #[test]
    fn a_source_counts_as_starting_while_the_queue_before_it_advances() {
        let mut arrivals = Arrivals::default();

        // The first letter of a source is its worker.
        for (source, at) in [("a1", 0), ("a2", 1), ("a3", 2), ("b1", 2), ("a4", 3)] {
            arrivals.add(SourceId::parse(source).unwrap(), Millis(at));
        }

        let mut starting = |at, begun: &str| {
            let found = arrivals.starting(
                Millis(at),
                |id| id.as_str() != begun,
                |id| id.as_str().chars().next(),
            );
            found.iter().map(SourceId::as_str).collect::<Vec<_>>().join(" ")
        };

        assert_eq!(starting(4_000, "a2"), "a1 a3 a4 b1");
        assert_eq!(
            starting(8_000, "a3"),
            "a4",
            "a later source has passed a1, and nothing runs on b"
        );
        assert_eq!(starting(12_999, ""), "a4");
        assert_eq!(starting(13_000, ""), "");
    }

    #[test]
    fn loads_are_evened_out_only_after_quiet_or_when_asked() {
        let state = State::default();
        let statuses = Statuses::default();
        let placements = Placements::new(Millis(1_000));
        assert_eq!(placements.balance(&state, &statuses, true, Millis(10_999)), Balance::Never);
        assert_eq!(
            placements.balance(&state, &statuses, true, Millis(11_000)),
            Balance::AtGap(GAP)
        );
        assert_eq!(placements.balance(&state, &statuses, false, Millis(11_000)), Balance::Never);

        placements.balance_now();
        assert_eq!(
            placements.balance(&state, &statuses, false, Millis(11_000)),
            Balance::AtGap(GAP)
        );

        placements.planned(&PlacementPlan::default(), Balance::AtGap(GAP), true, Millis(11_000));
        assert_eq!(
            placements.balance(&state, &statuses, false, Millis(11_000)),
            Balance::AtGap(GAP),
            "a move is under way"
        );

        placements.planned(&PlacementPlan::default(), Balance::AtGap(GAP), false, Millis(11_000));
        assert_eq!(
            placements.balance(&state, &statuses, false, Millis(11_000)),
            Balance::Never,
            "once is enough"
        );
    }
}
