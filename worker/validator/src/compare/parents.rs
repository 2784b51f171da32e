//! Finds out whether child rows have their parent rows.
//!
//! A skipped cascade explains an extra row in the target only if that row is an orphan.

use std::collections::BTreeSet;

use dm_config::subtask::Rules;
use dm_ddl::table::ForeignKey;
use dm_model::{TableName, quoting::quote_identifier};
use dm_validation::{
    ComparisonSide,
    reader::Reader,
    row::{Key, Row},
};

use crate::{catalog::Comparison, context::Checkout, error::Result, subtask::Subtask};

/// Those of `keys` whose target rows are no orphans: the target has the parent row for each of
/// their cascading foreign keys.
pub(crate) async fn keys_with_parents(
    checkout: &mut Checkout<'_>,
    comparison: &Comparison,
    keys: &[Key],
) -> Result<BTreeSet<Key>> {
    let is_orphan = target_condition(comparison, &checkout.context.subtask)?;
    let mut found = BTreeSet::new();
    let take = |row: &Row, selected: &[Option<&[u8]>]| {
        if !matches!(selected, [Some(b"1")]) {
            found.insert(row.key().to_vec());
        }
    };

    let reader = &comparison.plan.target;
    checkout.servers.target.look_up_with(reader, (is_orphan.as_str(), 1), keys, take).await?;

    Ok(found)
}

/// As [`is_orphan`], by the foreign keys of the comparison's own shard.
fn target_condition(comparison: &Comparison, subtask: &Subtask) -> Result<String> {
    let Comparison { entry, shards, plan } = comparison;
    let own = shards.iter().zip(&plan.sources).find(|(shard, _)| **shard == entry.shard);
    let Some((_, Reader { side, .. })) = own else { return Ok("0".to_owned()) };

    let source = subtask.config.id.source.as_str();
    Ok(is_orphan(side, &entry.shard.target, &subtask.config.rules()?, source))
}

/// The SQL condition that a row of `target` lacks the parent of one of the shard's cascading
/// foreign keys. Parents that are not migrated do not count. `rules` are those of the shard's
/// `source`.
pub(crate) fn is_orphan(
    shard: &ComparisonSide,
    target: &TableName,
    rules: &Rules,
    source: &str,
) -> String {
    let mut conditions = vec!["0".to_owned()];
    for key in shard.table_def.foreign_keys.iter().filter(|key| key.changes_rows()) {
        let parent = key.parent(&shard.name);
        let is_migrated =
            rules.block_allow.allows_table(&parent) || rules.block_allow.is_reference_copy(&parent);
        if !is_migrated {
            continue;
        }
        let Ok(routed) = rules.router.route_table(&parent, source) else { continue };

        // With a shard column, the same key in another shard's rows is not the parent.
        let mut key = key.clone();
        for (column, _) in shard.extracted.iter().filter(|it| routed.extracted.contains(it)) {
            key.columns.push(column.clone());
            key.parent_columns.push(column.clone());
        }

        conditions.push(orphan_condition(target, &key, &routed.table));
    }

    conditions.join(" OR ")
}

/// The SQL condition that a row of `child` references a row that `parent` lacks.
pub(crate) fn orphan_condition(child: &TableName, key: &ForeignKey, parent: &TableName) -> String {
    let mut present = Vec::new();
    let mut equal = Vec::new();
    for (column, referenced) in key.columns.iter().zip(&key.parent_columns) {
        let column = format!("{child}.{}", quote_identifier(column));
        present.push(format!("{column} IS NOT NULL"));
        equal.push(format!("dm_parent.{} = {column}", quote_identifier(referenced)));
    }

    format!(
        "({} AND NOT EXISTS (SELECT 1 FROM {parent} AS dm_parent WHERE {}))",
        present.join(" AND "),
        equal.join(" AND ")
    )
}
