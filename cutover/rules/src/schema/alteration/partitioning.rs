//! The PARTITION BY clause of a table, and the statements that turn one into another.
//!
//! A rollback by comparison runs them in the former source, around the repair of its rows. No
//! statement deletes a row. Before the repair, the table gets partitions that accept the target's
//! rows. The repair deletes what the target has lost with a partition, under its own safeguards.
//! Afterwards the table gets its final partitions.

use std::{collections::BTreeSet, ops::Range};

use dm_model::quoting::quote_identifier;

use super::expression;
use crate::tokens::{Dialects, Tokens};

const REMOVE: &str = "REMOVE PARTITIONING";

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Partitioning {
    /// Such as ``RANGE (year(`day`))``.
    pub(super) method: String,
    /// The clause `SUBPARTITION BY`, which TiDB discards (TiDB manual, "MySQL Compatibility").
    pub(super) subpartitions: String,
    /// The clause `PARTITIONS`, if the partitions are not listed.
    count: String,
    partitions: Vec<Partition>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
struct Partition {
    name: String,
    /// The one bound of a RANGE partition, or the values of a LIST partition.
    values: BTreeSet<String>,
    is_default: bool,
    sql: String,
}

/// Clauses of ALTER TABLE, each for a statement of its own.
#[derive(Debug, Default)]
pub(super) struct Steps {
    /// Precedes the changes of columns and keys, which the old partitioning may forbid.
    pub(super) removal: Option<String>,
    pub(super) before_rows: Option<String>,
    pub(super) after_rows: Vec<String>,
}

impl Partitioning {
    /// The clause among the tokens of a CREATE TABLE from `from` on.
    pub(super) fn parse(tokens: &Tokens<'_>, from: usize) -> Option<Self> {
        let start = tokens.find(from, &["PARTITION", "BY"])? + 2;
        let list = tokens.find(start, &["(", "PARTITION"]);
        let end = list.unwrap_or(tokens.len());
        let method_end =
            (tokens.group_end(tokens.find(start, &["("]).unwrap_or(end) + 1) + 1).min(end);
        let has_count = tokens.is(method_end, &["PARTITIONS"]);
        let count_end = method_end + if has_count { 2 } else { 0 };

        let runs = list.map(|open| tokens.list(open + 1..tokens.len())).unwrap_or_default();
        Some(Self {
            method: tokens.joined(start..method_end),
            count: tokens.joined(method_end..count_end),
            subpartitions: tokens.joined(count_end..end),
            partitions: runs.into_iter().map(|run| Partition::parse(tokens, run)).collect(),
        })
    }

    pub(super) fn to_sql(&self) -> String {
        let list = if self.partitions.is_empty() { String::new() } else { list(&self.partitions) };
        let parts = ["PARTITION BY", &self.method, &self.count, &self.subpartitions, &list];
        let parts: Vec<&str> = parts.into_iter().filter(|part| !part.is_empty()).collect();
        parts.join(" ")
    }

    /// Whether the method has this keyword, such as RANGE or COLUMNS.
    pub(super) fn is_by(&self, keyword: &str) -> bool {
        let head = self.method.split('(').next().unwrap_or_default();
        head.split(' ').any(|word| word.eq_ignore_ascii_case(keyword))
    }

    /// Whether the methods are the same. TiDB discards the word LINEAR (TiDB manual,
    /// "Partitioning").
    pub(super) fn resembles(&self, other: &Self) -> bool {
        let [one, two] = [self, other].map(|it| it.method.trim_start_matches("LINEAR "));
        expression::agrees(one, two, Dialects::Different)
    }

    /// Whether both are the same, except for the options of their partitions.
    pub(super) fn agrees(&self, other: &Self) -> bool {
        self.has_method_of(other)
            && self.count == other.count
            && self.partitions.len() == other.partitions.len()
            && self.partitions.iter().zip(&other.partitions).all(|(one, two)| one.is(two))
    }

    /// Whether the partitioning expression has `column`, which MySQL prints without quotes.
    pub(super) fn uses(&self, column: &str) -> bool {
        [&self.method, &self.subpartitions].into_iter().any(|text| {
            let tokens = Tokens::new(text);
            let start = tokens.find(0, &["("]).unwrap_or(tokens.len());
            (start..tokens.len()).any(|idx| {
                tokens.unquoted(idx).eq_ignore_ascii_case(column) && !tokens.is(idx + 1, &["("])
            })
        })
    }

    /// Whether the expression is more than a list of columns.
    pub(super) fn has_function(&self) -> bool {
        let tokens = Tokens::new(&self.method);
        tokens.find(0, &["("]).is_some_and(|open| tokens.find(open + 1, &["("]).is_some())
    }

    pub(super) fn has_default(&self) -> bool {
        self.partitions.iter().any(|partition| partition.is_default)
    }

    fn has_method_of(&self, other: &Self) -> bool {
        expression::agrees(&self.method, &other.method, Dialects::Different)
            && expression::agrees(&self.subpartitions, &other.subpartitions, Dialects::Different)
    }
}

impl Partition {
    fn parse(tokens: &Tokens<'_>, run: Range<usize>) -> Self {
        let words = |run: Range<usize>| Tokens::new(&tokens.joined(run)).words().join(" ");
        let kind = run.start + 2;

        // TiDB always puts MAXVALUE into parentheses, and the other servers only for RANGE COLUMNS.
        // See `maxvalue_is_printed_in_parentheses` and `maxvalue_is_printed_bare` in
        // `tests/cases/servers/behaviour.txt`.
        let values = if tokens.is(kind, &["VALUES", "LESS", "THAN", "("]) {
            [words(kind + 4..tokens.group_end(kind + 4))].into()
        } else if tokens.is(kind, &["VALUES", "LESS", "THAN"]) {
            [words(kind + 3..kind + 4)].into()
        } else if tokens.is(kind, &["VALUES", "IN", "("]) {
            tokens.list(kind + 3..run.end).into_iter().map(words).collect()
        } else {
            BTreeSet::new()
        };

        Self {
            name: tokens.unquoted(run.start + 1),
            is_default: tokens.is(kind, &["DEFAULT"]) || values.contains("default"),
            values,
            sql: tokens.joined(run),
        }
    }

    fn is(&self, other: &Self) -> bool {
        self.has_name_of(other) && self.values == other.values
    }

    fn has_name_of(&self, other: &Self) -> bool {
        self.name.eq_ignore_ascii_case(&other.name)
    }
}

impl Steps {
    /// Where the usual rotation of partitions does not explain the change, the table is rebuilt:
    /// without partitions, which takes every row, and then with the new ones.
    pub(super) fn between(former: Option<&Partitioning>, wanted: Option<&Partitioning>) -> Self {
        if let (Some(former), Some(wanted)) = (former, wanted)
            && let Some(steps) = Self::in_place(former, wanted)
        {
            return steps;
        }

        Self {
            removal: former.map(|_| REMOVE.to_owned()),
            before_rows: None,
            after_rows: wanted.map(Partitioning::to_sql).into_iter().collect(),
        }
    }

    /// The steps that keep the table partitioned throughout. `None` if it must be rebuilt.
    fn in_place(former: &Partitioning, wanted: &Partitioning) -> Option<Self> {
        if former.agrees(wanted) {
            return Some(Self::default());
        }
        if !former.has_method_of(wanted) {
            return None;
        }
        if wanted.is_by("HASH") || wanted.is_by("KEY") {
            return Some(Self { after_rows: vec![wanted.to_sql()], ..Self::default() });
        }

        let [old, new] = [former, wanted].map(|it| it.partitions.as_slice());
        let reuses_name =
            |own: &Partition| new.iter().any(|other| own.has_name_of(other) && !own.is(other));
        if old.iter().any(reuses_name) || former.has_default() || wanted.has_default() {
            return None;
        }

        if wanted.is_by("RANGE") { Self::of_ranges(old, new) } else { Self::of_lists(old, new) }
    }

    /// REORGANIZE PARTITION must keep the range that its partitions cover (MySQL manual,
    /// "Management of RANGE and LIST Partitions"), so each one ends at a bound that both lists
    /// have.
    fn of_ranges(mut old: &[Partition], mut new: &[Partition]) -> Option<Self> {
        let mut after_rows = Vec::new();
        let common_bound = |old: &[Partition], new: &[Partition]| {
            old.iter().enumerate().find_map(|(old_idx, own)| {
                Some((old_idx, new.iter().position(|other| own.values == other.values)?))
            })
        };

        while let Some((old_idx, new_idx)) = common_bound(old, new) {
            let from = old.split_off(..=old_idx)?;
            let to = new.split_off(..=new_idx)?;
            if !matches!((from, to), ([one], [two]) if one.is(two)) {
                after_rows.push(format!("REORGANIZE PARTITION {} INTO {}", names(from), list(to)));
            }
        }

        (old.is_empty() || new.is_empty()).then(|| Self::with_rest(after_rows, old, new))
    }

    fn of_lists(old: &[Partition], new: &[Partition]) -> Option<Self> {
        let without = |all: &[Partition], others: &[Partition]| -> Vec<Partition> {
            all.iter().filter(|own| !others.iter().any(|other| own.is(other))).cloned().collect()
        };
        let dropped = without(old, new);
        let added = without(new, old);

        let moves_values =
            |own: &Partition| added.iter().any(|other| !own.values.is_disjoint(&other.values));
        (!dropped.iter().any(moves_values)).then(|| Self::with_rest(Vec::new(), &dropped, &added))
    }

    /// No row of the target belongs into the `dropped` partitions, so the repair empties them.
    fn with_rest(mut after_rows: Vec<String>, dropped: &[Partition], added: &[Partition]) -> Self {
        if !dropped.is_empty() {
            after_rows.push(format!("DROP PARTITION {}", names(dropped)));
        }

        let before_rows = (!added.is_empty()).then(|| format!("ADD PARTITION {}", list(added)));
        Self { removal: None, before_rows, after_rows }
    }
}

fn names(partitions: &[Partition]) -> String {
    let names: Vec<String> = partitions.iter().map(|it| quote_identifier(&it.name)).collect();
    names.join(", ")
}

fn list(partitions: &[Partition]) -> String {
    let texts: Vec<&str> = partitions.iter().map(|partition| partition.sql.as_str()).collect();
    format!("({})", texts.join(", "))
}
