//! Everything that outlives a worker: the servers, the masters' locks, the clock and the dice.

use std::collections::{BTreeMap, BTreeSet};

use dm_fence::departure::{
    Departure,
    provenance::{Fact, Shard},
};
use dm_merge::Vacancies;
use dm_model::{TableName, UnixMillis};
use dm_shard::{Locks, Mode, TableDefId};
use fastrand::Rng;

use crate::{
    coverage::Coverage,
    limit::Limit,
    setup::{Plot, Setup, target_of},
    source::{Change, Row, Source},
    store::Store,
    target::{ShardId, Target},
};

/// A broken promise of DM, as a sentence.
pub(crate) type Violation = String;

pub(crate) const COUNTRY_KEYS: [u32; 3] = [1, 2, 3];

pub(crate) struct World {
    pub(crate) setup: Setup,
    pub(crate) rng: Rng,
    pub(crate) now_ms: u64,
    pub(crate) has_faults: bool,
    pub(crate) sources: Vec<Source>,
    pub(crate) target: Target,
    pub(crate) store: Store,
    pub(crate) locks: Locks,
    /// The tables that a stranger has written to, after the position of validation's watch.
    pub(crate) unwatched_writes: BTreeSet<TableName>,
    /// The shard that keeps inserting a row with [`BUSY_KEY`](Self::BUSY_KEY).
    pub(crate) busy: Option<ShardId>,
    /// For each merged table whose definition the lock assumes, that of the first shard that has
    /// asked to join.
    pub(crate) founders: BTreeMap<TableName, TableDefId>,
    /// Those whose conditions the life has met.
    pub(crate) limits: BTreeSet<Limit>,
    pub(crate) coverage: Coverage,
    /// What has happened, if that is wanted.
    pub(crate) story: Option<Vec<String>>,
    last_serial: u32,
}

impl World {
    pub(crate) const BUSY_KEY: u32 = 1;

    pub(crate) fn new(seed: u64) -> Self {
        let mut rng = Rng::with_seed(seed);
        let setup = Setup::new(Plot::of(seed), &mut rng);

        let mut locks = Locks::new(Mode::Optimistic);
        locks.set_cluster_version(u32::MAX);
        locks.set_sources(setup.sources.iter().cloned().collect());

        Self {
            rng,
            now_ms: 0,
            has_faults: true,
            sources: setup.sources.iter().map(|_| Source::default()).collect(),
            target: Target::new(setup.is_marked, COUNTRY_KEYS.into()),
            store: Store::new(setup.sources.len()),
            locks,
            unwatched_writes: BTreeSet::new(),
            busy: None,
            founders: BTreeMap::new(),
            limits: BTreeSet::new(),
            coverage: Coverage::default(),
            story: None,
            last_serial: 0,
            setup,
        }
    }

    pub(crate) fn now(&self) -> UnixMillis {
        UnixMillis(self.now_ms as i64)
    }

    /// True once in `n` times.
    pub(crate) fn one_in(&mut self, n: usize) -> bool {
        self.rng.usize(..n) == 0
    }

    /// As [`one_in`](Self::one_in), until the faults stop.
    pub(crate) fn fails(&mut self, n: usize) -> bool {
        self.has_faults && self.one_in(n)
    }

    pub(crate) fn log(&mut self, what: impl FnOnce() -> String) {
        if let Some(story) = &mut self.story {
            story.push(format!("{:7.1} {}", self.now_ms as f64 / 1e3, what()));
        }
    }

    pub(crate) fn new_row(&mut self, key: u32, parent: Option<u32>) -> Row {
        self.last_serial += 1;
        Row { serial: self.last_serial, key, parent }
    }

    pub(crate) fn insert_busy_row(&mut self) {
        if let Some((source_idx, table)) = self.busy.clone() {
            let row = self.new_row(Self::BUSY_KEY, None);
            self.sources[source_idx].execute_and_log(table, Change::Insert(row));
        }
    }

    pub(crate) fn shard(&self, (source_idx, table): &ShardId) -> Shard {
        Shard { source: self.setup.sources[*source_idx].to_string(), table: table.clone() }
    }

    /// Stores a departure. The shard's present rows in the target are leftover rows from now on.
    pub(crate) fn depart(&mut self, source_idx: usize, departure: Departure) {
        self.log(|| format!("s{source_idx}: {departure:?}"));
        let shard = (source_idx, departure.shard.clone());
        self.target.rows_of(&shard).for_each(|row| row.is_leftover = true);
        self.store.put_departure(source_idx, self.setup.sources[source_idx].as_str(), departure);
    }

    /// Creates the merged table of a shard, unless it exists.
    pub(crate) fn ensure_target(&mut self, (source_idx, table): &ShardId) {
        let target = target_of(table);
        if let Some(table_def) = self.sources[*source_idx].table_def(table)
            && self.target.ensure(&target, table_def)
        {
            self.log(|| format!("s{source_idx}: creates {target}"));
            self.store.facts.insert((target, None, Fact::Clean));
        }
    }

    pub(crate) fn vacancies(&self) -> Vacancies {
        let mut vacancies = Vacancies::new(self.store.departures.clone());
        for (source_idx, table, phase) in self.store.roster() {
            vacancies.add(self.setup.sources[source_idx].as_str(), table, target_of(table), phase);
        }
        vacancies
    }

    /// Whether every main stream has applied its whole binlog.
    pub(crate) fn is_replicated(&self) -> bool {
        self.sources.iter().zip(&self.store.sources).all(|(source, records)| {
            records.has_begun && records.positions[&dm_fence::StreamId::MAIN] == source.end()
        })
    }
}
