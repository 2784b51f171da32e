//! The validation records of one subtask, with the settings applied that its validator has not seen
//! yet.
//!
//! The `validation` commands communicate with the validator through the target's meta schema: they
//! write `Settings` and read `Status`. The validator discards its results when `min_pass` is
//! raised, or when it begins to follow binlog changes.

use dm_config::SubtaskConfig;
use dm_model::{Stage, TaskName, error::Scope};
use dm_proto::{pb, state::State};
use dm_store::validation::{Selection, ValidationStore, configured_mode};
use dm_validation::record::{
    Budget, CASCADE_NOTE, DifferenceState, Leftovers, Mode, Settings, Status, StoredDifference,
    TableState, TableStatus,
};

use crate::{
    api::{ApiError, task::select},
    context::Context,
    error::Error,
    leader::fence::config_with_target,
    leader_state::{LeaderState, subtask_status, task_state},
};

/// Differences per query.
pub(super) const PAGE: usize = 1_000;

/// The states in which the rows differed at their last comparison.
pub(super) const UNRESOLVED: &[DifferenceState] =
    &[DifferenceState::Open, DifferenceState::RepairRequested, DifferenceState::Ignored];

pub(super) struct Records {
    pub(super) config: SubtaskConfig,
    pub(super) store: ValidationStore,
    pub(super) status: Status,
    /// The subtask's stage.
    pub(super) stage: Stage,
    subtask: pb::SubTaskStatus,
    is_cut_over: bool,
}

impl Records {
    /// Connects for the given sources of a task, or for all of them.
    pub(super) async fn of_task(
        context: &Context,
        leading: &LeaderState,
        task: &str,
        sources: &[String],
    ) -> Result<Vec<Self>, ApiError> {
        let task = TaskName::parse(task).map_err(|_| ApiError::task_not_found(task))?;
        let state = leading.read().await?;
        let mut all = Vec::new();

        for id in select(&state, &task, sources)? {
            let shown = state
                .subtask(&id)
                .map(|it| subtask_status::of(&state, it, Some(&leading.statuses)));
            let config = config_with_target(context, &state, &id)?;
            let opened = Box::pin(Self::open(config, shown.unwrap_or_default())).await;
            all.push(opened.map_err(|error| Error::of_database(Scope::Downstream, error))?);
        }

        Ok(all)
    }

    async fn open(
        config: SubtaskConfig,
        subtask: pb::SubTaskStatus,
    ) -> Result<Self, dm_mysql::Error> {
        let mut store = ValidationStore::connect(&config).await?;
        let mut settings = store.settings().await?;
        // A mode from a command overrides the task file's. A task that does not replicate has no
        // changes to follow, so it can only compare once.
        let mode = settings.mode.unwrap_or(configured_mode(&config));
        settings.mode =
            Some(if mode.follows_changes() && !config.mode.has_sync() { Mode::Once } else { mode });
        settings.budget =
            settings.budget.or(config.validate.budget_percent.and_then(Budget::from_percent));

        let stage = dm_proto::convert::stage_of(subtask.stage()).unwrap_or(Stage::New);
        let is_cut_over = settings.is_cut_over;
        let status = with_settings(store.status().await?, settings);
        Ok(Self { config, store, status, stage, subtask, is_cut_over })
    }

    pub(super) fn to_message(&self) -> pb::ValidationStatus {
        let message = dm_proto::validation::status(&self.config.id, &self.status, self.stage);
        // The verdict of a completed cutover is final, whatever the source logs afterwards.
        let is_final = self.is_cut_over && self.subtask.phase() == State::Paused;
        if is_final { message } else { task_state::with_current_verdict(message, &self.subtask) }
    }

    pub(super) fn check_replicates(&self) -> Result<(), Error> {
        if self.config.mode.has_sync() {
            Ok(())
        } else {
            Err(Error::CopyOnly { task: self.config.id.task.to_string() })
        }
    }

    pub(super) async fn tables(&mut self) -> Result<Vec<TableStatus>, ApiError> {
        let mut tables = self.store.tables().await?;
        for table in &mut tables {
            table.state = table.proven_state().clone();
            table.notes.extend(table.leftovers.as_ref().map(Leftovers::note));
            if table.is_cascaded() {
                table.notes.push(CASCADE_NOTE.to_owned());
            }
        }

        if self.status.tables.is_none() {
            tables.iter_mut().for_each(|table| table.state = TableState::Pending);
        }
        Ok(tables)
    }

    /// The next selected differences, or `None` after the last. Advances `selection`.
    pub(super) async fn next_page(
        &mut self,
        selection: &mut Selection<'_>,
    ) -> Result<Option<Vec<StoredDifference>>, ApiError> {
        let page = self.store.differences(*selection, PAGE).await?;
        let Some(last) = page.last() else { return Ok(None) };
        selection.after_id = last.id;
        Ok(Some(page))
    }
}

/// The status as it will be once the validator has read `settings`, so that a command shows at
/// once, also in a paused task. Results that the validator will discard are left out. An urgency
/// means that a cutover is waiting, which overrides the mode, the budget and a stop.
fn with_settings(mut status: Status, settings: Settings) -> Status {
    let mode =
        if settings.urgency.is_urgent() { Mode::Full } else { settings.mode.unwrap_or_default() };
    if settings.min_pass > status.min_pass
        || (mode.follows_changes() && !status.mode.follows_changes())
    {
        (status.tables, status.validated, status.n_pass_rows) = (None, None, 0);
    }

    // The budget is the share of time in which the validator may work. If the operator has set
    // none, the validator chooses it during the first pass, from the source's spare capacity.
    let budget = settings.budget.or(status.is_first_pass().then_some(status.budget));
    Status {
        mode,
        budget: if settings.urgency.is_urgent() {
            Budget::UNLIMITED
        } else {
            budget.unwrap_or_default()
        },
        is_stopped: settings.is_stopped && !settings.urgency.is_urgent(),
        cutover: settings.cutover,
        ..status
    }
}

#[cfg(test)]
mod tests {
    use dm_validation::record::{TableCounts, Verdict};

    use super::*;

    #[test]
    fn a_result_that_will_be_discarded_is_not_valid() {
        let status =
            Status { mode: Mode::Once, tables: Some(TableCounts::default()), ..Status::default() };
        for (mode, min_pass, is_valid) in
            [(Mode::Once, 0, true), (Mode::Once, 2, false), (Mode::Full, 0, false)]
        {
            let settings = Settings { mode: Some(mode), min_pass, ..Settings::default() };
            assert_eq!(
                with_settings(status.clone(), settings).verdict(None) == Verdict::Valid,
                is_valid
            );
        }
    }
}
