//! Runs one life: first the application's events among faults, and then nothing but DM.
//!
//! In each *turn* the application may take a step, and one worker does some of its jobs.

use dm_fence::departure::provenance::{ExtraRow, Fact};
use dm_merge::wait::Wait;
use dm_model::TableName;

use crate::{
    application::{Application, Event},
    coverage::Coverage,
    limit::AT_LIMIT,
    oracle,
    setup::{Kind, Plot},
    target::TargetRow,
    worker::Worker,
    world::{Violation, World},
};

const N_EVENTS: usize = 24;
/// Without faults, DM gets so many turns to finish. They take about ten minutes.
const MAX_TURNS: usize = 2_000;

struct Life {
    world: World,
    application: Application,
    workers: Vec<Worker>,
    /// What the status shows, by the source's index.
    waits: Vec<Vec<(TableName, Wait)>>,
}

/// Lives the life of this seed.
///
/// # Errors
/// DM has lost a row (`lost:`), reported something false (`wrong:`), or not finished (`stalled:`),
/// or it has done something that a server refuses. [`AT_LIMIT`] precedes a documented failure.
pub fn live(seed: u64) -> Result<Coverage, String> {
    let mut life = Life::new(World::new(seed));
    let Err(violation) = life.run() else { return Ok(life.world.coverage) };

    match life.world.limits.iter().find(|limit| limit.explains(&violation)) {
        Some(limit) => Err(format!("{AT_LIMIT}{limit:?}: {violation}")),
        None => Err(violation),
    }
}

/// Repeats the life of this seed, and returns all that happens in it.
pub fn story(seed: u64) -> String {
    let mut world = World::new(seed);
    world.story = Some(vec![format!("seed {seed}: {:?}", world.setup)]);

    let mut life = Life::new(world);
    let end = life.run().err();
    life.world.story.into_iter().flatten().chain(end).collect::<Vec<_>>().join("\n")
}

impl Life {
    fn new(mut world: World) -> Self {
        let application = Application::new(&mut world);
        let workers: Vec<_> = (0..world.sources.len()).map(|it| Worker::new(&world, it)).collect();
        Self { waits: vec![Vec::new(); workers.len()], world, application, workers }
    }

    fn run(&mut self) -> Result<(), Violation> {
        if self.world.setup.plot == Plot::Vacancy && self.world.one_in(3) {
            self.workers[0].abandon_plan(&mut self.world);
            self.application.rename_everywhere(&mut self.world);
        }

        for _ in 0..N_EVENTS {
            let event = self.choose_event();
            self.application.begin(&mut self.world, event);
            self.finish_event()?;
            self.interfere();
        }
        if self.world.setup.plot == Plot::Moves {
            self.application.hand_key_over(&mut self.world);
            self.finish_event()?;
        }
        while self.application.continue_rollout(&mut self.world) {
            self.finish_event()?;
        }

        self.stop_faults();
        if self.world.busy.is_some() {
            self.turn_until(Self::waits_only_for_busy_rows)?;
            self.world.busy = None;
        }
        self.turn_until(Self::has_ended)
    }

    fn choose_event(&mut self) -> Event {
        use Event::{
            DropEverywhere, Leave, MoveRow, MoveTenant, Recreate, Restore, Return, SignUp,
            Truncate, Upgrade, Write,
        };

        let world = &mut self.world;
        let has_begun = world.store.sources.iter().all(|records| records.has_begun);
        let plot = world.setup.plot;
        let events: &[Event] = match plot {
            // The first read views of all sources must show the same definitions.
            Plot::Canary if !has_begun => &[Write],
            _ if !has_begun => &[Write, Write, Leave],
            // Without `max-move-time`, a move that a DDL interrupts needs an operator.
            Plot::Operator if world.setup.max_move_time.is_none() && !world.setup.is_marked => {
                &[Write, Write, MoveRow, Truncate, SignUp, Leave, Restore]
            }
            Plot::Ordinary | Plot::Operator => &[
                Write, Write, Write, Write, Write, Write, MoveRow, Truncate, Upgrade, Upgrade,
                Upgrade, Upgrade, SignUp, Leave, Return, Restore, Restore, MoveTenant,
            ],
            // A shard that is altered before it has joined would not fit.
            Plot::Canary if !self.application.has_migrated() => &[Upgrade],
            Plot::Canary => &[Write, Write, Restore, SignUp, MoveTenant],
            Plot::Moves => &[Write, Write, Write, Write, Truncate, Truncate, MoveRow, MoveTenant],
            Plot::BusyRow => &[Write, Write, Write, Truncate, SignUp, Leave, Restore],
            Plot::Countries => &[Write, Write, Write, Upgrade, Upgrade, SignUp, Leave],
            Plot::Archive if !world.setup.is_marked && world.one_in(10) => &[Restore],
            Plot::Archive => &[Write, Write, Write, Truncate, Recreate, SignUp, Leave],
            Plot::Stranger | Plot::Filter | Plot::SkippedDdl => {
                &[Write, Write, Write, Write, Truncate, SignUp, Leave]
            }
            Plot::Vacancy => &[Write, Write, DropEverywhere, SignUp, Leave],
        };
        events[world.rng.usize(..events.len())]
    }

    /// Executes the changes of the planned event. DM gets no, a few or many turns after each.
    fn finish_event(&mut self) -> Result<(), Violation> {
        while self.application.step(&mut self.world) {
            let n_turns = if self.world.one_in(40) { 60 } else { self.world.rng.usize(..2) };
            (0..n_turns).try_for_each(|_| self.turn())?;
        }

        let n_turns = if self.world.one_in(6) { 40 } else { self.world.rng.usize(..6) };
        (0..n_turns).try_for_each(|_| self.turn())
    }

