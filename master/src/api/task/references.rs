//! Guards the origins of reference tables when a task is updated, started or stopped (ADR 136).
//!
//! A target table must have exactly the rows of its origin as of that source's checkpoint. So an
//! origin changes only through an update, which makes the new one copy the table again.

use std::{collections::BTreeSet, sync::Arc};

use dm_config::SubtaskConfig;
use dm_model::{Flavor, SourceId, SubtaskId, TableName, human};
use dm_mysql::{Connector, Purpose, schema};
use dm_precheck::gather::meta_tables;
use dm_preflight::count_lost_keys;
use dm_rules::reference::{Role, Rule};
use dm_state::{State, record::DesiredStage};
use dm_store::source_position;

use super::{pause, set_stage, shared_tables::target_of};
use crate::{
    api::ApiError, context::Context, error::Error, leader::fence::config_of,
    leader_state::LeaderState, tables,
};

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
/// An entry is removed, or a target table would lose a key or not have exactly one origin.
pub(super) async fn check_update(
    pairs: &[(SubtaskConfig, SubtaskConfig)],
) -> Result<Vec<TableName>, ApiError> {
    let changed = pairs.iter().find(|(old, new)| old.reference_tables != new.reference_tables);
    let Some((old, new)) = changed else { return Ok(Vec::new()) };
    check_kept(&old.reference_tables, new)?;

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
        let origins = Vec::from_iter(supplied.iter().filter(|(other, ..)| *other == name));
        let [(_, config, table)] = origins[..] else {
            let why =
                format!("that shard has {} tables for {target}, and needs one", origins.len());
            return Err(refusal(rule, why).into());
        };

        let count =
            async { Ok(count_lost_keys((&new.target, &target), (&config.from, table)).await?) };
        let n_lost = tables::in_target(new, Box::pin(count)).await?;
        if n_lost > 0 {
            let why = format!(
                "{target} would lose {} that this shard lacks; insert them there, or delete them \
                 in the target after `SET foreign_key_checks = 0`",
                human::plural(n_lost, "row")
            );
            return Err(refusal(rule, why).into());
        }

        replaced.push(target);
    }

    Ok(replaced)
}

/// Runs `update` while the subtasks are paused. Otherwise, a worker that has not yet received the
/// new configuration could write to a table that the new origin has already copied.
pub(super) async fn while_paused<T>(
    context: &Context,
    leading: &Arc<LeaderState>,
    ids: &[SubtaskId],
    update: impl Future<Output = Result<T, Error>>,
) -> Result<T, ApiError> {
    let state = leading.cluster.local();
    let is_running = |id: &&SubtaskId| {
        state.subtask(id).is_some_and(|subtask| subtask.desired_stage == DesiredStage::Running)
    };
    let running: Vec<SubtaskId> = ids.iter().filter(is_running).cloned().collect();

    let paused_update = async {
        for outcome in pause(context, leading, &running).await? {
            outcome.result?;
        }
        Ok::<T, ApiError>(update.await?)
    };
    let outcome = paused_update.await;
    set_stage(leading, &running, DesiredStage::Running).await?;

    outcome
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
            // No GTID is read, so the source need not be asked for its flavor.
            let config = SubtaskConfig { flavor: Some(Flavor::MariaDb), ..subtask.clone() };
            let target = meta_tables(&config).await?;
            let mut conn = target.connector().connect().await?;
            let rules = source_position::last_rules(&mut conn, &target).await;
            let _closed = conn.disconnect().await;
            Ok(rules?)
        };
        let Some(stored) = tables::in_target(subtask, Box::pin(read)).await? else { continue };
        check_kept(stored.reference_tables(), subtask)?;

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

/// The other copies have not been replicated, so they cannot simply become shards.
fn check_kept(before: &[Rule], new: &SubtaskConfig) -> Result<(), Error> {
    let is_removed =
        |old: &&Rule| !new.reference_tables.iter().any(|rule| has_same_tables(old, rule));
    match before.iter().find(is_removed) {
        Some(rule) => Err(refusal(rule, "this entry cannot be removed from the task")),
        None => Ok(()),
    }
}

fn has_same_tables(one: &Rule, other: &Rule) -> bool {
    one.target_schema == other.target_schema && one.table_pattern == other.table_pattern
}

fn names(rule: &Rule, source: &SourceId) -> bool {
    rule.source_id == source.as_str()
}

fn refusal(rule: &Rule, why: impl Into<String>) -> Error {
    Error::ReferenceTable { entry: rule.to_string(), why: why.into() }
}
