//! The worker of one source. It plays the I/O around the product's coordinator and planner, as
//! `dm_syncer` and `dm_validator` do, with one module for each of their jobs.
//!
//! A job commits at most once, and the worker may crash after any job. It then loses all its state
//! but the meta tables.

mod comparison;
mod copy;
mod ddl;
mod joining;
mod lock;
mod operator;
mod rounds;
mod rows;
mod streams;
mod sweep;

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use dm_fence::{CommittedAbove, Resume, SequenceNumber, StreamId};
use dm_merge::wait::Wait;
use dm_model::{
    Location, SubtaskId, TableName, TaskName,
    error::{Report, Retry},
};
use dm_replication::{
    apply::batch::Metadata,
    coordinator::{Activity, Collision, Coordinator, Inspection, MainStream, Planner},
    engine::Config,
    merges::repeated_targets,
    table_copy::Error,
    table_stream::TableStream,
};

use crate::{
    setup::{Plot, SLICING, target_of},
    source::{Change, SERVER_UUID, location},
    store::Records,
    world::{Violation, World},
};

type Job = fn(&mut Worker, &mut World) -> Result<(), Violation>;

pub(crate) struct Worker {
    pub(crate) id: SubtaskId,
    /// The index of its source.
    idx: usize,
    epoch: u64,
    config: Arc<Config>,
    core: Coordinator,
    planner: Planner,
    /// An inspection that has been read, and has yet to reach the planner.
    inspection: Option<Inspection>,
    /// The candidates whose copy is being prepared.
    joining: Vec<TableName>,
    preparation: Option<copy::Preparation>,
    /// When the rounds of each table first met the key at which they wait.
    collisions: BTreeMap<TableName, u64>,
    /// The catch-up streams that retry a duplicate key.
    combining: Vec<StreamId>,
    lock: lock::LockWork,
    comparison: Option<comparison::Running>,
    sweeper: sweep::Sweeper,
    /// The full copy has a plan from this worker's read view.
    has_plan: bool,
    /// It does nothing before this time.
    frozen_until_ms: u64,
    /// Its streams do not read before this time.
    lags_until_ms: u64,
}

/// What the planner may know of the streams and copies.
struct Progress<'a> {
    records: &'a Records,
    preparation: Option<&'a copy::Preparation>,
    collisions: &'a BTreeMap<TableName, u64>,
    now_ms: u64,
}

impl Worker {
    /// Takes the subtask over.
    pub(crate) fn new(world: &World, idx: usize) -> Self {
        let mut config = world.setup.config(idx);
        let targets: Vec<_> = world.sources[idx].tables.keys().map(target_of).collect();
        config.merges.targets = repeated_targets(&targets);
        let config = Arc::new(config);

        let records = &world.store.sources[idx];
        let suspended = records.rows.values().cloned().collect();
        let stored = Metadata { table_defs: records.table_defs.clone(), suspended };
        let merged = records.merged.values().cloned().collect();
        let mut core = Coordinator::new(Arc::clone(&config), stored, merged);
        core.add_checks(records.checks.clone());

        let task = TaskName::parse("app").expect("invariant: a valid name");
        Self {
            id: SubtaskId::new(task, config.source.clone()),
            idx,
            epoch: 1,
            config,
            core,
            planner: Planner::new(world.setup.max_move_time),
            inspection: None,
            joining: Vec::new(),
            preparation: None,
            collisions: BTreeMap::new(),
            combining: Vec::new(),
            lock: lock::LockWork::default(),
            comparison: None,
            sweeper: sweep::Sweeper::default(),
            has_plan: false,
            frozen_until_ms: 0,
            lags_until_ms: 0,
        }
    }

    pub(crate) fn turn(&mut self, world: &mut World) -> Result<(), Violation> {
        const JOBS: [Job; 9] = [
            streams::advance,
            joining::steer,
            copy::steer,
            rounds::copy_chunk,
            lock::exchange,
            lock::execute,
            comparison::steer,
            comparison::validate,
            sweep::advance,
        ];

        if world.fails(150) {
            self.frozen_until_ms = world.now_ms + world.rng.u64(..40_000);
        }
        let is_slow = world.setup.plot == Plot::Moves && self.idx == 0;
        if world.fails(if is_slow { 20 } else { 100 }) {
            self.lags_until_ms = world.now_ms + world.rng.u64(..40_000);
        }
        if world.now_ms < self.frozen_until_ms {
            return Ok(());
        }

        if !world.store.sources[self.idx].has_begun {
            rounds::begin(self, world);
            if world.fails(3) {
                self.crash(world);
            }
            return Ok(());
        }

        for job in JOBS {
            if world.one_in(4) {
                continue;
            }
            job(self, world)?;

            // The preparation of a copy has few commits, between which a crash must be likely.
            if world.fails(if self.preparation.is_some() { 60 } else { 600 }) {
                self.crash(world);
                break;
            }
        }

        Ok(())
    }

    /// Plans the full copy, which creates the merged tables, and crashes before it copies a row.
    pub(crate) fn abandon_plan(&mut self, world: &mut World) {
        rounds::begin(self, world);
        self.crash(world);
    }

    /// What `query-status` shows.
    pub(crate) fn waits(&self, world: &World) -> Vec<(TableName, Wait)> {
        let waits = self.planner.waits(&self.core, &self.progress(world), world.now());
        waits.into_iter().map(|waiting| (waiting.table, waiting.wait)).collect()
    }

