//! The replicated state: maps of records, functions to read them, and a plain form for snapshots.
//!
//! Cheap to clone, because maps are shared until one side changes them; so a snapshot is a clone.
//! Only `apply` changes it. Equal logs give equal states on every machine, and [`State::digest`]
//! compares them with eight bytes.

pub mod clients;
mod digest;
pub mod limits;
mod subtasks;
mod validate;
mod views;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use dm_access::{Rules, audit};
use dm_model::{MasterName, Revision, SessionId, SourceId, TaskName, WorkerName};
use serde::{Deserialize, Serialize};

pub use self::{
    clients::ClientRequests,
    digest::DIGEST_FORMAT,
    validate::{Broken, Invariant},
    views::{MetaValue, SourceAssignment},
};
use crate::record::{
    ClusterRecord, CutoverRecord, Master, Route, Source, Subtask, Task, Worker, WorkerSession,
};

/// Everything the masters agree on. The default is the state before the first entry.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(try_from = "Parts", into = "Parts")]
pub struct State {
    pub(crate) applied: Revision,
    pub(crate) cluster: Arc<ClusterRecord>,
    pub(crate) masters: Arc<BTreeMap<MasterName, Master>>,
    pub(crate) retired_stores: Arc<BTreeSet<String>>,
    pub(crate) workers: Arc<BTreeMap<WorkerName, Worker>>,
    pub(crate) sessions: Arc<BTreeMap<SessionId, WorkerSession>>,
    pub(crate) sources: Arc<BTreeMap<SourceId, Source>>,
    pub(crate) tasks: Arc<BTreeMap<TaskName, Task>>,
    pub(crate) subtasks: subtasks::Subtasks,
    /// The replicated key-value space; unrelated to the meta schema in a target.
    pub(crate) meta: Arc<BTreeMap<String, MetaValue>>,
    /// The bytes of all keys and values in `meta`. It could be computed, but a leader needs it at
    /// every write.
    pub(crate) meta_bytes: u64,
    /// The recent replies to each client, by which a repeated request is recognized.
    pub(crate) clients: Arc<clients::Clients>,
    pub(crate) access: Arc<Rules>,
    pub(crate) audit: Arc<audit::Log>,
    pub(crate) cutovers: Arc<BTreeMap<TaskName, Arc<CutoverRecord>>>,
    /// The proxies of each task, and the side to which they forward; not routes of tables.
    pub(crate) routes: Arc<BTreeMap<TaskName, Route>>,
}

/// A state as lists of records, sorted by key, as a snapshot contains it. Every record includes its
/// own key.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Parts {
    /// Index of the last applied entry.
    pub applied: Revision,
    pub cluster: ClusterRecord,
    pub masters: Vec<Master>,
    /// Store ids of retired masters.
    pub retired_stores: Vec<String>,
    pub workers: Vec<Worker>,
    pub sessions: Vec<WorkerSession>,
    pub sources: Vec<Source>,
    pub tasks: Vec<Task>,
    pub subtasks: Vec<Subtask>,
    pub meta: Vec<(String, MetaValue)>,
    pub clients: Vec<ClientRequests>,
    #[serde(default, skip_serializing_if = "Rules::is_empty")]
    pub access: Rules,
    #[serde(default, skip_serializing_if = "audit::Log::is_empty")]
    pub audit: audit::Log,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub cutovers: Vec<Arc<CutoverRecord>>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub routes: Vec<Route>,
}

impl State {
    /// The roles of tokens and certificates.
    pub fn access_rules(&self) -> &Rules {
        &self.access
    }

    /// Who has run which command.
    pub fn audit_log(&self) -> &audit::Log {
        &self.audit
    }

    /// Whether the command of this request was applied and not rejected. [`clients`] says how long
    /// that is remembered.
    pub fn has_carried_out(&self, request: &crate::ClientSeq) -> bool {
        self.reply_to(request).is_some()
    }

    /// The reply to a request that [was carried out](Self::has_carried_out).
    pub fn reply_to(&self, request: &crate::ClientSeq) -> Option<crate::Reply> {
        self.clients.known(request).filter(|reply| reply.rejection().is_none())
    }

