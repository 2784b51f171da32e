//! Gives the status of a finished copy the result of its validation.
//!
//! Such a subtask has no worker that reports, and a new leader has no report at all. The target's
//! meta tables have the result, so each leader reads it once, and again after an operator has
//! changed a difference.

use std::{collections::BTreeMap, time::Duration};

use dm_model::SubtaskId;
use dm_mysql::connector::background;
use futures::{StreamExt, stream};
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;
use tracing::debug;

use super::records::Records;
use crate::{api::ApiError, context::Context, leader::fence::config_of, leader_state::LeaderState};

/// How soon a result is read after the end of the copy.
const INTERVAL: Duration = Duration::from_millis(500);
/// Users often remove the servers of a finished copy, and keep its task.
const RETRY_PAUSE: Duration = Duration::from_secs(60);
const MAX_CONCURRENT_READS: usize = 8;

/// Reads the missing results whenever this master leads, until `stop`.
pub(crate) async fn supervise(context: Context, stop: CancellationToken) {
    let mut failed_at = BTreeMap::new();
    while stop.run_until_cancelled(sleep(INTERVAL)).await.is_some() {
        let Some(leading) = context.leading.borrow().clone() else { continue };
        failed_at.retain(|_, at: &mut Instant| at.elapsed() < RETRY_PAUSE);

        let state = leading.cluster.local();
        let missing: Vec<_> = state
            .subtasks()
            .filter(|it| it.finished && !leading.statuses.has_final_validation(it))
            .filter(|it| !failed_at.contains_key(&it.id))
            .map(|it| it.id.clone())
            .collect();

        let reads = stream::iter(missing).map(|id| failure_of(&context, &leading, id));
        let reads = reads.buffer_unordered(MAX_CONCURRENT_READS).collect::<Vec<_>>();
        let failed = stop.run_until_cancelled(reads).await.into_iter().flatten().flatten();
        failed_at.extend(failed.map(|id| (id, Instant::now())));
    }
}

/// Returns `id` if its result cannot be read.
async fn failure_of(context: &Context, leading: &LeaderState, id: SubtaskId) -> Option<SubtaskId> {
    let error = background::run(read(context, leading, &id)).await.err()?;
    debug!(subtask = %id, %error, "cannot read the validation of a finished copy");
    Some(id)
}

/// Reads the result of one subtask, if that has finished.
pub(super) async fn read(
    context: &Context,
    leading: &LeaderState,
    id: &SubtaskId,
) -> Result<(), ApiError> {
    let state = leading.cluster.local();
    let Some(subtask) = state.subtask(id).filter(|it| it.finished) else { return Ok(()) };

    let mode = config_of(context, &state, id)?.mode;
    let mut result = None;
    if mode.has_source() && mode.has_target() {
        let sources = [id.source.to_string()];
        let records = Records::of_task(context, leading, id.task.as_str(), &sources).await?.pop();
        result = records.filter(|it| it.status.is_in_use()).map(|it| it.to_message());
    }

    leading.statuses.set_final_validation(subtask, result);
    Ok(())
}
