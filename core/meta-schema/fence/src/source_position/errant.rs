//! Decides whether a subtask may move to a MySQL server that lacks its errant GTIDs.
//!
//! A move removes them from every stored position, and a move back restores them. So a position
//! always describes the current server, and nothing else has to know about errant GTIDs. Sequence
//! numbers stay as they are, which is right only for a GTID that all streams have counted
//! (exactly-once.md rule 10).

use std::collections::BTreeSet;

use dm_model::{
    GtidSet,
    error::{Class, Code, Coded, Level, Scope},
    gtid::mysql::Set,
};
use serde::{Deserialize, Serialize};

use crate::{SequenceNumber, TableProgress};

/// The maximum number of GTID intervals in [`Record::harmless`]. Harmless GTIDs beyond it need the
/// user's consent like all others. That rarely matters: a server's harmless GTIDs only form many
/// intervals if other GTIDs lie between them, and those need a consent anyway.
const MAX_INTERVALS: usize = 64;

/// What a subtask knows about errant GTIDs. It stays empty if the source was never a replica.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Record {
    /// The UUIDs of the servers that were replicas when the subtask last read them.
    replicas: BTreeSet<String>,
    /// Their own transactions that were read, and that changed no migrated table.
    harmless: Set,
    /// Removed from the positions, although the target may have their changes.
    removed: Set,
    /// The server that lacked `removed` at the last start.
    removed_on: Option<String>,
    /// Decided, but perhaps not yet written to all positions.
    pub pending: Option<Adjustment>,
}

/// The change of all GTID positions for another server. Applying it twice changes nothing more.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Adjustment {
    pub removed: Set,
    pub restored: Set,
}

/// The MySQL server that is to be read next.
#[derive(Debug, Clone)]
pub struct Server {
    pub uuid: String,
    pub executed: Set,
    /// The UUIDs of the servers from which it receives transactions.
    pub primaries: BTreeSet<String>,
}

/// Why errant GTIDs prevent a move.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Refusal {
    #[error(
        "the new server does not have transactions {0}, which the former server created itself, \
         and which may have changed migrated tables; to continue without them, set \
         `accept-errant-gtids: \"{0}\"` in the source file"
    )]
    NoConsent(Set),
    #[error(
        "the new server does not have transactions {0}, which the former server created itself, \
         and which a detached table or the checkpoint has not passed yet"
    )]
    NotPassed(Set),
}

impl Coded for Refusal {
    fn code(&self) -> Code {
        match self {
            Self::NoConsent(_) => Code::new(
                63440,
                Class::SyncUnit,
                Scope::Upstream,
                Level::High,
                "If the new server will never receive these transactions, set the key from the \
                 message in the source file, and run `operate-source update`. Their changes stay \
                 in the target, so a cutover waits until all rows were compared again.",
            ),
            Self::NotPassed(_) => Code::new(
                63441,
                Class::SyncUnit,
                Scope::Upstream,
                Level::High,
                "On the former server, resume or copy each table that `query-status` lists as \
                 suspended, and wait until no table is detached. Then use `pause-task` and repeat \
                 the update. If that server is lost, commit an empty transaction with each of \
                 these GTIDs in the new one.",
            ),
        }
    }
}

impl Record {
    /// Notes the current role of the server that is read. The GTIDs of a primary are not errant.
    pub fn set_role(&mut self, server: &str, is_replica: bool) {
        if is_replica {
            self.replicas.insert(server.to_owned());
        } else {
            self.replicas.remove(server);
        }
    }

    /// Adds those of `gtids` that a replica has created, as far as there is room.
    pub fn add_harmless(&mut self, gtids: &Set) {
        for (sid, first, last) in gtids.iter() {
            if self.replicas.contains(&sid.uuid) && self.harmless.iter().count() < MAX_INTERVALS {
                self.harmless.insert_interval(sid, first, last);
            }
        }
    }

    /// For a task that migrates other tables than before.
    pub fn forget_harmless(&mut self) {
        self.harmless = Set::default();
    }

    /// Whether this record must replace `stored` before `position` is stored. A successor does not
    /// read the transactions before its position again, so it could not classify them.
    pub fn is_due(&self, stored: &Self, position: Option<&GtidSet>) -> bool {
        let Some(GtidSet::MySql(position)) = position else { return false };

        self.replicas != stored.replicas
            || !self.harmless.minus(&stored.harmless).intersection(position).is_empty()
    }

