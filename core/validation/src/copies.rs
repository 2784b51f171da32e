//! Compares a copy of a reference table with a base: its origin, another copy, or the target table.
//!
//! Neither the order of the rows nor the collation of a key counts. Memory is bounded: a
//! [`CopyComparison`] keeps one range of the keys' hashes, and large tables are read once for each
//! range.

use std::collections::BTreeMap;

use dm_ddl::table::{DataType, IndexOn};

use crate::{
    row::{Row, hash, unpack},
    table_plan::TablePlan,
};

/// Limits a [`CopyComparison`] to about 60 MB.
const MAX_KEYS: usize = 400_000;

/// The number and the checksum of some rows.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Tally {
    pub n_rows: u64,
    pub checksum: u64,
}

/// How a copy differs from its base. Each key counts in at most one field, and a change that both
/// tables have made changes none.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Deviation {
    /// The rows that only the copy has.
    pub surplus: Tally,
    /// The keys that only the base has.
    pub missing: Tally,
    /// The keys with another value in a further unique key, so that the key stands for something
    /// else: id 7 has the code `DE` in one table and `FR` in the other.
    pub reassigned: Tally,
    /// The keys with other values elsewhere, or that the base has more often.
    pub changed: Tally,
    /// The keys whose rows differ only in [times](is_time).
    pub retimed: Tally,
}

/// What the cutover has found of a reference table's origin.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct OriginFacts {
    /// `None` if the origin's database has no such table.
    pub n_rows: Option<u64>,
    /// The target has the table.
    pub has_target: bool,
    /// The origin is being copied, or waits.
    pub is_detached: bool,
}

/// What ends a difference between a copy and its origin.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Remedy {
    /// DM is replacing the origin, so nobody should change the copies for its sake.
    Wait,
    /// The operator makes the copy the origin.
    NameOrigin,
    /// The operator makes the two tables equal.
    Equalize,
}

impl OriginFacts {
    pub fn remedy(self) -> Remedy {
        match self.n_rows {
            _ if self.is_detached => Remedy::Wait,
            None if self.has_target => Remedy::Wait,
            Some(0) => Remedy::NameOrigin,
            // Without a target table, a rollout has not reached the origin's database.
            None | Some(_) => Remedy::Equalize,
        }
    }
}

/// Computes a [`Deviation`] from one or more passes over both tables.
#[derive(Debug)]
pub struct CopyComparison {
    /// In the order of a row's values.
    roles: Vec<Role>,
    max_keys: usize,
    /// The pass covers the hashes from `start` up to, but not including, `end`.
    start: u64,
    end: Option<u64>,
    /// The base's and the copy's rows.
    keys: BTreeMap<u64, [Sums; 2]>,
    found: Deviation,
}

/// What a column is for the comparison: part of the row's key, part of a further unique key, an
/// ordinary value, or a DATETIME or TIMESTAMP.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Role {
    Key,
    Unique,
    Plain,
    Time,
}

/// The rows of one table under one key: their number, and the sum of the hashes of their values for
/// each `Role`.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
struct Sums {
    n_rows: u64,
    unique: u64,
    plain: u64,
    time: u64,
}

/// Whether copies are expected to differ in a column of this type, because each shard records when
/// it has written a row.
pub fn is_time(data_type: &DataType) -> bool {
    matches!(data_type, DataType::DateTime { .. } | DataType::Timestamp { .. })
}

impl Tally {
    pub fn add(&mut self, row: &Row) {
        *self = self.with(Self { n_rows: 1, checksum: hash(&row.bytes) });
    }

    /// The rows of both.
    #[must_use]
    pub fn with(self, other: Self) -> Self {
        Self {
            n_rows: self.n_rows + other.n_rows,
            checksum: self.checksum.wrapping_add(other.checksum),
        }
    }
}

impl CopyComparison {
    /// The plan's target is the base, and its source is the copy.
    pub fn new(plan: &TablePlan) -> Self {
        let sides = plan.sources.iter().chain([&plan.target]);
        let unique_keys = sides.flat_map(|reader| reader.side.table_def.unique_keys());
        let parts: Vec<&IndexOn> =
            unique_keys.flat_map(|key| &key.parts).map(|part| &part.on).collect();

        let mut roles = vec![Role::Key; plan.target.n_key_fields];
        for field in &plan.target.fields[roles.len()..] {
            let is_time = is_time(&field.target_type);
            let is_unique = parts.iter().any(|part| match part {
                IndexOn::Column(name) => name.eq_ignore_ascii_case(&field.name),
                // The expression's columns are not examined, so every column but a time is assumed
                // to be among them.
                IndexOn::Expression(_) => !is_time,
            });

            roles.push(match (is_unique, is_time) {
                (true, _) => Role::Unique,
                (false, true) => Role::Time,
                (false, false) => Role::Plain,
            });
        }

        Self {
            roles,
            max_keys: MAX_KEYS,
            start: 0,
            end: None,
            keys: BTreeMap::new(),
            found: Deviation::default(),
        }
    }

    pub fn add_of_base(&mut self, row: &Row) {
        self.add(0, row);
    }

    pub fn add_of_copy(&mut self, row: &Row) {
        self.add(1, row);
    }

    /// Returns the result, or `None` if all rows of both tables must be added again.
    pub fn end_pass(&mut self) -> Option<Deviation> {
        for (key, [base, copy]) in std::mem::take(&mut self.keys) {
            self.judge(key, base, copy);
        }

        let Some(end) = self.end.take() else { return Some(self.found) };
        self.start = end;
        None
    }

