//! Guards the origins of reference tables when a task is updated, started or stopped (ADR 136).
//!
//! A target table must have exactly the rows of its origin as of that source's checkpoint. So an
//! origin changes only through an update, which makes the new one copy the table again.
//!
//! An entry (`Rule`) of `reference-tables` in the task file names some target tables, and the
//! source and database that are their origin.

use std::collections::BTreeSet;

use dm_config::SubtaskConfig;
use dm_copies::obstacle_between;
use dm_model::{Flavor, SourceId, SubtaskId, TableName};
use dm_mysql::{Connector, Purpose, schema};
use dm_precheck::gather::meta_tables;
use dm_rules::reference::{Role, Rule};
use dm_state::State;
use dm_store::source_position;

use super::shared_tables::target_of;
use crate::{api::ApiError, context::Context, error::Error, leader::fence::config_of, tables};

const KEY: &str = "reference-tables";

/// The existing tables of which the source becomes the origin. Other sources are not contacted,
/// because the former origin may be gone.
pub(super) async fn adopted(
    old: &SubtaskConfig,
    new: &SubtaskConfig,
) -> Result<BTreeSet<TableName>, Error> {
    let is_named = |rule: &Rule| names(rule, &new.id.source);
    if old.reference_tables == new.reference_tables || !new.reference_tables.iter().any(is_named) {
        return Ok(BTreeSet::new());
    }

    let before = old.rules()?.router;
    let after = new.rules()?.router;
    let mut tables = tables::replicated(new).await?;
    tables.retain(|table| {
        after.reference_role(table) == Some(Role::Origin)
            && before.reference_role(table) != Some(Role::Origin)
    });

    Ok(tables)
}

/// Returns the target tables that an update replaces. `pairs` has each subtask's configuration
/// before and after it.
///
/// # Errors
/// An entry cannot be removed, or a target table would not have exactly one origin that fits.
pub(super) async fn check_update(
    pairs: &[(SubtaskConfig, SubtaskConfig)],
) -> Result<Vec<TableName>, ApiError> {
    let changed = pairs.iter().find(|(old, new)| old.reference_tables != new.reference_tables);
    let Some((old, new)) = changed else { return Ok(Vec::new()) };
    check_kept(&old.reference_tables, pairs.iter().map(|(_, new)| new))?;

    let mut supplied = Vec::new();
    for (old, new) in pairs {
        for table in adopted(old, new).await? {
            supplied.push((target_of(new, &table)?.to_string().to_lowercase(), new, table));
        }
    }

    let list = async {
        let mut conn = Connector::new(&new.target, Purpose::Check).connect().await?;
        let entries = schema::table_names(&mut conn).await;
        let _closed = conn.disconnect().await;
        Ok(entries?)
    };
    let entries = tables::in_target(new, Box::pin(list)).await?;

    let before = old.rules().map_err(Error::from)?.router;
    let after = new.rules().map_err(Error::from)?.router;
    let origin = |rule: &Rule| (rule.source_id.clone(), rule.source_schema.clone());
    let mut replaced = Vec::new();

    for target in entries.into_iter().filter(|entry| entry.is_table()).map(|entry| entry.name) {
        let Some(rule) = after.reference_rule(&target) else { continue };
        if before.reference_rule(&target).map(origin) == Some(origin(rule)) {
            continue;
        }

        let name = target.to_string().to_lowercase();
        let origins: Vec<_> = supplied.iter().filter(|(other, ..)| *other == name).collect();
        let [(_, config, table)] = origins[..] else {
            let mut why =
                format!("that shard has {} tables for {target}, and needs one", origins.len());
            if let Some(present) = before.reference_rule(&target) {
                why = format!("{why}; the task now has {present}");
            }
            return Err(refusal(rule, why).into());
        };

        let compare =
            async { Ok(obstacle_between((&new.target, &target), (&config.from, table)).await?) };
        if let Some(obstacle) = tables::in_target(new, Box::pin(compare)).await? {
            let why = format!(
                "compared with {target}, this shard {obstacle}; give it the target's rows, or \
                 delete them in the target after `SET foreign_key_checks = 0`"
            );
            return Err(refusal(rule, why).into());
        }

        replaced.push(target);
    }

    Ok(replaced)
}

