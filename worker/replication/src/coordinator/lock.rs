//! The worker's side of the shard-DDL lock (internals/shard-lock.md, "The messages").
//!
//! A stream does not execute the DDL of a shard, but suspends the shard in the state `AtShardDdl`.
//! `report` describes that state and the definition of each shard for the leader. `on_answer` turns
//! the answer, which has verdicts for the shards and executions for this worker, into
//! `LockChanges`. There is no I/O here: `worker/syncer/src/streams/lock.rs` polls the leader,
//! commits these changes, and runs the statements.

use std::collections::{BTreeMap, BTreeSet};

use dm_ddl::table::Table;
use dm_fence::{Mutant, SequenceNumber, StreamId};
use dm_model::TableName;
use dm_projection::Projection;
use dm_row::keys::ddl_key;
use dm_shard::{
    Announcement, Execution, LockAnswer, Member, MemberState, MergedTable, ShardReport, TableDefId,
    Verdict,
};

use super::Coordinator;
use crate::{
    source::ddl_session::DdlSession,
    table_stream::{ShardDdl, TableState, TableStream},
    tables::catalog::{is_merged_by_route, target_of},
};

/// The actions that the caller must take for an answer of the lock.
#[derive(Debug, Default)]
pub struct LockChanges {
    /// The new `dm_table_stream` rows to commit: of shards that may continue after their DDL, and
    /// of rejected new shards that are copied instead.
    pub passed: Vec<TableStream>,
    /// Shards that must stop until they are copied again, each with the reason.
    pub require_copy: BTreeMap<TableName, String>,
    /// New states of merged tables. They must be committed before anything is executed, so that a
    /// new owner finds the execution.
    pub merged: Vec<MergedTable>,
    /// Executions to start, unless they are already running.
    pub to_execute: Vec<Execution>,
    /// Targets that have refused the execution which the leader still wants.
    pub refused: Vec<TableName>,
    /// Targets whose definition the streams have to read again.
    pub changed: Vec<TableName>,
}

/// No [`execution_number`] is smaller.
pub const FIRST_EXECUTION_NUMBER: SequenceNumber = SequenceNumber(1 << 62);

/// The sequence number under which the intents of executions on a target are stored. An execution
/// is no source transaction, so the number is a hash of the table's name, moved into a range that
/// no transaction reaches.
pub fn execution_number(target: &TableName) -> SequenceNumber {
    SequenceNumber((ddl_key(target) >> 2) | FIRST_EXECUTION_NUMBER.0)
}

impl Coordinator {
    /// Builds this source's report to the lock. The caller sets its version.
    pub fn report(&self) -> ShardReport {
        let mut report = ShardReport {
            merged_tables: self.merged.values().cloned().collect(),
            ..ShardReport::default()
        };

        // Shards have few definitions, and it is cheaper to compare than to hash them.
        let mut recent: Vec<(&Table, Projection, TableDefId)> = Vec::new();
        for (table, stored) in self.table_defs.iter().filter(|(_, it)| !it.existence.is_over()) {
            let Some(target) = self.target_of(table) else { continue };

            // A reference table has no lock. A candidate is no member until it asks to join, which
            // `report_copies` adds below.
            if self.config.router.reference_rule(&target).is_some() || self.is_candidate(table) {
                continue;
            }

            let table_def = stored.table_def.as_deref();
            let projection = self.config.ignored_columns.of(table);
            let mut id =
                |table_def| identify(table_def, &projection, &mut recent, &mut report.table_defs);

            // A shard at a DDL reports its old definition and announces the new one. A shard that
            // cannot resume from the binlog reports that it needs a copy.
            let (table_def, state) = match self
                .rows
                .get(table)
                .map(|row| (&row.reason.state, row.reason.since))
            {
                Some((TableState::AtShardDdl(ddl), since)) => {
                    let announcement = Announcement {
                        number: ddl.number.0,
                        statements: ddl.statements.clone(),
                        sql_mode: ddl.session.sql_mode.unwrap_or_default(),
                        after: id(&ddl.after),
                        since,
                        positions: vec![ddl.start.position.clone(), ddl.transaction_start.clone()],
                    };
                    (ddl.before.as_ref().map(id), MemberState::Waiting(announcement))
                }
                Some((
                    state @ (TableState::NeedsCopy(_) | TableState::Copy { can_resume: false, .. }),
                    _,
                )) => {
                    let Some(table_def) = table_def else { continue };
                    // A new shard has written no rows yet. With a definition, the lock would assume
                    // that the target has old values in the columns that the shard lacks, and would
                    // not let it add them.
                    let is_new = matches!(state, TableState::Copy { is_added: true, .. });
                    ((!is_new).then(|| id(table_def)), MemberState::NeedsCopy)
                }
                Some(_) | None => (table_def.map(id), MemberState::Active),
            };

            report.members.push(Member { table: table.clone(), target, table_def, state });
        }

        super::copy::report_copies(self, &mut report);
        report
    }

