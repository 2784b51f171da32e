//! Lets background work wait while many subtasks of a worker are starting.
//!
//! In a failover of hundreds of subtasks, the starts are limited by the processors of the worker
//! and of the databases. The validators of the subtasks that have already started, and the periodic
//! writes of all others, would take a share of those from subtasks that replicate nothing yet.

use std::time::Duration;

use tokio::{
    sync::watch,
    time::{sleep, timeout},
};

use crate::source_connection::random_up_to;

/// Starts may follow each other without an end, as when a target is down.
const WAIT_LIMIT: Duration = Duration::from_secs(20);
/// Work that has waited resumes at a random moment within this time, and not all at once.
const SPREAD: Duration = Duration::from_secs(5);

/// The starts of one worker that wait for a slot or hold one. All clones are the same backlog.
#[derive(Debug, Clone)]
pub(super) struct Backlog {
    state: watch::Sender<State>,
    /// So many starts at a time are ordinary, and delay nothing.
    n_ordinary: usize,
}

#[derive(Debug, Default)]
struct State {
    n_starts: usize,
    /// There were more than the ordinary number of starts, and some have not ended yet.
    is_crowded: bool,
}

/// One start in the backlog, until it is dropped.
pub(super) struct Entry(watch::Sender<State>);

impl Backlog {
    pub(super) fn new(n_ordinary: usize) -> Self {
        Self { state: watch::Sender::default(), n_ordinary }
    }

    pub(super) fn enter(&self) -> Entry {
        self.state.send_if_modified(|state| {
            state.n_starts += 1;
            state.is_crowded |= state.n_starts > self.n_ordinary;
            false
        });

        Entry(self.state.clone())
    }

    pub(super) async fn cleared(&self) {
        let mut state = self.state.subscribe();
        if !state.borrow().is_crowded {
            return;
        }

        let _overdue = timeout(WAIT_LIMIT, state.changed()).await;
        sleep(random_up_to(SPREAD)).await;
    }
}

impl Drop for Entry {
    /// Only the end of the last start wakes the waiting work.
    fn drop(&mut self) {
        self.0.send_if_modified(|state| {
            state.n_starts -= 1;
            state.n_starts == 0 && std::mem::take(&mut state.is_crowded)
        });
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;

    use super::*;

    #[tokio::test]
    async fn work_waits_from_the_start_that_is_one_too_many_until_the_last_has_ended() {
        let backlog = Backlog::new(2);
        let is_clear = || backlog.cleared().now_or_never().is_some();
        let mut starts = vec![backlog.enter(), backlog.enter()];
        assert!(is_clear());

        starts.push(backlog.enter());
        let waiting = backlog.state.subscribe();
        starts.truncate(1);
        assert!(!is_clear() && !waiting.has_changed().unwrap());

        starts.clear();
        assert!(is_clear() && waiting.has_changed().unwrap());
    }
}
