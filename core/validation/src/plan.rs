//! Which columns of a target table and of its source tables are compared, and how each server is asked for them.
//!
//! Columns are matched by name, as in replication. If a migrated column cannot be compared, the table is never equal.

use dm_ddl::table::{Column, DataType};
use dm_model::name::quote_identifier;

use crate::{
    checksum::Checksums,
    normal_form::{NormalForm, is_integer},
    scan::Scan,
    side::ComparisonSide,
    verdict::Equality,
};

/// A verdict names at most so many ranges of keys.
const SHOWN_RANGES: usize = 10;

#[derive(Debug, Clone)]
pub struct ComparisonPlan {
    /// In the order of the source tables. All of them add to the same checksums.
    pub sources: Vec<Scan>,
    pub target: Scan,
    /// Columns whose values are not migrated: generated ones, and those that only the target has.
    pub ignored_columns: Vec<String>,
    /// Columns of a source table that the target or another source table lacks.
    unmatched_columns: Vec<String>,
    range_column: Option<String>,
}

impl ComparisonPlan {
    /// `None`: the tables have no column in common.
    pub fn new(sources: &[ComparisonSide], target: &ComparisonSide) -> Option<Self> {
        let sides = || sources.iter().chain([target]);
        let mut names: Vec<&str> = Vec::new();
        for name in sides().flat_map(ComparisonSide::column_names) {
            if !names.iter().any(|known| known.eq_ignore_ascii_case(name)) {
                names.push(name);
            }
        }
        let (mut compared, mut ignored_columns, mut unmatched_columns) = (Vec::new(), Vec::new(), Vec::new());
        for name in names {
            if sides().all(|side| side.has(name)) && sides().any(|side| side.stores(name)) {
                compared.push(name);
            } else if sources
                .iter()
                .any(|side| side.stores(name) && !side.column(name).is_some_and(Column::is_generated_invisible_key))
            {
                unmatched_columns.push(name.to_owned());
            } else {
                ignored_columns.push(name.to_owned());
            }
        }
        compared.first()?;
        let is_integer =
            |name: &&str| sides().all(|side| side.column(name).is_some_and(|it| is_integer(&it.data_type)));
        let range_column = sides().flat_map(ComparisonSide::key_names).find(is_integer);
        let range_field = range_column.and_then(|key| compared.iter().position(|name| name.eq_ignore_ascii_case(key)));
        // MariaDB's JSON is text. It is compared by value as soon as one side has a real JSON column.
        let is_json =
            |name: &&str| sides().any(|side| side.column(name).is_some_and(|it| it.data_type == DataType::Json));
        let json_columns: Vec<&str> = compared.iter().copied().filter(is_json).collect();
        let scan = |side: &ComparisonSide| {
            let fields = compared.iter().map(|name| {
                let (expression, form) = side.field(name, &target.column(name)?.data_type)?;
                Some((expression, if json_columns.contains(name) { NormalForm::Json } else { form }))
            });
            Some(Scan::new(&side.name, &side.table_def, fields.collect::<Option<_>>()?, range_field))
        };
        Some(Self {
            sources: sources.iter().map(scan).collect::<Option<_>>()?,
            target: scan(target)?,
            ignored_columns,
            unmatched_columns,
            range_column: range_field.and(range_column).map(quote_identifier),
        })
    }

    /// Evaluates the checksums of complete scans.
    pub fn verdict(&self, sources: Checksums, target: Checksums) -> Equality {
        let ranges = sources.differences(target);
        if ranges.is_empty() {
            return match self.unmatched_columns.as_slice() {
                [] => Equality::Equal,
                columns => Equality::NotCompared(format!(
                    "the target or a shard lacks these columns: {}; the other columns are equal",
                    columns.join(", ")
                )),
            };
        }
        let Some(column) = &self.range_column else { return Equality::Different("the checksums differ".to_owned()) };
        let mut shown: Vec<String> =
            ranges.iter().take(SHOWN_RANGES).map(|range| format!("{} to {}", range.start(), range.end())).collect();
        if ranges.len() > SHOWN_RANGES {
            shown.push(format!("and in {} more ranges", ranges.len() - SHOWN_RANGES));
        }
        Equality::Different(format!("the checksums differ where {column} is {}", shown.join(", ")))
    }
}

#[cfg(test)]
mod tests;
