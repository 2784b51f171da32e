//! The commands that decide which session has a source, and which epochs its subtasks have
//! (`control-plane.md B2`).
//!
//! A source is placed on one session with all its subtasks. Every subtask that needs an owner gets
//! the epoch of this entry. Subtasks of one entry share the number, which does no harm: epochs are
//! compared only within a subtask.
//!
//! A planned move takes three commands. `BeginMove` asks the owner to drain. `Release` records that
//! it has, and `Assign` names the new owner.
//!
//! If a subtask is taken from its owner without a `Release`, that owner may still be writing. Its
//! epoch is then kept in `Subtask::unfenced` until a later epoch is known to be in the target.

use std::{collections::BTreeSet, sync::Arc};

use dm_model::{Epoch, SessionId, SourceId, SubtaskId, WorkerName};
use serde::{Deserialize, Serialize};

use super::{StateUpdate, Transition};
use crate::{
    Rejection, Reply,
    record::{OwnershipRecord, Placement},
    reply::{Expired, Grant},
};

/// Places a source. On a new session all its subtasks that need an owner get new epochs. If it
/// stays on its session, only subtasks without an epoch get one.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Assign {
    pub source: SourceId,
    pub session: SessionId,
    /// Where the source was when the scheduler decided. Refused when it has moved since.
    pub expect: Option<SessionId>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename = "Place")]
pub struct NewPlacement {
    pub source: SourceId,
    pub session: SessionId,
}

/// Ends sessions and places their sources in one entry, so that no source is without an owner in
/// between. The sessions always end. A source is left out when its new session has ended, or when
/// it was placed elsewhere.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ExpireAndAssign {
    pub sessions: Vec<SessionId>,
    pub places: Vec<NewPlacement>,
    pub reason: String,
}

/// Asks the owner to drain a source, so that it can be placed on another worker. `None` cancels the
/// request.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct BeginMove {
    pub source: SourceId,
    pub to: Option<WorkerName>,
}

/// The owner has ended a subtask: everything that it did is committed, and nothing follows. Refused
/// for an old epoch.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Release {
    pub subtask: SubtaskId,
    pub epoch: Epoch,
}

/// Takes subtasks from their owner with a new epoch that belongs to nobody. The leader writes that
/// epoch to the target before it confirms a stop or a pause for an unresponsive worker. A subtask
/// that does not exist gets an epoch too, which is not stored: `--remove-meta` writes it to the
/// target before the task exists.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct FenceOff {
    pub subtasks: Vec<SubtaskId>,
}

/// The target has this epoch, so no transaction of an older one can commit. Refused when it is not
/// above the epoch that has to be fenced.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ConfirmFence {
    pub subtask: SubtaskId,
    pub epoch: Epoch,
}

impl Transition for Assign {
    fn subject(&self) -> String {
        format!("{} to session {}", self.source, self.session)
    }

    fn apply(self, change: &mut StateUpdate<'_>) -> Result<Reply, Rejection> {
        let Some(source) = change.state.sources.get(&self.source) else {
            return Err(Rejection::SourceUnknown { source_id: self.source });
        };
        if !change.state.sessions.contains_key(&self.session) {
            return Err(Rejection::SessionNotLive { session: self.session });
        }

        let present = source.placement.as_ref().map(|placement| placement.session);
        if present != self.expect {
            return Err(Rejection::PlacementChanged { source_id: self.source, present });
        }

        Ok(Reply::Assigned(change.place(&self.source, self.session)))
    }
}

impl Transition for ExpireAndAssign {
    fn subject(&self) -> String {
        format!("{} sessions, {} sources", self.sessions.len(), self.places.len())
    }

    fn apply(self, change: &mut StateUpdate<'_>) -> Result<Reply, Rejection> {
        let mut reply =
            Expired { sessions: change.end_sessions(self.sessions), ..Expired::default() };
        for NewPlacement { source, session } in self.places {
            let unplaced =
                change.state.sources.get(&source).is_some_and(|source| source.placement.is_none());
            if unplaced && change.state.sessions.contains_key(&session) {
                reply.granted.extend(change.place(&source, session));
            } else {
                reply.not_placed.push(source);
            }
        }

        Ok(Reply::Expired(reply))
    }
}

impl Transition for BeginMove {
    fn subject(&self) -> String {
        self.source.to_string()
    }

    fn apply(self, change: &mut StateUpdate<'_>) -> Result<Reply, Rejection> {
        let Some(source) = change.state.sources.get(&self.source) else {
            return Err(Rejection::SourceUnknown { source_id: self.source });
        };
        if source.placement.is_none() {
            return Err(Rejection::SourceNotPlaced { source_id: self.source });
        }

        if let Some(name) =
            self.to.as_ref().filter(|name| !change.state.workers.contains_key(*name))
        {
            return Err(Rejection::WorkerUnknown { name: name.clone() });
        }

        let here = change.state.worker_of(&self.source).map(|worker| &worker.name);

        // a move to the current worker cancels another move
        let to = self.to.filter(|name| here != Some(name));
        if source.moving_to != to {
            change.touch_source(&self.source);
            if let Some(source) = Arc::make_mut(&mut change.state.sources).get_mut(&self.source) {
                source.moving_to = to;
            }
        }

        Ok(Reply::Done)
    }
}

