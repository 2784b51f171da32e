//! Looks for AUTO_INCREMENT keys that two shards of one target table have in common.
//!
//! The check reads only the lowest keys of each shard. That finds shards which all count from 1,
//! and proves nothing about the other rows. The keys themselves are never shown.

use std::collections::BTreeMap;

use dm_config::SubtaskConfig;
use dm_ddl::table::{IndexOn, Table};
use dm_model::{TableName, human, quoting::quote_identifier};
use dm_mysql::inspector::Inspector;

use crate::{
    gather::{Both, GatheredTarget, SourceTable},
    verdict::Finding,
};

pub(super) const NAME: &str = "sharding table key collision checking";
const N_KEYS: usize = 100;

pub(super) async fn find(
    subtasks: &[SubtaskConfig],
    seen: &[Both],
) -> dm_mysql::Result<Vec<Finding>> {
    let mut n_shards: BTreeMap<&TableName, usize> = BTreeMap::new();
    for table in seen.iter().flat_map(|both| &both.source).flat_map(|source| &source.tables) {
        if let Ok(at) = &table.target {
            *n_shards.entry(at).or_default() += 1;
        }
    }

    let mut holders = BTreeMap::new();
    let mut collisions = BTreeMap::new();
    for (subtask, both) in subtasks.iter().zip(seen) {
        let (Ok(source), Ok(target)) = (&both.source, &both.target) else { continue };
        let mut server = Inspector::connect(subtask.copy_from()).await?;
        for table in &source.tables {
            let Some((at, column)) =
                counter(table, target).filter(|(at, _)| n_shards.get(at) > Some(&1))
            else {
                continue;
            };

            let sql = format!("SELECT {column} FROM {} ORDER BY 1 LIMIT {N_KEYS}", table.name);
            let mut keys = Vec::new();
            server
                .read_rows(&sql, |row| keys.extend(row.iter().flatten().map(|key| key.to_vec())))
                .await?;

            let shard = (&table.name, &subtask.id.source);
            if let Some(other) = keys.into_iter().find_map(|key| holders.insert((at, key), shard)) {
                let text = format!(
                    "{column} of {at} in {} of {} and {} of {}",
                    other.0, other.1, shard.0, shard.1
                );
                collisions
                    .entry(at)
                    .or_insert((advice(table, target.tables.contains_key(at)), text));
            }
        }
    }

    let mut by_advice: BTreeMap<String, Vec<String>> = BTreeMap::new();
    for (advice, text) in collisions.into_values() {
        by_advice.entry(advice).or_default().push(text);
    }

    let finding = |(advice, keys): (String, Vec<String>)| {
        let keys = human::short_list_of_clauses(keys);
        Finding::fail(format!(
            "shards have rows with the same key, and the target can keep only one of them: {keys}. \
             To keep both, {advice}"
        ))
    };

    Ok(by_advice.into_iter().map(finding).collect())
}

/// The definition in whose unique keys the shard's rows meet those of the others. `None` if DM will
/// create the target table with a shard column.
pub(super) fn shared_keys<'a>(
    shard: &'a SourceTable,
    existing: Option<&'a Table>,
) -> Option<&'a Table> {
    existing.or(shard.table_def.as_ref().ok().filter(|_| shard.shard_column.is_none()))
}

/// What lets the target keep rows of several shards with the same key.
pub(super) fn advice(shard: &SourceTable, target_exists: bool) -> String {
    const OPTION: &str = "add `--shard-column shard` (wizard: \"Add the shard's name to the \
                          keys\"; task file: `shard-column: shard` in the route)";
    match (&shard.shard_column, target_exists) {
        (Some(column), _) => {
            format!(
                "add `{column}` to the target table's unique keys, or drop it so that DM creates it"
            )
        }
        (None, true) => format!("drop the target table and {OPTION}"),
        (None, false) => OPTION.to_owned(),
    }
}

/// The table's target and its quoted AUTO_INCREMENT column, if this column alone is a unique key
/// there.
fn counter<'a>(table: &'a SourceTable, target: &GatheredTarget) -> Option<(&'a TableName, String)> {
    let at = table.target.as_ref().ok()?;
    let table_def = table.table_def.as_ref().ok()?;
    let column = &table_def.columns.iter().find(|column| column.auto_increment)?.name;
    let merged = shared_keys(table, target.tables.get(at).and_then(|table| table.as_ref().ok()))?;
    let is_counter =
        |on: &IndexOn| matches!(on, IndexOn::Column(name) if name.eq_ignore_ascii_case(column));
    let is_key = merged.unique_keys().any(|key| key.parts.iter().all(|part| is_counter(&part.on)));

    is_key.then(|| (at, quote_identifier(column)))
}
