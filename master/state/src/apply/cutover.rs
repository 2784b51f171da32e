//! The commands that begin, advance and delete cutovers. `dm_cutover_machine` has the rules of a
//! single cutover; this module keeps the two directions of a migration from interfering.
//!
//! A task replicates from its source to its target, and its reverse task replicates back after the
//! cutover. Each is the other's opposite, and each has at most one cutover record. A rollback is
//! stored as a cutover of the reverse task. A cutover is:
//!
//! - committed if it has passed its commit point and was not taken back;
//! - in force if it is committed, and no later cutover of the opposite task is;
//! - settled if it will change nothing any more, unless an operator asks for it.

use std::sync::Arc;

use dm_cutover_machine::{
    Cause, Cutover, Discard, Event, EventRefusal, Options, Step,
    checklist::{Finding, Item, Topic},
};
use dm_model::{Revision, TaskName};
use serde::{Deserialize, Serialize};

use super::{StateUpdate, Transition};
use crate::{
    Rejection, Reply, State,
    record::{CutoverRecord, Direction, SubtaskFiles},
};

/// Replaces the task's last cutover by a new one, whose ID is the index of this entry.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct BeginCutover {
    pub task: TaskName,
    pub opposite: TaskName,
    /// The term of the proposing leader.
    pub term: u64,
    pub options: Options,
    pub subtasks: Vec<SubtaskFiles>,
    pub target_address: String,
}

/// Applies an event to the cutover `id`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AdvanceCutover {
    pub task: TaskName,
    pub id: Revision,
    pub event: Event,
}

impl AdvanceCutover {
    /// Whether the event assigns a program or a restriction to one of several sources, which older
    /// masters cannot read.
    pub(crate) fn names_sources(&self) -> bool {
        matches!(&self.event, Event::Programs(all) if all.iter().any(|it| it.source.is_some()))
            || matches!(
                &self.event,
                Event::Checked { plan, .. } if !plan.former_restrictions.is_empty()
            )
    }

    /// Whether the event has checklist data that cluster version 8 has introduced: the id of a
    /// finding, the evidence of an item, or an item with the topic `Mirror` or `Readers`.
    pub(crate) fn has_finding_ids(&self) -> bool {
        let has_id = |finding: &Finding| finding.id.is_some();
        let is_new = |item: &Item| {
            matches!(item.topic, Topic::Mirror | Topic::Readers)
                || item.evidence.is_some()
                || item.findings.iter().any(has_id)
        };

        matches!(
            &self.event,
            Event::Checked { checklist, .. } if checklist.items.iter().any(is_new)
        ) || matches!(&self.event, Event::Found(findings) if findings.iter().any(has_id))
    }
}

/// Deletes the task's cutover, unless it has changed since `revision`. Nothing is undone.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ForgetCutover {
    pub task: TaskName,
    pub revision: Revision,
}

/// Deletes the cutovers of both directions, because the servers record a later one, and sends the
/// proxies to the primary.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NamePrimary {
    /// The direction that has the primary as its source. No such task needs to exist.
    pub task: TaskName,
    pub opposite: TaskName,
    /// For proxies that have attached after the backup. `None` if the task cannot have any.
    pub servers: Option<Direction>,
}

impl State {
    /// The last cutover of a task, which may no longer exist.
    pub fn cutover(&self, task: &TaskName) -> Option<&Arc<CutoverRecord>> {
        self.cutovers.get(task)
    }

    /// Ordered by task.
    pub fn cutovers(&self) -> impl Iterator<Item = &Arc<CutoverRecord>> {
        self.cutovers.values()
    }

    /// The last cutover or rollback of a task.
    pub fn last_move(&self, task: &TaskName) -> Option<&Arc<CutoverRecord>> {
        self.cutovers()
            .filter(|record| record.subject() == task)
            .max_by_key(|record| record.cutover.id)
    }

    /// The cutover that a rollback of `task` would take back.
    pub fn revocable_cutover(&self, task: &TaskName) -> Option<&Arc<CutoverRecord>> {
        self.cutover_in_force(task).filter(|record| !record.cutover.is_rollback())
    }

