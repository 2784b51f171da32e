//! Adds a fault to the model: the target is reverted to a snapshot, which is taken at any moment.
//!
//! A worker that has committed since the snapshot is then fenced (exactly-once.md rule 4). It
//! commits nothing, but repeats its stale report for any time before it takes the target over
//! again. Any other worker notices nothing, and keeps the answer that it has. A source that is idle
//! or paused is one whose steps come last.

use std::collections::{BTreeMap, HashMap};

use dm_model::Epoch;
use fastrand::Rng;

use super::{Explorer, Operator, Pool, Step, Successors, search};
use crate::tests::world::{World, source};
use crate::{Locks, Mode, Provenance, ReportHistory, ReportIds, Reporter, ShardReport};

/// A deliberate error of the workers, which the model must notice.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Mutant {
    SendsNoProvenance,
    ConfirmsWithoutCommit,
}

/// How often each fault happens at most. Messages are lost without a limit.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) struct Faults {
    pub(crate) n_reverts: u8,
    pub(crate) n_restored_leaders: u8,
    pub(crate) n_new_workers: u8,
}

/// Values are numbers in the pools, as in [`Explorer`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
struct State {
    target: Target,
    snapshot: Option<Target>,
    leader: u32,
    workers: [Worker; 3],
    remaining: Faults,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
struct Target {
    world: u32,
    report_histories: u32,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Default)]
struct Worker {
    run: u64,
    reporter: u32,
    last: Option<Report>,
    call: Call,
    has_committed_since_snapshot: bool,
    is_fenced: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
struct Report {
    version: u64,
    content: u32,
    provenance: u32,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Default)]
enum Call {
    #[default]
    None,
    Sent(Report),
    Answered {
        answer: u32,
        basis: u32,
    },
    /// `at` demands are committed.
    Confirmed {
        answer: u32,
        at: usize,
    },
}

pub(crate) struct Model {
    pub(crate) mutant: Option<Mutant>,
    explorer: Explorer,
    first: State,
    report_histories: Pool<BTreeMap<String, ReportHistory>>,
    reporters: Pool<Reporter>,
    provenances: Pool<Provenance>,
    bases: Pool<ReportIds>,
    /// The next leader and its basis, by leader, source and report.
    deliveries: HashMap<(u32, usize, Report), (u32, u32)>,
}

impl Model {
    pub(crate) fn new(world: World, mode: Mode, operator: Operator, faults: Faults) -> Self {
        let mut explorer = Explorer::new(&world, operator);
        let mut report_histories = Pool::new();
        let first = State {
            leader: explorer.leaders.add(world.leader(mode)),
            target: Target {
                world: explorer.worlds.add(world),
                report_histories: report_histories.add(BTreeMap::new()),
            },
            snapshot: None,
            workers: Default::default(),
            remaining: faults,
        };

        let mut model = Self {
            mutant: None,
            explorer,
            first,
            report_histories,
            reporters: Pool::new(),
            provenances: Pool::new(),
            bases: Pool::new(),
            deliveries: HashMap::new(),
        };
        for source in 0..model.explorer.sources.len() {
            model.first = model.take_over(model.first, source);
        }

        model
    }

    /// Visits every state, as [`explore`](super::explore) does.
    pub(crate) fn explore(mut self, at_end: impl Fn(&World, &Locks)) -> (usize, usize) {
        let (counts, stuck) = search(self.first, |state| Successors {
            is_end: self.check_end(state, &at_end),
            normal: (0..self.n_steps()).map(|step| self.step(state, step)).collect(),
            faults: self.faults(state),
        });

        if let Some(state) = stuck.last() {
            self.explorer.fail_without_end(state.target.world, state.leader);
        }

        counts
    }

    /// Takes random steps until all reverts have happened and an end is reached.
    pub(crate) fn walk(mut self, rng: &mut Rng, at_end: impl Fn(&World, &Locks)) {
        let mut state = self.first;
        for _ in 0..2_000 {
            // Some steps are left out for a while, so that sources lag or pause.
            let mut steps: Vec<usize> = (0..self.n_steps()).collect();
            rng.shuffle(&mut steps);
            steps.truncate(steps.len() - rng.usize(..3));

            for _ in 0..rng.usize(..60) {
                state = self.step(state, *rng.choice(&steps).unwrap());
            }

            if self.check_end(state, &at_end) && state.remaining.n_reverts == 0 {
                return;
            }
            state = rng.choice(self.faults(state)).unwrap();
        }

        self.explorer.fail_without_end(state.target.world, state.leader);
    }

