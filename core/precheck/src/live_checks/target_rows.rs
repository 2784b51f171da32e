//! Refuses a copy or load into target tables that have rows, because it would replace those with
//! the same key.
//!
//! A task file that sets `on-duplicate-logical` has decided about such rows, and gets a warning.
//! Rows that the task itself has written are no obstacle: `--remove-meta` gets a warning for them,
//! and a task that resumes or a source that joins a merge gets none.

use std::collections::BTreeSet;

use dm_config::{SubtaskConfig, db::DbConfig};
use dm_model::TableName;
use dm_mysql::{Connector, Purpose, Result, schema};
use dm_store::fence::records::selection;

use crate::{Checkpoints, Finding, gather, gather::GatheredServers};

pub(super) const NAME: &str = "target rows check";

const REMAIN: &str = "Rows that the source lacks will remain. Unless you want that, stop the task \
                      if it runs, empty these tables, and start it with `--remove-meta`.";
const DECIDE: &str = "The copy would replace the rows that have the same keys. Empty these \
                      tables, or route the source's tables elsewhere. To replace those rows, set \
                      `on-duplicate-logical: auto` in the `loader` of each entry of \
                      `mysql-instances`.";
/// For tables that the rules merely allow a dump to fill. They may belong to another application,
/// so the advice must not be to empty them.
const NARROW: &str = "DM does not know whether the dump has these tables, so do not delete their \
                      rows because of this finding. Name the dump's databases or tables in \
                      `block-allow-list`, so that the check covers only those. To let the load \
                      replace rows with the same keys, set `on-duplicate-logical: auto` in the \
                      `loader`.";

pub(super) async fn find(
    target: &DbConfig,
    subtasks: &[SubtaskConfig],
    seen: &[GatheredServers],
    checkpoints: Checkpoints,
) -> Result<Vec<Finding>> {
    let mut conn = Connector::new(target, Purpose::Check).connect().await?;
    // Target tables that the task has written to; tables that it certainly fills; tables that it
    // may fill, if a dump was read only in part; and of the last two, those without a decision.
    let mut own = BTreeSet::new();
    let mut certain = BTreeSet::new();
    let mut possible = BTreeSet::new();
    let mut undecided = BTreeSet::new();
    let mut findings = Vec::new();
    let mut stored = None;

    for (subtask, both) in subtasks.iter().zip(seen) {
        let (Ok(source), Ok(target)) = (&both.source, &both.target) else { continue };
        let may_fill_more = !source.has_all_tables && !source.is_dump_refused;
        if !may_fill_more && target.tables.is_empty() {
            continue;
        }

        let has_run = gather::has_run(subtask).await?;
        if has_run && checkpoints == Checkpoints::Kept {
            own.extend(target.tables.keys().cloned());
            findings.extend((!subtask.mode.has_source()).then(|| earlier_load(subtask)));
            continue;
        }

        let mut filled: BTreeSet<TableName> = target.tables.keys().cloned().collect();
        certain.extend(filled.iter().cloned());
        if may_fill_more {
            let tables =
                schema::table_names(&mut conn).await?.into_iter().filter(|entry| entry.is_table());
            filled.extend(possible_targets(subtask, tables.map(|entry| entry.name)));
            possible.extend(filled.iter().cloned());
        }

        if stored.is_none() {
            let meta = gather::meta_tables(subtask).await?;
            stored = Some(selection::written_tables(&mut conn, &meta).await?);
        }

        // A checkpoint of the original DM, or of a load, does not say which tables it is about.
        let is_recorded = stored.as_ref().is_some_and(|it| it.contains_key(&subtask.id.source));
        if has_run && !is_recorded {
            own.extend(filled);
        } else if !subtask.load.has_on_duplicate {
            undecided.extend(filled);
        }
    }

    own.extend(stored.into_iter().flatten().flat_map(|(_, tables)| tables));
    let possible = &possible - &certain;
    for (mut tables, text, if_refused, if_permitted) in [
        (certain, "target tables already have rows", DECIDE, REMAIN),
        (
            possible,
            "target tables that the unchecked part of the dump may fill already have rows",
            NARROW,
            NARROW,
        ),
    ] {
        if checkpoints == Checkpoints::Kept {
            tables.retain(|table| !own.contains(table));
        }

        let tables: Vec<&TableName> = tables.iter().collect();
        let found = schema::have_rows(&mut conn, &tables).await?.into_iter().zip(tables);
        let (refused, permitted): (Vec<_>, Vec<_>) = found
            .filter_map(|(has_rows, table)| has_rows.then_some(table))
            .partition(|table| undecided.contains(*table) && !own.contains(*table));

        let listed = |tables: Vec<&TableName>| {
            let names: Vec<String> = tables.iter().map(ToString::to_string).collect();
            (!names.is_empty()).then(|| format!("{text}: {}", names.join(", ")))
        };
        findings
            .extend(listed(refused).map(|text| Finding::fail(text).with_instruction(if_refused)));
        findings.extend(
            listed(permitted).map(|text| Finding::warn(text).with_instruction(if_permitted)),
        );
    }

    let _closed = conn.disconnect().await;

    Ok(findings)
}

/// Without a source, no validation would notice that the rows are those of an older dump.
fn earlier_load(subtask: &SubtaskConfig) -> Finding {
    let source = &subtask.id.source;
    Finding::warn(format!(
        "the target has the checkpoint of an earlier load of source {source}, \
         whose rows are not loaded again"
    ))
    .with_instruction(
        "To load another dump, stop the task, empty its tables, and start it with `--remove-meta`.",
    )
}

/// Those of the target's `tables` that the task's rules allow a dump to fill.
fn possible_targets(
    subtask: &SubtaskConfig,
    tables: impl Iterator<Item = TableName>,
) -> Vec<TableName> {
    let Ok(rules) = subtask.rules() else { return Vec::new() };
    let keeps_name = |name: &TableName| {
        rules.block_allow.allows_table(name)
            && rules
                .router
                .route_table(name, subtask.id.source.as_str())
                .is_ok_and(|target| target.table == *name)
    };

    let is_routed_to = |name: &TableName| {
        let mut routes = subtask
            .routes
            .iter()
            .filter(|route| route.target_schema.eq_ignore_ascii_case(&name.schema));
        routes.any(|route| {
            route.target_table.is_empty() || route.target_table.eq_ignore_ascii_case(&name.table)
        })
    };

    tables
        .filter(|name| {
            name.schema != subtask.meta_schema && (keeps_name(name) || is_routed_to(name))
        })
        .collect()
}
