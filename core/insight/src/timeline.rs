//! The history of one task, derived from the leader's periodic observations of its subtasks. Events
//! of the whole task also go to the webhook.
//!
//! A task has one condition at a time, such as paused. A finding, such as a suspended table, holds
//! independently of it. A source's mark is what was already recorded about that source.
//!
//! A [`Timeline`] is stored as one value: the events, and the state that they have led to. So a new
//! leader, which observes the same state again, adds nothing. An observation without information
//! never changes the state.

mod debounce;
mod event;
mod observation;
mod source;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;

use dm_model::{SourceId, TaskName, UnixMillis};
use serde::{Deserialize, Serialize};

pub use self::{
    debounce::Debounce,
    event::{Event, EventKind},
    observation::{Health, Observation, ReplicatedDdl, ValidationState},
};
use self::{debounce::Signal, source::SourceMark};
use crate::text::{stable_hash, truncated};

const MAX_TEXT_CHARS: usize = 600;
/// An upper bound of an encoded event without its text.
const EVENT_BYTES: usize = 80;

/// The events of a task. Fields are encoded by position: add new ones at the end, with
/// `#[serde(default)]`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Timeline {
    task: TaskName,
    created: UnixMillis,
    n_events: u64,
    events: Vec<Event>,
    sources: BTreeMap<SourceId, SourceMark>,
    /// The last of `Started`, `Stopped`, `Paused`, `Resumed`, `Finished` and `Removed`.
    condition: EventKind,
    /// Which of `TableSuspended`, `Differences` and `InSync` were announced and still hold.
    raised: Vec<EventKind>,
}

impl Timeline {
    /// The empty timeline of a task. `created` distinguishes it from an earlier task of the same
    /// name.
    pub fn new(task: TaskName, created: UnixMillis) -> Self {
        let (events, sources, raised) = Default::default();
        Self { task, created, n_events: 0, events, sources, condition: EventKind::Started, raised }
    }

    /// The reverse of [`encode`](Self::encode); `None` for other bytes.
    pub fn decode(bytes: &[u8]) -> Option<Self> {
        rmp_serde::from_slice(bytes).ok()
    }

    /// The timeline as MessagePack.
    pub fn encode(&self) -> Vec<u8> {
        rmp_serde::to_vec(self).expect("invariant: plain data can be written to memory")
    }

    /// The task's name.
    pub fn task(&self) -> &TaskName {
        &self.task
    }

    /// In the order in which they were recorded.
    pub fn events(&self) -> &[Event] {
        &self.events
    }

    /// An ASCII string that identifies the event among those of all tasks.
    pub fn id_of(&self, event: &Event) -> String {
        format!(
            "{:016x}-{}",
            stable_hash(&format!("{}/{}", self.created.0, self.task)),
            event.number
        )
    }

    /// The oldest event that the webhook has not accepted.
    pub fn next_unsent(&self) -> Option<&Event> {
        self.events.iter().find(|event| event.is_unsent)
    }

    /// Records that these events need not be sent any more.
    pub fn mark_sent(&mut self, is_sent: impl Fn(&Event) -> bool) {
        self.events
            .iter_mut()
            .filter(|event| is_sent(event))
            .for_each(|event| event.is_unsent = false);
    }

    /// Records what has changed. `subtasks` are all subtasks of the task, so none means that it was
    /// removed. Repeating an observation adds nothing. A state that begins and ends between two
    /// calls is missed.
    pub fn observe(&mut self, subtasks: &[Observation], debounce: &mut Debounce, now: UnixMillis) {
        let mut marks = std::mem::take(&mut self.sources);
        for seen in subtasks {
            let mut mark = marks.remove(&seen.source).unwrap_or_default();
            for (time, kind, text) in mark.observe(seen, debounce, now) {
                // Recorded without a source, because only events of the whole task go to the
                // webhook.
                if kind.is_shard_change() {
                    let text = format!("Task {}, source {}: {text}.", self.task, seen.source);
                    self.push(time, kind, None, &text);
                } else {
                    self.push(time, kind, Some(seen.source.clone()), &text);
                }
            }
            self.sources.insert(seen.source.clone(), mark);
        }

        if let Some((kind, text)) =
            self.condition(subtasks, debounce, now).filter(|(kind, _)| *kind != self.condition)
        {
            self.condition = kind;
            self.push(now, kind, None, &text);
        }

        if !subtasks.is_empty() {
            self.observe_findings(subtasks, debounce, now);
        }
    }

    /// Drops old events until the rest take at most `max_bytes`.
    ///
    /// While DDLs and translations together are the majority, one of them is dropped, so that a
    /// burst of them displaces no error: a DDL if DDLs are more than a quarter of all events, else
    /// a translation. Otherwise the oldest event is dropped that does not wait for the webhook, or
    /// the oldest of all if every event does.
    pub fn prune(&mut self, max_bytes: usize) {
        while self.events.iter().map(|event| EVENT_BYTES + event.text.len()).sum::<usize>()
            > max_bytes
        {
            let count = |kind| self.events.iter().filter(|event| event.kind == kind).count();
            let n_ddls = count(EventKind::Ddl);
            let n_events = self.events.len();
            let is_burst = (n_ddls + count(EventKind::Translation)) * 2 > n_events;
            let first = if n_ddls * 4 > n_events { EventKind::Ddl } else { EventKind::Translation };
            let may_go = |it: &Event| if is_burst { it.kind == first } else { !it.is_unsent };
            self.events.remove(self.events.iter().position(may_go).unwrap_or(0));
        }
    }