    /// The plain form, for a snapshot.
    pub fn to_parts(&self) -> Parts {
        Parts {
            applied: self.applied,
            cluster: (*self.cluster).clone(),
            masters: self.masters.values().cloned().collect(),
            retired_stores: self.retired_stores.iter().cloned().collect(),
            workers: self.workers.values().cloned().collect(),
            sessions: self.sessions.values().cloned().collect(),
            sources: self.sources.values().cloned().collect(),
            tasks: self.tasks.values().cloned().collect(),
            subtasks: self.subtasks.values().cloned().collect(),
            meta: self.meta.iter().map(|(key, value)| (key.clone(), value.clone())).collect(),
            clients: self.clients.to_list(),
            access: (*self.access).clone(),
            audit: (*self.audit).clone(),
            cutovers: self.cutovers.values().cloned().collect(),
            routes: self.routes.values().cloned().collect(),
        }
    }

    /// Creates a state from its plain form. Fails with the first broken invariant: a snapshot that
    /// is not a valid state must not be installed.
    pub fn from_parts(mut parts: Parts) -> Result<Self, Broken> {
        let lengths = parts.lengths();
        parts.share_task_files();

        let state = Self {
            applied: parts.applied,
            cluster: Arc::new(parts.cluster),
            masters: Arc::new(
                parts.masters.into_iter().map(|master| (master.name.clone(), master)).collect(),
            ),
            retired_stores: Arc::new(parts.retired_stores.into_iter().collect()),
            workers: Arc::new(
                parts.workers.into_iter().map(|worker| (worker.name.clone(), worker)).collect(),
            ),
            sessions: Arc::new(
                parts.sessions.into_iter().map(|session| (session.id, session)).collect(),
            ),
            sources: Arc::new(
                parts.sources.into_iter().map(|source| (source.id.clone(), source)).collect(),
            ),
            tasks: Arc::new(
                parts.tasks.into_iter().map(|task| (task.name.clone(), task)).collect(),
            ),
            subtasks: parts.subtasks.into_iter().collect(),
            meta_bytes: parts
                .meta
                .iter()
                .map(|(key, value)| (key.len() + value.value.len()) as u64)
                .sum(),
            meta: Arc::new(parts.meta.into_iter().collect()),
            clients: Arc::new(clients::Clients::of_list(parts.clients)),
            access: Arc::new(parts.access),
            audit: Arc::new(parts.audit),
            cutovers: Arc::new(
                parts.cutovers.into_iter().map(|it| (it.cutover.task.clone(), it)).collect(),
            ),
            routes: Arc::new(parts.routes.into_iter().map(|it| (it.task.clone(), it)).collect()),
        };

        // A map is shorter than its list if two records had the same key.
        if state.lengths() != lengths {
            return Err(Broken { invariant: Invariant::KeysUnique, object: "snapshot".to_owned() });
        }

        state.validate()?;

        Ok(state)
    }

    fn lengths(&self) -> [usize; 11] {
        [
            self.masters.len(),
            self.retired_stores.len(),
            self.workers.len(),
            self.sessions.len(),
            self.sources.len(),
            self.tasks.len(),
            self.subtasks.len(),
            self.meta.len(),
            self.clients.len(),
            self.cutovers.len(),
            self.routes.len(),
        ]
    }

    /// Skips a log entry without a command (a leader's first entry, or a change of the membership).
    /// An index that is not above the last applied one changes nothing.
    pub fn advance(&mut self, index: Revision) {
        self.applied = self.applied.max(index);
    }
}

impl Parts {
    /// A snapshot repeats a task's file for each of its subtasks, of which a merge has a thousand.
    /// In memory they share it, as before the snapshot.
    fn share_task_files(&mut self) {
        let of_tasks = self.tasks.iter_mut().map(|task| &mut task.config.0);
        let of_subtasks = self.subtasks.iter_mut().map(|subtask| &mut subtask.config.0);

        let mut distinct: BTreeSet<Arc<str>> = BTreeSet::new();
        for file in of_tasks.chain(of_subtasks) {
            match distinct.get(&**file) {
                Some(known) => *file = Arc::clone(known),
                None => drop(distinct.insert(Arc::clone(file))),
            }
        }
    }

    fn lengths(&self) -> [usize; 11] {
        [
            self.masters.len(),
            self.retired_stores.len(),
            self.workers.len(),
            self.sessions.len(),
            self.sources.len(),
            self.tasks.len(),
            self.subtasks.len(),
            self.meta.len(),
            self.clients.len(),
            self.cutovers.len(),
            self.routes.len(),
        ]
    }
}

impl TryFrom<Parts> for State {
    type Error = Broken;

    fn try_from(parts: Parts) -> Result<Self, Broken> {
        Self::from_parts(parts)
    }
}

impl From<State> for Parts {
    fn from(state: State) -> Self {
        state.to_parts()
    }
}
