//! What the leader finds out about a *revocable* cutover, which is one that a rollback could take
//! back: whether its target answers, and whether its reverse task can still start.
//!
//! Only [`tidb_servers`] changes anything in a server.

pub(super) mod tidb_servers;

use std::{slice, time::Duration};

use dm_cutover::{Migration, Result, reverse};
use dm_cutover_machine::Cutover;
use dm_mysql::connector::background;
use dm_state::{Rejection, record::CutoverRecord};
use futures::future::join_all;
use tokio::{sync::watch, time::sleep};

use super::run;
use crate::{context::Context, leader::routes::Prober, leader_state::LeaderState};

/// How often the leader logs in to each target, so that no status directs the application to a dead
/// server.
const PROBE_INTERVAL: Duration = Duration::from_secs(10);

/// Checks an operator's request to start the reverse task later, after a cutover that has not
/// started it. The task must replicate from the target's binlog position at the commit point, so
/// the target must still have that binlog, for example.
pub(super) async fn check_reverse(
    context: &Context,
    leading: &LeaderState,
    record: &CutoverRecord,
) -> Result<()> {
    let cutover = &record.cutover;
    let state = leading.cluster.local();
    cutover
        .check_reverse()
        .map_err(|refusal| Rejection::CutoverRefuses { task: cutover.task.clone(), refusal })?;

    if state.task(&record.opposite).is_some() {
        let sources =
            state.subtasks_of_task(&record.opposite).map(|it| it.id.source.clone()).collect();
        return Err(Rejection::SubtasksExist { task: record.opposite.clone(), sources }.into());
    }

    // `cutover.check_reverse` has already refused a cutover that lacks either of these.
    let (Some(task), Some(start)) = (&cutover.plan.reverse, cutover.target_position()) else {
        return Ok(());
    };

    let migration = migration(context, record)?;
    Box::pin(reverse::check_late_start(&migration, task, start, context.secret_key.as_ref())).await
}

/// Probes the target of every cutover that can be rolled back.
pub(super) async fn watch_targets(context: &Context, leading: &LeaderState) -> ! {
    let prober = Prober::new(context);

    loop {
        sleep(PROBE_INTERVAL).await;
        let state = leading.cluster.local();
        let records =
            state.cutovers().filter_map(|record| state.revocable_cutover(&record.cutover.task));
        let probes: Vec<_> =
            records.map(|record| Box::pin(probe_target(context, &prober, record))).collect();
        background::run(join_all(probes)).await;
    }
}

/// Tries to log in to the target for a few seconds, and notes the result for the status. A target
/// that another master reaches is alive, and the status must not advise giving it up.
pub(super) async fn probe_target(context: &Context, prober: &Prober<'_>, record: &CutoverRecord) {
    let (Cutover { task, id, commit_point: Some(point), .. }, Ok(migration)) =
        (&record.cutover, migration(context, record))
    else {
        return;
    };

    // Only `is_target_alive` is used. The reverse subtask would merely change the text of the loss.
    let reverse_subtask = None;
    let loss = Box::pin(reverse::possible_loss(&migration, point, reverse_subtask)).await;
    // `alternate_leader` finds a master that can log in to the target while this one cannot. It
    // does not transfer the leadership.
    let is_alive = loss.is_target_alive
        || Box::pin(prober.alternate_leader(slice::from_ref(&migration.target))).await.is_some();

    context.cutovers.note_target(task, *id, is_alive);
}

/// The servers of the record's task, which need not exist any more.
pub(super) fn migration(context: &Context, record: &CutoverRecord) -> Result<Migration> {
    let cutover = &record.cutover;
    Ok(run::migration(
        context,
        &cutover.task,
        &record.subtasks,
        cutover.options.clone(),
        watch::Sender::default(),
    )?)
}
