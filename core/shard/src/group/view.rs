//! Describes a lock for `dmctl shard-ddl-lock`: which shards wait, for what, and which unlock
//! resolves the wait.
//!
//! `Group::decide` stores the view with each decision. The shards that have reached the DDL are
//! `arrived`, and those that the lock waits for are `missing`. A lock is also listed during a
//! rollout, even if no shard waits.

use std::collections::BTreeSet;

use dm_ddl::{EventKind, Piece, table::Index};
use dm_model::TableName;

use super::{Group, TaskSettings};
use crate::ddl::Text;
use crate::ddl::parse;
use crate::draft::{Draft, Narrowing, WaitCause, WaitReason};
use crate::operator::{DdlKind, Disagreement, LockView, Shard, Unlock, shortened, some_of};
use crate::rollout::{Rollout, shards_of};
use crate::waiter_set::WaiterSet;

const EXECUTE: Unlock = Unlock::Execute { member: None };
const MINORITY: &str = " If it is a mistake, detach the shards that have reached it; \
                        after `exec`, all others need a new copy.";
const OLD_VALUES: &str =
    " After `skip` the shard goes on, and its existing rows keep those values in the target.";

impl LockView {
    /// The waiting DDL as the missing shard `table` has to run it in its source.
    ///
    /// `None` if that would not end the wait, as when the shards contradict each other. Also `None`
    /// if the statements are truncated, or name another table, whose name in that source is not
    /// known, or would delete its rows.
    pub fn statements_for(&self, table: &TableName) -> Option<Vec<String>> {
        // Without a disagreement, the lock suggests another unlock than `exec` if the shards
        // conflict, a source is awaited, or the DDL removes rows.
        let awaits_same_ddl = match self.disagreement {
            None => self.workaround == EXECUTE,
            Some(Disagreement::Minority) => true,
            Some(Disagreement::OtherDdl) => false,
        };
        if self.since.is_none() || !awaits_same_ddl {
            return None;
        }

        self.statements_renamed_to(table)
    }

    /// As [`statements_for`](Self::statements_for), whether or not a shard waits for them.
    pub fn statements_renamed_to(&self, table: &TableName) -> Option<Vec<String>> {
        let renamed = |sql: &String| {
            // `shortened` has truncated the statement.
            if sql.ends_with('…') {
                return None;
            }

            let pieces = parse(&self.target, sql, 0)?;
            let is_alone =
                pieces.iter().flat_map(Piece::tables).all(|(_, name)| name == self.target);
            let kinds = [EventKind::DropTablePartition, EventKind::TruncateTablePartition];
            let deletes_rows = pieces
                .iter()
                .filter_map(|piece| piece.event_kind(None))
                .any(|kind| kinds.contains(&kind));

            (is_alone && !deletes_rows).then(|| {
                pieces.iter().map(|piece| piece.rename(&|_| table.clone())).collect::<Vec<_>>()
            })
        };

        Some(self.statements.iter().map(renamed).collect::<Option<Vec<_>>>()?.concat())
    }
}

impl Group {
    /// The view while nothing can be decided, because a source has not reported or an execution is
    /// running.
    pub(super) fn view_of_delay(&self, task: &TaskSettings) -> Option<LockView> {
        let waiters = self.waiters(task);
        let oldest = waiters.iter().min_by_key(|it| it.since).copied();
        let mut view = self.blank_view();
        if let Some(oldest) = oldest {
            let (_, table_def) = oldest.before.unwrap_or(oldest.after);
            let waiter_sets = WaiterSet::all(&self.target, table_def, vec![oldest], task.pace());
            view = self.view_of_waiter_set(waiter_sets.first()?);
        }
        view.arrived = waiters.iter().map(|it| it.ticket.shard.clone()).collect();

        if let Some(source) = task.silent.first() {
            view.missing = self
                .present(task)
                .filter(|it| it.ticket().is_none())
                .map(|it| it.shard.clone())
                .collect();
            view.missing_sources = task.silent.iter().cloned().collect();
            view.reason =
                format!("The lock waits until source `{source}` has reported its shards.");
            view.workaround = Unlock::SourceGone(source.clone());

            return (oldest.is_some() || self.running.is_some()).then_some(view);
        }

        let running = self.running.as_ref()?;
        let source = &running.source;
        view.owner = Some(source.clone());
        view.kind = running.execution.record.history.kind.unwrap_or(DdlKind::None);

        if !running.execution.statements.is_empty() {
            view.statements =
                running.execution.statements.iter().map(|sql| shortened(sql)).collect();
        }

        (view.reason, view.workaround) = match &running.refusal {
            Some(refusal) => (
                format!(
                    "The target has refused the DDL: {}.",
                    shortened(refusal).trim_end_matches('.')
                ),
                EXECUTE,
            ),
            None if task.gone.contains(source) => {
                let advice =
                    "look at the target, and skip the DDL if it has run, or else execute it";
                (
                    format!("Source `{source}` is gone and may have begun the DDL: {advice}."),
                    EXECUTE,
                )
            }
            None => (
                format!("The lock waits until source `{source}` has changed the target."),
                Unlock::SourceGone(source.clone()),
            ),
        };

        Some(view)
    }

