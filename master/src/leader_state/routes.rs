//! What the leader has found out about the masters' routes to the databases.
//!
//! The leader periodically lets every master log in to every server.

use std::collections::{BTreeMap, BTreeSet};

use dm_cutover_machine::Cutover;
use dm_model::{TaskName, UnixMillis};
use dm_state::master_routes::{Login, Logins};
use parking_lot::Mutex;

/// Whether a master reaches the servers of the tasks.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum RouteHealth {
    NotChecked,
    /// It reaches every server that any master reaches.
    Complete,
    Missing {
        reason: String,
    },
}

#[derive(Default)]
pub struct Routes {
    /// The last complete check, by the server's address.
    last_check: Mutex<Option<BTreeMap<String, Logins>>>,
    /// The cutovers that this leader cannot advance, each with the time of its last progress.
    stuck: Mutex<BTreeMap<TaskName, UnixMillis>>,
}

impl Routes {
    /// The health of any master, including the leader, as of the last check.
    pub fn of(&self, master: &str) -> RouteHealth {
        let last_check = self.last_check.lock();
        let Some(last_check) = last_check.as_ref() else { return RouteHealth::NotChecked };

        let mut health = RouteHealth::Complete;
        for (address, logins) in last_check {
            match (logins.of(master), logins.witness()) {
                (Login::Unreached, Some(witness)) => {
                    let reason = format!("cannot reach {address}, which {witness} reaches");
                    return RouteHealth::Missing { reason };
                }
                (Login::Denied | Login::Unknown, _) => health = RouteHealth::NotChecked,
                (Login::Succeeded, _) | (Login::Unreached, None) => {}
            }
        }

        health
    }

    /// The names of the masters with a [missing](RouteHealth::Missing) route.
    pub fn lacking(&self) -> BTreeSet<String> {
        let last_check = self.last_check.lock();
        let servers = last_check.iter().flat_map(BTreeMap::values);

        servers
            .flat_map(|logins| logins.0.keys().filter(|master| logins.is_cut_off(master)))
            .cloned()
            .collect()
    }

    /// Whether the first check of this leadership has ended, even if it was not conclusive.
    pub(crate) fn is_checked(&self) -> bool {
        self.last_check.lock().is_some()
    }

    pub(crate) fn publish(&self, last_check: BTreeMap<String, Logins>) {
        *self.last_check.lock() = Some(last_check);
    }

    /// Notes that the leader is cut off from a server of `cutover`. The note holds until the
    /// cutover advances. Meanwhile, the cutover does not delay a change of leader.
    pub(crate) fn note_stuck(&self, cutover: &Cutover) {
        self.stuck.lock().insert(cutover.task.clone(), cutover.advanced_at);
    }

    pub(super) fn is_stuck(&self, cutover: &Cutover) -> bool {
        self.stuck.lock().get(&cutover.task) == Some(&cutover.advanced_at)
    }
}
