//! A sampling profiler for replication, whose result `explain` turns into advice. A stream reports
//! the state of its queues a few times per second, and the profiler determines what it has mostly
//! waited for. The slowest stage is the last one with a queue in front of it.
//!
//! Such a report is a queue sample. A `StatementSample` is what the target says about the statement
//! that an applier is executing.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, VecDeque},
    mem::discriminant,
    time::Duration,
};

use dm_model::TableName;

const WINDOW_MS: u64 = 10_000;
/// A transaction that is uncommitted this long after it was read is held up by the target.
const BACKLOG_MS: u64 = 1_000;
/// A shorter wait is not reported as the bottleneck.
const MIN_WAIT_MS: u64 = 2_000;
/// Binlog timestamps have whole seconds, so smaller changes of the lag are noise.
const LAG_NOISE: Duration = Duration::from_secs(2);
/// A single sample of the target may be chance.
const MIN_SAMPLES: usize = 2;
const MAX_TABLES: usize = 3;
/// From this rate on, a table whose inserts all go to one region is reported. It is a rule of
/// thumb.
const HOT_INSERTS_PER_SECOND: u64 = 1_000;

/// The state of a stream at one instant.
#[derive(Debug, Clone, Default)]
pub struct QueueSample {
    pub reader: ReaderState,
    /// The sequence number of the newest transaction that was read.
    pub last_read: u64,
    pub oldest_uncommitted: Option<u64>,
    /// Transactions that only wait for an applier.
    pub n_ready: usize,
    /// Transactions that wait for the commit of another one.
    pub n_dependent: usize,
    pub n_appliers_busy: usize,
    /// The most appliers that may be open.
    pub n_appliers: usize,
    /// `n_appliers` is below `worker-count`, and rises by itself if that helps.
    pub has_spare_appliers: bool,
    pub is_ddl_running: bool,
    /// The age of the oldest target transaction in flight.
    pub oldest_batch_age: Duration,
    /// Its tables, with their row counts.
    pub oldest_batch_rows: Vec<(TableName, u64)>,
    /// Since the previous queue sample.
    pub times: TargetTimes,
    /// The rows that were inserted into TiDB at a rising key since the previous queue sample, by
    /// source table.
    pub rising_inserts: BTreeMap<TableName, u64>,
    /// A new sample, if the target was executing a statement of the oldest transaction.
    pub statement: Option<StatementSample>,
}

/// What the target has reported about an applier's statement.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum StatementSample {
    /// The sessions that may hold the lock, as in `connection 7 (app@host)`. Empty if unknown.
    LockWait {
        holders: Vec<String>,
    },
    /// It searches a table that has no index for the search. The statement `add_index` creates one.
    Scan {
        table: TableName,
        add_index: String,
    },
    Executing,
}

/// What the binlog reader is doing.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum ReaderState {
    /// No event is available.
    #[default]
    Starved,
    /// Events have arrived and wait to be decoded.
    Decoding,
    /// The limit of transactions in flight is reached. This is not the task's `throttle`.
    Throttled,
    /// It waits for something else, such as a table definition.
    Blocked,
}

/// Totals of the target transactions that have finished.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct TargetTimes {
    pub statements: Duration,
    pub commits: Duration,
    pub n_commits: u64,
    pub n_rows: u64,
}

/// What a stream waits for.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Wait {
    Ddl,
    Target,
    Decoder,
    Source,
    Other,
}

/// How the lag has changed within the window.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Trend {
    #[default]
    Steady,
    Growing,
    Shrinking {
        time_left: Duration,
    },
}