    /// The view when none of the waiting shards can pass.
    pub(super) fn view_of_wait(
        &self,
        task: &TaskSettings,
        draft: Draft<'_>,
        blocked: &[(&WaiterSet<'_>, WaitReason)],
        waiting: &BTreeSet<&Shard>,
    ) -> Option<LockView> {
        // Describe the oldest waiter set with a DDL, or else the oldest joining one.
        let mut with_ddl = blocked.iter().filter(|(waiter_set, _)| !waiter_set.is_joining());
        let mut view = match with_ddl.next().or(blocked.first()) {
            None => self.view_of_rollouts(draft)?,
            Some((waiter_set, WaitReason { reason, cause })) => {
                let mut view = self.view_of_waiter_set(waiter_set);
                view.missing = draft.missing(waiter_set, cause, waiting);

                let at_other_ddl = with_ddl.next();
                view.disagreement = at_other_ddl.map(|_| Disagreement::OtherDdl);
                view.reason = at_other_ddl.map_or(reason.clone(), |(other, _)| {
                    let shards = some_of(&other.shards());
                    let sql = shortened(&other.shown_statements().join("; "));
                    format!(
                        "{}, and {shards} waits at another DDL: {sql}.",
                        reason.trim_end_matches('.')
                    )
                });

                // The shards' definitions conflict, so suggest detaching the one that waits.
                if matches!(cause, WaitCause::Shards(_) | WaitCause::TooNew | WaitCause::TooOld) {
                    view.kind = DdlKind::Switch;
                    view.workaround = Unlock::TableGone(waiter_set.first().ticket.shard.clone());
                }

                // A shard whose next rows fit the target can go on without a copy.
                if task.has_rules_of_version_7
                    && matches!(cause, WaitCause::Shards(_))
                    && draft.only_adds_again(waiter_set)
                {
                    view.reason += OLD_VALUES;
                    view.workaround =
                        Unlock::Skip { member: Some(waiter_set.first().ticket.shard.clone()) };
                }

                // Only a minority has run the DDL, so it may be a mistake. A DROP TABLE of the
                // shard in the source would not end the wait, because replication of that shard has
                // stopped before the DROP.
                if *cause == WaitCause::Switch && view.arrived.len() < view.missing.len() {
                    view.reason += MINORITY;
                    view.disagreement.get_or_insert(Disagreement::Minority);
                    view.workaround = Unlock::TableGone(waiter_set.first().ticket.shard.clone());
                }

                view
            }
        };

        if let Some(entry) = self.present(task).find(|it| self.needs_copy_reason(it).is_some()) {
            view.reason = format!(
                "The lock waits until {} has stopped and reports that it needs a new copy.",
                entry.shard
            );
            view.workaround = Unlock::SourceGone(entry.shard.source.clone());
            view.disagreement = None;
        }

        Some(view)
    }

    /// The view when no shard waits, but a contraction is pending or the shards still differ.
    fn view_of_rollouts(&self, mut draft: Draft<'_>) -> Option<LockView> {
        // Show a contraction even if converging postpones it.
        draft.narrowing = Narrowing::Allowed;
        draft.contract(&BTreeSet::new());

        let Some(run) = &draft.run else {
            let mut rollouts = draft.record.history.rollouts.iter();
            let view = rollouts.find_map(|it| self.view_of_rollout(&draft, it));
            return view.or_else(|| self.view_of_check(&draft));
        };

        let drops_data = Text::read(&self.target, &run.statements, run.sql_mode).drops_data();
        Some(LockView {
            kind: DdlKind::Contract,
            workaround: if drops_data { Unlock::DroppingData(Box::new(EXECUTE)) } else { EXECUTE },
            statements: run.statements.iter().map(|sql| shortened(sql)).collect(),
            arrived: draft.writers.keys().copied().cloned().collect(),
            reason:
                "The shards that the change waited for have left, so it runs before the next DDL."
                    .to_owned(),
            ..self.blank_view()
        })
    }

    /// Describes one differing column or index. `newest` is its definition after the last DDL;
    /// shards that have it count as arrived. `may_contract` means that the target has yet to drop
    /// or narrow it.
    fn view_of_rollout(&self, draft: &Draft<'_>, rollout: &Rollout) -> Option<LockView> {
        let element = &rollout.element;
        let (statements, newest) = rollout.shown.as_ref()?;
        let subsets = rollout.subsets(&draft.writers);
        let arrived = shards_of(&subsets, |it| it.actual.is_same(newest));
        let missing = shards_of(&subsets, |it| !it.actual.is_same(newest));

        let statements = statements.clone();
        let workaround = Unlock::ForceRemove;
        if missing.is_empty() && rollout.may_contract && !draft.undefined.is_empty() {
            let kind = DdlKind::Contract;
            let missing: Vec<_> = draft.undefined.iter().copied().cloned().collect();
            let reason = format!(
                "No shard waits, and the target does not change {element} while the definition of \
                 {} is unknown.",
                some_of(&missing)
            );

            return Some(LockView {
                kind,
                statements,
                arrived,
                missing,
                reason,
                workaround,
                ..self.blank_view()
            });
        }

        if arrived.is_empty() {
            return None;
        }

        // There is no lock if all shards have the newest definition.
        let other = element.of(draft.writers[missing.first()?].1);

        // A new key replaces the implicit index of a foreign key, but not one that a dump has made
        // explicit. So the shards may differ in it for good, although all have run the same DDL.
        let is_of_foreign_key = |index: &Index| {
            draft.writers.values().all(|(_, table)| {
                let mut keys = table.foreign_keys.iter();
                keys.any(|key| key.is_served_by(index) && key.columns.len() == index.parts.len())
            })
        };
        if newest.is_absent() && other.as_plain_index().is_some_and(is_of_foreign_key) {
            return None;
        }

        let (kind, start) = match element.join(newest, &other) {
            None => (DdlKind::Switch, "No table takes the rows of all shards:"),
            Some(_) if rollout.may_contract => {
                (DdlKind::Contract, "No shard waits, and the target changes with the last one:")
            }
            Some(_) => (DdlKind::Expand, "No shard waits, and the target takes the rows of all:"),
        };
        let reason = format!(
            "{start} {element} is {newest} in {} and {other} in {}.",
            some_of(&arrived),
            some_of(&missing)
        );

        Some(LockView {
            kind,
            statements,
            arrived,
            missing,
            reason,
            workaround,
            ..self.blank_view()
        })
    }

    /// Describes the oldest CHECK constraint that only some shards have added.
    fn view_of_check(&self, draft: &Draft<'_>) -> Option<LockView> {
        let (check, missing) = draft.awaited_check()?;
        let reason = format!(
            "No shard waits, and the target changes with the last one: {} lacks the CHECK \
             constraint.",
            some_of(&missing)
        );

        Some(LockView {
            kind: DdlKind::Contract,
            statements: vec![shortened(&check.statement)],
            arrived: check.added.iter().map(|(shard, _)| shard.clone()).collect(),
            missing,
            reason,
            workaround: Unlock::ForceRemove,
            ..self.blank_view()
        })
    }

    fn view_of_waiter_set(&self, waiter_set: &WaiterSet<'_>) -> LockView {
        LockView {
            kind: waiter_set.ddl().kind(),
            statements: waiter_set.shown_statements(),
            owner: Some(waiter_set.first().ticket.shard.source.clone()),
            arrived: waiter_set.shards(),
            since: Some(waiter_set.first().since),
            // A DDL such as DROP PARTITION would also delete other shards' rows, so suggest
            // skipping it.
            workaround: if waiter_set.ddl().removes_rows {
                Unlock::Skip { member: None }
            } else {
                EXECUTE
            },
            ..self.blank_view()
        }
    }

    fn blank_view(&self) -> LockView {
        LockView {
            target: self.target.clone(),
            kind: DdlKind::None,
            statements: Vec::new(),
            owner: None,
            arrived: Vec::new(),
            missing: Vec::new(),
            missing_sources: Vec::new(),
            since: None,
            reason: String::new(),
            workaround: EXECUTE,
            disagreement: None,
        }
    }
}
