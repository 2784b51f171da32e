//! Ends a lock that no further DDL of its shards can end, once all shards have the same definition
//! in their sources (internals/shard-lock.md, "Converging").
//!
//! For example, one shard has run `ADD c INT DEFAULT 1`, and another waits at `ADD c INT DEFAULT
//! 2`. The rows of the second shard have the wrong value in the target, so only a new copy helps.
//! The shards that block the others stop, the others run their DDL as it was written, and the
//! stopped ones are then copied. If no shard can continue, the merged table is created again.
//! `Locks` calls `advance` after every report; `plan` chooses the step, and `take` carries it out.
//!
//! A survey may be outdated when the lock acts on it. That can cause an unnecessary copy, but
//! cannot lose a row: the target changes only after the shards have reported that they have
//! stopped, and each joins again with the definition of its copy. Masters that were restored from a
//! backup learn the phase from the pending copies in the reports.

mod agreement;
mod plan;

use std::collections::{BTreeMap, BTreeSet};

use dm_model::SourceId;
use serde::{Deserialize, Serialize};

use self::plan::{Assessment, Step};
use super::members::{MemberActivity, Members};
use super::{Group, TaskSettings};
use crate::draft::{Draft, Narrowing, TargetStatements, WaitCause, WaitReason};
use crate::history::History;
use crate::operator::{DdlKind, LockView, Mode, Shard, Unlock};
use crate::protocol::{Execution, LockAnswer, PendingCopy, Reconciliation, SurveyRequest};
use crate::waiter_set::WaiterSet;

/// The state of converging for one merged table.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub(crate) struct Convergence {
    /// The survey and the pending copy in the last report of each source.
    reported: BTreeMap<SourceId, Reconciliation>,
    /// `None` unless converging has begun.
    phase: Option<Phase>,
    /// The shards that have yet to report that they have stopped.
    stopping: BTreeSet<Shard>,
    /// An inspection has shown that every row of the table exists in some shard, so that copies can
    /// restore whatever a DDL destroys.
    is_restorable: bool,
    /// Why the lock does not converge, although the definitions agree.
    refusal: Option<String>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
enum Phase {
    /// The remaining shards run their DDL. No shard joins, because it would be awaited at switches
    /// that its copy has skipped.
    Altering,
    /// The stopped shards join, and are copied.
    Copying,
}

impl Convergence {
    pub(super) fn is_idle(&self) -> bool {
        *self == Self::default()
    }

    pub(super) fn has_begun(&self) -> bool {
        self.phase.is_some()
    }

    pub(super) fn is_refused(&self) -> bool {
        self.refusal.is_some()
    }

    pub(super) fn is_altering(&self) -> bool {
        self.phase == Some(Phase::Altering)
    }

    pub(super) fn stops(&self, shard: &Shard) -> bool {
        self.stopping.contains(shard)
    }

    pub(super) fn awaits_stops(&self, task: &TaskSettings) -> bool {
        self.stopping.iter().any(|shard| !task.gone.contains(&shard.source))
    }

    /// Applies a source's report. Returns whether the lock has to decide again.
    pub(super) fn on_report(
        &mut self,
        source: &SourceId,
        members: &Members,
        reported: Option<Reconciliation>,
    ) -> bool {
        let before = (self.phase, self.stopping.len());
        let still_writes = |shard: &Shard| {
            let entry = members.get(shard);
            entry
                .is_some_and(|entry| entry.has_joined() && entry.state != MemberActivity::NeedsCopy)
        };
        self.stopping.retain(|shard| shard.source != *source || still_writes(shard));

        // A newly reported copy begins a phase even if this lock has stopped no shard: the shard is
        // copied with its foreign-key group, or the masters have lost their state.
        let old_copy = self.reported.remove(source).and_then(|old| old.pending_copy);
        if let Some(reported) = reported {
            if reported.pending_copy > old_copy {
                self.phase = match reported.pending_copy {
                    Some(PendingCopy::InPlaceOfDdl) => Some(Phase::Altering),
                    Some(PendingCopy::Rejoin) | None => self.phase.or(Some(Phase::Copying)),
                };
            }
            self.reported.insert(source.clone(), reported);
        }

        before != (self.phase, self.stopping.len())
    }

    /// Ends converging, and keeps only what the sources have reported. Also called when an operator
    /// unlocks the table.
    pub(crate) fn end(&mut self) {
        *self = Self { reported: std::mem::take(&mut self.reported), ..Self::default() };
    }

