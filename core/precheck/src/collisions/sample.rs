//! The sample of one key in the shards of one table: both ends of every shard's index, and a
//! look-up of some of those keys in all shards. Pure.
//!
//! The ends find shards that all count from 1. The look-up finds a shard whose keys lie within
//! another's range. The more shards there are, the fewer rows each one contributes.
//!
//! The resulting `Tally` lets the precheck distinguish colliding shards from copies of a reference
//! table, and from a move: a tenant's rows that are on two shards while the application moves them.

use std::collections::{BTreeMap, BTreeSet};

/// The rows of one end in all shards together, up to 512 shards.
const N_END_ROWS: usize = 2_048;
/// The look-ups in all shards together, up to 512 shards.
const N_LOOKUPS: usize = 32_768;

#[derive(Debug, Clone)]
pub(super) struct Row {
    /// The key as SQL literals, in parentheses.
    pub(super) key: String,
    /// A checksum of each value, separated by commas.
    pub(super) checksums: String,
}

pub(super) struct Sample {
    /// The keys at the ends of each shard.
    ends: Vec<BTreeSet<String>>,
    /// The checksums of each key's rows, by shard.
    holders: BTreeMap<String, BTreeMap<usize, String>>,
    looked_up: BTreeSet<String>,
}

/// Counts of distinct keys.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Tally {
    pub(super) n_sampled: usize,
    /// On several shards.
    pub(super) n_shared: usize,
    /// Shared, with different values.
    pub(super) n_different: usize,
    /// The positions of the checksums in which those rows differ.
    pub(super) different_columns: BTreeSet<usize>,
    /// On more than two shards, which a move cannot explain.
    pub(super) n_repeated: usize,
    /// Looked up, and missing on some shard.
    pub(super) n_missing: usize,
    /// Most shards consist mostly of keys that most shards have. A new shard that holds nothing but
    /// a moving tenant is not enough for this.
    pub(super) has_same_keys: bool,
}

impl Sample {
    /// There must be a shard.
    pub(super) fn new(n_shards: usize) -> Self {
        Self {
            ends: vec![BTreeSet::new(); n_shards],
            holders: BTreeMap::new(),
            looked_up: BTreeSet::new(),
        }
    }

    pub(super) fn n_rows_per_end(&self) -> usize {
        (N_END_ROWS / self.ends.len()).clamp(4, 50)
    }

    /// Takes the rows at one end of each shard.
    pub(super) fn add_ends(&mut self, shards: Vec<Vec<Row>>) {
        for (ends, rows) in self.ends.iter_mut().zip(&shards) {
            ends.extend(rows.iter().map(|row| row.key.clone()));
        }
        self.add_found(shards);
    }

    /// The keys to look up in every shard. They are spread evenly over the sample.
    pub(super) fn choose_lookups(&mut self) -> Vec<String> {
        let limit = (N_LOOKUPS / self.ends.len()).clamp(64, 200);
        let step = self.holders.len().div_ceil(limit).max(1);
        self.looked_up = self.holders.keys().step_by(step).cloned().collect();
        self.looked_up.iter().cloned().collect()
    }

    /// Takes the rows that the look-up has found in each shard.
    pub(super) fn add_found(&mut self, shards: Vec<Vec<Row>>) {
        for (shard_idx, rows) in shards.into_iter().enumerate() {
            for Row { key, checksums } in rows {
                self.holders.entry(key).or_default().insert(shard_idx, checksums);
            }
        }
    }

    pub(super) fn tally(&self) -> Tally {
        let n_holders = |key: &str| self.holders.get(key).map_or(0, BTreeMap::len);
        let n_filled = self.ends.iter().filter(|keys| !keys.is_empty()).count();
        // A key is common if more than half of the non-empty shards have it, and at least two. A
        // shard is alike if more than half of its sampled keys are common.
        let is_common = |key: &str| n_holders(key) > (n_filled / 2).max(1);
        let alike = self
            .ends
            .iter()
            .filter(|keys| keys.iter().filter(|key| is_common(key)).count() > keys.len() / 2);

        // Two halves of a shard that is being split are alike, but share nothing with the other
        // shards. So each non-empty shard must also have at least one common key.
        let related = self.ends.iter().filter(|keys| keys.iter().any(|key| is_common(key)));

        let rows = || self.holders.values();
        let mut different_columns = BTreeSet::new();
        for (one, next) in rows().flat_map(|sums| sums.values().zip(sums.values().skip(1))) {
            let pairs = one.split(',').zip(next.split(',')).enumerate();
            different_columns.extend(pairs.filter(|(_, (a, b))| a != b).map(|(idx, _)| idx));
        }

        Tally {
            different_columns,
            n_sampled: self.holders.len(),
            n_shared: rows().filter(|sums| sums.len() > 1).count(),
            n_different: rows().filter(|sums| sums.values().min() != sums.values().max()).count(),
            n_repeated: rows().filter(|sums| sums.len() > 2).count(),
            n_missing: self.looked_up.iter().filter(|key| n_holders(key) < self.ends.len()).count(),
            has_same_keys: alike.count() > n_filled / 2 && related.count() == n_filled,
        }
    }
}

#[cfg(test)]
mod tests {
    use std::ops::Range;

    use super::*;

    /// Rows with the same key are equal.
    fn tally(shards: &[Range<u32>]) -> Tally {
        let read = |select: &dyn Fn(Range<u32>) -> Vec<u32>| -> Vec<Vec<Row>> {
            let row = |id: u32| Row { key: id.to_string(), checksums: id.to_string() };
            shards.iter().map(|ids| select(ids.clone()).into_iter().map(row).collect()).collect()
        };

        let mut sample = Sample::new(shards.len());
        let n_rows = sample.n_rows_per_end();
        sample.add_ends(read(&|ids| ids.take(n_rows).collect()));
        sample.add_ends(read(&|ids| ids.rev().take(n_rows).collect()));

        let keys = sample.choose_lookups();
        assert!(keys.len() * shards.len() <= N_LOOKUPS);
        sample.add_found(read(&|ids| {
            keys.iter()
                .map(|key| key.parse::<u32>().unwrap())
                .filter(|id| ids.contains(id))
                .collect()
        }));
        sample.tally()
    }

    #[test]
    fn a_tenant_on_a_new_shard_is_found_and_is_no_copy() {
        for tenant in [0..300, 400..700, 700..1_000] {
            let found = tally(&[0..1_000, tenant]);
            assert!(found.n_shared == 100 && !found.has_same_keys, "{found:?}");
        }
    }

    #[test]
    fn copies_may_lack_rows_or_be_empty() {
        let found = tally(&[0..2, 0..3, 0..0]);
        assert!(found.has_same_keys && found.n_missing == 3, "{found:?}");
        assert!(!tally(&[0..9, 10..19, 10..19]).has_same_keys);
        assert!(!tally(&[0..2, 0..0]).has_same_keys);
        assert_eq!(tally(&[0..0, 0..0]), Tally::default());
    }

    #[test]
    fn two_of_512_shards_that_begin_alike_are_found() {
        let mut shards: Vec<_> = (0..512).map(|idx| idx * 1_000..idx * 1_000 + 900).collect();
        assert_eq!(tally(&shards).n_shared, 0);

        shards[77] = 300_000..300_500;
        assert!(tally(&shards).n_shared >= 4);
    }
}