/// A summary of the last ten seconds.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Profile {
    /// What took more than half of the time in which there was work, with its percentage.
    pub wait: Option<(Wait, u64)>,
    /// While the target was awaited, appliers were mostly idle because transactions depended on
    /// each other.
    pub is_serialized: bool,
    /// The average while the target was awaited.
    pub n_appliers_busy: usize,
    pub n_appliers: usize,
    /// `n_appliers` is below `worker-count`, and rises by itself if that helps.
    pub has_spare_appliers: bool,
    pub oldest_batch_age: Duration,
    /// The tables with the most rows in the oldest target transactions.
    pub tables: Vec<TableName>,
    /// The newest sample of the kind that more than half of the samples have.
    pub statement: Option<StatementSample>,
    pub times: TargetTimes,
    pub trend: Trend,
    /// The source tables with many inserts at a rising key, with their inserts per second; the
    /// busiest first.
    pub hot_tables: Vec<(TableName, u64)>,
}

/// Whether the source's binlog has events that were not read yet.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Binlog {
    HasMore,
    Exhausted,
}

/// The queue samples of the last ten seconds.
#[derive(Debug, Default)]
pub struct Profiler {
    window: VecDeque<Slot>,
}

/// One queue sample in the window, with what the stream was waiting for at that time.
#[derive(Debug)]
struct Slot {
    at_ms: u64,
    /// The time since the previous queue sample. Queue samples of a busy worker are late.
    weight_ms: u64,
    wait: Option<Wait>,
    lag: Option<Duration>,
    queue_sample: QueueSample,
}

impl Profiler {
    /// Adds a queue sample. `now_ms` is from a monotonic clock.
    pub fn record(
        &mut self,
        now_ms: u64,
        queue_sample: QueueSample,
        binlog: Binlog,
        lag: Option<Duration>,
    ) {
        // There is a backlog if a transaction that had been read `BACKLOG_MS` ago is still
        // uncommitted.
        let earlier = self.window.iter().rfind(|slot| slot.at_ms + BACKLOG_MS <= now_ms);
        let has_backlog = earlier
            .zip(queue_sample.oldest_uncommitted)
            .is_some_and(|(slot, oldest)| oldest <= slot.queue_sample.last_read);
        let wait = match queue_sample.reader {
            _ if queue_sample.is_ddl_running => Some(Wait::Ddl),
            _ if has_backlog => Some(Wait::Target),
            ReaderState::Throttled => Some(Wait::Target),
            ReaderState::Blocked => Some(Wait::Other),
            ReaderState::Decoding => Some(Wait::Decoder),
            ReaderState::Starved => (binlog == Binlog::HasMore).then_some(Wait::Source),
        };

        let weight_ms = self.window.back().map_or(0, |last| now_ms.saturating_sub(last.at_ms));
        self.window.retain(|slot| slot.at_ms + WINDOW_MS > now_ms);
        self.window.push_back(Slot { at_ms: now_ms, weight_ms, wait, lag, queue_sample });
    }

    /// Summarizes the ten seconds up to the last queue sample.
    pub fn profile(&self) -> Profile {
        let Some(last) = self.window.back() else { return Profile::default() };

        let at_target: Vec<&QueueSample> = self
            .window
            .iter()
            .filter(|slot| slot.wait == Some(Wait::Target))
            .map(|slot| &slot.queue_sample)
            .collect();
        // The queue samples in which most waiting transactions depended on others, and at least
        // half of the appliers were idle.
        let serialized = at_target
            .iter()
            .filter(|it| it.n_dependent > it.n_ready && it.n_appliers_busy * 2 <= it.n_appliers);
        let n_busy: usize = at_target.iter().map(|it| it.n_appliers_busy).sum();

        Profile {
            wait: self.dominant_wait(),
            is_serialized: serialized.count() * 2 > at_target.len(),
            n_appliers_busy: (n_busy + at_target.len() / 2) / at_target.len().max(1),
            n_appliers: last.queue_sample.n_appliers,
            has_spare_appliers: last.queue_sample.has_spare_appliers,
            oldest_batch_age: last.queue_sample.oldest_batch_age,
            tables: busiest_tables(&at_target),
            statement: usual_statement(&at_target),
            times: self
                .window
                .iter()
                .fold(TargetTimes::default(), |sum, slot| sum.plus(slot.queue_sample.times)),
            trend: self.trend().unwrap_or_default(),
            hot_tables: self.hot_tables(),
        }
    }