/// Refuses to start the subtasks in `resumed` with other origins than the running subtasks have,
/// or than those with which their checkpoints were written.
pub(super) async fn check_start(
    context: &Context,
    state: &State,
    subtasks: &[SubtaskConfig],
    resumed: &[SubtaskId],
) -> Result<(), Error> {
    let is_resumed =
        |subtask: &&SubtaskConfig| resumed.contains(&subtask.id) && subtask.mode.has_target();

    for subtask in subtasks.iter().filter(is_resumed) {
        let running = state.subtasks_of_task(&subtask.id.task).find(|other| !other.is_unstarted());
        if let Some(running) = running
            && config_of(context, state, &running.id)?.reference_tables != subtask.reference_tables
        {
            let workaround = "use `config task update` first";
            return Err(Error::Unchangeable { key: KEY, workaround });
        }

        let read = async {
            // No GTID is read, so an arbitrary flavor saves asking the source for its own.
            let config = SubtaskConfig { flavor: Some(Flavor::MariaDb), ..subtask.clone() };
            let target = meta_tables(&config).await?;
            let mut conn = target.connector().connect().await?;
            let rules = source_position::last_rules(&mut conn, &target).await;
            let _closed = conn.disconnect().await;
            Ok(rules?)
        };
        let Some(stored) = tables::in_target(subtask, Box::pin(read)).await? else { continue };
        check_kept(stored.reference_tables(), subtasks.iter())?;

        let mut own =
            subtask.reference_tables.iter().filter(|rule| names(rule, &subtask.id.source));
        if let Some(rule) = own.find(|rule| !stored.reference_tables().contains(rule)) {
            let former = stored.reference_tables().iter().find(|old| has_same_tables(old, rule));
            let former = former.map_or_else(|| "no such entry".to_owned(), Rule::to_string);
            return Err(refusal(rule, format!("the checkpoint was written with {former}")));
        }
    }

    Ok(())
}

/// Refuses to stop an origin's source while other sources of the task go on.
pub(super) fn check_leaving(
    context: &Context,
    state: &State,
    leaving: &[SubtaskId],
) -> Result<(), Error> {
    let staying = leaving.first().and_then(|first| {
        state.subtasks_of_task(&first.task).find(|subtask| !leaving.contains(&subtask.id))
    });

    // A configuration that cannot be resolved must not keep a subtask from being stopped.
    let Some(Ok(config)) = staying.map(|subtask| config_of(context, state, &subtask.id)) else {
        return Ok(());
    };

    let is_left = |rule: &&Rule| leaving.iter().any(|id| names(rule, &id.source));
    match config.reference_tables.iter().find(is_left) {
        Some(rule) => Err(refusal(rule, "another shard must take over before this one leaves")),
        None => Ok(()),
    }
}

/// Refuses to remove an entry of `before`, unless its tables can become ordinary merged tables.
/// That needs a shard column, because all shards have the same keys. The origin's source drops the
/// target table for that, so it must stay in the task.
fn check_kept<'a>(
    before: &[Rule],
    subtasks: impl Iterator<Item = &'a SubtaskConfig> + Clone,
) -> Result<(), Error> {
    for old in before {
        let mut entries = subtasks.clone().flat_map(|subtask| &subtask.reference_tables);
        if entries.any(|rule| has_same_tables(old, rule)) {
            continue;
        }

        let Some(origin) = subtasks.clone().find(|subtask| names(old, &subtask.id.source)) else {
            return Err(refusal(old, "remove this entry first, and then its source"));
        };

        let target = TableName::new(&old.target_schema, &old.table_pattern);
        let unlisted = SubtaskConfig { reference_tables: Vec::new(), ..origin.clone() };
        if unlisted.rules()?.router.shard_column_of_target(&target).is_none() {
            return Err(refusal(old, "this entry cannot be removed without a shard column"));
        }
    }

    Ok(())
}

fn has_same_tables(one: &Rule, other: &Rule) -> bool {
    one.target_schema == other.target_schema && one.table_pattern == other.table_pattern
}

/// Whether `rule` has its origin in `source`.
fn names(rule: &Rule, source: &SourceId) -> bool {
    rule.source_id == source.as_str()
}

fn refusal(rule: &Rule, why: impl Into<String>) -> Error {
    Error::ReferenceTable { entry: rule.to_string(), why: why.into() }
}