    /// The cutover that the rollback `record` takes back, if that has several sources. The
    /// rollback's own record has only the first of them, as its target.
    pub fn cutover_of_several(&self, record: &CutoverRecord) -> Option<&Arc<CutoverRecord>> {
        let forward = self.cutover(&record.opposite)?;
        (record.cutover.is_rollback() && forward.subtasks.len() > 1).then_some(forward)
    }

    /// The cutover in the other direction, if it began after this one.
    pub fn later_opposite(&self, record: &CutoverRecord) -> Option<&Cutover> {
        Some(&self.cutover(&record.opposite)?.cutover).filter(|back| back.id > record.cutover.id)
    }

    /// The cutover that has moved the application to the task's target, unless the application has
    /// moved back since.
    pub fn cutover_in_force(&self, task: &TaskName) -> Option<&Arc<CutoverRecord>> {
        self.cutover(task).filter(|record| {
            record.cutover.is_committed()
                && !self.later_opposite(record).is_some_and(Cutover::is_committed)
        })
    }
}

impl Transition for BeginCutover {
    fn subject(&self) -> String {
        self.task.to_string()
    }

    fn apply(self, change: &mut StateUpdate<'_>) -> Result<Reply, Rejection> {
        let Self { task, opposite, term, options, subtasks, target_address } = self;
        for name in [&task, &opposite] {
            if let Some(running) = change.state.cutover(name).filter(|it| !it.cutover.is_settled())
            {
                return Err(Rejection::CutoverRunning { task: running.subject().clone() });
            }
        }

        if change.state.cutover_in_force(&task).is_some() {
            return Err(Rejection::CutOver { task });
        }

        let revision = change.index();
        let cutover = Cutover::begin(task.clone(), revision, term, options, change.metadata.time);
        let refused = |refusal| Rejection::CutoverRefuses { task: opposite.clone(), refusal };

        // A rollback needs a cutover to take back. Once a rollback by comparison has begun to
        // repair the former source, that server has rows of different times, so only another
        // rollback by comparison may move the application there.
        match change.state.cutover_in_force(&opposite) {
            None if cutover.is_rollback() => return Err(refused(EventRefusal::NotCommitted)),
            Some(forward) if forward.cutover.has_repair_begun && !cutover.compares() => {
                return Err(refused(EventRefusal::PartlyRepaired));
            }
            None | Some(_) => {}
        }

        if !cutover.compares() && change.state.task(&task).is_none() {
            return Err(Rejection::TaskUnknown { task });
        }

        let mut record = CutoverRecord { cutover, opposite, subtasks, target_address, revision };
        change.begin_on_route(&mut record)?;
        change.put_cutover(record);

        Ok(Reply::Done)
    }
}

impl Transition for AdvanceCutover {
    fn subject(&self) -> String {
        format!("{} {}", self.task, self.id)
    }