    /// The only server that may be read without a new [`plan`](Self::plan). Another one might send
    /// the removed transactions a second time.
    pub fn only_server(&self) -> Option<&str> {
        self.removed_on.as_deref()
    }

    /// The record with which the subtask continues on `server`; its `pending` has the change of the
    /// positions. `streams`: the progress of the main stream, followed by that of all other streams
    /// and detached tables. `accepted`: the user's consent.
    ///
    /// Nothing is removed if the server also lacks other GTIDs. The GTID check then refuses it.
    ///
    /// # Errors
    /// The server lacks only errant GTIDs, but they cannot be removed.
    pub fn plan(
        &self,
        streams: &[TableProgress],
        server: &Server,
        accepted: &Set,
    ) -> Result<Self, Refusal> {
        // Compute the positions as they will be once the pending adjustment is written. `known` are
        // all GTIDs that any stream has committed.
        let unfinished = self.pending.clone().unwrap_or_default();
        let mut known = Set::default();
        let mut starts = Vec::new();
        for mut stream in streams.iter().cloned() {
            unfinished.apply_to_table(&mut stream);
            known.union(&of_mysql(stream.gtids));
            starts.push(of_mysql(stream.start.location.gtid));
        }

        // The missing GTIDs are only removed if all of them are errant. They are not if the server
        // has none of our GTIDs, if it creates or still receives transactions with such a UUID, or
        // if a UUID is not that of a replica.
        let mut missing = known.minus(&server.executed);
        let unexplained = missing.minus(&self.harmless);
        let is_of_replica = |uuid: &String| {
            self.replicas.contains(uuid)
                || streams.first().is_some_and(|main| may_have_provisioned(uuid, main))
        };
        let may_arrive = |uuid: &String| *uuid == server.uuid || server.primaries.contains(uuid);
        let is_unrelated = missing == known;
        if is_unrelated
            || uuids(&missing).any(may_arrive)
            || !uuids(&unexplained).all(is_of_replica)
        {
            missing = Set::default();
        }

        // GTIDs that may have changed migrated tables need the user's consent. And every stream
        // must resume behind all removed GTIDs, or it would number the transactions differently.
        if !missing.is_empty() && !accepted.contains_set(&unexplained) {
            return Err(Refusal::NoConsent(unexplained));
        }
        if let Some(start) = starts.iter().find(|start| !start.contains_set(&missing)) {
            return Err(Refusal::NotPassed(missing.minus(start)));
        }

        // GTIDs that were removed earlier are restored if this server has them, as after a move
        // back. But if it is the server for which they were removed, it has received them since,
        // and they are new transactions in its binlog.
        let absent = self.removed.minus(&known);
        let restored = if self.only_server() == Some(&server.uuid) {
            Set::default()
        } else {
            absent.intersection(&server.executed)
        };

        let mut removed = absent.minus(&restored);
        removed.union(&missing);
        let adjustment = unfinished.followed_by(&missing, &restored);

        Ok(Self {
            removed_on: (!removed.is_empty()).then(|| server.uuid.clone()),
            removed,
            pending: (adjustment != Adjustment::default()).then_some(adjustment),
            ..self.clone()
        })
    }
}

impl Adjustment {
    pub fn apply(&self, position: &mut Option<GtidSet>) {
        if let Some(GtidSet::MySql(set)) = position {
            *set = set.minus(&self.removed);
            set.union(&self.restored);
        }
    }

    pub fn apply_to_table(&self, progress: &mut TableProgress) {
        self.apply(&mut progress.gtids);
        self.apply(&mut progress.start.location.gtid);
    }

    /// One adjustment with the effect of `self`, followed by removing and restoring these GTIDs.
    fn followed_by(mut self, removed: &Set, restored: &Set) -> Self {
        self.removed.union(removed);
        self.restored.union(restored);

        Self { removed: self.removed.minus(restored), restored: self.restored.minus(removed) }
    }
}

/// Whether `uuid` may be the replica from which the target was copied or dumped. Its role is not
/// recorded if it was left before replication began.
fn may_have_provisioned(uuid: &str, main: &TableProgress) -> bool {
    main.last() == SequenceNumber::default() && uuid == main.start.source_uuid
}

fn uuids(set: &Set) -> impl Iterator<Item = &String> {
    set.iter().map(|(sid, ..)| &sid.uuid)
}

fn of_mysql(gtids: Option<GtidSet>) -> Set {
    match gtids {
        Some(GtidSet::MySql(set)) => set,
        Some(GtidSet::MariaDb(_)) | None => Set::default(),
    }
}

#[cfg(test)]
mod tests;
