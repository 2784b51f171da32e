//! Lets shards pass the clauses that table definitions do not show, one shard at a time
//! (internals/shard-lock.md, "Constraints and options").
//!
//! A dropped constraint and a table option expand: the target runs them for the first shard, the
//! leader, and the followers pass them. A new CHECK constraint contracts: it is pending until the
//! last shard has added it. The rest of such a DDL is decided by its columns and indexes.

use std::collections::BTreeSet;

use dm_ddl::SqlMode;
use dm_ddl::table::{Checks, plain_words};

use super::pass::wait_unless_overridden;
use super::{DdlAuthority, Draft, Narrowing, TargetStatements, WaitReason};
use crate::alter::definition_after;
use crate::ddl::{Clause, ClauseKind};
use crate::ddl_log::Fingerprint;
use crate::element::ElementKey;
use crate::history::{EarlyChange, PendingCheck};
use crate::operator::{DdlKind, Shard, some_of};
use crate::waiter_set::{ShardClass, Waiter, WaiterSet};

impl<'a> Draft<'a> {
    /// Records that the waiter set passes its clauses, and logs its DDL. Returns the expansions
    /// that the target has to run.
    pub(super) fn pass_clauses(
        &mut self,
        waiter_set: &WaiterSet<'a>,
        authority: DdlAuthority,
    ) -> Result<Option<TargetStatements<'a>>, WaitReason> {
        waiter_set.classes.iter().for_each(|class| self.withdraw_checks_of_dropped_columns(class));
        if waiter_set.ddl().clauses.is_empty() {
            self.log_ddl(waiter_set);
            return Ok(None);
        }

        let others: BTreeSet<Shard> = self.awaited_at_switch(waiter_set).into_iter().collect();
        let from = self.record.table_def.clone();
        let mut statements = Vec::new();
        let mut is_new = false;

        // The classes of a waiter set have the same clauses, apart from the names of constraints.
        for (clause_idx, clause) in waiter_set.ddl().clauses.iter().enumerate() {
            let change = Fingerprint::of_parts([clause.key.clone()]);
            if matches!(clause.kind, ClauseKind::AddCheck { .. }) {
                is_new |= self.add_check(waiter_set, clause_idx, &change, &others);
                continue;
            }

            let entries = &mut self.record.history.early_clauses;
            let (mut awaited, mut leaders) =
                EarlyChange::arrive(entries, &change, waiter_set.shards());
            is_new |= !leaders.is_empty();
            if let ClauseKind::DropCheck { name } = &clause.kind {
                leaders.retain(|shard| !self.withdraw_check(shard, name));
                self.check_unnamed(&leaders, authority)?;
            }
            if leaders.is_empty() || waiter_set.is_repetition() {
                continue;
            }

            awaited.extend(others.iter().cloned());
            let entry = EarlyChange { change, awaited: awaited.into_iter().collect() };
            self.record.history.early_clauses.push(entry);
            statements.push(self.expand(waiter_set.first(), clause));
        }

        // The log has the DDL once, as a switch, so that a late shard does not run it again.
        if is_new || waiter_set.is_repetition() {
            self.log_ddl(waiter_set);
        }

