//! The commands that set the cluster's identity, version and incarnation, and that maintain the
//! address book.

use std::{collections::BTreeMap, sync::Arc};

use dm_model::{ClusterId, Incarnation, MasterName, NodeId};
use serde::{Deserialize, Serialize};

use super::{StateUpdate, Transition, session::Shutdown};
use crate::{
    Rejection, Reply,
    record::{DesiredStage, Master, MasterAddresses},
    state::limits::MAX_INCARNATION,
};

/// The largest number of initial members.
pub const MAX_INITIAL_MEMBERS: usize = 99;
/// The first node id of masters that join. It is above those of all initial members.
pub const FIRST_JOINER: u64 = 1000;

/// Creates the cluster's identity and registers the initial members as nodes 1..n, sorted by name,
/// as Raft does. If it is repeated with the same id, nothing changes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Bootstrap {
    pub cluster_id: ClusterId,
    #[serde(rename = "founders")]
    pub initial_members: Vec<InitialMember>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename = "Founder")]
pub struct InitialMember {
    pub name: MasterName,
    pub addresses: MasterAddresses,
}

/// Raises the cluster version. A lower one is refused; for the present one nothing changes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SetClusterVersion {
    pub version: u32,
}

/// Raises the incarnation, so that all later epochs are greater than those of the lost cluster, and
/// ends every session. It follows a disaster recovery. The leader also proposes it when a worker
/// has an assignment that the log has lost.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct BumpIncarnation {
    pub tasks: RestoredTasks,
}

/// Whether running subtasks are paused by [`BumpIncarnation`]. A backup may have tasks that an
/// operator has stopped or deleted since.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum RestoredTasks {
    Pause,
    Keep,
}

/// Registers a master and gives it a node id: initial members have theirs, others get
/// `1000 + index`. The same name with the same store keeps its id, and its addresses are updated.
/// The same name with another store is refused: an empty store must not vote again under an old id.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RegisterMaster {
    pub name: MasterName,
    pub store_uuid: String,
    pub addresses: MasterAddresses,
    /// The newest cluster version that its program knows.
    pub knows_version: u32,
}

/// `operate-leader evict` and `cancel-evict`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SetEvicted {
    pub name: MasterName,
    pub evicted: bool,
}

/// Removes a master from the address book. Its store is refused for ever.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RetireMaster {
    pub name: MasterName,
}

impl Transition for Bootstrap {
    fn subject(&self) -> String {
        self.cluster_id.to_string()
    }

    fn apply(self, change: &mut StateUpdate<'_>) -> Result<Reply, Rejection> {
        if let Some(present) = change.state.cluster_id() {
            return if *present == self.cluster_id {
                Ok(Reply::Done)
            } else {
                Err(Rejection::AlreadyBootstrapped { cluster_id: present.clone() })
            };
        }

        if self.initial_members.len() > MAX_INITIAL_MEMBERS {
            return Err(Rejection::TooMany {
                what: "founding masters".to_owned(),
                present: self.initial_members.len() as u64,
            });
        }

        let cluster = Arc::make_mut(&mut change.state.cluster);
        cluster.id = Some(self.cluster_id);
        cluster.bootstrapped_at = change.metadata.time;

        let by_name: BTreeMap<_, _> = self
            .initial_members
            .into_iter()
            .map(|initial_member| (initial_member.name, initial_member.addresses))
            .collect();
        let masters = Arc::make_mut(&mut change.state.masters);
        for (node, (name, addresses)) in (1..).map(NodeId).zip(by_name) {
            masters.insert(name.clone(), Master::initial_member(name, node, addresses));
        }

        change.touched.cluster = true;
        change.touched.masters = true;

        Ok(Reply::Done)
    }
}

impl Transition for SetClusterVersion {
    fn subject(&self) -> String {
        self.version.to_string()
    }

    fn apply(self, change: &mut StateUpdate<'_>) -> Result<Reply, Rejection> {
        let present = change.state.cluster.version;
        if self.version < present {
            return Err(Rejection::ClusterVersionFalls { asked: self.version, present });
        }

        if self.version > present {
            Arc::make_mut(&mut change.state.cluster).version = self.version;
            change.touched.cluster = true;
        }

        Ok(Reply::Done)
    }
}