    /// The task's present condition, with the text of its event. `None` if there is nothing to
    /// record, as while the task is between two conditions. `Stopped` means stopped by an error or
    /// for lack of a worker; an operator's pause is `Paused`.
    fn condition(
        &self,
        subtasks: &[Observation],
        debounce: &mut Debounce,
        now: UnixMillis,
    ) -> Option<(EventKind, String)> {
        let is_paused = debounce.has_lasted(
            Signal::Paused,
            subtasks.iter().any(|it| it.health == Health::Paused),
            now,
        );

        let is_running = debounce.has_lasted(
            Signal::Running,
            subtasks.iter().all(Observation::makes_progress),
            now,
        );
        let task = &self.task;

        if subtasks.is_empty() {
            Some((EventKind::Removed, format!("Task {task} was stopped and removed.")))
        } else if let Some((source, _)) = self.sources.iter().find(|(_, mark)| mark.is_stopped()) {
            let error = self
                .events
                .iter()
                .rfind(|it| it.kind == EventKind::Error && it.source.as_ref() == Some(source));
            let error = error.map_or("", |event| &event.text);

            Some((
                EventKind::Stopped,
                format!("Task {task} has stopped on source {source}. {error}"),
            ))
        } else if is_paused {
            // A task that was created without being started has no event yet.
            (self.n_events > 0).then(|| (EventKind::Paused, format!("Task {task} was paused.")))
        } else if subtasks.iter().all(|it| it.health == Health::Finished) {
            Some((EventKind::Finished, format!("Task {task} has finished its full copy.")))
        } else {
            let has_resumed = is_running && self.condition != EventKind::Started;
            has_resumed.then(|| (EventKind::Resumed, format!("Task {task} is running again.")))
        }
    }

    /// Records a suspended table, differences, and that the task is in sync, each once when it
    /// begins.
    fn observe_findings(
        &mut self,
        subtasks: &[Observation],
        debounce: &mut Debounce,
        now: UnixMillis,
    ) {
        let task = self.task.clone();
        let mut all = |signal, test: fn(&Observation) -> bool| {
            debounce.has_lasted(signal, subtasks.iter().all(test), now)
        };

        let suspended =
            subtasks.iter().find_map(|it| Some((it.suspended_table.as_ref()?, &it.source)));
        let text = suspended.map(|(table, source)| {
            format!("Task {task} has stopped replicating {table} of source {source}.")
        });

        let is_over =
            all(Signal::NoSuspendedTable, |it| it.makes_progress() && it.suspended_table.is_none());
        self.latch(EventKind::TableSuspended, text, is_over, now);

        let different = subtasks.iter().find(|it| it.validation == ValidationState::Different);
        let text = different.map(|observation| {
            format!(
                "Task {task} has found differences between source {} and the target.",
                observation.source
            )
        });

        let conflict = subtasks.iter().find_map(|it| it.reference_conflict.as_ref());
        let text = text.or(conflict.map(|error| format!("Task {task} needs an operator: {error}")));

        let is_over = all(Signal::NoDifferences, |observation| {
            observation.makes_progress()
                && observation.reference_conflict.is_none()
                && !matches!(
                    observation.validation,
                    ValidationState::Pending | ValidationState::Different
                )
        });
        self.latch(EventKind::Differences, text, is_over, now);

        let is_ready = all(Signal::Ready, |observation| {
            observation.health == Health::Running && observation.missing_for_cutover().is_none()
        });

        let is_validated = subtasks.iter().all(|it| it.validation == ValidationState::Valid);
        let proof = if is_validated {
            "validation has found no difference"
        } else {
            "the cutover will compare the rows"
        };
        let text =
            is_ready.then(|| format!("Task {task} is in sync: it has caught up, and {proof}."));

        // This is announced again only after bad news, not after every peak of the lag.
        let is_over = self.condition == EventKind::Stopped
            || self.raised.iter().any(|it| *it != EventKind::InSync);
        self.latch(EventKind::InSync, text, is_over, now);
    }

    /// Records `finding` as an event, unless one of this `kind` is already raised. `is_over` clears
    /// that, so that the next finding is recorded again.
    fn latch(&mut self, kind: EventKind, finding: Option<String>, is_over: bool, now: UnixMillis) {
        if is_over {
            self.raised.retain(|raised| *raised != kind);
        } else if let Some(text) = finding
            && !self.raised.contains(&kind)
        {
            self.raised.push(kind);
            self.push(now, kind, None, &text);
        }
    }

    fn push(&mut self, time: UnixMillis, kind: EventKind, source: Option<SourceId>, text: &str) {
        self.n_events += 1;
        let text = truncated(text, MAX_TEXT_CHARS);
        let is_unsent = source.is_none();
        self.events.push(Event { number: self.n_events, time, kind, source, text, is_unsent });
    }
}
