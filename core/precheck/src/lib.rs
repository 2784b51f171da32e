//! The precheck of a task: what source and target must be able to do, checked before the task
//! starts.
//!
//! First [`gather`] asks the servers, all sources at the same time, and [`dry_run`] tries the new
//! tables in a scratch schema. Then the checks evaluate the answers; they are pure functions. If a
//! server could not be asked, the task fails the precheck.
//!
//! A check fails for what would stop the task or make the target differ, and passes what can work,
//! even where the original DM decides otherwise (original-dm.md). For example, a trigger in the
//! target fails because it changes rows, and a ghost table only causes a warning because an aborted
//! schema change leaves one behind.
//!
//! Of the task mode, `has_dump` means that the task reads existing rows from the source, `has_load`
//! that it writes existing rows to the target, `reads_dump` that these come from dump files, and
//! `has_sync` that it replicates the binlog. `seen` holds what was read from the servers, with one
//! entry for each subtask.

mod cascades;
mod collisions;
pub mod dry_run;
pub mod encryption;
mod filters;
pub mod gather;
pub mod layout;
pub mod live_checks;
mod load;
pub mod notices;
pub mod progress;
mod read_views;
pub mod server_checks;
pub mod tables;
mod translation;
pub mod verdict;

use std::time::Duration;

use dm_config::{SubtaskConfig, TaskConfig, Warning};
use dm_model::error::Scope;
use dm_mysql::{addresses::AddressError, connector::invoker_functions::Refusal};
use dm_store::source_position;
use futures::future::join_all;
use tokio::time::timeout;

use self::gather::{GatheredServers, Unseen};
pub use self::{
    collisions::LaterTables,
    load::DumpReader,
    verdict::{Check, CheckState, Choice, Finding, FindingCode, FindingLimits, PrecheckResult},
};

/// For everything together.
const LIMIT: Duration = Duration::from_secs(30 * 60);

/// What the start does with the task's checkpoints in the target.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Checkpoints {
    Kept,
    /// `--remove-meta`.
    Removed,
}

/// A source or the target cannot be reached, so there is nothing to check.
#[derive(Debug)]
pub struct Unreachable {
    pub scope: Scope,
    pub error: dm_mysql::Error,
}

/// Checks a task on all its sources.
///
/// # Errors
/// A database cannot be reached: then there is nothing to check.
pub async fn run(
    task: &TaskConfig,
    subtasks: &[SubtaskConfig],
    warnings: &[Warning],
    limits: FindingLimits,
    checkpoints: Checkpoints,
    prechecks: &progress::Prechecks,
    dumps: &dyn DumpReader,
) -> Result<PrecheckResult, Unreachable> {
    let is_ignored =
        |item: &str| task.ignore_checking_items.iter().any(|one| one == item || one == "all");
    if is_ignored("all") {
        return Ok(if warnings.is_empty() {
            PrecheckResult::skipped()
        } else {
            PrecheckResult::new(vec![keys(warnings)], limits)
        });
    }

    let tries_tables = !is_ignored("table_schema");
    let listed = prechecks.begin(task.name.as_str());
    let steps = listed.as_ref();

    // One step of the progress display stands for the checks in `live_checks`, which run last. It
    // is never marked as finished, so the display does not reach its total before the precheck
    // ends.
    steps.expect_more(1);

    let gathering = join_all(subtasks.iter().map(|subtask| async move {
        let mut source = gather::source(subtask, steps).await;
        let of_dump = match source.as_mut() {
            Ok(source) if subtask.mode.reads_dump() => {
                Box::pin(load::read(subtask, source, checkpoints, dumps)).await
            }
            _ => None,
        };

        let mut seen = gather::with_target(subtask, source, steps).await;
        let mut checks: Vec<_> =
            of_dump.map(|findings| load::check(subtask, &seen, findings)).into_iter().collect();
        checks.extend(filters::check(subtask, None, &seen));
        // The later checks must see the definitions without the ignored columns.
        filters::columns::project(subtask, &mut seen);

        let trials = if tries_tables {
            dry_run::run(subtask, &seen, steps).await
        } else {
            dry_run::Trials::default()
        };

        (seen, trials, checks)
    }));

    let Ok(seen) = timeout(LIMIT, gathering).await else {
        return Ok(PrecheckResult::new(
            vec![Check::failed(
                "precheck",
                "whether the servers answer",
                "no answer within 30 min",
                "",
            )],
            limits,
        ));
    };

    let (seen, trials, of_sources): (Vec<_>, Vec<_>, Vec<_>) = seen.into_iter().collect();
    let seen =
        seen.into_iter().map(reached).collect::<Result<Vec<GatheredServers>, Unreachable>>()?;
    let mut checks = vec![keys(warnings)];
    checks.extend(of_sources.into_iter().flatten());

    if task.mode.has_source() {
        for (subtask, seen) in subtasks.iter().zip(&seen) {
            let is_vacated = Box::pin(is_vacated(subtask, seen, checkpoints)).await;
            let is_skipped =
                |item: &str| is_ignored(item) || (is_vacated && item == "dump_privilege");
            checks.extend(server_checks::of_source(task, subtask, seen, &is_skipped));
        }
    }

    checks.extend(server_checks::of_target(subtasks, &seen, &is_ignored));
    checks.extend(tables::of_task(task, subtasks, &seen, &trials, &is_ignored));
    checks.extend(layout::of_task(task, subtasks, &seen, &is_ignored));
    checks.extend(live_checks::of_task(subtasks, &seen, checkpoints, &is_ignored).await);

    Ok(PrecheckResult::new(checks, limits))
}

