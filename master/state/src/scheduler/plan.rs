//! Computes a placement plan: the next moves, each with its reason.
//!
//! A source is moved only if its session was lost, if its worker is cut off from a database or has
//! to be empty, if an operator has ordered it, or to balance loads. A move that waits for the old
//! owner is not planned again.
//!
//! The leader proposes each move as a Raft command. A planned move takes two steps: `BeginMove`
//! asks the owner to stop and release the source's subtasks, and `Assign` follows once it has. A
//! `Suspect` worker has missed heartbeats; a `Lost` one has outlived its lease.

use std::{collections::BTreeMap, fmt};

use dm_model::{SessionId, SourceId, WorkerName};

use super::{
    findings::Suitability,
    placement::{Choice, Loads},
    view::{Health, SchedulerView, SourceView},
};
use crate::command::{Assign, BeginMove, Command, ExpireAndAssign, NewPlacement};

/// While a worker is being drained, a further source leaves it only if the destination has fewer
/// than this many sources that are moving there or starting. A moved source then waits for at most
/// so many starts, and the moves' round trips to the leader still overlap.
const MAX_ARRIVING: usize = 32;

/// Whether sources are moved to balance loads.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Balance {
    /// Only new placements are balanced. What runs stays where it is.
    #[default]
    Never,
    /// One move at a time while the fullest worker has at least this many sources more than the
    /// emptiest one. Less than 2 counts as 2: with a difference of one, moving would never end.
    AtGap(usize),
}