    /// Whether the next answer is needed soon.
    pub fn waits_for_lock(&self) -> bool {
        self.rows().any(|row| matches!(row.reason.state, TableState::AtShardDdl(_)))
            || self.copies.values().any(super::Attempts::is_joining)
            || self.merged.values().any(|merged| merged.executing.is_some())
    }

    /// Why the table waits, as reported by the lock.
    pub fn waits_for(&self, table: &TableName) -> Option<&str> {
        self.waits.get(table).map(String::as_str)
    }

    /// Processes the lock's answer. A repeated or outdated answer changes nothing.
    ///
    /// For example, `orders_1` is suspended at `ADD c INT` (state `AtShardDdl`). One answer orders
    /// the ALTER on `orders`. Once the worker has reported it as done, the next has the verdict
    /// `Skip`, and the shard is `Ready` to resume. Each execution carries a *record*, the lock's
    /// new versioned state, which the worker stores in the target.
    pub fn on_answer(&mut self, answer: LockAnswer) -> LockChanges {
        let mut changes = LockChanges::default();
        for (target, version) in answer.versions {
            if self.config.router.reference_rule(&target).is_none()
                && self.versions.insert(target.clone(), version) != Some(version)
            {
                // The merged table has changed, so rows that it rejected may fit now.
                let config = &self.config;
                self.retries.retain(|table, _| target_of(config, table).as_ref() != Some(&target));
                super::copy::forget_rejections(self, &target);
                changes.changed.push(target);
            }
        }

        for (table, verdict) in answer.verdicts {
            // A shard that is to be copied also asks the lock, to have its current definition
            // accepted.
            if super::copy::take_verdict_for_copy(self, &table, &verdict, &mut changes.passed) {
                continue;
            }

            let row = self.rows.get(&table);
            match (verdict, row.map(|row| &row.reason.state)) {
                (Verdict::Skip { number }, Some(TableState::AtShardDdl(ddl)))
                    if ddl.number.0 == number =>
                {
                    changes.passed.extend(row.map(|row| row.clone().with_state(TableState::Ready)));
                }
                // An outdated or repeated verdict.
                (Verdict::Skip { .. }, _)
                | (Verdict::NeedsCopy { .. }, Some(TableState::NeedsCopy(_))) => {}
                // It is about a candidate that has gone since it asked to join.
                (Verdict::NeedsCopy { .. }, _) if has_ended(self, &table) => {}
                (Verdict::NeedsCopy { reason }, _) => {
                    changes.require_copy.insert(table, reason);
                }
                (Verdict::Suspend { reason }, _) => drop(self.waits.insert(table, reason)),
            }
        }

        // Clear a stored execution that has failed or is superseded, once the leader no longer
        // requests one for its table.
        let is_unwanted = |merged: &&MergedTable| {
            let is_over = |execution: &Execution| {
                merged.refusal.is_some()
                    || self.versions.get(&execution.target) >= Some(&execution.record.version)
            };
            merged.executing.as_ref().is_some_and(is_over)
                && answer.executions.iter().all(|execution| execution.target != merged.target)
        };

        let unwanted = self.merged.values().filter(is_unwanted);
        changes.merged.extend(unwanted.map(|merged| MergedTable {
            executing: None,
            refusal: None,
            ..merged.clone()
        }));
        answer.executions.into_iter().for_each(|execution| accept(self, execution, &mut changes));

        changes
    }

    /// What has to be stored when an execution is over. `refusal` is the target's error.
    pub fn executed(&self, execution: Execution, refusal: Option<String>) -> MergedTable {
        let target = execution.target.clone();
        if refusal.is_none() {
            return MergedTable {
                target,
                record: Some(execution.record),
                executing: None,
                refusal,
            };
        }

        let record = self.merged.get(&target).and_then(|known| known.record.clone());
        MergedTable { target, record, executing: Some(execution), refusal }
    }

    /// Records that this state of a merged table is now stored in the target.
    pub fn merged_committed(&mut self, merged: MergedTable) {
        self.revision += 1;
        if merged.refusal.is_some() {
            self.refused_targets.insert(merged.target.clone());
        } else {
            self.refused_targets.remove(&merged.target);
        }

        self.merged.insert(merged.target.clone(), merged);
    }

    /// The shard's DDL for which the statements run. `None` if the lock runs them on its own.
    pub fn ddl_of(&self, execution: &Execution) -> Option<&ShardDdl> {
        let row = self.rows.get(execution.member.as_ref()?)?;
        if let TableState::AtShardDdl(ddl) = &row.reason.state { Some(ddl) } else { None }
    }