    fn add(&mut self, side_idx: usize, row: &Row) {
        let key = hash(row.key());
        if key < self.start || self.end.is_some_and(|end| key >= end) {
            return;
        }

        let sums = &mut self.keys.entry(key).or_default()[side_idx];
        sums.n_rows += 1;
        for (position, (role, value)) in (0..).zip(self.roles.iter().zip(unpack(&row.bytes))) {
            let sum = match role {
                Role::Key => continue,
                Role::Unique => &mut sums.unique,
                Role::Plain => &mut sums.plain,
                Role::Time => &mut sums.time,
            };
            *sum = sum.wrapping_add(hash_of([position, value.map_or(0, hash)]));
        }

        // Memory is full: the highest hash and all above it are left to the next pass.
        if self.keys.len() > self.max_keys {
            self.end = self.keys.pop_last().map(|(key, _)| key);
        }
    }

    /// Counts a key in the first field of the `Deviation` that applies, if any. A table has several
    /// rows under a key if the whole row is the key, or if the base has a shard column.
    fn judge(&mut self, key: u64, base: Sums, copy: Sums) {
        let found = &mut self.found;
        let (tally, n_rows) = if copy.n_rows > base.n_rows {
            (&mut found.surplus, copy.n_rows - base.n_rows)
        } else if copy.n_rows == 0 {
            (&mut found.missing, 1)
        } else if base.unique != copy.unique.wrapping_mul(base.n_rows) {
            (&mut found.reassigned, 1)
        } else if base.plain != copy.plain || base.n_rows != copy.n_rows {
            (&mut found.changed, 1)
        } else if base.time != copy.time {
            (&mut found.retimed, 1)
        } else {
            return;
        };

        let of_side = |sums: Sums| hash_of([sums.n_rows, sums.unique, sums.plain, sums.time]);
        let checksum = hash_of([key, of_side(base), of_side(copy)]);
        *tally = tally.with(Tally { n_rows, checksum });
    }
}

fn hash_of<const N: usize>(numbers: [u64; N]) -> u64 {
    hash(numbers.map(u64::to_le_bytes).as_flattened())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::table_plan::tests::{plan, row};

    const KEYED: &str = "id INT PRIMARY KEY, name TEXT";
    const UNIQUE: &str = "id INT PRIMARY KEY, name CHAR(9) UNIQUE";

    /// The result must not depend on the number of passes.
    fn deviation(columns: &str, base: &str, copy: &str) -> Deviation {
        let plan = plan(columns, columns);
        let results = [1, 2, MAX_KEYS].map(|max_keys| {
            let mut comparison = CopyComparison { max_keys, ..CopyComparison::new(&plan) };
            loop {
                base.split(' ').for_each(|text| comparison.add_of_base(&row(&plan, text)));
                copy.split(' ').for_each(|text| comparison.add_of_copy(&row(&plan, text)));
                assert!(comparison.keys.len() <= max_keys);

                if let Some(found) = comparison.end_pass() {
                    return found;
                }
            }
        });

        assert_eq!(results, [results[0]; 3]);
        results[0]
    }

    #[test]
    fn each_key_counts_once_by_its_gravest_difference() {
        let timed = "id INT PRIMARY KEY, a TEXT, b TEXT, at DATETIME";
        for (columns, base, copy, expected) in [
            (KEYED, "1,a 2,b", "2,b 1,a", [0, 0, 0, 0, 0]),
            (KEYED, "1,a 2,b", "1,b 2,a", [0, 0, 0, 2, 0]),
            (KEYED, "1,a 2,b", "1,a 3,b", [1, 1, 0, 0, 0]),
            (UNIQUE, "1,a 2,b 3,c", "1,b 2,a 3,c", [0, 0, 2, 0, 0]),
            (UNIQUE, "1,a 1,a 2,b 2,c", "1,a 2,b", [0, 0, 1, 1, 0]),
            (timed, "1,a,b,2020 2,a,b,2020", "1,a,b,2021 2,b,a,2021", [0, 0, 0, 1, 1]),
            ("id INT, name TEXT", "1,a 2,b", "1,a 2,b 2,b 2,b", [2, 0, 0, 0, 0]),
            ("id INT, name TEXT", "1,a 1,a 2,b", "1,a 2,B", [1, 1, 0, 1, 0]),
        ] {
            let Deviation { surplus, missing, reassigned, changed, retimed } =
                deviation(columns, base, copy);
            let counts = [surplus, missing, reassigned, changed, retimed].map(|it| it.n_rows);
            assert_eq!(counts, expected, "{copy}");
        }
    }

    #[test]
    fn no_copy_is_to_be_changed_while_the_origin_is_replaced_or_empty() {
        for (n_rows, has_target, is_detached, expected) in [
            (None, true, false, Remedy::Wait),
            (Some(0), true, true, Remedy::Wait),
            (Some(0), true, false, Remedy::NameOrigin),
            (Some(7), true, false, Remedy::Equalize),
            (None, false, false, Remedy::Equalize),
        ] {
            let facts = OriginFacts { n_rows, has_target, is_detached };
            assert_eq!(facts.remedy(), expected, "{facts:?}");
        }
    }

    #[test]
    fn a_deviation_changes_only_with_the_rows_that_differ() {
        let accepted = deviation(KEYED, "1,a", "1,b 2,b");
        assert_eq!(deviation(KEYED, "1,a 3,c", "1,b 2,b 3,c"), accepted);
        assert_ne!(deviation(KEYED, "1,a", "1,c 2,b").changed, accepted.changed);
        assert_ne!(deviation(KEYED, "1,a", "1,b 4,b").surplus, accepted.surplus);
    }
}
