//! The overlap filter skips binlog changes that the full copy already contains.
//!
//! Changes up to a chunk's snapshot position are in the target; later ones are applied. [`Timeline`] gives each change
//! a rank, even if the binlog comes from another server. After the newest position, all filters are dropped.
//!
//! An uncopied table that shares a target with copied ones had no rows when those were read, so its changes are
//! filtered like theirs. If it cannot be determined whether the copy contains a change, the result is an error.
//!
//! Each copied table has a `TableFilter`. `Single`: all rows were read at one position. `ByChunk`: the position of a
//! row's chunk decides. `Safe`: filtering by chunk is impossible, so changes between the oldest and the newest position
//! are applied in safe mode. The copy *holds* a change if its rows already reflect it.

use std::collections::{BTreeMap, BTreeSet};

use dm_binlog::Value;
use dm_model::TableName;
use dm_row::literal;

use crate::{
    table_filter::{Applies, TableFilter},
    timeline::{ChangePosition, Rank, Timeline, Unordered},
};

/// It cannot be determined whether the copy contains a change.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("the key has no literal")]
    Key(#[source] literal::Error),
    #[error("the table was changed between the snapshot positions at which its chunks were read")]
    Altered,
    #[error("the table came and went while another, with the same target, was read chunk by chunk")]
    UncopiedTable,
    #[error("the copy was read from another server")]
    Elsewhere(#[from] Unordered),
}

/// The contents of the copy, according to its checkpoints.
#[derive(Debug, Clone, Default)]
pub struct Copied {
    pub timeline: Timeline,
    /// The filters by source table. Empty if there was no copy, or replication has passed all its snapshot positions.
    pub filters: Vec<(TableName, TableFilter<Rank>)>,
}

/// The filters that still skip something.
#[derive(Debug, Default)]
pub struct OverlapFilter {
    timeline: Timeline,
    filters: BTreeMap<TableName, TableFilter<Rank>>,
    /// By target: the filter for tables that were not copied.
    uncopied: BTreeMap<TableName, UncopiedTable>,
    /// Targets of several copied tables.
    merged: BTreeSet<TableName>,
}

/// How changes of a table that was not copied are treated, depending on the copied tables with the same target.
#[derive(Debug)]
enum UncopiedTable {
    /// The filter of the copied tables applies.
    Filtered(TableFilter<Rank>),
    /// The target has no key that identifies rows, so the tables are independent: all changes are applied.
    Own,
    /// The copied table is filtered by chunk, and its key ranges do not apply here: a change between `oldest` and
    /// `newest` is an error.
    ByChunk { oldest: Rank, newest: Rank },
}

impl UncopiedTable {
    fn of(filters: &[&TableFilter<Rank>]) -> Self {
        match filters {
            [TableFilter::ByChunk { chunks, .. }] => {
                let ranks = || chunks.iter().map(|(_, rank)| *rank);
                match (ranks().min(), ranks().max()) {
                    (Some(oldest), Some(newest)) => Self::ByChunk { oldest, newest },
                    _ => Self::Own,
                }
            }
            [TableFilter::Single(first), rest @ ..] => {
                let is_same = |filter: &&TableFilter<_>| matches!(filter, TableFilter::Single(other) if other == first);
                if rest.iter().all(is_same) { Self::Filtered(TableFilter::Single(*first)) } else { Self::Own }
            }
            [TableFilter::Safe { oldest, newest }, ..] => {
                Self::Filtered(TableFilter::Safe { oldest: *oldest, newest: *newest })
            }
            [] | [TableFilter::ByChunk { .. }, ..] => Self::Own,
        }
    }
}

impl OverlapFilter {
    /// `target_of`: the target of a copied table.
    pub fn new(copied: Copied, target_of: impl Fn(&TableName) -> Option<TableName>) -> Self {
        let Copied { timeline, filters } = copied;
        let mut targets: BTreeMap<TableName, Vec<&TableFilter<Rank>>> = BTreeMap::new();
        for (table, filter) in &filters {
            if let Some(target) = target_of(table) {
                targets.entry(target).or_default().push(filter);
            }
        }
        let uncopied = targets.iter().map(|(target, filters)| (target.clone(), UncopiedTable::of(filters))).collect();
        let merged =
            targets.iter().filter(|(_, filters)| filters.len() > 1).map(|(target, _)| target.clone()).collect();
        drop(targets);
        Self { timeline, filters: filters.into_iter().collect(), uncopied, merged }
    }

    pub fn is_empty(&self) -> bool {
        self.filters.is_empty() && self.uncopied.is_empty()
    }

    /// The targets to which several tables were copied, whether these still exist or not.
    pub fn merged(&self) -> impl Iterator<Item = &TableName> {
        self.merged.iter()
    }

    /// Advances to the next change and returns its rank. Drops the filters once all snapshot positions are passed.
    pub fn enter(&mut self, change: &ChangePosition<'_>) -> Result<Rank, Unordered> {
        if !self.is_empty() && self.timeline.is_passed(change) {
            self.filters.clear();
            self.uncopied.clear();
        }
        if self.is_empty() { Ok(Rank::default()) } else { self.timeline.rank(change) }
    }

    /// True when everything that was copied was read later than this change.
    pub fn holds_everything(&self, change: Rank) -> bool {
        !self.is_empty() && change == Rank::default()
    }

    /// True when no row of `table` in this change is applied, because the snapshot read all of them later.
    pub fn holds_all(&self, table: &TableName, target: &TableName, change: Rank) -> bool {
        let filter = match (self.filters.get(table), self.uncopied.get(target)) {
            (Some(filter), _) | (None, Some(UncopiedTable::Filtered(filter))) => filter,
            (None, Some(UncopiedTable::ByChunk { oldest, .. })) => return change <= *oldest,
            (None, Some(UncopiedTable::Own) | None) => return false,
        };
        oldest(filter).is_some_and(|oldest| change <= oldest)
    }

    /// True when some rows of `table` were read after this change.
    pub fn holds_some(&self, table: &TableName, change: Rank) -> bool {
        self.filters.get(table).and_then(TableFilter::newest).is_some_and(|newest| change <= *newest)
    }

    /// True when the copy, and the table definition with which it was read, include a DDL on `table` at `change`:
    /// everything was read after it. A DDL between snapshot positions is replicated with the rows that are replayed, by
    /// the rules for merged tables.
    ///
    /// # Errors
    /// [`Error::Altered`]: chunks were read before and after the DDL, and each is filtered by its own position.
    pub fn holds_ddl(&self, table: &TableName, target: &TableName, change: Rank) -> Result<bool, Error> {
        let is_held = self.holds_all(table, target, change);
        match self.filters.get(table) {
            Some(filter @ TableFilter::ByChunk { .. })
                if !is_held && filter.newest().is_some_and(|newest| change <= *newest) =>
            {
                Err(Error::Altered)
            }
            Some(TableFilter::ByChunk { .. } | TableFilter::Single(_) | TableFilter::Safe { .. }) | None => Ok(is_held),
        }
    }

    /// The parts of a change that are applied. `None` if the table has no filter, so that the whole change is applied.
    pub fn applies(
        &self,
        table: &TableName,
        target: &TableName,
        change: Rank,
        before: Option<&[Value<'_>]>,
        after: Option<&[Value<'_>]>,
    ) -> Result<Option<Applies>, Error> {
        let filter = match (self.filters.get(table), self.uncopied.get(target)) {
            (Some(filter), _) | (None, Some(UncopiedTable::Filtered(filter))) => filter,
            (None, Some(UncopiedTable::ByChunk { newest, .. })) if change <= *newest => {
                return Err(Error::UncopiedTable);
            }
            (None, Some(UncopiedTable::ByChunk { .. } | UncopiedTable::Own) | None) => return Ok(None),
        };
        filter.applies(|read| change > *read, before, after).map(Some).map_err(Error::Key)
    }
}

fn oldest(filter: &TableFilter<Rank>) -> Option<Rank> {
    match filter {
        TableFilter::Single(rank) | TableFilter::Safe { oldest: rank, .. } => Some(*rank),
        TableFilter::ByChunk { chunks, .. } => chunks.iter().map(|(_, rank)| *rank).min(),
    }
}

#[cfg(test)]
mod tests {
    use dm_model::{BinlogPosition, Location};

    use super::*;
    use crate::{bound::Bound, timeline::SnapshotPosition};

    fn at(n: usize) -> Rank {
        Rank(n)
    }

    fn name(name: &str) -> TableName {
        TableName::new("s", name)
    }

    fn safe() -> TableFilter<Rank> {
        TableFilter::Safe { oldest: at(5), newest: at(9) }
    }

    fn by_chunk() -> TableFilter<Rank> {
        TableFilter::ByChunk { plans: Vec::new(), chunks: vec![(Some(Bound::of_integer(1)), at(5)), (None, at(9))] }
    }

    /// Tables `s1`, `s2`… all have the target `m`.
    fn overlap(filters: Vec<TableFilter<Rank>>) -> OverlapFilter {
        let filters = (1..).map(|n| name(&format!("s{n}"))).zip(filters).collect();
        let snapshot_position = |offset| SnapshotPosition { server: "a".into(), location: position(offset) };
        // 5 and 9 are the snapshot positions
        let timeline = Timeline::new((0..10).map(snapshot_position)).unwrap();
        OverlapFilter::new(Copied { timeline, filters }, |_| Some(name("m")))
    }

    fn position(offset: u64) -> Location {
        Location::new(BinlogPosition::new("bin.1", offset), None)
    }

    fn enter(overlap: &mut OverlapFilter, offset: u64) -> Rank {
        let read = position(offset);
        overlap.enter(&ChangePosition { server: "a", read: &read, end: &read.position, gtid: None }).unwrap()
    }

    /// The results for changes at 5, 6, 9 and 10: `-` skipped, `s` applied in safe mode, `+` applied, `!` refused.
    fn fates(overlap: &OverlapFilter, table: &str) -> String {
        let row = [Value::Null];
        let fate = |offset| match overlap.applies(&name(table), &name("m"), at(offset), None, Some(&row)) {
            _ if overlap.holds_all(&name(table), &name("m"), at(offset)) => '-',
            Ok(Some(Applies { new: false, .. })) => '-',
            Ok(Some(Applies { safe: true, .. })) => 's',
            Ok(Some(Applies { safe: false, .. }) | None) => '+',
            Err(_) => '!',
        };
        [5, 6, 9, 10].map(fate).iter().collect()
    }

    /// The results for DDLs at the same positions: `-` skipped, `+` replicated, `!` refused.
    fn ddls(overlap: &OverlapFilter, table: &str) -> String {
        let fate = |offset| match overlap.holds_ddl(&name(table), &name("m"), at(offset)) {
            Ok(true) => '-',
            Ok(false) => '+',
            Err(_) => '!',
        };
        [5, 6, 9, 10].map(fate).iter().collect()
    }

    #[test]
    fn a_ddl_between_the_snapshot_positions_of_tables_that_are_made_again_is_not_passed_over() {
        let shards = overlap(vec![safe(), safe()]);
        assert_eq!((fates(&shards, "s1").as_str(), ddls(&shards, "s1").as_str()), ("-ss+", "-+++"));
        let alone = overlap(vec![safe()]);
        assert_eq!((fates(&alone, "s1").as_str(), ddls(&alone, "s1").as_str()), ("-ss+", "-+++"));
    }

    #[test]
    fn a_ddl_before_the_only_snapshot_position_is_in_the_copy() {
        let apart = overlap(vec![TableFilter::Single(at(5)), TableFilter::Single(at(9))]);
        assert_eq!(ddls(&apart, "s1"), "-+++");
        assert_eq!(ddls(&apart, "s2"), "---+");
    }

    #[test]
    fn a_ddl_between_chunks_that_are_told_apart_is_refused() {
        assert_eq!(ddls(&overlap(vec![by_chunk()]), "s1"), "-!!+");
    }

    #[test]
    fn a_table_that_was_not_copied_is_tested_as_those_it_shares_its_target_with() {
        assert_eq!(fates(&overlap(vec![safe(), safe()]), "s3"), "-ss+");
        assert_eq!(ddls(&overlap(vec![safe(), safe()]), "s3"), "-+++");
        let at_once = overlap(vec![TableFilter::Single(at(9)), TableFilter::Single(at(9))]);
        assert_eq!((fates(&at_once, "s3").as_str(), ddls(&at_once, "s3").as_str()), ("---+", "---+"));
        let apart = overlap(vec![TableFilter::Single(at(5)), TableFilter::Single(at(9))]);
        assert_eq!((fates(&apart, "s3").as_str(), ddls(&apart, "s3").as_str()), ("++++", "++++"));
        assert_eq!(fates(&overlap(vec![by_chunk()]), "s3"), "-!!+");
    }

    #[test]
    fn filters_that_are_passed_are_dropped() {
        let mut shards = overlap(vec![safe(), by_chunk()]);
        assert_eq!((enter(&mut shards, 5), enter(&mut shards, 9)), (at(5), at(9)));
        assert!(!shards.is_empty() && shards.filters.len() == 2);
        enter(&mut shards, 10);
        assert!(shards.is_empty() && shards.merged().eq([&name("m")]));
        assert_eq!(fates(&shards, "s3"), "++++");
    }
}
