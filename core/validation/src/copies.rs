//! Compares a copy of a reference table with its origin, by the hashes of their keys and rows.
//!
//! Neither the order of the rows nor the collation of a key counts. Equal tables, the usual case,
//! are recognized by their [`Tally`] in constant memory.

use std::collections::BTreeMap;

use crate::row::{Row, hash};

/// Limits a [`Census`] to about 100 MB.
const MAX_KEYS: usize = 1_000_000;

/// The number and the checksum of some rows.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Tally {
    pub n_rows: u64,
    pub checksum: u64,
}

/// The rows of the origin and of one copy, by key.
#[derive(Debug, Default)]
pub struct Census {
    keys: BTreeMap<u64, (Tally, Tally)>,
    is_incomplete: bool,
}

/// How a copy differs from the origin. A change that both have made leaves it as it is.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Deviation {
    /// The rows that only the copy has.
    pub surplus: Tally,
    /// The origin's rows that the copy lacks, or has with other values.
    pub different: Tally,
}

impl Tally {
    pub fn add(&mut self, row: &Row) {
        self.extend(1, &row.bytes);
    }

    fn extend(&mut self, n_rows: u64, bytes: &[u8]) {
        self.n_rows += n_rows;
        self.checksum = self.checksum.wrapping_add(hash(bytes));
    }
}

impl Census {
    pub fn add_of_origin(&mut self, row: &Row) {
        if let Some((origin, _)) = self.entry(row) {
            origin.add(row);
        }
    }

    pub fn add_of_copy(&mut self, row: &Row) {
        if let Some((_, copy)) = self.entry(row) {
            copy.add(row);
        }
    }

    /// `None` if the tables have more than a million keys.
    pub fn deviation(&self) -> Option<Deviation> {
        let mut found = Deviation::default();
        for (origin, copy) in self.keys.values().filter(|(origin, copy)| origin != copy) {
            let both = [origin.checksum, copy.checksum].map(u64::to_le_bytes).concat();

            // Without a unique key, a whole row is the key, and may be repeated.
            if copy.n_rows > origin.n_rows {
                found.surplus.extend(copy.n_rows - origin.n_rows, &both);
            } else {
                found.different.extend((origin.n_rows - copy.n_rows).max(1), &both);
            }
        }

        (!self.is_incomplete).then_some(found)
    }

    fn entry(&mut self, row: &Row) -> Option<&mut (Tally, Tally)> {
        self.is_incomplete |= self.keys.len() > MAX_KEYS;
        (!self.is_incomplete).then(|| self.keys.entry(hash(row.key())).or_default())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::table_plan::tests::{plan, row};

    const KEYED: &str = "id INT PRIMARY KEY, name TEXT";

    fn deviation(columns: &str, origin: &str, copy: &str) -> Deviation {
        let plan = plan(columns, columns);
        let mut census = Census::default();
        origin.split(' ').for_each(|text| census.add_of_origin(&row(&plan, text)));
        copy.split(' ').for_each(|text| census.add_of_copy(&row(&plan, text)));
        census.deviation().unwrap()
    }

    #[test]
    fn only_a_key_that_the_origin_lacks_is_surplus() {
        for (columns, copy, expected) in [
            (KEYED, "2,b 1,a", (0, 0)),
            (KEYED, "1,b 2,a", (0, 2)),
            (KEYED, "1,a 3,b", (1, 1)),
            ("id INT, name TEXT", "1,a 2,b 2,b 2,b", (2, 0)),
            ("id INT, name TEXT", "1,a 2,B", (1, 1)),
        ] {
            let Deviation { surplus, different } = deviation(columns, "1,a 2,b", copy);
            assert_eq!((surplus.n_rows, different.n_rows), expected, "{copy}");
        }
    }

    #[test]
    fn a_deviation_changes_only_with_the_rows_that_differ() {
        let accepted = deviation(KEYED, "1,a", "1,b 2,b");
        assert_eq!(deviation(KEYED, "1,a 3,c", "1,b 2,b 3,c"), accepted);
        assert_ne!(deviation(KEYED, "1,a", "1,c 2,b").different, accepted.different);
        assert_ne!(deviation(KEYED, "1,a", "1,b 4,b").surplus, accepted.surplus);
    }
}
