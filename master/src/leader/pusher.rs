//! Wakes the streams of workers whose assignments may have changed. Each stream then reads the
//! state itself. So no change is missed while another one is being sent, and many changes become
//! one message.
//!
//! A *stream* is a worker's gRPC connection to the leader, identified by its session.

use std::{collections::BTreeSet, sync::Arc};

use dm_model::SessionId;
use dm_raft::StateChange;
use dm_state::{State, Touched};
use tokio::sync::broadcast::error::RecvError;

use super::LeaderState;

pub(super) async fn run(leading: Arc<LeaderState>) {
    let mut changes = leading.cluster.changes();

    // for changes that were applied before the subscription
    leading.sessions.wake_all();
    loop {
        let change = tokio::select! {
            biased;
            () = leading.cancel.cancelled() => return,
            change = changes.recv() => change,
        };

        match change {
            Ok(StateChange::Applied { touched, .. }) => {
                if touched.workers.is_empty() && touched.sessions.is_empty() {
                    continue;
                }
                leading.sessions.wake(&concerned(&leading.cluster.local(), &touched));
            }
            Ok(StateChange::Replaced { .. }) | Err(RecvError::Lagged(_)) => {
                leading.sessions.wake_all()
            }
            Err(RecvError::Closed) => return,
        }
    }
}

/// The sessions whose workers may have to do something else now. One that has ended is among them:
/// its worker is notified.
pub fn concerned(state: &State, touched: &Touched) -> BTreeSet<SessionId> {
    let of_workers = touched.workers.iter().filter_map(|worker| Some(state.session_of(worker)?.id));
    of_workers.chain(touched.sessions.iter().copied()).collect()
}
