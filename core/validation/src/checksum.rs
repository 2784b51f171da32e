//! Checksums of a set of rows: their number, and the sum of their 128-bit hashes.
//!
//! A sum does not depend on the order of rows, so servers may sort differently, and shards can be added up. Unlike an
//! XOR it counts equal rows. If the rows have an integer key, each range of keys has its own checksum, which shows
//! where a difference is. The ranges get wider when there are too many, so memory is bounded.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::RangeInclusive,
};

const MAX_RANGES: usize = 1 << 16;

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
struct Checksum {
    n_rows: u64,
    sum: u128,
}

#[derive(Debug, Clone)]
pub struct Checksums {
    /// Keys in each range; a power of ten.
    width: i128,
    /// By the first key of the range.
    ranges: BTreeMap<i128, Checksum>,
}

impl Default for Checksums {
    fn default() -> Self {
        Self { width: 100, ranges: BTreeMap::new() }
    }
}

impl Checksums {
    pub fn n_rows(&self) -> u64 {
        self.ranges.values().map(|checksum| checksum.n_rows).sum()
    }

    pub(crate) fn add_row(&mut self, key: i128, hash: u128) {
        self.add(key, Checksum { n_rows: 1, sum: hash });
        while self.ranges.len() > MAX_RANGES {
            self.widen(self.width * 10);
        }
    }

    /// The ranges of keys in which the rows differ, in order.
    pub(crate) fn differences(mut self, mut other: Self) -> Vec<RangeInclusive<i128>> {
        let width = self.width.max(other.width);
        self.widen(width);
        other.widen(width);
        let firsts: BTreeSet<i128> = self.ranges.keys().chain(other.ranges.keys()).copied().collect();
        let differing = firsts.into_iter().filter(|first| self.ranges.get(first) != other.ranges.get(first));
        differing.map(|first| first..=first + width - 1).collect()
    }

    fn add(&mut self, key: i128, more: Checksum) {
        let checksum = self.ranges.entry(key - key.rem_euclid(self.width)).or_default();
        checksum.n_rows += more.n_rows;
        checksum.sum = checksum.sum.wrapping_add(more.sum);
    }

    fn widen(&mut self, width: i128) {
        self.width = width;
        for (first, checksum) in std::mem::take(&mut self.ranges) {
            self.add(first, checksum);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_difference_is_found_when_only_one_side_has_widened_its_ranges() {
        let mut source = Checksums::default();
        (0..MAX_RANGES as i128).for_each(|at| source.add_row(at * 100, u128::MAX));
        let mut target = source.clone();
        target.add_row(-5, 0);
        assert!(target.ranges.len() < source.ranges.len());
        assert_eq!(source.differences(target), [-1000..=-1]);
    }
}
