//! Answers whether the target has every transaction that the source had committed before a
//! question (ADR 6). A heartbeat's `synced` refers to an earlier end of the binlog.
//!
//! The question triggers the poll that the subtasks of a source share, so it opens no connection,
//! and concurrent questions share one query. It never delays replication.

use std::{
    sync::{Arc, Weak},
    time::Duration,
};

use dm_feed::{Source, log_end::LogEnd};
use dm_model::Location;
use dm_proto::pb;
use dm_runtime::clock;
use parking_lot::Mutex;
use tokio::time::{sleep, timeout};

use super::{
    view::{StatusView, UnitView},
    wire,
};

/// For the source's answer and the commits together.
const LIMIT: Duration = Duration::from_secs(2);
/// The pauses between two looks at values in memory. An idle task waits only for the source.
const SOURCE_PAUSE: Duration = Duration::from_millis(2);
const TARGET_PAUSE: Duration = Duration::from_millis(20);

/// The source of a subtask while it runs. All clones are the same.
#[derive(Debug, Clone, Default)]
pub struct Confirmation(Arc<Mutex<Weak<Source>>>);

impl Confirmation {
    /// Lets questions poll `source` until the caller drops it. A paused subtask must not log in,
    /// because the operator may be changing the password.
    pub fn offer(&self, source: &Arc<Source>) {
        *self.0.lock() = Arc::downgrade(source);
    }

    /// The status of replication with a confirmed `synced`. `read` returns the subtask's current
    /// status. `None` if it does not replicate.
    pub(super) async fn ask(&self, read: impl Fn() -> StatusView) -> Option<pb::SyncStatus> {
        let source = self.0.lock().upgrade();
        let mut poll = source.map(|source| LogEnd::follow(&source));
        let mut end = None;

        let wait = async {
            let end = end.insert(next_end(poll.as_mut()?).await?);
            while !has_applied(&read(), end) {
                sleep(TARGET_PAUSE).await;
            }
            Some(())
        };
        // Whatever has ended the wait, the status below decides.
        let _ = timeout(LIMIT, wait).await;

        status_up_to(read(), end.as_ref())
    }
}

/// The answer to a query that was sent after `poll` began. `None` if it has failed.
async fn next_end(poll: &mut LogEnd) -> Option<Location> {
    loop {
        let answer = poll.last();
        if answer.error.is_some() {
            return None;
        }
        if !answer.location.is_empty() {
            return Some(answer.location);
        }
        sleep(SOURCE_PAUSE).await;
    }
}

/// The location also advances over transactions that are filtered or empty, and over a rotation.
fn has_applied(view: &StatusView, end: &Location) -> bool {
    view.replication().is_some_and(|sync| sync.synced.has_reached(end))
}

/// Transactions after `end` do not count, but every other reason against `synced` does.
fn status_up_to(mut view: StatusView, end: Option<&Location>) -> Option<pb::SyncStatus> {
    let is_synced = end.is_some_and(|end| has_applied(&view, end));
    let UnitView::Sync(sync) = &mut view.unit_view else { return None };

    sync.is_synced = is_synced;
    if let Some(end) = end.filter(|end| !sync.source.has_reached(end)) {
        sync.source = end.clone();
        if !is_synced {
            (sync.remaining_bytes, sync.remaining_seconds) = (None, None);
        }
    }

    Some(wire::sync(&view, view.replication()?, clock::wall()))
}

#[cfg(test)]
mod tests {
    use dm_model::{BinlogPosition, Epoch, Stage};

    use super::*;
    use crate::status::SyncView;

    fn at(offset: u64) -> Location {
        Location::new(BinlogPosition::new("bin.000001", offset), None)
    }

    fn applied_up_to_500(stage: Stage, is_synced: bool) -> StatusView {
        let mut view = StatusView::new(Epoch(1), 1);
        view.stage = stage;
        view.show_replication(SyncView {
            source: at(500),
            synced: at(500),
            is_synced,
            ..SyncView::default()
        });
        view
    }

    #[test]
    fn only_the_end_that_was_read_for_the_question_decides() {
        for (stage, was_synced, end, expected) in [
            (Stage::Running, true, Some(500), true),
            (Stage::Running, false, Some(400), true),
            (Stage::Running, true, Some(501), false),
            (Stage::Running, true, None, false),
            (Stage::Paused, true, Some(500), false),
        ] {
            let status = status_up_to(applied_up_to_500(stage, was_synced), end.map(at).as_ref());
            assert_eq!(status.unwrap().synced, expected, "{stage:?} {end:?}");
        }
    }

    #[test]
    fn the_answer_shows_the_new_end() {
        let status = status_up_to(applied_up_to_500(Stage::Running, true), Some(&at(900))).unwrap();
        assert_eq!(status.master_binlog, "(bin.000001, 900)");
        assert_eq!(status.remaining_bytes, -1);
    }
}