/// Whether the subtask has run before, and its source shows no table now, as after its last tenant
/// has left. It has nothing to copy, and the cutover blocks on a table that is only hidden.
async fn is_vacated(
    subtask: &SubtaskConfig,
    seen: &GatheredServers,
    checkpoints: Checkpoints,
) -> bool {
    let is_empty = seen.source.as_ref().is_ok_and(|source| source.tables.is_empty());
    if !is_empty || checkpoints == Checkpoints::Removed {
        return false;
    }

    let Ok(target) = gather::meta_tables(subtask).await else { return false };
    matches!(source_position::has_run(&target).await, Ok(true))
}

/// Checks what an update changes for subtasks, given as before and after: the target's login,
/// expression filters and ignored columns. The other checks are for a task that begins.
///
/// # Errors
/// A database cannot be reached.
pub async fn of_update(
    task: &TaskConfig,
    pairs: &[(SubtaskConfig, SubtaskConfig)],
) -> Result<PrecheckResult, Unreachable> {
    let is_ignored =
        |item: &str| task.ignore_checking_items.iter().any(|one| one == item || one == "all");
    // Filters and ignored columns are checked against the selected tables, so another selection of
    // tables needs a new check too.
    let changed = pairs.iter().filter(|(old, new)| {
        old.target != new.target
            || old.expression_filters != new.expression_filters
            || old.ignore_columns != new.ignore_columns
            || (!(new.expression_filters.is_empty() && new.ignore_columns.is_empty())
                && old.block_allow_list != new.block_allow_list)
    });

    let (former, subtasks): (Vec<_>, Vec<_>) = changed.map(|(old, new)| (old, new.clone())).unzip();
    if subtasks.is_empty() {
        return Ok(PrecheckResult::skipped());
    }

    let steps = progress::Steps::default();
    let seen =
        join_all(subtasks.iter().map(|subtask| gather::source_and_target(subtask, &steps))).await;
    let seen =
        seen.into_iter().map(reached).collect::<Result<Vec<GatheredServers>, Unreachable>>()?;
    let mut checks = server_checks::of_target(&subtasks, &seen, &is_ignored);

    if is_ignored("all") {
        return Ok(PrecheckResult::new(checks, FindingLimits::default()));
    }

    for ((subtask, seen), old) in subtasks.iter().zip(&seen).zip(former) {
        checks.extend(match &seen.source {
            Ok(_) => filters::check(subtask, Some(old), seen),
            Err(error) => vec![server_checks::cannot_connect(
                "source",
                error,
                format!("source {}", subtask.id.source),
            )],
        });
    }

    Ok(PrecheckResult::new(checks, FindingLimits::default()))
}

/// Reports the configuration keys that have no effect, all in one finding. By default only ten
/// warnings are shown, and an exported task file can have more such keys than that.
fn keys(warnings: &[Warning]) -> Check {
    let texts: Vec<String> = warnings.iter().map(ToString::to_string).collect();
    let finding = (!texts.is_empty()).then(|| Finding::warn(texts.join(". ")));
    let desc = "check whether every key of the task and source files does something";
    Check::new("configuration keys", desc, finding.into_iter().collect(), "", String::new())
}

/// What the servers have answered, unless one of the two cannot be reached.
fn reached(seen: GatheredServers) -> Result<GatheredServers, Unreachable> {
    let unreachable = |scope, unseen| match unseen {
        Unseen::Failed(
            error @ (dm_mysql::Error::Connect { .. }
            | dm_mysql::Error::ConnectTimeout { .. }
            | dm_mysql::Error::Password(_)),
        ) => Err(Unreachable { scope, error }),
        Unseen::Failed(error) if error.downcast_ref::<AddressError>().is_some() => {
            Err(Unreachable { scope, error })
        }
        Unseen::Failed(error) if error.downcast_ref::<Refusal>().is_some() => {
            Err(Unreachable { scope, error })
        }
        unseen => Ok(unseen),
    };

    let GatheredServers { source, target } = seen;
    let source = match source {
        Ok(source) => Ok(source),
        Err(unseen) => Err(unreachable(Scope::Upstream, unseen)?),
    };
    let target = match target {
        Ok(target) => Ok(target),
        Err(unseen) => Err(unreachable(Scope::Downstream, unseen)?),
    };

    Ok(GatheredServers { source, target })
}