impl Transition for Release {
    fn subject(&self) -> String {
        format!("{} epoch {}", self.subtask, self.epoch)
    }

    fn apply(self, change: &mut StateUpdate<'_>) -> Result<Reply, Rejection> {
        change.check_epoch(&self.subtask, self.epoch)?;
        change.touch_subtask(&self.subtask);
        if let Some(subtask) = change.state.subtasks.get_mut(&self.subtask) {
            subtask.owner = None;
        }
        Ok(Reply::Done)
    }
}

impl Transition for FenceOff {
    fn subject(&self) -> String {
        format!("{} subtasks", self.subtasks.len())
    }

    fn apply(self, change: &mut StateUpdate<'_>) -> Result<Reply, Rejection> {
        let ids: BTreeSet<_> = self.subtasks.into_iter().collect();
        let epoch = change.epoch();
        let mut granted = Vec::new();

        for id in ids {
            if let Some(subtask) = change.state.subtasks.get_mut(&id) {
                if let Some(owner) = subtask.owner.take() {
                    subtask.unfenced = Some(owner.epoch);
                }
                subtask.last_epoch = epoch;
                change.touch_subtask(&id);
            }
            granted.push(Grant { subtask: id, epoch });
        }

        Ok(Reply::Assigned(granted))
    }
}

impl Transition for ConfirmFence {
    fn subject(&self) -> String {
        format!("{} epoch {}", self.subtask, self.epoch)
    }

    fn apply(self, change: &mut StateUpdate<'_>) -> Result<Reply, Rejection> {
        let subtask = change.subtask(&self.subtask)?;
        let Some(unfenced) = subtask.unfenced else { return Ok(Reply::Done) };

        // An epoch above `last_epoch` was never issued for this subtask.
        if self.epoch <= unfenced || self.epoch > subtask.last_epoch {
            return Err(Rejection::EpochNotPresent {
                shown: self.epoch,
                present: Some(subtask.last_epoch),
                subtask: self.subtask,
            });
        }

        change.touch_subtask(&self.subtask);
        if let Some(subtask) = change.state.subtasks.get_mut(&self.subtask) {
            subtask.unfenced = None;
        }

        Ok(Reply::Done)
    }
}

impl StateUpdate<'_> {
    /// Places an existing source on a live session.
    fn place(&mut self, id: &SourceId, session: SessionId) -> Vec<Grant> {
        let index = self.index();
        let Some(worker) = self.state.sessions.get(&session).map(|session| session.worker.clone())
        else {
            return Vec::new();
        };

        // `touch_source` notes the source's current worker. It is called before and after the
        // change, so that both the former and the new worker get new assignments.
        self.touch_source(id);
        let Some(source) = Arc::make_mut(&mut self.state.sources).get_mut(id) else {
            return Vec::new();
        };

        let moved = source.placement.as_ref().map(|placement| placement.session) != Some(session);
        if moved {
            source.placement = Some(Placement { session, since: index });
        }

        source.last_worker = Some(worker);
        source.moving_to = None;
        self.touch_source(id);

        let subtasks: Vec<_> =
            self.state.subtasks_of_source(id).map(|subtask| subtask.id.clone()).collect();
        let mut granted = Vec::new();
        for subtask in subtasks {
            if moved {
                self.disown(&subtask);
            }
            granted.extend(self.grant_if_placed(&subtask));
        }

        granted
    }

    /// Gives the owner of a subtask a new epoch, because its configuration has changed: it finishes
    /// its transactions in flight and continues with the new one. A subtask that is about to move
    /// gets its epoch with the move.
    pub(super) fn renew(&mut self, id: &SubtaskId) -> Option<Grant> {
        let source = self.state.sources.get(&id.source)?;
        let has_owner = self.state.subtasks.get(id)?.owner.is_some();
        if !has_owner || source.moving_to.is_some() {
            return None;
        }

        self.disown(id);
        let revision = self.index();
        if let Some(subtask) = self.state.subtasks.get_mut(id) {
            subtask.desired_revision = revision;
        }

        self.grant_if_placed(id)
    }

    /// Takes a subtask from its owner without the owner's confirmation.
    fn disown(&mut self, id: &SubtaskId) {
        let Some(owner) = self.state.subtasks.get(id).and_then(|subtask| subtask.owner) else {
            return;
        };

        self.touch_subtask(id);
        if let Some(subtask) = self.state.subtasks.get_mut(id) {
            subtask.owner = None;
            subtask.unfenced = Some(owner.epoch);
        }
    }

    /// Gives this entry's epoch to a subtask that needs an owner and has none, if its source is
    /// placed and is not being moved.
    pub(super) fn grant_if_placed(&mut self, id: &SubtaskId) -> Option<Grant> {
        let source =
            self.state.sources.get(&id.source).filter(|source| source.moving_to.is_none())?;
        let session = source.placement.as_ref()?.session;
        let subtask = self.state.subtasks.get(id)?;
        if subtask.owner.is_some() || !subtask.desired_stage.needs_owner() {
            return None;
        }

        let epoch = self.epoch();
        self.touch_subtask(id);

        let subtask = self.state.subtasks.get_mut(id)?;
        subtask.owner = Some(OwnershipRecord { epoch, session });
        subtask.last_epoch = epoch;

        Some(Grant { subtask: id.clone(), epoch })
    }
}
