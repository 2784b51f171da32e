//! Checks that a new copy can be followed by replication for the tables whose storage engine has no
//! snapshots, such as MyISAM. [`Protection`] has the rule, which the copier shares.
//!
//! A table that DM cannot protect fails the check, because a write during its copy would be applied
//! twice. The user may know that nobody writes to it, and then skips the check.

use std::collections::BTreeMap;

use dm_config::{
    SubtaskConfig,
    task::extra_args::{ExtraArgs, SnapshotConsistency},
};
use dm_ddl::{copy_order::without_snapshot::Protection, table::engine_without_transactions};
use dm_model::{
    TableName,
    human::{bytes, plural},
    privilege::{Databases, Duty},
};
use dm_mysql::{Connector, Purpose, SelectedSchemas, query::typed};

use super::Findings;
use crate::{
    Checkpoints,
    gather::{self, GatheredServers, GatheredSource, SourceTable},
    verdict::{Finding, FindingCode},
};

pub(super) const NAME: &str = "tables without snapshots";
/// The name in `ignore-checking-items`.
pub(super) const ITEM: &str = "table_snapshots";

const CONSENT: &str = "If nobody writes to it during the copy, add `--accept no-snapshots` to \
                       `dmctl migrate` (task file: `ignore-checking-items: [table_snapshots]`).";

/// `seen` is what the precheck has read for all sources of the task.
pub(super) async fn find(
    subtask: &SubtaskConfig,
    source: &GatheredSource,
    seen: &[GatheredServers],
    checkpoints: Checkpoints,
) -> Findings {
    let has_no_snapshots = |table: &&SourceTable| {
        table.table_def.as_ref().ok().and_then(engine_without_transactions).is_some()
    };
    let tables: Vec<_> = source.tables.iter().filter(has_no_snapshots).collect();
    if tables.is_empty() || (checkpoints == Checkpoints::Kept && gather::has_run(subtask).await?) {
        return Ok(Vec::new());
    }

    let mut conn = Connector::new(&subtask.from, Purpose::Check).connect().await?;
    // Only MySQL caches the sizes, and has this variable.
    let _unknown = typed::execute(&mut conn, "SET information_schema_stats_expiry = 0").await;
    let schemas: SelectedSchemas = tables.iter().map(|table| &table.name.schema).collect();
    let entries = schemas.tables(&mut conn).await?;
    let _closed = conn.disconnect().await;
    let entries: BTreeMap<_, _> = entries.iter().map(|entry| (&entry.name, entry)).collect();

    let mut n_feeders: BTreeMap<&TableName, usize> = BTreeMap::new();
    for table in seen.iter().flat_map(|both| &both.source).flat_map(|source| &source.tables) {
        if let Ok(target) = &table.target {
            *n_feeders.entry(target).or_default() += 1;
        }
    }

    let extra = ExtraArgs::parse(&subtask.dump.extra_args).unwrap_or_default();
    let mut findings = Vec::new();
    for SourceTable { name, target, table_def, .. } in tables {
        let (Some(entry), Ok(target), Ok(table_def)) = (entries.get(name), target, table_def)
        else {
            continue;
        };

        let has_key = table_def.identity().is_some();
        let can_replace = has_key && n_feeders.get(target) == Some(&1);
        let convert = format!("ALTER TABLE {name} ENGINE=InnoDB;");
        let (why, fix) = match Protection::choose(can_replace, entry.rows, entry.data_bytes) {
            Protection::SafeMode => continue,
            Protection::None => {
                let size = format!("{}, {}", plural(entry.rows, "row"), bytes(entry.data_bytes));
                (format!("reading it ({size}) would block its writers for over a second"), convert)
            }
            Protection::Lock if extra.consistency == SnapshotConsistency::None => {
                ("`--consistency none` allows no lock".to_owned(), convert)
            }
            Protection::Lock if source.grants.allow_on_table(Duty::LockTables, name) => continue,
            Protection::Lock => {
                let databases = Databases::named([&name.schema]);
                let grants = source.grants.statements_for(&[Duty::LockTables], &databases);
                ("DM's account may not lock it".to_owned(), grants.join(" "))
            }
        };

        let engine = engine_without_transactions(table_def).unwrap_or_default();
        let kind = if has_key { "is merged" } else { "has no key" };
        let text = format!(
            "table {name} {kind}, and {engine} has no snapshots. A write during its copy would be \
             applied twice unless DM locks the table, but {why}"
        );
        findings.push(
            Finding::fail(text)
                .with_code(FindingCode::NoSnapshots)
                .with_instruction(format!("{CONSENT} Otherwise, in the source, run: {fix}")),
        );
    }

    Ok(findings)
}
