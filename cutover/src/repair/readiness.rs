//! Checks whether the task, its tables and the former source allow a rollback by comparison. It
//! only reads.
//!
//! The repair deletes what the target lacks, so these checks look for data that the target may
//! never have had.

use std::collections::{BTreeMap, BTreeSet};

use dm_cutover_machine::{
    checklist::{Finding, FindingId, Severity},
    plan::Program,
};
use dm_ddl::table::{Column, Index, IndexOn, Table, print};
use dm_model::{
    TableName,
    human::short_list,
    privilege::{Databases, Duty},
    quoting::quote_identifier,
};

use super::{
    definitions::{self, Definitions},
    foreign_keys::{self, Reference},
    problem::RepairProblem,
    schema_plan::SchemaPlan,
};
use crate::{Inventory, Migration, Result, Source, checklist};

const TRIGGERS: &str =
    "SELECT trigger_schema, trigger_name, event_object_table FROM information_schema.triggers";

/// Why the task can never be rolled back by comparison: a row that the target lacks would not be a
/// deleted one, or a row that it has would not belong to one known table.
pub fn ineligibility(migration: &Migration, inventory: &Inventory) -> Option<Finding> {
    let problem = if let Some(table) = inventory.merged_table() {
        RepairProblem::Merged { table: table.clone() }
    } else {
        let mut shards = inventory.tables.values().flat_map(|table| &table.shards);
        let filtered =
            shards.find(|shard| migration.sources[shard.source_idx].omits_rows(&shard.name))?;
        RepairProblem::Filtered { table: filtered.name.clone() }
    };

    Some(Finding::new(Severity::Fatal, &problem))
}

/// The line of a baseline that says that the cutover has not proven the rows of the target's
/// `table` equal.
pub(super) fn unproven_line(table: &str) -> String {
    format!("unproven {table}").replace(char::is_control, " ")
}

/// The findings about what the target may never have had: skipped tables, and ignored columns.
pub(super) fn of_tables(
    migration: &Migration,
    inventory: &Inventory,
    consented: &BTreeSet<FindingId>,
) -> Vec<Finding> {
    let mut findings = Vec::new();
    for table in inventory.tables.values() {
        if migration.skips(&table.name) {
            findings.push(Finding::of_loss(
                &RepairProblem::Skipped { table: table.name.clone() },
                consented,
            ));
            continue;
        }

        for shard in table.shards.iter().filter(|shard| !shard.projection.keeps_all()) {
            let Some(def) = definitions::parse(&shard.create_sql) else { continue };
            let is_ignored = |column: &&Column| {
                shard.projection.ignores(&column.name) && column.generated.is_none()
            };
            let ignored: Vec<&Column> = def.columns.iter().filter(is_ignored).collect();
            if !ignored.is_empty() && !has_row_key(&shard.projection.table(&def)) {
                let problem = RepairProblem::IgnoredWithoutKey { table: shard.name.clone() };
                findings.push(Finding::of_loss(&problem, consented));
            }

            let is_required = |column: &&Column| {
                !column.nullable && column.default.is_none() && !column.auto_increment
            };

            for column in ignored.into_iter().filter(is_required) {
                let problem = RepairProblem::NoDefault {
                    table: shard.name.clone(),
                    column: quote_identifier(&column.name),
                };

                let optional = print::column(&Column { nullable: true, ..column.clone() });
                let sql = format!("ALTER TABLE {} MODIFY {optional};", shard.name);
                let command = migration.sources[shard.source_idx].address().script([sql]);
                findings.push(Finding::new(Severity::Fatal, &problem).with_command(command));
            }
        }
    }

    findings
}

/// The findings about the former source. `droppable` are the triggers that the cutover can create
/// again.
pub(super) async fn of_server(
    source: &Source,
    definitions: &Definitions<'_>,
    schema: &SchemaPlan,
    droppable: &[Program],
) -> Result<Vec<Finding>> {
    let tables = definitions.tables();
    let mut server = source.connect().await?;
    let mut findings = Vec::new();
    let mut databases = Databases::default().with_meta_schema(&source.config.meta_schema);
    databases.names.extend(tables.iter().map(|table| table.source.schema.clone()));

    // The privilege to try rows in a temporary table is not required here. Its lack has a finding
    // of its own, which the operator can accept.
    let mut duties = Duty::REPAIR.to_vec();
    duties.retain(|duty| *duty != Duty::TryRows);
    duties.retain(|duty| *duty != Duty::CreateForeignKeys || schema.adds_foreign_keys());
    duties.extend(server.facts().read_only.then_some(Duty::OverrideReadOnly));

    let held = server.grants().await?;
    let mut missing = held.missing(&duties, &databases);
    if !droppable.is_empty() {
        missing.merge(Box::pin(checklist::to_suspend_triggers(&mut server, &databases)).await?);
    }

    let grants = held.statements(&missing);
    if !grants.is_empty() {
        let problem = RepairProblem::Unprivileged { server: source.side() };
        findings.push(
            Finding::new(Severity::Fatal, &problem).with_command(source.address().script(grants)),
        );
    }

    if server.replica_channels().await?.is_some_and(|channels| !channels.is_empty()) {
        findings
            .push(Finding::new(Severity::Fatal, &RepairProblem::Replica { server: source.side() }));
    }

    let repaired: BTreeSet<&TableName> = tables.iter().map(|table| &table.source).collect();
    let mut unknown = Vec::new();
    for (schema, name, table) in server.query::<(String, String, String)>(TRIGGERS).await? {
        let trigger = TableName::new(schema.as_str(), name);
        let title = format!("TRIGGER {trigger}");
        if repaired.contains(&TableName::new(schema, table))
            && droppable.iter().all(|known| known.title != title)
        {
            unknown.push(trigger);
        }
    }

    if !unknown.is_empty() {
        let command = source
            .address()
            .script(unknown.iter().map(|trigger| format!("DROP TRIGGER {trigger};")));
        let problem = RepairProblem::Triggers { triggers: short_list(&unknown) };
        findings.push(Finding::new(Severity::Fatal, &problem).with_command(command));
    }

    // The repair runs no cascades, so a child table that it does not cover may be left with
    // orphans.
    let changed: BTreeSet<&TableName> = repaired.into_iter().chain(definitions.dropped()).collect();
    let mut excluded: BTreeMap<TableName, BTreeSet<TableName>> = BTreeMap::new();
    for Reference { child, parent } in foreign_keys::read(&mut server).await? {
        if changed.contains(&parent) && !changed.contains(&child) {
            excluded.entry(child).or_default().insert(parent);
        }
    }

    for (child, parents) in excluded {
        let problem = RepairProblem::Orphans { child, parents: short_list(parents) };
        findings.push(Finding::new(Severity::Blocks, &problem));
    }

    Ok(findings)
}

/// Whether a unique key has only columns that are NOT NULL.
fn has_row_key(table: &Table) -> bool {
    let is_total = |key: &Index| {
        key.parts.iter().all(|part| match &part.on {
            IndexOn::Column(name) => table.column(name).is_some_and(|(_, column)| !column.nullable),
            IndexOn::Expression(_) => false,
        })
    };
    table.unique_keys().any(is_total)
}
