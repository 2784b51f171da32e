//! The requests of `dmctl check-statements` and of the console's Statements tab.
//!
//! A check tries the application's recorded statements in the target, in the background. It takes
//! them from a statement log that dmctl has uploaded, or else from the task's proxies or the
//! source's `performance_schema`. The leader keeps each task's last check in memory.

pub(crate) mod mirror;

use std::{sync::Arc, time::Duration};

use dm_cutover_machine::{EventRefusal, Options};
use dm_model::TaskName;
use dm_proto::pb;
use dm_runtime::clock;
use dm_state::Rejection;
use dm_statement_check::{Detail, Job, decode_log};
use tokio::sync::watch;

use super::{
    evaluation::{LocalStatus, throttles},
    requests::existing_task,
    run,
};
use crate::{
    api::{ApiError, StateView},
    context::Context,
    error::Error,
    leader_state::LeaderState,
};

const DEFAULT_TIME_LIMIT: Duration = Duration::from_secs(600);
const MAX_TIME_LIMIT: Duration = Duration::from_secs(86_400);

/// Starts a check in place of the task's last one, or stops that one.
pub(crate) async fn check(
    context: &Context,
    leading: &Arc<LeaderState>,
    request: pb::CheckStatementsRequest,
) -> Result<pb::StatementCheckResponse, ApiError> {
    let state = leading.read().await?;
    let task = existing_task(&state, &request.task)?;
    let last = leading.statements.last(&task);
    if request.cancel != 0 {
        last.iter().filter(|job| job.id == request.cancel).for_each(|job| job.cancel.cancel());
        return Ok(pb::StatementCheckResponse { result: true, ..Default::default() });
    }

    // No check starts while a cutover is under way: the check's reads would hold metadata locks
    // that the outage waits for (MySQL manual, "Metadata Locking").
    if state.cutover(&task).is_some_and(|it| !it.cutover.is_settled()) {
        return Err(Rejection::CutoverRefuses { task, refusal: EventRefusal::Unsettled }.into());
    }

    // A request without a log reuses that of the last check, unless it asks to forget it.
    let log = if request.workload.is_empty() {
        if request.forget_log { None } else { last.and_then(|job| job.log.clone()) }
    } else {
        let log =
            tokio::task::spawn_blocking(move || decode_log(&request.workload)).await.ok().flatten();
        Some(Arc::new(log.ok_or(Error::BadArgument {
            what: "log of this version's dmctl",
            text: "workload".into(),
        })?))
    };

    let time_limit = match request.time_limit_ms {
        0 => DEFAULT_TIME_LIMIT,
        ms => Duration::from_millis(ms).min(MAX_TIME_LIMIT),
    };

    let files = run::files_of(context, &state, &task)?;
    let progress = watch::Sender::default();
    let migration = run::migration(context, &task, &files, Options::default(), progress.clone())?;
    let throttles = throttles(&state, &task);
    // The id is never 0, which in `request.cancel` means that nothing is to be cancelled.
    let id = rand::random_range(1..u64::from(u32::MAX));
    let job = Arc::new(Job::new(id, clock::wall(), log, progress, leading.cancel.child_token()));
    leading.statements.replace(task, Arc::clone(&job));

    let check = Some(job.to_message(Detail::Causes));
    let own_context = context.clone();
    let leading = Arc::clone(leading);
    context.tasks.spawn("check-statements", async move {
        let status =
            LocalStatus { context: &own_context, leading: &leading, task: &migration.task };
        let proxied = leading.proxies.workloads(&leading.cluster.local(), &migration.task).await;
        job.run(&migration, &status, throttles, proxied, time_limit).await;
    });

    Ok(pb::StatementCheckResponse { result: true, check, ..Default::default() })
}

/// The task's last check. The caller has verified the role for `with_statements`.
pub(crate) fn get(
    _context: &Context,
    view: &StateView,
    request: pb::GetStatementCheckRequest,
) -> Result<pb::StatementCheckResponse, ApiError> {
    let task = TaskName::parse(&request.task).ok().filter(|task| view.state().task(task).is_some());
    let task = task.ok_or_else(|| ApiError::task_not_found(&request.task))?;
    let detail = if request.with_statements { Detail::Statements } else { Detail::Causes };
    let check =
        view.leading().and_then(|it| it.statements.last(&task)).map(|job| job.to_message(detail));
    Ok(pb::StatementCheckResponse { result: true, msg: view.note(), check })
}
