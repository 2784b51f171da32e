//! Stores the task rules of a submitted file in the target (`internals/control-plane.md`, C8).
//!
//! A worker does the same at its takeover, but a paused subtask may have none before the masters
//! are restored. A failure here never fails the command.
//!
//! The target stores them with the time of their submission, so that masters which were restored
//! from an older backup cannot run a task with rules that the user has replaced since.

use std::time::Duration;

use dm_config::{
    SourceConfig, SubtaskConfig, TaskConfig,
    subtask::write_rules::{ConfigFile, SubmittedRules, WriteRules},
};
use dm_model::{Epoch, SubtaskId, UnixMillis, error::Chain};
use dm_mysql::connector::background;
use dm_runtime::clock;
use dm_state::{State, command::SUBMISSIONS_SINCE};
use dm_store::task_rules;
use tokio::time::timeout;
use tracing::debug;

use super::{target, together};
use crate::{context::Context, error::Error, leader_state::LeaderState};

/// The longest wait for a target.
const LIMIT: Duration = Duration::from_secs(8);

/// Whether the cluster version records when rules were submitted. Only then may a command set
/// `keeps_rules`, which marks an update that changes no rule, such as one of a password.
pub(crate) fn are_dated(state: &State) -> bool {
    state.cluster().version >= SUBMISSIONS_SINCE
}

/// Stores the rules that `file` has given `subtasks` in an update. Returns a warning for the user
/// if that has failed for one of them.
pub(crate) async fn store_update(
    context: &Context,
    leading: &LeaderState,
    subtasks: &[SubtaskId],
    file: ConfigFile,
) -> Option<String> {
    let state = &leading.cluster.local();
    let writes = subtasks.iter().map(|id| async move {
        // The target's password may have changed too, and be updated next. So for an update of a
        // source, this is a background login, which does not repeat a refused password and cannot
        // lock the account.
        let write = store_present(context, leading, state, id, file);
        let error = background::run_if(matches!(file, ConfigFile::Source), write).await.err()?;
        Some(format!(
            "the target has not stored the rules of {id} ({}), so a restore of the masters would \
             undo this update unnoticed; run `dmctl backup` now.",
            Chain(&error)
        ))
    });

    together(writes.collect()).await.into_iter().flatten().next()
}

/// Replaces the rules that an earlier run has left for subtasks which do not exist yet, so that
/// `start-task` does not depend on the clock of the former masters. The workers add the time.
pub(crate) async fn store_at_start(
    leading: &LeaderState,
    task: &TaskConfig,
    subtasks: &[SubtaskConfig],
) {
    let writes = subtasks.iter().map(|config| async move {
        let rules = WriteRules::of_task(task, config);
        if let Err(error) = store(leading, config, ConfigFile::Task, rules, None).await {
            // The takeover meets the same error, and reports it.
            debug!(subtask = %config.id, error = %Chain(&error), "cannot store the rules");
        }
    });

    together(writes.collect()).await;
}

/// Stores the rules of `file` as the replicated state has them now for the subtask `id`.
async fn store_present(
    context: &Context,
    leading: &LeaderState,
    state: &State,
    id: &SubtaskId,
    file: ConfigFile,
) -> Result<(), Error> {
    let Some((subtask, source)) = state.subtask(id).zip(state.source(&id.source)) else {
        return Ok(());
    };
    if subtask.is_unstarted() || subtask.finished {
        return Ok(());
    }

    let (task_file, _) = TaskConfig::parse(subtask.config.as_str())?;
    let (source_file, _) = SourceConfig::parse(source.config.as_str())?;
    let config = SubtaskConfig::resolve(&task_file, &source_file, context.secret_key.as_ref())?;

    let (rules, submitted_at) = match file {
        ConfigFile::Task => (WriteRules::of_task(&task_file, &config), subtask.submitted_at),
        ConfigFile::Source => (WriteRules::of_source(&source_file), source.submitted_at),
    };

    store(leading, &config, file, rules, submitted_at).await
}

/// Writes `rules` to the subtask's target. Without `submitted_at`, the stored time is 0.
async fn store(
    leading: &LeaderState,
    config: &SubtaskConfig,
    file: ConfigFile,
    rules: WriteRules,
    submitted_at: Option<UnixMillis>,
) -> Result<(), Error> {
    if !config.mode.has_target() {
        return Ok(());
    }

    let state = leading.cluster.local();
    let newest = Epoch::new(state.incarnation(), state.applied());
    let mut target = target(leading, config, newest);
    let submitted = SubmittedRules { rules, submitted_at: submitted_at.unwrap_or(UnixMillis(0)) };

    let write = Box::pin(async {
        let Some(former) = task_rules::replace(&target, file, &submitted).await? else {
            return Ok(());
        };

        // Restored masters would run a removed source again, so its record must change too.
        let removal = SubmittedRules {
            rules: submitted.rules.only_sources(),
            submitted_at: submitted.submitted_at.max(clock::wall()),
        };

        for source in former.rules.sources().difference(&submitted.rules.sources()) {
            target.subtask.source = source.clone();
            if state.subtask(&target.subtask).is_none() {
                task_rules::replace(&target, file, &removal).await?;
            }
        }

        Ok::<_, dm_mysql::Error>(())
    });

    let silent = |_| Error::TargetSilent { task: config.id.task.clone(), seconds: LIMIT.as_secs() };

    Ok(timeout(LIMIT, write).await.map_err(silent)??)
}
