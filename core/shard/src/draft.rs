//! Plans the next change of a merged table on a `Draft`.
//!
//! `Group::decide` builds a draft from the table's record, and offers it each waiter set in turn. A
//! waiter set either passes, which returns a new draft, or gets a [`WaitReason`], which changes
//! nothing. The final draft becomes an execution: its statements, and the record to store after
//! them.
//!
//! A *contraction* drops or narrows an element in the target, which must wait until no shard needs
//! it.

mod clauses;
mod computed;
mod joining;
mod late;
mod partitions;
mod pass;
mod pessimistic;
mod statements;

use std::collections::BTreeSet;

use dm_ddl::table::{IndexKind, IndexOn, Table};
use dm_model::TableName;

use crate::alter::Alter;
use crate::ddl::{Pace, STRICT};
use crate::element::{Definition, ElementKey, is_needed_by_foreign_key};
use crate::operator::{DdlKind, Shard};
use crate::protocol::Record;
use crate::rollout::{Rollout, Writers};
use crate::waiter_set::WaiterSet;

/// A working copy of the lock's state, on which the next change of a merged table is planned. For
/// example, the first shard's `DROP COLUMN c` passes without a statement, and opens a rollout for
/// `c`. The last shard's sets `run` to the ALTER, and `settle` removes the rollout.
#[derive(Debug, Clone)]
pub(crate) struct Draft<'a> {
    target: &'a TableName,
    /// The shards whose rows the target must accept. Those that have passed their DDL on this draft
    /// have their new table definitions.
    pub(crate) writers: Writers<'a>,
    /// Shards whose definition is not known yet. They are assumed to need everything that the
    /// target has, and to have reached no DDL.
    pub(crate) undefined: Vec<&'a Shard>,
    pub(crate) record: Record,
    /// The statements that give the target `record.table_def`. `None` if it has that already.
    pub(crate) run: Option<TargetStatements<'a>>,
    pub(crate) narrowing: Narrowing,
    pub(crate) pace: Pace,
}

/// Which contractions may run now. The others stay in their rollouts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Narrowing {
    Allowed,
    /// Converging has stopped some shards. Their outdated rows may violate a narrower column or a
    /// new unique key, but a column may be dropped.
    OnlyDrops,
    /// As `OnlyDrops`, but the table may also have rows that no copy could restore, so it must not
    /// lose any value.
    Never,
}

impl Narrowing {
    /// Whether the target may change the element from `current` to `needed` now.
    fn allows(self, element: &ElementKey, current: &Definition, needed: &Definition) -> bool {
        let keeps_rows = needed.is_plain_index() || element.covers(needed, current);
        match self {
            Self::Allowed => true,
            Self::OnlyDrops => keeps_rows || needed.is_absent(),
            Self::Never => keeps_rows,
        }
    }
}

/// Statements for the target.
#[derive(Debug, Clone)]
pub(crate) struct TargetStatements<'a> {
    pub(crate) kind: DdlKind,
    /// The shard whose DDL caused the statements. Its worker runs them.
    pub(crate) owner: Option<&'a Shard>,
    /// The target's definition before the statements.
    pub(crate) from: Table,
    pub(crate) statements: Vec<String>,
    pub(crate) sql_mode: u64,
}

/// On whose authority a DDL passes. Later variants override more of the lock's checks.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum DdlAuthority {
    /// The normal case: all checks apply.
    Lock,
    /// The table has no other shard, so the DDL can harm none.
    OnlyShard,
    /// An operator has ordered the DDL to run. Only shards whose rows would not fit can block it.
    Operator,
    /// As `Operator`, and a column that another shard has added with a different default keeps its
    /// values.
    OwnersDefault,
    /// An operator has altered the target manually. Nothing blocks the DDL.
    ByHand,
}