    /// Which contractions may run. The outdated rows of stopped shards may violate a narrower
    /// column or a new unique key.
    pub(super) fn narrowing(&self) -> Narrowing {
        match self.phase {
            None => Narrowing::Allowed,
            Some(_) if self.is_restorable => Narrowing::OnlyDrops,
            Some(_) => Narrowing::Never,
        }
    }

    /// Blocks what a waiter set must not do while other shards have stopped.
    pub(super) fn check(
        &self,
        draft: &Draft<'_>,
        waiter_set: &WaiterSet<'_>,
    ) -> Result<(), WaitReason> {
        if waiter_set.is_joining() {
            // If all shards have stopped, none is left to run the DDL that their copies skip. A
            // shard with another definition than the target must then wait for a new table.
            let has_lost_ddl = self.has_begun()
                && draft.writers.is_empty()
                && !agreement::is_same(&draft.record.table_def, waiter_set.first().after.1);
            if self.is_altering() || has_lost_ddl {
                let reason = "The copy waits until the merged table has the present definition \
                              of its shards.";
                return Err(WaitReason { reason: reason.to_owned(), cause: WaitCause::TooNew });
            }
        } else if self.is_altering()
            && let Some(why) = plan::obstacle_to_continuing(waiter_set, self.is_restorable)
        {
            return Err(WaitReason::for_operator(why));
        }

        Ok(())
    }

    /// Adds to the reason of a lock what converging does about it.
    pub(super) fn explain(&self, mut view: LockView) -> LockView {
        if let Some(why) = &self.refusal {
            view.reason += &format!(" DM does not resolve this automatically, because {why}.");
        } else if let Some(shard) = self.stopping.first() {
            view.reason = format!("The lock waits until {shard} has stopped for a new copy.");
            view.workaround = Unlock::SourceGone(shard.source.clone());
        } else if self.has_begun() && view.owner.is_none() && view.missing.is_empty() {
            "The change runs automatically when all shards have been copied."
                .clone_into(&mut view.reason);
        }
        view
    }
}

/// The lock has no record of a table with a single shard. If this report begins a copy, the shard's
/// last definition is kept as the record, because the copy may skip DDL.
pub(crate) fn before_report(
    group: &mut Group,
    task: &TaskSettings,
    source: &SourceId,
    reported: Option<&Reconciliation>,
) {
    let old_copy = group.convergence.reported.get(source).and_then(|old| old.pending_copy);
    let begins_copy = reported.and_then(|new| new.pending_copy) > old_copy;

    if begins_copy && task.silent.is_empty() && group.running.is_none() {
        group.convergence.phase.get_or_insert(Phase::Copying);
        group.assume_record(task);
        group.assume_record_after_drop(task);
    }
}

/// Adds what converging needs from a source that has shards of this table.
pub(super) fn answer(
    group: &Group,
    task: &TaskSettings,
    source: &SourceId,
    answer: &mut LockAnswer,
) {
    let own = group.convergence.stopping.iter().filter(|shard| shard.source == *source);
    answer.to_copy.extend(own.map(|shard| shard.table.clone()));
    answer.surveys.extend(survey_request(group, task));

    if group.convergence.has_begun() {
        answer.outdated.push(group.target.clone());
    }
}

/// `None` while the lock makes progress, or has nothing to do.
fn survey_request(group: &Group, task: &TaskSettings) -> Option<SurveyRequest> {
    if !is_pending(group, task) || is_busy(group, task) {
        return None;
    }

    let record = group.record.as_ref()?;
    let has_begun = group.convergence.has_begun();

    // The lock acts on an inspection only once the definitions agree, so it asks for none earlier.
    let inspects = has_begun || plan::is_agreed(group, task);

    Some(SurveyRequest {
        target: group.target.clone(),
        version: record.version,
        is_urgent: has_begun && group.running.is_none(),
        inspect: inspects.then(|| record.table_def.clone()),
    })
}

