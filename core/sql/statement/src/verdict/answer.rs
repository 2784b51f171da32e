//! Compares the answers of two servers whose rows keep changing.
//!
//! The application writes to the source, and the target lags, so the two have no common snapshot
//! and one pair of different answers proves nothing. Pausing replication or locking tables would
//! harm the application. Comparing only while a statement's tables are unchanged would leave out
//! the most important tables, which always change. So the caller repeats a statement whose answers
//! differ, and lets the target catch up before each round.
//!
//! An [`Answer`] keeps no values, only one number for each [`Aspect`] that the statement
//! determines, such as the row count, a column or the order. Over all rounds, an aspect:
//!
//! - differs if it is constant on each server, and not the same on both;
//! - is equal if both servers have shown the same value at some time;
//! - is otherwise reported as not checked.
//!
//! Because each aspect is judged separately, a row that the target never finds is noticed although
//! the application keeps updating it. The rule is statistical: in 12 rounds, a value that flips at
//! random causes a false finding with a probability of about one in ten million.
//!
//! A round here is one execution of the statement on both servers by `dmctl check-statements`, not
//! a round of the full copy.

use std::{
    collections::{BTreeMap, BTreeSet},
    hash::{DefaultHasher, Hash, Hasher},
};

use serde_json::Value;

use crate::{Certainty, ResultGuarantee};

/// Servers sort longer strings by a prefix only (`max_sort_length`). See the MySQL manual, "Server
/// System Variables".
const MAX_SORTED_BYTES: usize = 200;

/// A column of a result.
#[derive(Debug, Clone)]
pub struct Column {
    /// It may quote values of the statement.
    pub name: String,
    pub kind: ColumnKind,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ColumnKind {
    /// FLOAT or DOUBLE. Products print them with different precision and exponents.
    Float {
        n_digits: usize,
    },
    /// Products give computed values different scales.
    Decimal,
    Timestamp,
    /// Anything else.
    Text,
}

/// A property of an answer. If several differ, an earlier one is preferred in the report.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Aspect {
    /// The number of the server's error, or 0.
    Error,
    ColumnCount,
    RowCount,
    /// `FOUND_ROWS()` after SQL_CALC_FOUND_ROWS.
    FoundRows,
    /// The values of the column with this index, in any order.
    Column(usize),
    Rows,
    /// The sequence of the values in ORDER BY, which ties do not change.
    SortKeys,
    Order,
}

/// The hashes and counts of one result.
#[derive(Debug, Clone, Default)]
pub struct Answer {
    columns: Vec<Column>,
    /// Only those that the statement determines.
    aspects: BTreeMap<Aspect, u64>,
    /// Those that may depend on the server's choice among strings that its collation treats as
    /// equal.
    tie_dependent: BTreeSet<Aspect>,
}