    /// The session in which the statements run.
    pub fn session_of(&self, execution: &Execution) -> DdlSession {
        let session = self.ddl_of(execution).map(|ddl| ddl.session.clone()).unwrap_or_default();
        DdlSession { sql_mode: Some(execution.sql_mode), ..session }
    }

    /// The targets that a stream treats as merged when it starts. For a catch-up stream they are
    /// computed anew, because the main stream may have created another shard meanwhile, and the
    /// cascades of the catch-up stream must not reach its rows.
    pub fn merged_at_start_of(&self, stream: StreamId) -> BTreeSet<TableName> {
        let merges = &self.config.merges;
        if merges.is_sharded {
            self.merged_targets()
        } else if stream == StreamId::MAIN {
            merges.targets.clone()
        } else {
            merges.merged_within_source(&routed_targets(self))
        }
    }

    /// Targets that have, or had, several source tables, counting those of other sources.
    pub fn merged_targets(&self) -> BTreeSet<TableName> {
        let routed = routed_targets(self);
        let mut merged = self.config.merges.merged_across_sources(&routed, self.versions.keys());
        for target in routed {
            if !merged.contains(&target) && is_merged_by_route(&self.config, &target) {
                merged.insert(target);
            }
        }
        merged
    }

    /// The target tables for which this source has only tables that have left, or candidates. Their
    /// last shard may be gone, so the caller inspects whether they can be dropped.
    pub fn targets_without_members(&self) -> BTreeSet<TableName> {
        let mut targets = BTreeSet::new();
        let mut members = Vec::new();
        for (table, stored) in &self.table_defs {
            if stored.existence.is_over() || self.row(table).is_some_and(TableStream::is_candidate)
            {
                targets.extend(self.target_of(table));
            } else {
                members.push(table);
            }
        }

        let candidates = self.rows().filter(|row| row.is_candidate());
        targets.extend(candidates.filter_map(|row| self.target_of(&row.table)));
        if targets.is_empty() {
            return targets;
        }

        &targets - &members.into_iter().filter_map(|table| self.target_of(table)).collect()
    }
}

/// Whether the table is not detached, and no longer exists or never has.
fn has_ended(core: &Coordinator, table: &TableName) -> bool {
    !core.is_detached(table)
        && core.table_defs.get(table).is_none_or(|stored| stored.existence.is_over())
        && !Mutant::StopsAShardThatIsGone.is_chosen()
}

/// Schedules an execution, unless it is already done or the target has rejected it in this run.
fn accept(core: &Coordinator, execution: Execution, changes: &mut LockChanges) {
    let known = core.merged.get(&execution.target);
    let record = known.and_then(|known| known.record.clone());
    let is_same = known.is_some_and(|known| known.executing.as_ref() == Some(&execution));

    let is_done = record.as_ref().is_some_and(|record| record.version >= execution.record.version);
    if is_done {
        return;
    }

    // The lock has ordered this before the target was declared a reference table, which only
    // its origin may change. The stored record ends the order.
    if core.config.router.reference_rule(&execution.target).is_some() {
        changes.merged.push(core.executed(execution, None));
        return;
    }

    if is_same && core.refused_targets.contains(&execution.target) {
        changes.refused.push(execution.target);
        return;
    }

    // Store a new execution before it runs, or clear the error of one that is retried.
    if !is_same || known.is_some_and(|known| known.refusal.is_some()) {
        let target = execution.target.clone();
        changes.merged.push(MergedTable {
            target,
            record,
            executing: Some(execution.clone()),
            refusal: None,
        });
    }

    changes.to_execute.push(execution);
}

/// The target of each existing source table.
fn routed_targets(core: &Coordinator) -> Vec<TableName> {
    core.existing().filter_map(|(table, _)| core.target_of(table)).collect()
}

/// Returns the id of a table definition without its ignored columns, and adds that definition to
/// `all`. `recent` caches the last results, because comparing is cheaper than hashing.
fn identify<'a>(
    table_def: &'a Table,
    projection: &Projection,
    recent: &mut Vec<(&'a Table, Projection, TableDefId)>,
    all: &mut BTreeMap<TableDefId, Table>,
) -> TableDefId {
    const N_RECENT: usize = 4;

    if let Some((.., id)) = recent
        .iter()
        .rev()
        .take(N_RECENT)
        .find(|(known, its, _)| *known == table_def && its == projection)
    {
        return id.clone();
    }

    // Clear DM's own annotations, so that equal definitions have equal hashes.
    let mut plain = projection.table(table_def).into_owned();
    plain.columns.iter_mut().for_each(|column| column.charset_guessed = false);
    plain.forget_implicit_keys();

    let id = plain.hash();
    all.entry(id.clone()).or_insert(plain);
    recent.push((table_def, projection.clone(), id.clone()));

    id
}
