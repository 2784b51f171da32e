//! Polls the end of the source's binlog while replication is paused, so that `query-status` keeps
//! showing it. The result only goes into the subtask's status (`StatusCell`).

use std::{convert::Infallible, time::Duration};

use dm_model::{Location, Stage};
use dm_mysql::{Connector, Purpose, connector::background, facts, schema};
use dm_subtask::{
    assignment::{Assignment, PasswordKey},
    config::ResolvedSubtask,
    status::StatusCell,
};
use tokio::{
    task::spawn_blocking,
    time::{sleep, timeout},
};

const PERIOD: Duration = Duration::from_secs(2);
const LIMIT: Duration = Duration::from_secs(5);

/// Runs until it is dropped. A source that fails is not asked again.
pub async fn follow_source(
    assignment: Assignment,
    key: PasswordKey,
    cell: StatusCell,
) -> Infallible {
    sleep(PERIOD).await;
    let view = cell.read();
    if view.stage == Stage::Paused
        && view.replication().is_some()
        // This compiles the rules, and a paused subtask has no threads of its own.
        && let Ok(Ok(resolved)) =
            spawn_blocking(move || ResolvedSubtask::of(&assignment, &key)).await
    {
        let source = Connector::new(&resolved.config.from, Purpose::Check);
        while let Ok(Ok(end)) = timeout(LIMIT, background::run(ask(&source))).await {
            show(&cell, end);
            sleep(PERIOD).await;
        }
        show(&cell, Location::default());
    }

    std::future::pending().await
}

/// A paused subtask keeps no connection open.
async fn ask(source: &Connector) -> dm_mysql::Result<Location> {
    let mut conn = source.connect().await?;
    let facts = facts(&mut conn).await?;
    let end = schema::binlog_status(&mut conn, &facts).await;
    let _closed = conn.disconnect().await;
    Ok(end?.unwrap_or_default())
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