/// The answers that both servers have given to one statement.
#[derive(Debug, Default)]
pub struct ObservedAnswers {
    columns: Vec<Column>,
    /// The values seen in the source and in the target, for the aspects that all answers have.
    seen: BTreeMap<Aspect, [BTreeSet<u64>; 2]>,
    tie_dependent: BTreeSet<Aspect>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Comparison {
    /// In each aspect, the target has given an answer that the source has given, too.
    Equal,
    Differs(Difference),
    Unstable,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Difference {
    pub aspect: Aspect,
    /// For an [`Example`](crate::verdict::Example).
    pub observation: String,
    pub(crate) is_timestamp: bool,
    /// Equal servers might differ in this way too, as in the order of `'a'` and `'ä'`.
    pub(crate) may_be_tie: bool,
}

/// Values of the text protocol.
pub type Row = Vec<Option<Vec<u8>>>;

impl Answer {
    pub fn new(guarantee: &ResultGuarantee, columns: Vec<Column>, rows: &[Row]) -> Self {
        let n_rows = rows.len() as u64;
        let answer = Self { columns, ..Self::default() }.with(Aspect::Error, 0);
        let n_columns = answer.columns.len();
        let mut answer = answer.with(Aspect::ColumnCount, n_columns as u64);
        let has_all_rows = match guarantee.certainty {
            Certainty::Nothing => return answer,
            Certainty::RowCount => return answer.with(Aspect::RowCount, n_rows),
            Certainty::RowsBelow(limit) => n_rows < limit,
            Certainty::Rows | Certainty::Sequence => true,
        };

        let values = |idx: usize| rows.iter().map(move |row| row.get(idx)?.as_deref());
        let kind =
            |idx: usize| answer.columns.get(idx).map_or(ColumnKind::Text, |column| column.kind);
        // With `may_tie`, strings that a collation may treat as equal get the same hash, because
        // the server is free to return any of them, or to order them in any way.
        let hashes = |idx: usize, may_tie: bool| {
            let of_ties = |value| if may_tie { kind(idx).hash_of_ties(value) } else { None };
            values(idx)
                .map(|value| of_ties(value).unwrap_or_else(|| kind(idx).hash(value)))
                .collect::<Vec<_>>()
        };

        let has_unknown_ties =
            |idx: &usize| values(*idx).any(|value| kind(*idx).hash_of_ties(value).is_none());
        // A sum does not depend on the order of the rows.
        let sum = |hashes: &[u64]| hashes.iter().fold(0, |sum: u64, hash| sum.wrapping_add(*hash));
        let sort_keys: Vec<_> =
            guarantee.sort_columns.iter().map(|idx| hashes(*idx, true)).collect();
        let mut aspects = vec![(Aspect::SortKeys, hash(sort_keys))];
        let mut tie_dependent: BTreeSet<_> = guarantee
            .sort_columns
            .iter()
            .any(has_unknown_ties)
            .then_some(Aspect::SortKeys)
            .into_iter()
            .collect();

        if has_all_rows {
            let columns: Vec<_> =
                (0..n_columns).map(|idx| hashes(idx, guarantee.merges_rows)).collect();
            aspects.extend((0..).zip(&columns).map(|(idx, it)| (Aspect::Column(idx), sum(it))));

            let of_row = |row_idx: usize| {
                hash(columns.iter().map(|column| column[row_idx]).collect::<Vec<_>>())
            };
            let rows: Vec<_> = (0..rows.len()).map(of_row).collect();
            aspects.push((Aspect::Rows, sum(&rows)));
            aspects.extend(
                (guarantee.certainty == Certainty::Sequence).then(|| (Aspect::Order, hash(rows))),
            );

            let merged =
                (0..n_columns).filter(|idx| guarantee.merges_rows && has_unknown_ties(idx));
            tie_dependent
                .extend(merged.flat_map(|idx| [Aspect::Column(idx), Aspect::Rows, Aspect::Order]));
        }

        answer.tie_dependent = tie_dependent;
        answer.aspects.extend(aspects);
        answer.with(Aspect::RowCount, n_rows)
    }

    /// Sets an aspect that no row determines.
    pub fn with(mut self, aspect: Aspect, value: u64) -> Self {
        self.aspects.insert(aspect, value);
        self
    }
}

impl ColumnKind {
    /// The same for all values that a collation may treat as equal. `None` if that cannot be
    /// determined.
    fn hash_of_ties(self, value: Option<&[u8]>) -> Option<u64> {
        let (Self::Text, Some(text)) = (self, value) else { return Some(self.hash(value)) };
        let is_plain =
            text.len() <= MAX_SORTED_BYTES && text.iter().all(|it| matches!(it, b' '..=b'~'));
        is_plain.then(|| self.hash(Some(&text.trim_ascii_end().to_ascii_lowercase())))
    }

    fn hash(self, value: Option<&[u8]>) -> u64 {
        let text = || str::from_utf8(value?).ok();
        let normalized = match self {
            Self::Float { n_digits } => {
                let rounded =
                    |it: f64| format!("{it:.*e}", n_digits.saturating_sub(1)).parse::<f64>().ok();
                // Adding 0 turns -0 into 0.
                text().and_then(|it| rounded(it.parse().ok()?)).map(|it| (it + 0.0).to_string())
            }
            Self::Decimal => text()
                .filter(|it| it.contains('.'))
                .map(|it| it.trim_end_matches('0').trim_end_matches('.').to_owned()),
            // MariaDB sends JSON as text. See the MariaDB manual, "JSON Data Type".
            Self::Text => text()
                .filter(|it| it.starts_with(['{', '[']))
                .and_then(|it| Some(normalized_json(&it.parse().ok()?))),
            Self::Timestamp => None,
        };

        hash(normalized.as_ref().map(String::as_bytes).or(value))
    }
}

impl ObservedAnswers {
    /// Adds one answer of each server.
    pub fn add(&mut self, source: Answer, target: Answer) {
        if self.seen.is_empty() {
            self.seen = source.aspects.keys().map(|aspect| (*aspect, Default::default())).collect();
        }

        for (side, answer) in [&source, &target].into_iter().enumerate() {
            self.seen.retain(|aspect, seen| {
                answer.aspects.get(aspect).map(|digest| seen[side].insert(*digest)).is_some()
            });
        }

        self.tie_dependent.extend(source.tie_dependent.union(&target.tie_dependent));
        self.columns = source.columns;
    }

    /// A difference means something only if the target has caught up between the answers.
    pub fn compare(&self) -> Comparison {
        // `seen` keeps only the aspects that every answer had. After an occasional error, that is
        // only `Aspect::Error`, and nothing can be called equal.
        let mut comparison =
            if self.seen.len() > 1 { Comparison::Equal } else { Comparison::Unstable };
        let mut different: Vec<_> =
            self.seen.iter().filter(|(_, [source, target])| source.is_disjoint(target)).collect();
        // Prefer a difference that ties cannot explain.
        different.sort_by_key(|(aspect, _)| self.tie_dependent.contains(aspect));

        for (aspect, [source, target]) in different {
            match (&source.iter().collect::<Vec<_>>()[..], &target.iter().collect::<Vec<_>>()[..]) {
                ([source], [target]) => {
                    return Comparison::Differs(self.difference(*aspect, **source, **target));
                }
                _ => comparison = Comparison::Unstable,
            }
        }

        comparison
    }

    fn difference(&self, aspect: Aspect, source: u64, target: u64) -> Difference {
        let counts = |what| format!("{what}: {source} in the source, {target} in the target");
        let column = if let Aspect::Column(idx) = aspect { self.columns.get(idx) } else { None };
        let observation = match aspect {
            Aspect::Error => format!("error {target}"),
            Aspect::ColumnCount => counts("columns"),
            Aspect::RowCount => counts("rows"),
            Aspect::FoundRows => counts("FOUND_ROWS()"),
            Aspect::Column(_) => {
                format!("the values of `{}` differ", column.map_or("", |it| &it.name))
            }
            Aspect::Rows => "the same values form different rows".to_owned(),
            Aspect::SortKeys | Aspect::Order => "the rows come in a different order".to_owned(),
        };

        let is_timestamp = column.is_some_and(|it| it.kind == ColumnKind::Timestamp);
        Difference {
            aspect,
            observation,
            is_timestamp,
            may_be_tie: self.tie_dependent.contains(&aspect),
        }
    }
}

/// MySQL prints `{"b": 1, "aa": 2.0}` where TiDB prints `{"aa": 2, "b": 1}`. See
/// `mysql_prints_short_json_keys_first` and `tidb_sorts_json_keys_by_bytes` in
/// `tests/cases/servers/behaviour.txt`. The parser has limited the depth.
fn normalized_json(value: &Value) -> String {
    match value {
        Value::Array(items) => {
            format!("[{}]", items.iter().map(normalized_json).collect::<Vec<_>>().join(","))
        }
        Value::Object(members) => {
            let members: BTreeSet<_> = members
                .iter()
                .map(|(key, it)| format!("{key:?}:{}", normalized_json(it)))
                .collect();
            format!("{{{}}}", members.into_iter().collect::<Vec<_>>().join(","))
        }
        _ => match value.as_f64() {
            Some(float) if value.is_f64() => float.to_string(),
            _ => value.to_string(),
        },
    }
}

fn hash(value: impl Hash) -> u64 {
    let mut hasher = DefaultHasher::new();
    value.hash(&mut hasher);
    hasher.finish()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each answer has rows of a text and a FLOAT, as `a,1 b,2`.
    fn compare(certainty: Certainty, reads: &[(&str, &str)]) -> String {
        let sort_columns: Vec<_> =
            matches!(certainty, Certainty::RowsBelow(_)).then_some(0).into_iter().collect();
        let guarantee = ResultGuarantee { certainty, sort_columns, merges_rows: false };
        let answer = |rows: &str| {
            let columns = [("t", ColumnKind::Text), ("f", ColumnKind::Float { n_digits: 6 })];
            let columns = columns.map(|(name, kind)| Column { name: name.into(), kind }).into();
            let row = |row: &str| {
                row.split(',').map(|value| (value != "NULL").then(|| value.into())).collect()
            };
            Answer::new(&guarantee, columns, &rows.split_whitespace().map(row).collect::<Vec<_>>())
        };

        let mut observed = ObservedAnswers::default();
        reads.iter().for_each(|(source, target)| observed.add(answer(source), answer(target)));

        match observed.compare() {
            Comparison::Differs(it) if it.may_be_tie => format!("doubtful: {}", it.observation),
            Comparison::Differs(it) => it.observation,
            other => format!("{other:?}"),
        }
    }

    #[test]
    fn only_what_the_statement_determines_is_compared() {
        assert_eq!(compare(Certainty::Nothing, &[("a,1", "")]), "Equal");
        assert_eq!(compare(Certainty::RowCount, &[("a,1", "b,2")]), "Equal");
        assert_eq!(
            compare(Certainty::Rows, &[("a,1.23457 b,1e20", "b,1e+20 a,1.2345679")]),
            "Equal"
        );
        assert_eq!(compare(Certainty::Rows, &[(",1", "NULL,1")]), "the values of `t` differ");
        assert_eq!(
            compare(Certainty::Rows, &[("a,1 b,2", "a,2 b,1")]),
            "the same values form different rows"
        );

        assert_eq!(
            compare(Certainty::Sequence, &[("a,1 b,2", "b,2 a,1")]),
            "the rows come in a different order"
        );
        assert_eq!(compare(Certainty::RowsBelow(1), &[("a,1", "A,2")]), "Equal");
        assert_eq!(
            compare(Certainty::RowsBelow(1), &[("a,1", "B,2")]),
            "the rows come in a different order"
        );
        assert_eq!(compare(Certainty::RowsBelow(2), &[("a,1", "a,2")]), "the values of `f` differ");
    }

    #[test]
    fn an_order_that_only_a_collation_could_judge_is_not_equal() {
        let of = |target| compare(Certainty::RowsBelow(9), &[("Köln,1 Århus,2", target)]);
        assert_eq!(of("Köln,1 Århus,2"), "Equal");
        assert_eq!(of("Århus,2 Köln,1"), "doubtful: the rows come in a different order");
    }

    #[test]
    fn json_is_compared_by_value() {
        let of = |text: &str| ColumnKind::Text.hash(Some(text.as_bytes()));
        assert_eq!(of(r#"[{"b": 1, "aa": 2.0}]"#), of(r#"[{"aa":2,"b":1}]"#));
        for (one, other) in [
            ("[1, 2]", "[2, 1]"),
            ("[1]", r#"["1"]"#),
            ("[9007199254740993]", "[9007199254740992]"),
        ] {
            assert_ne!(of(one), of(other));
        }
    }

    #[test]
    fn only_what_stays_constant_can_differ() {
        assert_eq!(compare(Certainty::Rows, &[("a,2", "a,1"), ("a,3", "a,2")]), "Equal");
        assert_eq!(compare(Certainty::Rows, &[("a,2", "a,1"), ("a,4", "a,3")]), "Unstable");
        assert_eq!(compare(Certainty::Rows, &[("a,2", "b,1"), ("", "b,1")]), "Unstable");
        assert_eq!(
            compare(Certainty::Rows, &[("a,1", ""), ("a,2", "")]),
            "rows: 1 in the source, 0 in the target"
        );
    }
}