    /// What people do to the target and the task.
    fn interfere(&mut self) {
        let world = &mut self.world;
        let orders = TableName::new("app", Kind::Orders.name());

        let plot = world.setup.plot;
        match plot {
            Plot::Stranger if world.target.table_def(&orders).is_some() && world.one_in(10) => {
                let key = 1_000 + world.now_ms as u32;
                let row = world.new_row(key, None);
                world.log(|| format!("a stranger inserts {row:?}"));
                world.target.rows_mut(&orders).push(TargetRow {
                    row,
                    owner: None,
                    is_leftover: false,
                });
                world.target.must_stay.insert(row.serial);
                world.unwatched_writes.extend(world.setup.has_binlog.then_some(orders));
            }
            Plot::Stranger if world.one_in(30) => {
                world.store.differences.values_mut().for_each(|row| *row = ExtraRow::Ignored);
            }
            Plot::Filter if world.one_in(4) => match world.store.filtered.take() {
                Some(shard) => {
                    world.store.facts.insert((orders, Some(shard), Fact::Filtered));
                }
                None => {
                    let shard = (0, TableName::new("t_1", Kind::Orders.name()));
                    world.store.filtered = Some(world.shard(&shard));
                }
            },
            Plot::Operator if world.store.pending().next().is_none() && world.one_in(4) => {
                let visits = world.target.rows(&TableName::new("app", Kind::Visits.name()));
                world.target.altered = visits.first().map(|found| found.row.serial);
            }
            Plot::Operator if world.one_in(3) => {
                let at = world.rng.usize(..self.workers.len());
                self.workers[at].suffer_mishap(world);
            }
            Plot::Operator if world.one_in(4) => self.operate(),
            _ => {}
        }
    }

    /// An operator corrects all that the plot has done wrong.
    fn operate(&mut self) {
        self.world.target.altered = None;
        self.world.sources.iter_mut().for_each(|source| source.hidden.clear());
        self.workers.iter_mut().for_each(|worker| worker.obey_operator(&mut self.world));
    }

    fn stop_faults(&mut self) {
        self.world.log(|| "the faults stop".to_owned());
        self.world.has_faults = false;
        if self.world.setup.plot == Plot::Operator {
            self.operate();
        }

        // The stranger takes back the rows that nobody has decided to keep.
        let World { target, store, .. } = &mut self.world;
        for (table, rows) in &mut target.rows {
            rows.retain(|found| {
                let id = (table.clone(), found.row.serial);
                let stays =
                    found.owner.is_some() || store.differences.get(&id) == Some(&ExtraRow::Ignored);
                stays || !target.must_stay.remove(&found.row.serial)
            });
        }
    }

    fn turn(&mut self) -> Result<(), Violation> {
        let world = &mut self.world;
        world.now_ms += world.rng.u64(100..500);
        if world.fails(300) {
            world.log(|| "the masters are restored".to_owned());
            world.locks.forget_reports();
        }

        let at = world.rng.usize(..self.workers.len());
        self.workers[at].turn(world)?;
        oracle::kept_rows_stay(world)?;

        let waits = self.workers[at].waits(world);
        for shown @ (table, wait) in &waits {
            if !self.waits[at].contains(shown) {
                world.log(|| format!("s{at}: {table} waits: {}", summary(wait)));
                world.coverage.wait(wait);
                oracle::prints_no_command_in_vain(&self.workers[at].id, table, wait)?;
            }
        }
        self.waits[at] = waits;

        if self.is_in_sync() { oracle::is_union(&self.world) } else { Ok(()) }
    }

    fn turn_until(&mut self, is_done: fn(&Self) -> bool) -> Result<(), Violation> {
        for _ in 0..MAX_TURNS {
            self.turn()?;
            if is_done(self) {
                return Ok(());
            }
        }

        let waits =
            self.waits.iter().flatten().map(|(table, it)| format!("{table}: {}", summary(it)));
        let sweeps = self
            .world
            .store
            .pending()
            .map(|it| format!("sweep of {}: {:?}", it.departure.shard, it.delay));
        let locks = self.world.locks.list().into_iter();
        let locks = locks.map(|lock| format!("lock of {}: {}", lock.target, lock.reason));
        Err(format!("stalled: {}", waits.chain(sweeps).chain(locks).collect::<Vec<_>>().join("; ")))
    }

    /// Whether no table waits, and all binlogs are applied.
    fn has_caught_up(&self) -> bool {
        self.waits.iter().all(Vec::is_empty)
            && self.world.is_replicated()
            && self.workers.iter().all(|worker| worker.is_idle(&self.world))
    }

    fn is_in_sync(&self) -> bool {
        self.has_caught_up() && self.world.store.pending().next().is_none()
    }

    /// A busy row may delay its own deletion, but nothing else.
    fn waits_only_for_busy_rows(&self) -> bool {
        let mut rows = self.world.target.rows.values().flatten();
        self.has_caught_up() && rows.all(|it| !it.is_leftover || it.row.key == World::BUSY_KEY)
    }

    fn has_ended(&self) -> bool {
        let world = &self.world;
        let mut waits = self.waits.iter().flatten();
        if self.application.meets_kept_rows && waits.any(|it| matches!(it.1, Wait::KeptRow { .. }))
        {
            return true;
        }

        let is_converging = |id| !world.locks.answer(id).outdated.is_empty();
        let is_unlocked = || world.setup.plot == Plot::Canary || world.locks.list().is_empty();
        self.is_in_sync() && is_unlocked() && !world.setup.sources.iter().any(is_converging)
    }
}

fn summary(wait: &Wait) -> String {
    format!("{wait:?}").chars().take(260).collect()
}
