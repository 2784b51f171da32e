//! Whether the rows of a source table can be told from all others in its target table.
//!
//! A cascade finds children by the value of their foreign key, and in a merged table that value may refer to another shard's
//! parent. Only extracted columns show whose rows they are. The precheck and replication both ask here.

use std::collections::{BTreeMap, BTreeSet};

use dm_model::TableName;

use crate::route::Router;

/// The extracted columns of a route, with their values as a target may compare them.
type ShardMark = BTreeMap<String, String>;

/// The tables of one source, by target table and mark.
#[derive(Debug, Default)]
pub struct ShardMarks(BTreeMap<TableName, BTreeMap<ShardMark, BTreeSet<TableName>>>);

/// Who else writes to a target table, beside the tables that were added.
#[derive(Debug, Clone, Copy)]
pub struct OtherWriters {
    pub in_this_source: bool,
    pub in_other_sources: bool,
}

impl ShardMarks {
    /// Repeating it has no effect.
    pub fn add(&mut self, table: &TableName, target: &TableName, mark: &[(String, String)]) {
        let mark = mark.iter().map(|(column, value)| (column.to_lowercase(), comparable(value))).collect();
        self.0.entry(target.clone()).or_default().entry(mark).or_default().insert(table.clone());
    }

    /// True when the table's mark, which may be empty, selects only its own rows.
    pub fn tell_apart(&self, router: &Router, table: &TableName, target: &TableName, others: OtherWriters) -> bool {
        let Some(marks) = self.0.get(target) else { return false };
        let Some((mark, alike)) = marks.iter().find(|(_, tables)| tables.contains(table)) else { return false };
        let is_alone_here = marks.len() == 1 && !others.in_this_source;
        alike.len() == 1
            && (is_alone_here || !mark.is_empty())
            && marks.keys().all(|other| other == mark || !selects(mark, other))
            && (!others.in_other_sources || router.extracts_source(table))
    }
}

/// A collation may ignore case. In a column of numbers `01` is 1, and an empty text is 0.
fn comparable(value: &str) -> String {
    let is_number = value.bytes().all(|byte| byte.is_ascii_digit());
    if is_number { value.trim_start_matches('0').to_owned() } else { value.to_lowercase() }
}

/// Whether a condition on `mark` may find rows that were written with `other`. A column that `other` does not fill has its
/// default, which is taken to be NULL, empty or 0.
fn selects(mark: &ShardMark, other: &ShardMark) -> bool {
    mark.iter().all(|(column, value)| other.get(column).map_or("", String::as_str) == value)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Which of two shards can be told from the other. A mark is written as `column=value …`.
    fn apart(shards: [&str; 2]) -> [bool; 2] {
        let (target, mut marks) = (TableName::new("s", "all"), ShardMarks::default());
        let tables = ["a", "b"].map(|name| TableName::new("s", name));
        for (table, text) in tables.iter().zip(shards) {
            let pairs = text.split_whitespace().map(|pair| pair.split_once('=').unwrap());
            marks.add(table, &target, &pairs.map(|(name, value)| (name.into(), value.into())).collect::<Vec<_>>());
        }
        let others = OtherWriters { in_this_source: true, in_other_sources: false };
        tables.map(|table| marks.tell_apart(&Router::default(), &table, &target, others))
    }

    #[test]
    fn a_mark_must_not_find_the_rows_of_another_shard() {
        for (shards, expected) in [
            (["t=1", "t=2"], [true, true]),
            (["t=1", "t=1"], [false, false]),
            (["t=1", "t=1 s=x"], [false, true]),
            (["t=1", "t=2 s=x"], [true, true]),
            (["t=1 s=x", "s=x t=1"], [false, false]),
            (["t=a", "T=A"], [false, false]),
            (["t=1", "t=01"], [false, false]),
            (["t=1", "t=10"], [true, true]),
            (["t=1", ""], [true, false]),
            (["t=0", ""], [false, false]),
            (["t=", "s=x"], [false, true]),
        ] {
            assert_eq!(apart(shards), expected, "{shards:?}");
        }
    }
}
