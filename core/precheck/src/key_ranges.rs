//! Warns if shards of one target table have overlapping ranges in an integer column that is a
//! unique key there.
//!
//! The check reads only the two ends of an index. An overlap is no proof of a collision: shards may
//! use interleaved values. The values are never shown.

use std::collections::{BTreeMap, BTreeSet};

use dm_config::SubtaskConfig;
use dm_ddl::table::{DataType, Index, IndexOn, Table};
use dm_model::{TableName, quoting::quote_identifier};
use dm_mysql::inspector::Inspector;

use crate::{
    collisions::{advice, shared_keys},
    gather::Both,
    verdict::Finding,
};

pub(super) const NAME: &str = "sharding table key range checking";

#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
struct ShardRange {
    min: i128,
    max: i128,
    shard: String,
    advice: String,
}

pub(super) async fn find(
    subtasks: &[SubtaskConfig],
    seen: &[Both],
) -> dm_mysql::Result<Vec<Finding>> {
    let mut targets = BTreeSet::new();
    let tables = seen.iter().flat_map(|both| &both.source).flat_map(|source| &source.tables);
    let merged: BTreeSet<&TableName> =
        tables.flat_map(|table| &table.target).filter(|at| !targets.insert(*at)).collect();
    if merged.is_empty() {
        return Ok(Vec::new());
    }

    let mut ranges: BTreeMap<(&TableName, String), Vec<ShardRange>> = BTreeMap::new();
    for (subtask, both) in subtasks.iter().zip(seen) {
        let (Ok(source), Ok(target)) = (&both.source, &both.target) else { continue };
        let mut server = Inspector::connect(subtask.copy_from()).await?;
        for table in &source.tables {
            let (Ok(at), Ok(table_def)) = (&table.target, &table.table_def) else { continue };
            if !merged.contains(at) {
                continue;
            }

            let existing = target.tables.get(at).and_then(|table| table.as_ref().ok());
            let Some(shared) = shared_keys(table, existing) else { continue };
            for column in integer_keys(table_def, shared) {
                let sql = format!("SELECT MIN({column}), MAX({column}) FROM {}", table.name);
                let mut ends = Vec::new();
                server
                    .read_rows(&sql, |row| {
                        ends.extend(row.iter().filter_map(|text| integer((*text)?)))
                    })
                    .await?;

                if let [min, max] = ends[..] {
                    let shard = format!("{} of {}", table.name, subtask.id.source);
                    ranges.entry((at, column)).or_default().push(ShardRange {
                        min,
                        max,
                        shard,
                        advice: advice(table, existing.is_some()),
                    });
                }
            }
        }
    }

    let findings = ranges.into_iter().filter_map(|((at, column), mut ranges)| {
        ranges.sort();
        let (lower, upper) = ranges
            .iter()
            .zip(ranges.iter().skip(1))
            .find(|(lower, upper)| upper.min <= lower.max)?;

        Some(Finding::warn(format!(
            "the ranges of {column} overlap in {} and {}, and {at} can keep only one row for each \
             value: unless the shards never use the same value, {}",
            lower.shard, upper.shard, upper.advice
        )))
    });

    Ok(findings.collect())
}

fn integer(text: &[u8]) -> Option<i128> {
    str::from_utf8(text).ok()?.parse().ok()
}

/// The quoted integer columns that alone are a unique key of the target, and lead an index of the
/// shard.
fn integer_keys(shard: &Table, target: &Table) -> BTreeSet<String> {
    use DataType::{BigInt, Int, MediumInt, SmallInt, TinyInt};

    let keys = shard.columns.iter().filter(|column| {
        let is_column = |on: &IndexOn| {
            matches!(on, IndexOn::Column(name) if name.eq_ignore_ascii_case(&column.name))
        };
        let leads = |index: &Index| index.parts.first().is_some_and(|part| is_column(&part.on));
        matches!(column.data_type, TinyInt | SmallInt | MediumInt | Int | BigInt)
            && shard.indexes.iter().any(leads)
            && target.unique_keys().any(|key| key.parts.len() == 1 && leads(key))
    });

    keys.map(|column| quote_identifier(&column.name.to_lowercase())).collect()
}