    /// One for each shard, two for each source, and one for the operator.
    fn n_steps(&self) -> usize {
        let Explorer { shards, sources, operator, .. } = &self.explorer;
        shards.len() + 2 * sources.len() + usize::from(*operator == Operator::Executes)
    }

    fn step(&mut self, state: State, step: usize) -> State {
        let world = state.target.world;
        let Explorer { shards, sources, .. } = &self.explorer;
        let Some(rest) = step.checked_sub(shards.len()) else {
            let owner = sources.binary_search(&source(&shards[step])).unwrap();
            return self.commit(state, owner, Step::Advance { world, shard: step });
        };

        let source = rest / 2;
        if source == sources.len() {
            State { leader: self.explorer.result(Step::Unlock { leader: state.leader }), ..state }
        } else if rest.is_multiple_of(2) {
            self.continue_call(state, source)
        } else if state.workers[source].is_fenced {
            self.take_over(state, source)
        } else {
            self.commit(state, source, Step::Finish { world, source })
        }
    }

    fn faults(&mut self, state: State) -> Vec<State> {
        let mut all = Vec::new();
        for source in 0..self.explorer.sources.len() {
            all.push(state.with_call(source, Call::None));

            if state.remaining.n_new_workers > 0 {
                let mut next = self.take_over(state, source);
                next.remaining.n_new_workers -= 1;
                all.push(next);
            }
        }

        if state.remaining.n_restored_leaders > 0 {
            let mut next = state;
            next.leader = self.explorer.result(Step::Restore { leader: state.leader });
            next.remaining.n_restored_leaders -= 1;
            all.push(next);
        }

        if let Some(snapshot) = state.snapshot {
            all.push(self.revert(state, snapshot));
        } else if state.remaining.n_reverts > 0 {
            all.push(State { snapshot: Some(state.target), ..state });
        }

        all
    }

    fn revert(&mut self, state: State, snapshot: Target) -> State {
        let mut next = State { target: snapshot, snapshot: None, ..state };
        next.remaining.n_reverts -= 1;

        for (source, worker) in next.workers.iter_mut().enumerate() {
            if worker.has_committed_since_snapshot {
                let call = if let Call::Sent(_) = worker.call { worker.call } else { Call::None };
                let last = self.current_report(state, source);
                *worker =
                    Worker { run: worker.run, last, call, is_fenced: true, ..Worker::default() };
            }
        }

        next
    }

    fn take_over(&mut self, mut state: State, source: usize) -> State {
        let run = state.workers[source].run + 1;
        let stored = self.report_histories.get(state.target.report_histories);
        let reporter = Reporter::new(self.explorer.sources[source].clone(), run, stored);

        state.workers[source] =
            Worker { run, reporter: self.reporters.add(reporter), ..Worker::default() };
        state.after_commit_of(source)
    }

    fn commit(&mut self, mut state: State, source: usize, step: Step) -> State {
        if state.workers[source].is_fenced {
            return state;
        }

        let before = std::mem::replace(&mut state.target.world, self.explorer.result(step));
        if state.target.world == before { state } else { state.after_commit_of(source) }
    }

    fn continue_call(&mut self, state: State, source: usize) -> State {
        match state.workers[source].call {
            Call::None => match self.current_report(state, source) {
                Some(report) => state.with_call(source, Call::Sent(report)),
                None if state.workers[source].is_fenced => state,
                None => self.send_new_report(state, source),
            },
            Call::Sent(report) => self.deliver(state, source, report),
            Call::Answered { answer, basis } => self.confirm(state, source, answer, basis),
            Call::Confirmed { answer, at } => {
                let world = state.target.world;
                let next = self.commit(state, source, Step::Commit { world, source, answer, at });
                next.with_call(source, self.rest_of(answer, at + 1))
            }
        }
    }

    /// The worker's last report, unless it knows that it needs a new one.
    fn current_report(&mut self, state: State, source: usize) -> Option<Report> {
        let worker = state.workers[source];
        let last = worker.last?;
        let content = self.explorer.result(Step::Report { world: state.target.world, source });
        let is_current =
            last.content == content && !self.reporters.get(worker.reporter).needs_report();

        (worker.is_fenced || is_current).then_some(last)
    }

