//! Decides which tables a cutover scans again, and which of the others block it.
//!
//! Validation scans a table once, and then follows the binlog. That is a proof only if the binlog
//! is complete, and nobody else writes to the target. So a cutover repeats as many scans as it can
//! afford. A [`Sign`] is a reason to scan a table first; its absence proves nothing.

use std::{collections::BTreeMap, time::Duration};

use dm_model::{TableName, UnixMillis};

use crate::record::TableStatus;

/// How long all scans together may delay a cutover.
pub const TIME_LIMIT: Duration = Duration::from_secs(10);
/// A table whose last scan is older blocks a cutover that does not scan it again.
pub const MAX_AGE: Duration = Duration::from_secs(24 * 60 * 60);
/// The expected time of one source's scans. The rest of [`TIME_LIMIT`] is for wrong estimates.
const BUDGET: Duration = Duration::from_secs(8);
/// `UPDATE_TIME` has whole seconds, and the clocks of a master and a worker differ a little.
const CLOCK_SLACK_MS: i64 = 3_000;

/// What is known about a target table whose source tables have a current result.
#[derive(Debug, Clone)]
pub struct Table {
    pub name: TableName,
    /// At least one.
    pub shards: Vec<Shard>,
    /// A cascade in any shard has followed the beginning of a shard's last scan.
    pub is_cascaded: bool,
    /// The target's `UPDATE_TIME`, if it is known.
    pub updated_at: Option<UnixMillis>,
}

/// A source table.
#[derive(Debug, Clone)]
pub struct Shard {
    pub source_idx: usize,
    pub record: TableStatus,
    /// How long a scan will probably take.
    pub cost: Duration,
    /// When one of its rows was last repaired.
    pub repaired_at: Option<UnixMillis>,
    /// The source's `UPDATE_TIME`, if it is known.
    pub updated_at: Option<UnixMillis>,
}

/// Why a table may have changed since its last scan in a way that no binlog event shows.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Sign {
    SourceWrite,
    TargetWrite,
    /// Whatever caused the difference may have gone on.
    Repair,
    Cascade,
}

/// Why the last scan of a table does not suffice for a cutover.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Objection {
    Sign(Sign),
    Age,
}

/// The tables that a cutover scans again, and the others.
#[derive(Debug, Default)]
pub struct Plan {
    /// In the order of their scans.
    pub rescanned: Vec<Table>,
    pub left_out: Vec<Table>,
}

impl Plan {
    /// Takes first the tables with a sign and then the others, the cheapest first in each group.
    /// Sources are scanned at the same time, so each has its own budget.
    pub fn new(mut tables: Vec<Table>) -> Self {
        tables.sort_by_cached_key(|table| {
            let cost: Duration = table.shards.iter().map(|shard| shard.cost).sum();
            (table.sign().is_none(), cost)
        });

        let mut plan = Self::default();
        let mut spent = BTreeMap::new();
        for table in tables {
            let costs = costs_by_source([&table]);
            let fits = costs.iter().all(|(source_idx, cost)| {
                spent.get(source_idx).copied().unwrap_or(Duration::ZERO) + *cost <= BUDGET
            });
            if !fits {
                plan.left_out.push(table);
                continue;
            }

            for (source_idx, cost) in costs {
                *spent.entry(source_idx).or_default() += cost;
            }
            plan.rescanned.push(table);
        }

        plan
    }

    /// How long the scans will probably take.
    pub fn duration(&self) -> Duration {
        costs_by_source(&self.rescanned).into_values().max().unwrap_or(Duration::ZERO)
    }
}

impl Table {
    /// When the oldest scan of its shards began.
    pub fn compared_at(&self) -> Option<UnixMillis> {
        self.shards.iter().map(|shard| shard.record.compared_at).min().flatten()
    }

    /// The most specific sign. One from `UPDATE_TIME` holds only if the records account for the
    /// binlogs up to the moment at which those times were read.
    pub fn sign(&self) -> Option<Sign> {
        // Cascades and repairs change `UPDATE_TIME` too.
        if self.is_cascaded {
            return Some(Sign::Cascade);
        }
        if self.shards.iter().any(|shard| shard.repaired_at > shard.record.compared_at) {
            return Some(Sign::Repair);
        }

        let is_written = |shard: &Shard| follows(shard.updated_at, shard.record.explained_until);
        if self.shards.iter().any(is_written) {
            return Some(Sign::SourceWrite);
        }

        // DM changes the target table for the events of all shards.
        let mut explained = self.shards.iter().map(|shard| shard.record.explained_until);
        explained.all(|until| follows(self.updated_at, until)).then_some(Sign::TargetWrite)
    }