/// Why a waiter set waits.
#[derive(Debug, Clone)]
pub(crate) struct WaitReason {
    pub(crate) reason: String,
    pub(crate) cause: WaitCause,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum WaitCause {
    /// All other shards have to reach the same switch.
    Switch,
    /// Pessimistic mode: other shards have to reach some DDL.
    OtherShards,
    /// These shards have to change first.
    Shards(Vec<Shard>),
    /// No DDL of another shard can end the wait.
    Operator,
    /// New shards do not fit the target yet.
    TooNew,
    /// New shards will never fit it, or have missed a DDL that they cannot repeat.
    TooOld,
}

impl<'a> Draft<'a> {
    pub(crate) fn new(target: &'a TableName, record: Record, writers: Writers<'a>) -> Self {
        Self {
            target,
            writers,
            undefined: Vec::new(),
            record,
            run: None,
            narrowing: Narrowing::Allowed,
            pace: Pace::Together,
        }
    }

    /// Drops or narrows in the target what no shard needs any more. Normally each shard must have
    /// *announced* that through a DDL, so a filtered `DROP COLUMN` drops nothing. For the elements
    /// that an operator has `forced`, the shards' actual definitions suffice.
    pub(crate) fn contract(&mut self, forced: &BTreeSet<ElementKey>) {
        // A shard with an unknown definition may still need everything.
        if !self.undefined.is_empty() {
            return;
        }

        let from = self.record.table_def.clone();
        for rollout in &mut self.record.history.rollouts {
            if forced.contains(&rollout.element) {
                rollout.may_contract = true;
                for (shard, (_, table)) in &self.writers {
                    rollout.announce_actual(shard, table);
                }
            }

            let element = &rollout.element;
            let current = rollout.element.of(&from);

            // `may_contract`: some DDL has asked to drop or narrow the element. `covers` ensures
            // that what the shards still need is narrower than what the target has.
            if rollout.may_contract
                && let Some(needed) = rollout.needed(&current, &rollout.subsets(&self.writers))
                && !needed.is_same(&current)
                && element.covers(&current, &needed)
                && self.narrowing.allows(element, &current, &needed)
            {
                element.set(&mut self.record.table_def, needed, &from);
            }
        }

        self.drop_replaced_keys();
        self.generate(from, DdlKind::Contract, None);
    }

    /// Drops an index that no shard has any more, and that the target kept only because a foreign
    /// key needed it, once another index serves that foreign key.
    fn drop_replaced_keys(&mut self) {
        let Record { table_def, history, .. } = &mut self.record;

        // The index of a foreign key may have another name in the shards than in the target, so no
        // DDL of a shard drops it from the record. The server drops an index together with its last
        // column, so the record must do the same. See the MySQL manual, "ALTER TABLE Statement".
        let mut indexes = std::mem::take(&mut table_def.indexes);
        let is_gone =
            |on: &IndexOn| matches!(on, IndexOn::Column(name) if table_def.column(name).is_none());
        indexes.retain(|index| {
            index.kind != IndexKind::Key || !index.parts.iter().all(|part| is_gone(&part.on))
        });
        table_def.indexes = indexes;

        for element in history.rollouts.iter().map(|it| &it.element) {
            let current = element.of(table_def);
            let Some(index) = current.as_plain_index() else { continue };
            if table_def.foreign_keys.iter().any(|key| key.is_served_by(index))
                && self.writers.values().all(|(_, table)| element.of(table).is_absent())
            {
                let mut rest = table_def.clone();
                element.set(&mut rest, Definition::Absent, table_def);
                if !is_needed_by_foreign_key(&current, &rest, &table_def.foreign_keys) {
                    *table_def = rest;
                }
            }
        }
    }

