//! Wakes the streams of workers whose assignments may have changed. Each stream then reads the
//! state itself. So no change is missed while another one is being sent, and many changes become
//! one message.

use std::{collections::BTreeSet, sync::Arc};

use dm_model::{Revision, SessionId};
use dm_raft::StateChange;
use dm_state::{State, Touched};
use tokio::sync::broadcast::error::RecvError;

use super::LeaderState;

pub(super) async fn run(leading: Arc<LeaderState>) {
    let mut changes = leading.cluster.changes();

    // Changes that were applied before the subscription are not in `changes`, so all streams are
    // woken once.
    let mut all_woken_at = leading.cluster.local().applied();
    leading.sessions.wake_all();
    loop {
        let change = tokio::select! {
            biased;
            () = leading.cancel.cancelled() => return,
            change = changes.recv() => change,
        };

        match change {
            Ok(StateChange::Applied { touched, .. }) => {
                let state = leading.cluster.local();
                if has_updated_source(&state, &touched, all_woken_at) {
                    all_woken_at = state.applied();
                    leading.sessions.wake_all();
                } else {
                    leading.sessions.wake(&concerned(&state, &touched));
                }
            }
            Ok(StateChange::Replaced { .. }) | Err(RecvError::Lagged(_)) => {
                leading.sessions.wake_all()
            }
            Err(RecvError::Closed) => return,
        }
    }
}

/// Whether a source with subtasks got a new configuration after the revision `since`. All streams
/// are woken then, and not only that of its own worker, because the workers of a task's other
/// sources also read this source to validate merged tables.
fn has_updated_source(state: &State, touched: &Touched, since: Revision) -> bool {
    touched.sources.iter().filter_map(|id| state.source(id)).any(|source| {
        source.config_revision > since && state.subtasks_of_source(&source.id).next().is_some()
    })
}

/// The sessions whose workers may have to do something else now. One that has ended is among them:
/// its worker is notified.
pub fn concerned(state: &State, touched: &Touched) -> BTreeSet<SessionId> {
    let of_workers = touched.workers.iter().filter_map(|worker| Some(state.session_of(worker)?.id));
    of_workers.chain(touched.sessions.iter().copied()).collect()
}