    /// Why the table blocks a cutover that began at `began_at`, and does not scan it again. A scan
    /// during the cutover suffices, because cascades and writes may never stop.
    pub fn objection(&self, began_at: UnixMillis) -> Option<Objection> {
        let age_ms = self.compared_at().map_or(i64::MAX, |at| began_at.0.saturating_sub(at.0));
        let age = Duration::from_millis(u64::try_from(age_ms).ok()?);

        self.sign().map(Objection::Sign).or((age > MAX_AGE).then_some(Objection::Age))
    }
}

/// Whether both times are known, and `write` is clearly the later one.
fn follows(write: Option<UnixMillis>, explained_until: Option<UnixMillis>) -> bool {
    write.zip(explained_until).is_some_and(|(write, until)| write.0 > until.0 + CLOCK_SLACK_MS)
}

fn costs_by_source<'a>(tables: impl IntoIterator<Item = &'a Table>) -> BTreeMap<usize, Duration> {
    let mut costs = BTreeMap::new();
    for shard in tables.into_iter().flat_map(|table| &table.shards) {
        *costs.entry(shard.source_idx).or_default() += shard.cost;
    }
    costs
}

#[cfg(test)]
mod tests {
    use super::*;

    const SCAN: UnixMillis = UnixMillis(1_000_000);

    fn after_scan(seconds: i64) -> Option<UnixMillis> {
        Some(UnixMillis(SCAN.0 + seconds * 1000))
    }

    /// Each shard is the index of its source, and the seconds that its scan takes.
    fn table(name: &str, shards: &[(usize, u64)]) -> Table {
        let name = TableName::new("shop", name);
        let shard = |(source_idx, seconds): &(usize, u64)| Shard {
            source_idx: *source_idx,
            record: TableStatus {
                compared_at: Some(SCAN),
                explained_until: Some(SCAN),
                ..TableStatus::pending(name.clone(), name.clone())
            },
            cost: Duration::from_secs(*seconds),
            repaired_at: None,
            updated_at: None,
        };

        let shards = shards.iter().map(shard).collect();
        Table { name, shards, is_cascaded: false, updated_at: None }
    }

    fn names(tables: &[Table]) -> Vec<&str> {
        tables.iter().map(|table| table.name.table.as_str()).collect()
    }

    #[test]
    fn tables_with_a_sign_come_first_and_each_source_has_its_budget() {
        let cascaded = |name, seconds| Table { is_cascaded: true, ..table(name, &[(0, seconds)]) };
        let plan = Plan::new(vec![
            table("medium", &[(0, 3)]),
            cascaded("huge", 60),
            table("merged", &[(0, 2), (1, 2)]),
            table("small", &[(0, 1)]),
            table("elsewhere", &[(1, 6)]),
            cascaded("child", 5),
        ]);

        assert_eq!(names(&plan.rescanned), ["child", "small", "merged", "elsewhere"]);
        assert_eq!(names(&plan.left_out), ["huge", "medium"]);
        assert_eq!(plan.duration(), BUDGET);
    }

    #[test]
    fn a_write_is_a_sign_only_if_neither_a_scan_nor_an_event_follows_it() {
        let mut merged = table("t", &[(0, 1), (1, 1)]);
        merged.shards[1].record.explained_until = after_scan(60);
        let sign = |change: fn(&mut Table)| {
            let mut changed = merged.clone();
            change(&mut changed);
            changed.sign()
        };

        assert_eq!(sign(|_| {}), None);
        assert_eq!(sign(|it| it.shards[0].updated_at = after_scan(2)), None);
        assert_eq!(sign(|it| it.shards[0].updated_at = after_scan(30)), Some(Sign::SourceWrite));
        assert_eq!(sign(|it| it.shards[1].updated_at = after_scan(30)), None);
        assert_eq!(sign(|it| it.updated_at = after_scan(30)), None);
        assert_eq!(sign(|it| it.updated_at = after_scan(90)), Some(Sign::TargetWrite));
        assert_eq!(sign(|it| it.shards[0].repaired_at = after_scan(-1)), None);
        assert_eq!(sign(|it| it.shards[0].repaired_at = after_scan(1)), Some(Sign::Repair));

        // A worker of an earlier release records no events.
        merged.shards[0].record.explained_until = None;
        (merged.updated_at, merged.shards[0].updated_at) = (after_scan(90), after_scan(90));
        assert_eq!(merged.sign(), None);
    }

    #[test]
    fn only_a_scan_before_the_cutover_can_block_it() {
        let quiet = table("t", &[(0, 60)]);
        let cascaded = Table { is_cascaded: true, ..quiet.clone() };
        let objection = |table: &Table, seconds| table.objection(after_scan(seconds).unwrap());

        assert_eq!(objection(&quiet, 86_400), None);
        assert_eq!(objection(&quiet, 86_401), Some(Objection::Age));
        assert_eq!(objection(&cascaded, 1), Some(Objection::Sign(Sign::Cascade)));
        assert_eq!(objection(&cascaded, -1), None);
    }
}
