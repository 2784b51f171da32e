//! Registered connections of a subtask, and which of them a new owner ends.
//!
//! A connection is registered, and the registration committed, before it writes anything: a
//! connection that holds locks could not be killed if nobody knew its id. Ids are reused after a
//! restart, so the server's start time is part of a registration.

pub use dm_model::ServerRun;
use dm_model::{ClusterId, Epoch};
use serde::{Deserialize, Serialize};

use crate::stream::StreamId;

/// A row of `dm_fence_session`.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct RegisteredSession {
    pub server: ServerRun,
    pub connection: u64,
    /// TiDB: a random name that the connection gave itself. A cluster has no start time, and its
    /// ids are used again.
    pub alias: Option<String>,
    pub epoch: Epoch,
    /// Stream and number of the applier that the connection serves; `None` for a takeover's own
    /// connection.
    pub applier: Option<(StreamId, u16)>,
}

impl RegisteredSession {
    /// Whether both describe the same connection id of the same server.
    fn is(&self, other: &RegisteredSession) -> bool {
        self.server.uuid == other.server.uuid && self.connection == other.connection
    }
}

/// A row of `dm_owner_session`: a connection that stays open while a worker owns the subtask, even
/// if the subtask is idle or paused. It writes no rows, so no takeover kills it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct OwnerSession {
    pub cluster_id: ClusterId,
    /// Identifies the masters to which the worker reports. A restore keeps the cluster id, but
    /// founds a new Raft group.
    pub raft_group: String,
    pub session: RegisteredSession,
}

impl OwnerSession {
    /// Whether a takeover by these masters needs the user's consent while the session is open.
    /// They may have been restored only to test a backup.
    ///
    /// The fence itself refuses a takeover by another cluster, or with a lower epoch.
    pub fn needs_consent(&self, cluster_id: &ClusterId, raft_group: &str, epoch: Epoch) -> bool {
        self.cluster_id == *cluster_id
            && self.raft_group != raft_group
            && self.session.epoch <= epoch
    }
}

/// How to make sure that a session has ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum KillMethod {
    /// KILL it and wait until the processlist no longer has it.
    Kill,
    /// The session died with an earlier run of this server.
    DeadAlready,
    /// The session is on a server we are not connected to: wait until its own session timeouts have
    /// ended it.
    WaitOut,
}

/// Sessions without those that execute a DDL, which are never killed. A DDL that began has passed
/// the fence, and a KILL may come too late to stop it; the next owner waits for it and checks its
/// effect. `executors` hold a DDL's user lock.
pub fn without_ddls(
    mut sessions: Vec<RegisteredSession>,
    me: &ServerRun,
    executors: &[u64],
) -> Vec<RegisteredSession> {
    sessions.retain(|session| {
        !(session.server.is_same_run(me) && executors.contains(&session.connection))
    });
    sessions
}

/// The sessions that a takeover kills before it locks the progress rows: those of older epochs on
/// the server that it is connected to. `me` is the takeover's own session.
pub fn to_kill_first<'a>(
    sessions: &'a [RegisteredSession],
    me: &RegisteredSession,
) -> Vec<&'a RegisteredSession> {
    sessions.iter().filter(|s| s.epoch < me.epoch && s.server.is_same_run(&me.server)).collect()
}

/// The sessions other than `me` with an epoch up to our own, and how to stop each. Our own epoch is
/// included because a connection that this owner lost may still hold locks.
///
/// Called when locking the checkpoint rows times out, and again after the new epoch is committed.
pub fn to_end(
    sessions: &[RegisteredSession],
    me: &RegisteredSession,
) -> Vec<(RegisteredSession, KillMethod)> {
    sessions
        .iter()
        .filter(|s| s.epoch <= me.epoch && !s.is(me))
        .map(|s| (s.clone(), ending(s, me)))
        .collect()
}

fn ending(session: &RegisteredSession, me: &RegisteredSession) -> KillMethod {
    if session.server.uuid != me.server.uuid {
        KillMethod::WaitOut
    } else if session.server.is_same_run(&me.server) {
        KillMethod::Kill
    } else {
        KillMethod::DeadAlready
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn session(uuid: &str, start: i64, connection: u64, epoch: u64) -> RegisteredSession {
        let server = ServerRun { uuid: uuid.to_owned(), start };
        RegisteredSession {
            server,
            connection,
            alias: None,
            epoch: Epoch(epoch),
            applier: Some((StreamId::MAIN, 0)),
        }
    }

    #[test]
    fn only_restored_masters_that_could_fence_the_owner_need_consent() {
        let cluster = |id: &str| ClusterId(id.to_owned());
        let owner = OwnerSession {
            cluster_id: cluster("ours"),
            raft_group: "production".to_owned(),
            session: session("a", 100, 9, 5),
        };

        for (id, raft_group, epoch, expected) in [
            ("ours", "production", 6, false),
            ("ours", "copy", 6, true),
            ("ours", "copy", 5, true),
            ("ours", "copy", 4, false),
            ("other", "other", 6, false),
        ] {
            let needs_consent = owner.needs_consent(&cluster(id), raft_group, Epoch(epoch));
            assert_eq!(needs_consent, expected, "{id} {raft_group} {epoch}");
        }
    }

    #[test]
    fn first_only_older_owners_then_all_up_to_our_epoch_but_ourselves() {
        let me = session("a", 100, 9, 5);
        let all =
            [me.clone(), session("a", 101, 3, 4), session("a", 99, 4, 5), session("a", 100, 5, 6)];
        assert_eq!(to_kill_first(&all, &me), [&all[1]]);
        let ended: Vec<u64> = to_end(&all, &me).iter().map(|(s, _)| s.connection).collect();
        assert_eq!(ended, [3, 4]);
    }

    #[test]
    fn an_id_of_an_earlier_run_or_of_another_server_is_never_killed() {
        let me = session("a", 1000, 9, 5);
        let all = [session("a", 100, 3, 4), session("b", 1000, 3, 4)];
        assert!(to_kill_first(&all, &me).is_empty());
        let how: Vec<KillMethod> = to_end(&all, &me).into_iter().map(|(_, how)| how).collect();
        assert_eq!(how, [KillMethod::DeadAlready, KillMethod::WaitOut]);
    }

    #[test]
    fn whoever_executes_a_ddl_is_left_alone() {
        let me = session("a", 1000, 9, 5);
        let all = vec![session("a", 1000, 3, 4), session("a", 1000, 4, 4), session("a", 10, 3, 4)];
        let left = without_ddls(all.clone(), &me.server, &[3]);
        assert_eq!(left, all[1..], "the same id of an earlier run is another connection");
    }

    #[test]
    fn our_own_id_on_an_earlier_run_is_not_ourselves_but_needs_no_kill() {
        let me = session("a", 1000, 9, 5);
        assert_eq!(to_end(&[session("a", 100, 9, 4)], &me), []);
    }
}