impl Transition for BumpIncarnation {
    fn subject(&self) -> String {
        String::new()
    }

    fn apply(self, change: &mut StateUpdate<'_>) -> Result<Reply, Rejection> {
        let next = change.state.cluster.incarnation.0 + 1;
        if next > MAX_INCARNATION.0 {
            return Err(Rejection::IncarnationsUsedUp);
        }

        Arc::make_mut(&mut change.state.cluster).incarnation = Incarnation(next);
        change.touched.cluster = true;

        let live: Vec<_> = change.state.sessions.keys().copied().collect();
        for session in live {
            change.end_session(session, Shutdown::Unconfirmed);
        }

        change.forget_reports();
        match self.tasks {
            RestoredTasks::Keep => {}
            RestoredTasks::Pause => {
                change.suspend_cutovers();
                let revision = change.index();
                for subtask in change.state.subtasks.values_mut() {
                    match subtask.desired_stage {
                        DesiredStage::Running => {
                            subtask.desired_stage = DesiredStage::Paused;
                            subtask.desired_revision = revision;
                            change.touched.tasks.insert(subtask.id.task.clone());
                            change.touched.subtasks.insert(subtask.id.clone());
                        }
                        DesiredStage::Paused | DesiredStage::Stopped => {}
                    }
                }
            }
        }

        Ok(Reply::Done)
    }
}

impl Transition for RegisterMaster {
    fn subject(&self) -> String {
        self.name.to_string()
    }

    fn apply(self, change: &mut StateUpdate<'_>) -> Result<Reply, Rejection> {
        if change.state.is_store_retired(&self.store_uuid) {
            return Err(Rejection::MasterStoreRetired { store_uuid: self.store_uuid });
        }

        let holder = change
            .state
            .masters()
            .find(|master| master.store_uuid.as_ref() == Some(&self.store_uuid));
        if let Some(holder) = holder.filter(|holder| holder.name != self.name) {
            return Err(Rejection::MasterStoreTaken {
                store_uuid: self.store_uuid,
                name: holder.name.clone(),
            });
        }

        let known = change.state.masters.get(&self.name);
        if let Some(known) =
            known.and_then(|master| master.store_uuid.as_ref()).filter(|u| **u != self.store_uuid)
        {
            return Err(Rejection::MasterStoreDiffers {
                known: known.clone(),
                name: self.name,
                shown: self.store_uuid,
            });
        }

        let node = known.map_or(NodeId(FIRST_JOINER + change.index().0), |master| master.node);
        let master = Master {
            name: self.name,
            node,
            store_uuid: Some(self.store_uuid),
            addresses: self.addresses,
            knows_version: self.knows_version,
            evicted: known.is_some_and(|master| master.evicted),
        };
        if known != Some(&master) {
            Arc::make_mut(&mut change.state.masters).insert(master.name.clone(), master);
            change.touched.masters = true;
        }

        Ok(Reply::MasterRegistered(node))
    }
}

impl Transition for SetEvicted {
    fn subject(&self) -> String {
        format!("{} {}", self.name, self.evicted)
    }

    fn apply(self, change: &mut StateUpdate<'_>) -> Result<Reply, Rejection> {
        let Some(master) = Arc::make_mut(&mut change.state.masters).get_mut(&self.name) else {
            return Err(Rejection::MasterUnknown { name: self.name });
        };

        if master.evicted != self.evicted {
            master.evicted = self.evicted;
            change.touched.masters = true;
        }

        Ok(Reply::Done)
    }
}

impl Transition for RetireMaster {
    fn subject(&self) -> String {
        self.name.to_string()
    }

    fn apply(self, change: &mut StateUpdate<'_>) -> Result<Reply, Rejection> {
        if !change.state.masters.contains_key(&self.name) {
            return Err(Rejection::MasterUnknown { name: self.name });
        }
        if change.state.masters.len() == 1 {
            return Err(Rejection::MasterIsLast { name: self.name });
        }

        let retired = Arc::make_mut(&mut change.state.masters).remove(&self.name);
        if let Some(store_uuid) = retired.and_then(|master| master.store_uuid) {
            Arc::make_mut(&mut change.state.retired_stores).insert(store_uuid);
        }
        change.touched.masters = true;

        Ok(Reply::Done)
    }
}
