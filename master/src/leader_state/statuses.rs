//! The newest report of every subtask, as heartbeats bring them. `query-status` reads it, and asks
//! a worker only to confirm `synced`.

use std::collections::BTreeMap;

use dm_model::{Epoch, Revision, SessionId, SourceId, SubtaskId};
use dm_proto::{PassedOn, pb::ValidationStatus, session::SourceReport};
use dm_state::{State, record::Subtask};
use parking_lot::Mutex;
use tokio::{sync::watch, time::Instant};

use super::report::{Heartbeat, ObservedSubtask};

#[derive(Debug, Default)]
pub struct Statuses {
    inner: Mutex<Inner>,
    version: watch::Sender<u64>,
}

#[derive(Debug, Default)]
struct Inner {
    reports: BTreeMap<SubtaskId, Reported>,
    /// Reports on sources as a whole, by the session that reported them.
    sources: BTreeMap<SessionId, BTreeMap<SourceId, PassedOn<SourceReport>>>,
    /// What the target stores of the validation of each finished subtask, if that was validated.
    /// The revision is that of the subtask's creation.
    final_validations: BTreeMap<SubtaskId, (Revision, Option<ValidationStatus>)>,
}

#[derive(Debug, Clone)]
pub struct Reported {
    pub session: SessionId,
    /// When it came.
    pub at: Instant,
    pub report: ObservedSubtask,
}

impl Reported {
    /// How far behind replication is by now, if nothing has changed since the report. `None` when
    /// it was not known.
    pub fn seconds_behind(&self) -> Option<u64> {
        Some(self.report.seconds_behind? + self.at.elapsed().as_secs())
    }
}

impl Statuses {
    /// Stores the reports of a heartbeat. Only those of a subtask's current owner are kept, so that
    /// a former owner can neither overwrite them nor fill the memory.
    pub fn take(&self, state: &State, session: SessionId, heartbeat: &Heartbeat) {
        let mut inner = self.inner.lock();
        inner.sources.insert(session, heartbeat.sources.clone());

        for report in &heartbeat.subtasks {
            if state.subtask_owned_by(&report.subtask, session, report.epoch).is_none() {
                continue;
            }

            // `state` may be outdated: the heartbeat of a newer owner may have been handled
            // concurrently, with a newer state.
            if inner
                .reports
                .get(&report.subtask)
                .is_some_and(|known| known.report.epoch > report.epoch)
            {
                continue;
            }

            let reported = Reported { session, at: Instant::now(), report: report.clone() };
            inner.reports.insert(report.subtask.clone(), reported);
        }

        drop(inner);
        self.version.send_modify(|version| *version += 1);
    }

    pub fn forget_session(&self, session: SessionId) {
        self.inner.lock().sources.remove(&session);
        self.version.send_modify(|version| *version += 1);
    }

    /// Forgets subtasks that do not exist any more.
    pub fn forget(&self, ids: &[SubtaskId]) {
        let mut inner = self.inner.lock();
        for id in ids {
            inner.reports.remove(id);
            inner.final_validations.remove(id);
        }
    }

    pub(crate) fn set_final_validation(&self, subtask: &Subtask, result: Option<ValidationStatus>) {
        self.inner.lock().final_validations.insert(subtask.id.clone(), (subtask.created, result));
    }

    /// Whether the result of this finished subtask has been read.
    pub(crate) fn has_final_validation(&self, subtask: &Subtask) -> bool {
        let inner = self.inner.lock();
        inner.final_validations.get(&subtask.id).is_some_and(|(of, _)| *of == subtask.created)
    }

    pub(crate) fn final_validation(&self, subtask: &Subtask) -> Option<ValidationStatus> {
        let (of, result) = self.inner.lock().final_validations.get(&subtask.id).cloned()?;
        if of == subtask.created { result } else { None }
    }

    pub fn latest(&self, id: &SubtaskId) -> Option<Reported> {
        self.inner.lock().reports.get(id).cloned()
    }

    /// Reads from the latest report without copying it. `read` runs under the lock of all reports.
    pub(crate) fn inspect<T>(
        &self,
        id: &SubtaskId,
        read: impl FnOnce(&Reported) -> T,
    ) -> Option<T> {
        self.inner.lock().reports.get(id).map(read)
    }

    /// The last reported status of replication, which begins after the first round of the full
    /// copy.
    pub(crate) fn replication(&self, id: &SubtaskId) -> Option<dm_proto::pb::SyncStatus> {
        self.latest(id)?.report.shown?.into_message().replication().cloned()
    }

    /// What the source's worker reports about the source as a whole.
    pub fn of_source(&self, state: &State, source: &SourceId) -> Option<SourceReport> {
        let session = state.source(source)?.placement.as_ref()?.session;
        Some(self.inner.lock().sources.get(&session)?.get(source)?.clone().into_message())
    }

    /// The subtasks whose current owner has found a newer epoch in the target. Since the owner has
    /// the newest epoch of these masters, other masters must have issued that one.
    pub(crate) fn fenced(&self, state: &State) -> Vec<SubtaskId> {
        let inner = self.inner.lock();
        let fenced = inner.reports.iter().filter(|(id, Reported { session, report, .. })| {
            report.is_fenced && state.subtask_owned_by(id, *session, report.epoch).is_some()
        });

        fenced.map(|(id, _)| id.clone()).collect()
    }

    /// The subtasks whose owner has ended with a statement that may still take effect in the
    /// target, each with the epoch of that owner.
    pub(crate) fn unanswered(&self) -> BTreeMap<SubtaskId, Epoch> {
        let inner = self.inner.lock();
        let unsettled = inner.reports.iter().filter(|(_, latest)| latest.report.unsettled);
        unsettled.map(|(id, latest)| (id.clone(), latest.report.epoch)).collect()
    }

    /// The subtasks whose last report names new origins for reference tables.
    pub(crate) fn with_new_origins(&self) -> Vec<SubtaskId> {
        let inner = self.inner.lock();
        let choosing = inner.reports.iter().filter(|(_, it)| !it.report.new_origins.is_empty());
        choosing.map(|(id, _)| id.clone()).collect()
    }

    /// Changes with every heartbeat.
    pub fn version(&self) -> watch::Receiver<u64> {
        self.version.subscribe()
    }
}