    /// Whether it has copied all tables, and has noticed those that the binlog has not created.
    pub(crate) fn is_idle(&self, world: &World) -> bool {
        let records = &world.store.sources[self.idx];
        records.unfinished.is_empty()
            && self.core.rows().all(|row| !row.is_detached())
            && self.core.open_checks().next().is_none()
            && !world.sources[self.idx].tables.keys().any(|table| self.is_unlogged(world, table))
    }

    /// Whether only the catalog shows the table. DM finds it within seconds.
    fn is_unlogged(&self, world: &World, table: &TableName) -> bool {
        let mut log = world.sources[self.idx].log.iter();
        self.core.is_unlogged(table)
            && !log.any(|(name, change)| name == table && matches!(change, Change::Create(_)))
    }

    fn crash(&mut self, world: &mut World) {
        let idx = self.idx;
        world.log(|| format!("s{idx}: crashes"));
        self.take_over(world);
    }

    fn take_over(&mut self, world: &World) {
        *self = Self { epoch: self.epoch + 1, ..Self::new(world, self.idx) };
    }

    fn progress<'a>(&'a self, world: &'a World) -> Progress<'a> {
        Progress::new(world, self.idx, &self.preparation, &self.collisions)
    }

    fn commit(&mut self, world: &mut World, rows: Vec<TableStream>) {
        if rows.is_empty() {
            return;
        }

        let records = &mut world.store.sources[self.idx];
        records.rows.extend(rows.iter().map(|row| (row.table.clone(), row.clone())));
        self.core.committed(Metadata { table_defs: Vec::new(), suspended: rows });
    }

    /// Takes tables and their foreign-key groups out of their streams, and changes their rows.
    fn suspend(
        &mut self,
        world: &mut World,
        tables: &[TableName],
        change: impl Fn(&mut TableStream),
    ) {
        let group = self.core.fk_group(tables);
        self.preparation.take_if(|copy| copy.tables.iter().any(|table| group.contains(table)));

        let positions = world.store.sources[self.idx].positions.iter();
        let closed = positions.map(|(stream, number)| (*stream, resume(*number))).collect();
        let mut rows = self.core.suspended(tables, &closed, world.now());
        rows.iter_mut().filter(|row| tables.contains(&row.table)).for_each(change);
        self.commit(world, rows);
    }

    fn add_checks(&mut self, world: &mut World, checks: BTreeMap<TableName, SequenceNumber>) {
        world.store.sources[self.idx].checks.extend(checks.clone());
        self.core.add_checks(checks);
    }

    fn end_check(&mut self, world: &mut World, table: &TableName) {
        if let Some(number) = self.core.tables_to_check().remove(table) {
            world.store.sources[self.idx].checks.remove(table);
            self.core.end_check(table, number);
            self.comparison.take_if(|running| running.comparison.table == *table);
        }
    }
}

impl<'a> Progress<'a> {
    fn new(
        world: &'a World,
        idx: usize,
        preparation: &'a Option<copy::Preparation>,
        collisions: &'a BTreeMap<TableName, u64>,
    ) -> Self {
        let records = &world.store.sources[idx];
        Self { records, preparation: preparation.as_ref(), collisions, now_ms: world.now_ms }
    }
}

impl Activity for Progress<'_> {
    fn main(&self) -> Option<MainStream> {
        let number = SequenceNumber(*self.records.positions.get(&StreamId::MAIN)?);
        Some(MainStream { last_read: number, watermark: number })
    }

    fn has_passed(&self, end: &Location) -> bool {
        self.main().is_some_and(|main| location(main.watermark.0).has_reached(end))
    }

    fn committed(&self, row: &TableStream) -> SequenceNumber {
        let position = row.stream().and_then(|stream| self.records.positions.get(&stream));
        position.map_or(row.progress.start.number, |number| SequenceNumber(*number))
    }

    fn is_copying(&self) -> bool {
        self.preparation.is_some()
    }

    fn preparation(&self, table: &TableName) -> Option<String> {
        self.preparation?.tables.contains(table).then(|| "it takes a snapshot".to_owned())
    }

    fn is_unfinished(&self, table: &TableName) -> bool {
        self.records.unfinished.contains_key(table)
    }

    fn round_wait(&self, table: &TableName) -> Wait {
        match self.records.unfinished.get(table) {
            None | Some(0) => Wait::Copy,
            Some(key) => Wait::RunningCopy(format!("the keys below {key} are copied")),
        }
    }

    fn collisions(&self) -> BTreeMap<TableName, Collision> {
        let unfinished = self.collisions.iter().filter(|(table, _)| self.is_unfinished(table));
        let collision = |since_ms: u64| Collision {
            refusal: error("duplicate key", Retry::Never),
            age: Duration::from_millis(self.now_ms - since_ms),
        };
        unfinished.map(|(table, since_ms)| (table.clone(), collision(*since_ms))).collect()
    }
}

/// The progress of a stream that has committed exactly the transactions up to `number`.
fn resume(number: u64) -> Resume {
    Resume {
        low_watermark: SequenceNumber(number),
        location: location(number),
        committed_above: CommittedAbove::new(),
        committed_above_gtid: Vec::new(),
        source_uuid: SERVER_UUID.to_owned(),
        slicing: SLICING,
        src_ts: None,
    }
}

/// A server's error.
fn error(message: &str, retry: Retry) -> Report {
    let report: Report = Error::NotNow(message.to_owned()).into();
    Report { retry, workaround: String::new(), ..report }
}