/// Moves, in the order in which they should be proposed.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct PlacementPlan {
    pub moves: Vec<Move>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Move {
    pub step: PlacementStep,
    pub reason: Reason,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum PlacementStep {
    /// All sessions that have to end, and new workers for their sources, in one entry.
    Expire { sessions: Vec<SessionId>, places: Vec<ChosenPlacement> },
    /// Places the source on `session`, whose worker becomes the owner of its subtasks.
    Assign {
        source: SourceId,
        worker: WorkerName,
        session: SessionId,
        /// The session that had the source when this was planned; `None` if it was unplaced. As in
        /// a compare-and-swap, the command is rejected if that has changed.
        expect: Option<SessionId>,
    },
    /// Asks the current owner to release the source's subtasks.
    BeginMove {
        source: SourceId,
        /// The destination. `None` cancels a pending move, so that the source stays on its worker.
        to: Option<WorkerName>,
    },
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ChosenPlacement {
    pub source: SourceId,
    pub worker: WorkerName,
    pub session: SessionId,
    pub choice: Choice,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Reason {
    SessionsLost {
        workers: Vec<WorkerName>,
    },
    Unplaced {
        choice: Choice,
    },
    /// Subtasks of a placed source need an owner and have none.
    SubtasksWaiting {
        n_subtasks: usize,
    },
    /// The former owner has released everything.
    Drained,
    /// The former owner has not released it in time.
    DrainOverdue,
    /// The former owner has stopped, but will not release it: the target has not answered a
    /// statement.
    Unanswered,
    /// `worker` is being drained: all its sources have to move away.
    WorkerDraining {
        worker: WorkerName,
        choice: Choice,
    },
    /// `worker` cannot log in to a server that the new worker reaches.
    CutOff {
        worker: WorkerName,
        reason: String,
    },
    /// The worker of an ordered move cannot take it any more.
    TargetGone {
        worker: WorkerName,
    },
    /// Load balancing, with the numbers of sources on the fullest and the emptiest worker.
    Uneven {
        most: usize,
        least: usize,
    },
}

impl PlacementPlan {
    pub fn is_empty(&self) -> bool {
        self.moves.is_empty()
    }

    /// The commands to propose, in order.
    pub fn commands(&self) -> impl Iterator<Item = Command> {
        self.moves.iter().map(Move::command)
    }
}

impl Move {
    pub fn command(&self) -> Command {
        match &self.step {
            PlacementStep::Expire { sessions, places } => {
                Command::ExpireAndAssign(ExpireAndAssign {
                    sessions: sessions.clone(),
                    places: places
                        .iter()
                        .map(|place| NewPlacement {
                            source: place.source.clone(),
                            session: place.session,
                        })
                        .collect(),
                    reason: self.reason.to_string(),
                })
            }
            PlacementStep::Assign { source, worker: _, session, expect } => {
                Command::Assign(Assign {
                    source: source.clone(),
                    session: *session,
                    expect: *expect,
                })
            }
            PlacementStep::BeginMove { source, to } => {
                Command::BeginMove(BeginMove { source: source.clone(), to: to.clone() })
            }
        }
    }
}

/// The next moves. Pure: the same view gives the same plan. When all moves are applied and nothing
/// else changes, the plan is empty after a few rounds.
pub fn plan(view: &SchedulerView, balance: Balance) -> PlacementPlan {
    let mut planner = Planner {
        view,
        loads: Loads::of(view),
        arriving: Loads::arriving(view),
        plan: PlacementPlan::default(),
    };
    planner.expire();

    for (id, source) in &view.sources {
        match source.on.as_ref().and_then(|name| Some((name, view.workers.get(name)?.health))) {
            None => planner.place(id, source),
            // `expire` has handled this source.
            Some((_, Health::Lost)) => {}
            Some((here, health @ (Health::Healthy | Health::Suspect | Health::Draining))) => {
                planner.keep_or_move(id, source, here, health);
            }
        }
    }

    match balance {
        Balance::Never => {}
        Balance::AtGap(gap) => planner.even_out(gap.max(2)),
    }

    planner.plan
}

struct Planner<'a> {
    view: &'a SchedulerView,
    /// The number of sources on each worker, including those that are moving there or that this
    /// plan puts there. `choose` picks a healthy worker: the destination of a pending move, else
    /// the source's last worker, else the least loaded one.
    loads: Loads,
    /// The part of `loads` that is moving or starting.
    arriving: Loads,
    plan: PlacementPlan,
}

impl Planner<'_> {
    fn push(&mut self, step: PlacementStep, reason: Reason) {
        self.plan.moves.push(Move { step, reason });
    }

    fn session(&self, worker: &WorkerName) -> Option<SessionId> {
        self.view.workers.get(worker).map(|worker| worker.session)
    }

    /// Ends the sessions of lost workers and places their sources elsewhere. A source that no
    /// worker has room for stays unplaced until a later plan.
    fn expire(&mut self) {
        let lost: BTreeMap<&WorkerName, SessionId> = self
            .view
            .workers
            .iter()
            .filter(|(_, worker)| worker.health == Health::Lost)
            .map(|(name, worker)| (name, worker.session))
            .collect();
        if lost.is_empty() {
            return;
        }

        let mut places = Vec::new();
        for (id, source) in &self.view.sources {
            if !source.on.as_ref().is_some_and(|on| lost.contains_key(on)) {
                continue;
            }
            let Some((worker, choice)) = self.loads.choose(self.view, source) else { continue };
            let Some(session) = self.session(&worker) else { continue };
            self.take_load(&worker, choice);
            places.push(ChosenPlacement { source: id.clone(), worker, session, choice });
        }

        let workers = lost.keys().map(|name| (*name).clone()).collect();
        self.push(
            PlacementStep::Expire { sessions: lost.values().copied().collect(), places },
            Reason::SessionsLost { workers },
        );
    }

    fn place(&mut self, id: &SourceId, source: &SourceView) {
        let Some((worker, choice)) = self.loads.choose(self.view, source) else { return };
        let Some(session) = self.session(&worker) else { return };

        self.take_load(&worker, choice);
        self.push(
            PlacementStep::Assign { source: id.clone(), worker, session, expect: None },
            Reason::Unplaced { choice },
        );
    }

    /// Counts a placement in `loads`. The destination of a pending move (`Ordered`) is counted
    /// already.
    fn take_load(&mut self, worker: &WorkerName, choice: Choice) {
        match choice {
            Choice::Ordered => {}
            Choice::LastWorker | Choice::LeastLoaded { .. } => self.loads.add(worker),
        }
    }

    /// For a source on the live worker `here`: completes or cancels its pending move, or begins one
    /// if `here` is cut off or being drained, or assigns its subtasks that have no owner.
    fn keep_or_move(
        &mut self,
        id: &SourceId,
        source: &SourceView,
        here: &WorkerName,
        health: Health,
    ) {
        let expect = self.session(here);
        if let Some(to) = &source.moving_to {
            return match (self.view.health(to), self.session(to)) {
                (Some(Health::Healthy), Some(session)) => {
                    // `n_owned` subtasks are not released yet. After the deadline they move anyway.
                    // That is safe, because the target database rejects a former owner's commits.
                    // Those that are never released do not wait for the deadline: every new leader
                    // restarts it, so frequent elections would keep the source without a worker.
                    let reason = match (source.n_owned, source.move_overdue) {
                        (0, _) => Reason::Drained,
                        (n_owned, _) if n_owned == source.n_unanswered => Reason::Unanswered,
                        (_, true) => Reason::DrainOverdue,
                        (_, false) => return,
                    };

                    self.push(
                        PlacementStep::Assign {
                            source: id.clone(),
                            worker: to.clone(),
                            session,
                            expect,
                        },
                        reason,
                    );
                }
                // Wait until the destination either recovers or is lost.
                (Some(Health::Suspect), _) => {}
                // The destination is gone or being drained: cancel the move.
                (Some(Health::Healthy | Health::Draining | Health::Lost) | None, _) => {
                    self.push(
                        PlacementStep::BeginMove { source: id.clone(), to: None },
                        Reason::TargetGone { worker: to.clone() },
                    );
                }
            };
        }

        // An owner that is cut off cannot finish its transactions, so it is not asked to release
        // the source. The successor's takeover fences it, and ends its sessions in the target.
        if let Some(cut_off) = source.cut_off.as_ref().filter(|cut_off| cut_off.owner == *here)
            && let Some((worker, choice)) =
                self.loads.choose_among(self.view, source, |name| cut_off.successors.contains(name))
            && let Some(session) = self.session(&worker)
        {
            self.take_load(&worker, choice);
            return self.push(
                PlacementStep::Assign { source: id.clone(), worker, session, expect },
                Reason::CutOff { worker: here.clone(), reason: cut_off.reason.clone() },
            );
        }

        // This move is not urgent, so it waits for a destination against which no probe speaks, and
        // that is not busy with other starts. A worker that is leaving stops its subtasks anyway,
        // so pacing its moves would gain nothing.
        if health == Health::Draining
            && let Some((worker, choice)) = self.loads.choose(self.view, source)
            && source.suitability(&worker) == Suitability::Suitable
            && (self.arriving.get(&worker) < MAX_ARRIVING
                || self.view.workers.get(here).is_some_and(|from| from.is_leaving))
        {
            self.loads.add(&worker);
            self.arriving.add(&worker);
            let reason = Reason::WorkerDraining { worker: here.clone(), choice };
            return self
                .push(PlacementStep::BeginMove { source: id.clone(), to: Some(worker) }, reason);
        }

        // Some subtasks have no owner, for example those of a new task. Assigning the source to the
        // same session again gives them one, and does not affect the others.
        if source.n_waiting > 0
            && let Some(session) = expect
        {
            self.push(
                PlacementStep::Assign { source: id.clone(), worker: here.clone(), session, expect },
                Reason::SubtasksWaiting { n_subtasks: source.n_waiting },
            );
        }
    }

    /// Moves one source, and only when nothing else is to be done or going on.
    fn even_out(&mut self, gap: usize) {
        if !self.plan.is_empty()
            || self.view.sources.values().any(|source| source.moving_to.is_some())
        {
            return;
        }

        let view = self.view;
        let healthy = view.workers.iter().filter(|(_, worker)| worker.health == Health::Healthy);
        let Some((from, most)) =
            healthy.map(|(name, _)| (name, self.loads.get(name))).max_by_key(|(_, load)| *load)
        else {
            return;
        };

        // `open` yields the healthy workers that are below their capacity, each with its number of
        // sources.
        let mut receivers: Vec<_> = self
            .loads
            .open(view)
            .filter(|(_, load)| most >= load + gap)
            .filter(|(name, _)| view.workers.get(*name).is_some_and(|to| !to.is_on_probation))
            .map(|(name, load)| (load, name.clone()))
            .collect();
        receivers.sort();

        for (least, to) in receivers {
            // An `unsettled` source is starting, is in its full copy, or has an error. It is not
            // moved just for balance.
            let source = view.sources.iter().find(|(_, source)| {
                source.on.as_ref() == Some(from)
                    && !source.unsettled
                    && source.suitability(&to) == Suitability::Suitable
            });
            if let Some((id, _)) = source {
                return self.push(
                    PlacementStep::BeginMove { source: id.clone(), to: Some(to) },
                    Reason::Uneven { most, least },
                );
            }
        }
    }
}

impl fmt::Display for PlacementPlan {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for step in &self.moves {
            writeln!(f, "{step}")?;
        }
        Ok(())
    }
}
