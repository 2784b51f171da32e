//! Polls the end of the source's binlog while replication is paused, so that `query-status` keeps
//! showing it. The result only goes into the subtask's status (`StatusCell`).
//!
//! It borrows (leases) the connection that all subtasks of the source share, so it usually needs no
//! login.

use std::time::Duration;

use dm_model::{Location, Stage};
use dm_mysql::schema;
use dm_subtask::{
    assignment::{Assignment, PasswordKey},
    config::ResolvedSubtask,
    source_connection::SourceConnection,
    status::StatusCell,
};
use tokio::{
    sync::watch,
    task::spawn_blocking,
    time::{sleep, timeout},
};

use super::source_delay;

const PERIOD: Duration = Duration::from_secs(2);
const LIMIT: Duration = Duration::from_secs(5);

/// Runs until it is dropped, and starts over when the source's configuration changes.
pub async fn follow_source(
    mut desired: watch::Receiver<Assignment>,
    key: PasswordKey,
    cell: StatusCell,
) -> ! {
    loop {
        let assignment = desired.borrow().clone();
        let source_yaml = assignment.source_yaml.clone();
        let changed = async { desired.wait_for(|it| it.source_yaml != source_yaml).await.is_ok() };

        tokio::select! {
            never = poll(assignment, key.clone(), &cell) => match never {},
            true = changed => {}
        }
    }
}

async fn poll(assignment: Assignment, key: PasswordKey, cell: &StatusCell) -> ! {
    sleep(PERIOD).await;
    let view = cell.read();
    if view.stage == Stage::Paused
        && view.replication().is_some()
        // This compiles the rules, and a paused subtask has no threads of its own.
        && let Ok(Ok(resolved)) =
            spawn_blocking(move || ResolvedSubtask::of(&assignment, &key)).await
    {
        let source = SourceConnection::of(&resolved.config.from);
        loop {
            let answer = timeout(LIMIT, ask(&source, &resolved, cell)).await;
            show(cell, answer.ok().and_then(Result::ok).unwrap_or_default());
            sleep(PERIOD).await;
        }
    }

    std::future::pending().await
}

async fn ask(
    source: &SourceConnection,
    subtask: &ResolvedSubtask,
    cell: &StatusCell,
) -> dm_mysql::Result<Location> {
    let mut lease = source.lease(Stage::Paused).await?;
    source_delay::refresh(&mut lease, subtask, cell).await;

    let end = schema::binlog_status(&mut lease.conn, &lease.facts).await;
    Ok(lease.end(end)?.unwrap_or_default())
}

fn show(cell: &StatusCell, end: Location) {
    cell.update(|view| {
        if let Some(sync) = view.replication_mut() {
            if sync.source.position != end.position {
                let from = &sync.synced.position;
                let to = &end.position;
                sync.remaining_bytes =
                    (from.file == to.file).then(|| to.offset.saturating_sub(from.offset));
                sync.remaining_seconds = None;
            }

            sync.source = end;
            view.source_error = None;
        }
    });
}