    fn send_new_report(&mut self, mut state: State, source: usize) -> State {
        let worker = &mut state.workers[source];
        let mut reporter = self.reporters.get(worker.reporter).clone();
        let provenance = reporter.next_report();
        worker.reporter = self.reporters.add(reporter);

        state.target.report_histories =
            self.report_histories.change(state.target.report_histories, |stored| {
                stored.insert(
                    self.explorer.sources[source].to_string(),
                    provenance.report_history.clone(),
                );
            });

        let report = Report {
            version: worker.last.map_or(worker.run << 32, |last| last.version + 1),
            content: self.explorer.result(Step::Report { world: state.target.world, source }),
            provenance: self.provenances.add(provenance),
        };
        worker.last = Some(report);

        state.after_commit_of(source).with_call(source, Call::Sent(report))
    }

    fn deliver(&mut self, state: State, source: usize, report: Report) -> State {
        let Explorer { leaders, reports, sources, .. } = &mut self.explorer;
        let compute = || {
            let mut message =
                ShardReport { version: report.version, ..reports.get(report.content).clone() };
            if self.mutant != Some(Mutant::SendsNoProvenance) {
                message.provenance = Some(self.provenances.get(report.provenance).clone());
            }

            let id = &sources[source];
            let leader =
                leaders.change(state.leader, |locks| locks.on_report(id, Epoch(1), message));
            (leader, self.bases.add(leaders.get(leader).answer(id).basis))
        };
        let (leader, basis) =
            *self.deliveries.entry((state.leader, source, report)).or_insert_with(compute);

        let next = State { leader, ..state }.with_call(source, Call::None);
        if next.workers[source].is_fenced {
            return next;
        }

        // A valid answer without demands is dropped, which saves states.
        let answer = self.explorer.result(Step::Answer { leader, source });
        let mut reporter = self.reporters.get(next.workers[source].reporter).clone();
        if self.explorer.answers.get(answer).is_empty()
            && reporter.confirm(
                self.bases.get(basis),
                self.report_histories.get(next.target.report_histories),
            )
        {
            return next;
        }

        next.with_call(source, Call::Answered { answer, basis })
    }

    fn confirm(&mut self, mut state: State, source: usize, answer: u32, basis: u32) -> State {
        if self.mutant != Some(Mutant::ConfirmsWithoutCommit) {
            state = state.after_commit_of(source);
        }

        let stored = self.report_histories.get(state.target.report_histories);
        let worker = &mut state.workers[source];
        let mut is_valid = false;
        worker.reporter = self.reporters.change(worker.reporter, |reporter| {
            is_valid = reporter.confirm(self.bases.get(basis), stored);
        });

        let was_reverted = state.remaining.n_reverts < self.first.remaining.n_reverts;
        assert!(is_valid || was_reverted, "an answer is refused without a revert");

        state.with_call(source, if is_valid { self.rest_of(answer, 0) } else { Call::None })
    }

    fn rest_of(&self, answer: u32, at: usize) -> Call {
        let is_done = at == self.explorer.answers.get(answer).len();
        if is_done { Call::None } else { Call::Confirmed { answer, at } }
    }

    /// Whether all shards are done, and the leader knows everything and demands nothing.
    fn check_end(&mut self, state: State, at_end: impl Fn(&World, &Locks)) -> bool {
        let is_end = self.explorer.are_shards_done(state.target.world)
            && (0..self.explorer.sources.len()).all(|source| {
                !state.workers[source].is_fenced
                    && self
                        .current_report(state, source)
                        .is_some_and(|report| self.deliver(state, source, report) == state)
            });

        if is_end {
            let Explorer { worlds, leaders, .. } = &self.explorer;
            at_end(worlds.get(state.target.world), leaders.get(state.leader));
        }

        is_end
    }
}

impl State {
    fn with_call(mut self, source: usize, call: Call) -> Self {
        self.workers[source].call = call;
        self
    }

    fn after_commit_of(mut self, source: usize) -> Self {
        self.workers[source].has_committed_since_snapshot = self.snapshot.is_some();
        self
    }
}
