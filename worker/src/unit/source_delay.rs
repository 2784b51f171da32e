//! Puts the replication channels of a source into the status of a subtask. All subtasks of the
//! source share one reading, on a connection that they have anyway. It never affects replication.
//!
//! If the source is itself a replica, its channels (`SHOW REPLICA STATUS`) show how far it is
//! behind its primary.

use std::{sync::Arc, time::Duration};

use dm_config::db::DbConfig;
use dm_feed::{
    Source,
    log_end::{ChannelReading, LogEnd},
};
use dm_mysql::replica_status;
use dm_runtime::{clock, shared::Answers};
use dm_subtask::{config::ResolvedSubtask, source_connection::Lease, status::StatusCell};

/// How old the reading of another paused subtask may be.
const MAX_AGE: Duration = Duration::from_secs(2);

static OF_PAUSED: Answers<DbConfig, ChannelReading> = Answers::new();

/// For a running subtask. Runs until it is dropped. So long, a question about `synced` may trigger
/// the same poll.
pub(super) async fn follow(source: Source, subtask: &ResolvedSubtask, cell: &StatusCell) -> ! {
    if !subtask.config.mode.has_sync() {
        std::future::pending::<!>().await
    }

    let source = Arc::new(source);
    cell.confirmation().offer(&source);

    let mut polls = LogEnd::follow(&source);
    loop {
        let reading = polls.next_channels().await;
        show(&reading, subtask, cell);
    }
}

/// For a paused subtask. It uses the shared connection in `lease`, because the operator may be
/// changing the password, so that a login would be refused.
pub(super) async fn refresh(lease: &mut Lease<'_>, subtask: &ResolvedSubtask, cell: &StatusCell) {
    if !subtask.config.mode.has_sync() {
        return;
    }

    let read = Box::pin(async {
        let at = clock::wall();
        let channels = replica_status::read(&mut lease.conn, &lease.facts).await.ok();
        Ok::<_, !>(ChannelReading { at, channels })
    });

    let Ok(reading) = OF_PAUSED.get(subtask.config.from.clone(), MAX_AGE, read).await;
    show(&reading, subtask, cell);
}

fn show(reading: &ChannelReading, subtask: &ResolvedSubtask, cell: &StatusCell) {
    let ignored = &subtask.ignored_channels;
    cell.update(|view| {
        view.source.channels.observe(reading.at, reading.channels.as_ref(), ignored)
    });
}