    /// Removes from the history what all shards and the target have completed: rollouts, changes of
    /// the pessimistic mode, and changes of partitions, constraints and options.
    pub(crate) fn settle(&mut self) {
        let Record { table_def, history, .. } = &mut self.record;
        history.rollouts.retain(|rollout| {
            let current = rollout.element.of(table_def);
            let subsets = rollout.subsets(&self.writers);

            // A rollout stays while that cannot be determined: some definition is unknown, or no
            // shard writes.
            !self.undefined.is_empty()
                || subsets.is_empty()
                || subsets.iter().any(|subset| !subset.announced.is_same(&current))
        });

        // `released` lists which shards have passed a change in pessimistic mode. Forget changes
        // that all have passed.
        history.released.retain(|(_, shards)| {
            self.writers.keys().chain(&self.undefined).any(|writer| !shards.contains(writer))
        });

        let is_present =
            |shard: &Shard| self.writers.contains_key(shard) || self.undefined.contains(&shard);
        for changes in [&mut history.repartitionings, &mut history.early_clauses] {
            changes.iter_mut().for_each(|change| change.awaited.retain(is_present));
            changes.retain(|change| !change.awaited.is_empty());
        }

        for check in &mut history.pending_checks {
            check.awaited.retain(is_present);
            check.added.retain(|(shard, _)| is_present(shard));
        }
        history.pending_checks.retain(|check| !check.added.is_empty());

        history.computed.retain(|column| !column.of(table_def).is_absent());
        history.forget_oldest();
    }

    /// The shards that a waiter set waits for.
    pub(crate) fn missing(
        &self,
        waiter_set: &WaiterSet<'_>,
        cause: &WaitCause,
        waiting: &BTreeSet<&Shard>,
    ) -> Vec<Shard> {
        match cause {
            WaitCause::Switch => self.awaited_at_switch(waiter_set),
            WaitCause::OtherShards => self.yet_to_arrive(waiter_set, waiting).cloned().collect(),
            WaitCause::Shards(shards) => shards.clone(),
            WaitCause::Operator | WaitCause::TooNew | WaitCause::TooOld => Vec::new(),
        }
    }

    /// The definition that the element has in the target, according to this draft.
    fn current(&self, element: &ElementKey) -> Definition {
        element.of(&self.record.table_def)
    }

    /// The element's rollout, which is started if there is none. It records the definition that
    /// each shard has *announced* through its DDL; shards that agree form a *subset*.
    fn open_rollout(&mut self, element: &ElementKey) -> &mut Rollout {
        let rollouts = &mut self.record.history.rollouts;
        let at = rollouts.binary_search_by(|it| it.element.cmp(element)).unwrap_or_else(|at| {
            rollouts.insert(at, Rollout::new(element.clone(), element.of(&self.record.table_def)));
            at
        });
        &mut rollouts[at]
    }

    fn close_rollout(&mut self, element: &ElementKey) {
        self.record.history.rollouts.retain(|it| it.element != *element);
    }

    /// Records that the waiter set's shards have passed, and write with their new definitions from
    /// now on.
    fn admit(&mut self, waiter_set: &WaiterSet<'a>) {
        for waiter in waiter_set.waiters() {
            self.writers.insert(&waiter.ticket.shard, waiter.after);
            self.record.history.passed.insert(waiter.ticket.clone());
            self.record.history.enrolled.insert(waiter.ticket.shard.clone());
        }
    }

    /// Generates the ALTER TABLE from `from` to the drafted definition, for a change that no
    /// shard's DDL expresses.
    fn generate(&mut self, from: Table, kind: DdlKind, owner: Option<&'a Shard>) {
        let Record { table_def, history, .. } = &self.record;
        if from != *table_def {
            let alter = Alter { target: self.target, from: &from, to: table_def, renames: &[] };
            let (statements, sql_mode) =
                alter.statements(history, history.sql_mode.unwrap_or_default() | STRICT);
            self.run = (!statements.is_empty()).then_some(TargetStatements {
                kind,
                owner,
                from,
                statements,
                sql_mode,
            });
        }
    }
}

impl WaitReason {
    pub(crate) fn for_operator(why: &str) -> Self {
        Self {
            reason: format!("The DDL waits for an operator: {why}."),
            cause: WaitCause::Operator,
        }
    }
}