    /// The rate is that of a whole window even before one has passed, so that a short burst does
    /// not count.
    fn hot_tables(&self) -> Vec<(TableName, u64)> {
        let mut inserts: BTreeMap<&TableName, u64> = BTreeMap::new();
        for (table, n_rows) in self.window.iter().flat_map(|slot| &slot.queue_sample.rising_inserts)
        {
            *inserts.entry(table).or_default() += n_rows;
        }

        let span_ms = self.window.iter().map(|slot| slot.weight_ms).sum::<u64>().max(WINDOW_MS);
        let mut rates: Vec<_> =
            inserts.into_iter().map(|(table, n_rows)| (table, n_rows * 1_000 / span_ms)).collect();
        rates.retain(|(_, rate)| *rate >= HOT_INSERTS_PER_SECOND);
        rates.sort_by_key(|(_, rate)| Reverse(*rate));
        rates.into_iter().take(MAX_TABLES).map(|(table, rate)| (table.clone(), rate)).collect()
    }

    fn dominant_wait(&self) -> Option<(Wait, u64)> {
        let mut waits: BTreeMap<Wait, u64> = BTreeMap::new();
        for (wait, weight_ms) in
            self.window.iter().filter_map(|slot| Some((slot.wait?, slot.weight_ms)))
        {
            *waits.entry(wait).or_default() += weight_ms;
        }

        let total_ms: u64 = waits.values().sum();
        let (wait, ms) =
            waits.into_iter().find(|(_, ms)| *ms >= MIN_WAIT_MS && ms * 2 > total_ms)?;
        Some((wait, ms * 100 / total_ms))
    }

    /// Compares the first and the last lag in the window. The time left assumes a constant rate: a
    /// lag that fell from 30 s to 20 s within 10 s needs 20 s more.
    fn trend(&self) -> Option<Trend> {
        let mut lags = self.window.iter().filter_map(|slot| Some((slot.at_ms, slot.lag?)));
        let (from_ms, before) = lags.next()?;
        let (to_ms, lag) = lags.next_back()?;
        if lag + LAG_NOISE < before {
            let left_ms = to_ms.saturating_sub(from_ms) as f64 * lag.div_duration_f64(before - lag);
            return Some(Trend::Shrinking { time_left: Duration::from_millis(left_ms as u64) });
        }

        (lag > before + LAG_NOISE).then_some(Trend::Growing)
    }
}

impl TargetTimes {
    fn plus(self, other: Self) -> Self {
        Self {
            statements: self.statements + other.statements,
            commits: self.commits + other.commits,
            n_commits: self.n_commits + other.n_commits,
            n_rows: self.n_rows + other.n_rows,
        }
    }
}

fn usual_statement(queue_samples: &[&QueueSample]) -> Option<StatementSample> {
    let samples: Vec<_> =
        queue_samples.iter().filter_map(|queue_sample| queue_sample.statement.as_ref()).collect();
    let is_usual = |sample: &&StatementSample| {
        let kind = discriminant(*sample);
        let n_alike = samples.iter().filter(|other| discriminant(**other) == kind).count();
        n_alike >= MIN_SAMPLES && n_alike * 2 > samples.len()
    };

    samples.iter().copied().rfind(is_usual).cloned()
}

fn busiest_tables(queue_samples: &[&QueueSample]) -> Vec<TableName> {
    let mut rows: BTreeMap<&TableName, u64> = BTreeMap::new();
    for (table, n_rows) in
        queue_samples.iter().flat_map(|queue_sample| &queue_sample.oldest_batch_rows)
    {
        *rows.entry(table).or_default() += n_rows;
    }

    let mut tables: Vec<_> = rows.into_iter().collect();
    tables.sort_by_key(|(_, n_rows)| Reverse(*n_rows));
    tables.into_iter().take(MAX_TABLES).map(|(table, _)| table.clone()).collect()
}