        let first = waiter_set.first();
        Ok((!statements.is_empty()).then_some(TargetStatements {
            kind: DdlKind::Expand,
            owner: Some(&first.ticket.shard),
            from,
            statements,
            sql_mode: first.sql_mode,
        }))
    }

    /// Puts the result of [`pass_clauses`](Self::pass_clauses) before the other statements: a
    /// constraint has to go before the columns and indexes that it uses.
    pub(super) fn run_first(&mut self, early: Option<TargetStatements<'a>>) {
        let Some(mut early) = early else { return };
        if let Some(run) = self.run.take() {
            early.statements.extend(run.statements);
            early.sql_mode = run.sql_mode;
        }
        self.run = Some(early);
    }

    /// Adds to `run` the pending CHECK constraints that no shard lacks any more. `owner` has just
    /// passed its DDL.
    pub(crate) fn add_due_checks(&mut self, owner: Option<&'a Shard>) {
        // The outdated rows of stopped shards may violate the constraint.
        if self.narrowing != Narrowing::Allowed {
            return;
        }

        for check in std::mem::take(&mut self.record.history.pending_checks) {
            // All statements of an execution have one `sql_mode`.
            let fits_run = self.run.as_ref().is_none_or(|run| run.sql_mode == check.sql_mode);
            if !fits_run || !self.is_wanted(&check) || !self.lacking(&check).is_empty() {
                self.record.history.pending_checks.push(check);
                continue;
            }

            let run = self.run.get_or_insert_with(|| TargetStatements {
                kind: DdlKind::Contract,
                owner,
                from: self.record.table_def.clone(),
                statements: Vec::new(),
                sql_mode: check.sql_mode,
            });
            run.statements.push(check.statement);
            self.record.table_def.checks = Checks::Any;
        }
    }

    /// The oldest pending CHECK constraint that some shards lack, with these shards.
    pub(crate) fn awaited_check(&self) -> Option<(&PendingCheck, Vec<Shard>)> {
        let wanted = self.record.history.pending_checks.iter().filter(|it| self.is_wanted(it));
        wanted.map(|check| (check, self.lacking(check))).find(|(_, shards)| !shards.is_empty())
    }

    /// Forgets which clauses joining shards have passed, because their copies may have skipped DDL.
    pub(super) fn reset_clauses(&mut self, waiter_set: &WaiterSet<'_>) {
        let history = &mut self.record.history;
        for Waiter { ticket, after: (_, table), .. } in waiter_set.waiters() {
            for entry in &mut history.early_clauses {
                entry.awaited.remove(&ticket.shard);
            }
            for check in &mut history.pending_checks {
                check.awaited.remove(&ticket.shard);
                if table.checks != Checks::Any {
                    check.added.retain(|(shard, _)| *shard != ticket.shard);
                }
            }
        }
    }

    fn is_wanted(&self, check: &PendingCheck) -> bool {
        check.added.iter().any(|(shard, _)| self.writers.contains_key(shard))
    }

    /// The shards whose rows may violate the constraint.
    fn lacking(&self, check: &PendingCheck) -> Vec<Shard> {
        let added: BTreeSet<&Shard> = check.added.iter().map(|(shard, _)| shard).collect();
        let known = self.writers.iter().filter(|&(shard, (_, table))| {
            check.awaited.contains(*shard) || table.checks != Checks::Any
        });
        let all = known.map(|(shard, _)| shard).chain(&self.undefined);
        all.copied().filter(|shard| !added.contains(shard)).cloned().collect()
    }

    /// Records that the waiter set's shards have the constraint. Returns whether the lock has not
    /// known it before. `others` are the shards that have yet to add it in that case.
    fn add_check(
        &mut self,
        waiter_set: &WaiterSet<'_>,
        clause_idx: usize,
        change: &Fingerprint,
        others: &BTreeSet<Shard>,
    ) -> bool {
        let first = waiter_set.first();
        let clause = &waiter_set.ddl().clauses[clause_idx];
        let statement = format!("ALTER TABLE {} {}", self.target, clause.sql);
        let checks = &mut self.record.history.pending_checks;

        let known = checks.iter().position(|check| {
            check.change == *change && check.added.iter().all(|added| added.0 != first.ticket.shard)
        });
        if known.is_none() {
            // The target has had the constraint since before the late shard joined.
            if waiter_set.is_repetition() {
                return false;
            }

            let words = plain_words(&clause.sql, SqlMode(first.sql_mode));
            let columns = words.iter().filter(|word| first.after.1.column(word).is_some());
            checks.push(PendingCheck {
                change: change.clone(),
                statement: String::new(),
                sql_mode: 0,
                columns: columns.map(|name| ElementKey::column(name)).collect(),
                added: BTreeSet::new(),
                awaited: others.clone(),
            });
        }

        let at = known.unwrap_or(checks.len() - 1);
        let check = &mut checks[at];
        (check.statement, check.sql_mode) = (statement, first.sql_mode);
        for class in &waiter_set.classes {
            let ClauseKind::AddCheck { name } = &class.ddl.clauses[clause_idx].kind else {
                continue;
            };
            for waiter in &class.waiters {
                check.awaited.remove(&waiter.ticket.shard);
                check.added.insert((waiter.ticket.shard.clone(), name.clone()));
            }
        }

        known.is_none()
    }

    /// Takes back the shard's pending constraint of this name. False if it has none.
    fn withdraw_check(&mut self, shard: &Shard, name: &str) -> bool {
        let added = (shard.clone(), Some(name.to_owned()));
        let mut checks = self.record.history.pending_checks.iter_mut();
        let Some(check) = checks.find(|check| check.added.contains(&added)) else { return false };

        check.added.remove(&added);
        check.awaited.insert(added.0);
        true
    }

    /// A server drops a CHECK constraint with its column, and the shard's rows then get a default
    /// that may violate it.
    fn withdraw_checks_of_dropped_columns(&mut self, class: &ShardClass<'_>) {
        let dropped = || class.ddl.changes.iter().filter(|change| change.after.is_absent());
        for check in &mut self.record.history.pending_checks {
            if dropped().any(|change| check.columns.contains(&change.element)) {
                for Waiter { ticket, .. } in &class.waiters {
                    check.added.retain(|(shard, _)| *shard != ticket.shard);
                    check.awaited.insert(ticket.shard.clone());
                }
            }
        }
    }

    /// Blocks a DROP CHECK of shards with a pending constraint that their server has named. The
    /// lock cannot determine whether they drop that one or an older one.
    fn check_unnamed(&self, shards: &[Shard], authority: DdlAuthority) -> Result<(), WaitReason> {
        let mut checks = self.record.history.pending_checks.iter();
        let Some(check) = checks
            .find(|check| shards.iter().any(|shard| check.added.contains(&(shard.clone(), None))))
        else {
            return Ok(());
        };

        let missing = self.lacking(check);
        let reason = format!(
            "The DDL waits until {} has added a CHECK constraint without a name, because it may \
             drop that one.",
            some_of(&missing)
        );
        wait_unless_overridden(authority, missing, reason)
    }

    /// Applies an expanding clause to the record, and returns its statement for the target.
    fn expand(&mut self, waiter: &Waiter<'_>, clause: &Clause) -> String {
        let own = [format!("ALTER TABLE {} {}", self.target, clause.sql)];
        let merged = &self.record.table_def;
        let mut statements = self.in_merged_names(&Waiter { statements: &own, ..*waiter }, merged);

        if clause.kind == ClauseKind::DropForeignKey
            && let Some(reached) =
                definition_after(self.target, merged, &statements, waiter.sql_mode)
        {
            self.record.table_def = reached;
        }
        statements.remove(0)
    }
}