    fn apply(self, change: &mut StateUpdate<'_>) -> Result<Reply, Rejection> {
        let Self { task, id, event } = self;
        let refused = |refusal| Rejection::CutoverRefuses { task: task.clone(), refusal };
        let record = change
            .state
            .cutover(&task)
            .filter(|it| it.cutover.id == id)
            .ok_or(refused(EventRefusal::Outdated))?;

        // A proxy may have attached since the leader has counted them.
        if let (Event::Held { instances, .. }, Some(route)) = (&event, change.state.route(&task))
            && route.proxies.iter().any(|it| !instances.contains(&it.instance_uuid))
        {
            return Err(refused(EventRefusal::Outdated));
        }

        // These events change the servers again after the cutover. Only one direction may do that,
        // so they must not conflict with a later cutover of the opposite task (`back`). `displaced`
        // is the task of `back` if its record has to be deleted.
        let mut displaced = None;
        if matches!(event, Event::Undo(_) | Event::Discard(_) | Event::AddReverse)
            && let Some(back) = change.state.later_opposite(record)
        {
            if back.is_committed() {
                return Err(refused(EventRefusal::NotCommitted));
            }

            if !back.is_settled() {
                // `back` is still running, which is an obstacle except in one case. It is being
                // undone and only has to lift its write block on the target, while this event falls
                // back to the source without the target. The block shall then stay, in case the
                // target returns.
                let awaits_target = back.step == Some(Step::Unblock) && back.commit_point.is_none();
                let needs_no_target = matches!(
                    event,
                    Event::Undo(Cause::FellBack)
                        | Event::Discard(Discard { cause: Cause::FellBack, .. })
                );
                if !(awaits_target && needs_no_target) {
                    return Err(Rejection::CutoverRunning { task: task.clone() });
                }
            }

            // An undone rollback must not hide the cutover that now changes.
            displaced = (!back.is_settled() || back.is_rollback()).then(|| back.task.clone());
        }

        let before = Arc::clone(record);
        let mut record = CutoverRecord { revision: change.index(), ..CutoverRecord::clone(record) };
        record.cutover.apply(event, change.metadata.time).map_err(refused)?;
        change.advance_route(&before.cutover, &record.cutover);

        if let Some(back) = displaced {
            Arc::make_mut(&mut change.state.cutovers).remove(&back);
            change.touched.cutovers.insert(back);
        }

        // The entry that lets a rollback repair the former source also marks the forward cutover,
        // so that the partly repaired server cannot be opened to the application.
        if record.cutover.step == Some(Step::Repair)
            && let Some(forward) =
                change.state.cutover(&record.opposite).filter(|it| !it.cutover.has_repair_begun)
        {
            let mut forward =
                CutoverRecord { revision: record.revision, ..CutoverRecord::clone(forward) };
            forward.cutover.has_repair_begun = true;
            change.put_cutover(forward);
        }

        change.put_cutover(record);

        Ok(Reply::Done)
    }
}

impl Transition for ForgetCutover {
    fn subject(&self) -> String {
        self.task.to_string()
    }

    fn apply(self, change: &mut StateUpdate<'_>) -> Result<Reply, Rejection> {
        let Some(record) =
            change.state.cutover(&self.task).filter(|it| it.revision == self.revision).cloned()
        else {
            return Err(Rejection::CutoverRefuses {
                task: self.task,
                refusal: EventRefusal::Outdated,
            });
        };

        // The cutover is in a step that directs the proxies. An operator has finished or undone it
        // by hand, so the masters no longer know to which side the proxies should forward.
        if record.cutover.order().is_some() {
            if change.state.route(&self.task).is_some_and(|it| !it.proxies.is_empty()) {
                return Err(Rejection::CutoverRefuses {
                    task: self.task,
                    refusal: EventRefusal::ProxiesAttached,
                });
            }
            change.remove_route(&self.task);
        }

        let cutovers = Arc::make_mut(&mut change.state.cutovers);

        // A cutover that this one has superseded must not come into force again.
        let is_older =
            cutovers.get(&record.opposite).is_some_and(|it| it.cutover.id < record.cutover.id);
        if is_older && record.cutover.is_committed() {
            cutovers.remove(&record.opposite);
        }

        cutovers.remove(&self.task);
        change.touched.cutovers.insert(self.task);

        Ok(Reply::Done)
    }
}

impl Transition for NamePrimary {
    fn subject(&self) -> String {
        self.task.to_string()
    }

    fn apply(self, change: &mut StateUpdate<'_>) -> Result<Reply, Rejection> {
        for task in [&self.task, &self.opposite] {
            if Arc::make_mut(&mut change.state.cutovers).remove(task).is_some() {
                change.touched.cutovers.insert(task.clone());
            }
        }

        change.route_to_source(&self.task, &self.opposite, self.servers);

        Ok(Reply::Done)
    }
}

impl StateUpdate<'_> {
    /// The servers may have changed in any way since a backup, so no leader continues its cutovers
    /// by itself.
    pub(super) fn suspend_cutovers(&mut self) {
        for record in Arc::make_mut(&mut self.state.cutovers).values_mut() {
            Arc::make_mut(record).cutover.expire();
        }
    }

    fn put_cutover(&mut self, record: CutoverRecord) {
        self.touched.cutovers.insert(record.cutover.task.clone());
        Arc::make_mut(&mut self.state.cutovers)
            .insert(record.cutover.task.clone(), Arc::new(record));
    }
}
