//! Whether the rows of a source table can be distinguished from all others in its target table.
//!
//! Replication executes foreign-key cascades in the target itself. A cascade finds children by the
//! value of their foreign key, and in a merged table that value may refer to another shard's
//! parent. Only extracted columns identify a row's shard. The precheck and replication both ask
//! here.

use std::collections::{BTreeMap, BTreeSet};

use dm_model::TableName;

use crate::{OtherSources, route::Router};

/// The extracted columns of a route, with their values as a target may compare them.
type ShardMark = BTreeMap<String, String>;

/// The tables of one source, by target table and mark.
#[derive(Debug, Default)]
pub struct ShardMarks(BTreeMap<TableName, BTreeMap<ShardMark, BTreeSet<TableName>>>);

/// Who else writes to a target table, beside the tables that were added.
#[derive(Debug, Clone, Copy)]
pub struct OtherWriters<'a> {
    pub in_this_source: bool,
    /// The rules of the other sources, if one of them writes there.
    pub in_other_sources: Option<&'a OtherSources>,
}

impl ShardMarks {
    /// Registers a source table with its target table and extracted columns. Repeating it has no
    /// effect.
    pub fn add(&mut self, table: &TableName, target: &TableName, mark: &[(String, String)]) {
        self.0
            .entry(target.clone())
            .or_default()
            .entry(mark_of(mark))
            .or_default()
            .insert(table.clone());
    }

    /// True when the table's mark, which may be empty, selects only its own rows.
    pub fn distinguish(
        &self,
        router: &Router,
        table: &TableName,
        target: &TableName,
        others: OtherWriters<'_>,
    ) -> bool {
        let Some(marks) = self.0.get(target) else { return false };
        let Some((mark, alike)) = marks.iter().find(|(_, tables)| tables.contains(table)) else {
            return false;
        };

        let is_alone_here = marks.len() == 1 && !others.in_this_source;

        // `source-regexp` may take the same text from two source ids.
        let differs_from = |sources: &OtherSources| {
            let routes = sources
                .rules()
                .iter()
                .filter_map(|other| other.router.route_table(table, other.source.as_str()).ok());
            routes
                .filter(|routed| routed.table == *target)
                .all(|routed| !selects(mark, &mark_of(&routed.extracted)))
        };

        // No other table of this source has the same mark. An empty mark selects all rows, so it
        // needs a table that nobody else writes. The mark selects no rows with another mark. And if
        // other sources write there, the mark names the source, and differs from theirs.
        alike.len() == 1
            && (is_alone_here || !mark.is_empty())
            && marks.keys().all(|other| other == mark || !selects(mark, other))
            && others
                .in_other_sources
                .is_none_or(|sources| router.extracts_source(table) && differs_from(sources))
    }
}

/// Whether a condition on the extracted columns `mark` may find rows that were written with
/// `other`.
pub fn may_select(mark: &[(String, String)], other: &[(String, String)]) -> bool {
    selects(&mark_of(mark), &mark_of(other))
}

fn mark_of(extracted: &[(String, String)]) -> ShardMark {
    extracted.iter().map(|(column, value)| (column.to_lowercase(), comparable(value))).collect()
}

/// Normalizes a value, so that values which the target may treat as equal are equal. A collation
/// may ignore case. In a numeric column `01` is 1, and an empty string is 0.
fn comparable(value: &str) -> String {
    let is_number = value.bytes().all(|byte| byte.is_ascii_digit());
    if is_number { value.trim_start_matches('0').to_owned() } else { value.to_lowercase() }
}

/// Whether a condition on `mark` may find rows that were written with `other`. A column that
/// `other` does not fill has its default, which is taken to be NULL, empty or 0.
fn selects(mark: &ShardMark, other: &ShardMark) -> bool {
    mark.iter().all(|(column, value)| other.get(column).map_or("", String::as_str) == value)
}

#[cfg(test)]
mod tests {
    use dm_model::SourceId;

    use super::*;
    use crate::{CaseSensitivity, block_allow, route};

    /// Which of two shards can be told from the other. A mark is written as `column=value …`.
    fn apart(shards: [&str; 2]) -> [bool; 2] {
        let target = TableName::new("s", "all");
        let mut marks = ShardMarks::default();
        let tables = ["a", "b"].map(|name| TableName::new("s", name));
        for (table, text) in tables.iter().zip(shards) {
            let pairs = text.split_whitespace().map(|pair| pair.split_once('=').unwrap());
            marks.add(
                table,
                &target,
                &pairs.map(|(name, value)| (name.into(), value.into())).collect::<Vec<_>>(),
            );
        }

        let others = OtherWriters { in_this_source: true, in_other_sources: None };
        tables.map(|table| marks.distinguish(&Router::default(), &table, &target, others))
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

    #[test]
    fn sources_must_get_different_values() {
        let extract =
            route::ExtractSource { source_regexp: "mysql-(.)".into(), target_column: "c".into() };
        let routes = [route::Rule {
            schema_pattern: "s".into(),
            target_schema: "s".into(),
            extract_source: Some(extract),
            ..route::Rule::default()
        }];

        let router = Router::compile(&routes, CaseSensitivity::Sensitive).unwrap();
        let table = TableName::new("s", "t");
        let mut marks = ShardMarks::default();
        marks.add(&table, &table, &router.route_table(&table, "mysql-10").unwrap().extracted);

        for (other, is_apart) in [("mysql-20", true), ("mysql-11", false)] {
            let id = SourceId::parse(other).unwrap();
            let allowed = block_allow::Rule::default();
            let sources = OtherSources::compile([(&id, &allowed, &routes[..])], None).unwrap();
            let others = OtherWriters { in_this_source: false, in_other_sources: Some(&sources) };
            assert_eq!(marks.distinguish(&router, &table, &table, others), is_apart, "{other}");
        }
    }
}