/// Takes the steps that the surveys allow. A second call takes none of them again.
///
/// One lock may wait only because another does. So a step that another lock could make unnecessary
/// is taken alone, the cheapest first, and only while no lock of the task makes progress.
pub(crate) fn advance(groups: &mut BTreeMap<String, Group>, task: &TaskSettings) {
    // Only the optimistic mode converges. If the task file has changed the mode meanwhile, no
    // survey will come any more.
    if task.mode != Mode::Optimistic {
        let begun = groups.values_mut().filter(|group| group.convergence.has_begun());
        return begun.for_each(|group| take(group, task, Step::End(None)));
    }
    if groups.values().all(|group| group.convergence.is_idle()) {
        return;
    }

    // `is_settled` means that no lock makes progress. `unresolvable` are the tables whose locks
    // cannot converge now.
    let mut is_settled = true;
    let mut unresolvable = BTreeSet::new();
    let mut last_resorts = Vec::new();

    for group in groups.values_mut() {
        group.convergence.refusal = None;

        // `NoteRestorable` may change no answer, and neither does `Admit` if the stopped shards
        // have left. No new report would then trigger the next step, so that is chosen at once.
        let mut assessment = plan::assessment(group, task);
        while let Assessment::Due(step @ (Step::NoteRestorable | Step::Admit)) = assessment {
            take(group, task, step);
            assessment = plan::assessment(group, task);
        }

        match assessment {
            Assessment::Idle => {}
            Assessment::Unsettled => is_settled = false,
            Assessment::Differs => drop(unresolvable.insert(group.target.clone())),
            Assessment::Refused(why) => {
                unresolvable.insert(group.target.clone());
                group.convergence.refusal = Some(why);
            }
            Assessment::Due(step) => {
                is_settled = false;
                take(group, task, step);
            }
            Assessment::LastResort { step, holders } => last_resorts.push((group, step, holders)),
        }
    }

    // A lock that is held back by an unresolvable one takes no step of last resort.
    last_resorts.retain(|(.., holders)| is_settled && holders.is_disjoint(&unresolvable));
    if let Some((group, step, _)) = last_resorts.into_iter().min_by_key(|it| it.1.cost()) {
        // No new report would trigger the step after `Admit`, if no shard can join yet.
        let continues = matches!(step, Step::Admit) && task.has_rules_of_version_10;
        take(group, task, step);
        if continues {
            advance(groups, task);
        }
    }
}

/// Whether a shard waits, or the table has a change to come that no shard's DDL will cause.
fn is_pending(group: &Group, task: &TaskSettings) -> bool {
    if group.convergence.has_begun() {
        return true;
    }
    if task.mode != Mode::Optimistic {
        return false;
    }
    // `owner` is set if a shard waits or an execution runs. A contraction that misses no shard has
    // lost the shards that it waited for.
    if let Some(view) = &group.view {
        return view.owner.is_some() || (view.kind == DdlKind::Contract && view.missing.is_empty());
    }

    let mut rollouts = group.record.iter().flat_map(|record| &record.history.rollouts);
    rollouts.any(|rollout| rollout.shown.is_some())
        && group.draft(task).is_some_and(|mut draft| {
            release_expansions(&mut draft);
            draft.contract(&BTreeSet::new());
            draft.run.is_some()
        })
}

/// Lets the target lose what a shard's DDL has added, if no shard announces it any more: that shard
/// has left, or its copy has skipped the DDL that undoes it. `--force-remove` hides a rollout, and
/// so keeps it.
fn release_expansions(draft: &mut Draft<'_>) {
    for rollout in &mut draft.record.history.rollouts {
        rollout.may_contract |= rollout.shown.is_some();
    }
}

/// Whether the lock expects a report that will change its state: from a silent source, of a shard
/// that has to stop, or about an execution.
fn is_busy(group: &Group, task: &TaskSettings) -> bool {
    !task.silent.is_empty()
        || group.convergence.awaits_stops(task)
        || group.present(task).any(|entry| group.needs_copy_reason(entry).is_some())
        || group.running.as_ref().is_some_and(|it| it.refusal.is_none() || group.is_abandoned(it))
}

/// Carries out a step, and lets the lock decide again.
fn take(group: &mut Group, task: &TaskSettings, step: Step) {
    match step {
        Step::NoteRestorable => group.convergence.is_restorable = true,
        Step::Stop { shards, is_restorable, .. } => {
            group.convergence.phase = Some(Phase::Altering);
            group.convergence.stopping = shards;
            group.convergence.is_restorable = is_restorable;
        }
        Step::Admit => group.convergence.phase = Some(Phase::Copying),
        Step::Recreate { shard, table_def, create_sql } => {
            group.convergence.phase = Some(Phase::Copying);
            group.running = group.draft(task).and_then(|mut draft| {
                draft.record.history = History::default();
                draft.run = Some(TargetStatements {
                    kind: DdlKind::Switch,
                    owner: None,
                    from: std::mem::replace(&mut draft.record.table_def, *table_def),
                    statements: vec![Execution::drop_sql(&group.target), create_sql],
                    sql_mode: 0,
                });
                group.start(task, draft, Some(&shard))
            });
        }
        Step::End(contraction) => {
            group.convergence.end();
            if let Some(running) = contraction {
                group.running = Some(*running);
            }
        }
    }

    group.decide(task);
}
