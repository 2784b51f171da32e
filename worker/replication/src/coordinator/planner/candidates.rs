//! Decides when candidates join their merged tables (internals/shard-merge.md, "Joining").
//!
//! The decisions follow from the present state of the servers. The shard-DDL lock learns of a
//! candidate only once it fits, so no migration of a new shard changes the target.
//!
//! A candidate *fits* if it has the definition of a member, a shard that is replicated already, or
//! the one with which it has left. *Migrations* are the application's scripts that build a new
//! shard's tables with a series of DDLs.

use std::collections::{BTreeMap, BTreeSet};

use dm_ddl::table::Table;
use dm_fence::{Existence, Mutant, SequenceNumber, StreamId};
use dm_merge::wait::Wait;
use dm_model::{Location, TableName, UnixMillis};
use dm_schema::StoredTableDef;
use dm_shard::TableMismatch;

use super::{inspection::Inspection, leftovers::Leftovers, rejoin::due_table};
use crate::{
    coordinator::Coordinator,
    name_case::Spelling,
    table_copy::{TargetKind, parents},
    table_stream::Arrival,
    tables::{
        catalog::may_join,
        fk_group::{FkGroups, connects},
    },
};

/// While migrations run, a candidate may have the members' definition for a moment, and then be
/// altered again. So a candidate waits until the candidates of its database have not changed for
/// this long.
const QUIET_DATABASE_MS: u64 = 5_000;
/// If another candidate of its database keeps changing or does not fit, a candidate waits only
/// until its own definition has been unchanged for this long.
const QUIET_TABLE_MS: u64 = 60_000;

/// Candidates that are copied from one snapshot.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Join {
    pub candidates: Vec<TableName>,
    /// The members that foreign keys connect with them. They keep their rows, and continue in the
    /// candidates' stream.
    pub members: Vec<TableName>,
    /// Those members that cascades from a candidate reach.
    pub descendants: Vec<TableName>,
    /// The parents that need not share their stream, such as reference tables.
    pub other_parents: Vec<TableName>,
}

/// What the inspections have shown. All times are those of a monotonic clock.
#[derive(Debug, Default)]
pub(super) struct Candidates {
    seen: BTreeMap<TableName, FirstSeen>,
    waits: BTreeMap<TableName, Wait>,
    /// The foreign-key groups that wait only for the lock's answer and for their copy.
    fitting: Vec<Join>,
    /// Tables of the catalog that replication did not know, and the end of the binlog then.
    unknown: Option<(Vec<TableName>, Location)>,
}

/// The first inspection that has shown a candidate as it is now.
#[derive(Debug)]
struct FirstSeen {
    table_def: Option<Table>,
    at_ms: u64,
    end: Location,
    /// The last transaction that the main stream had read when it had passed `end`.
    passed_at: Option<SequenceNumber>,
}

impl Candidates {
    /// Notes the main stream's progress. Returns the tables that were in the catalog before that
    /// position, although the binlog has not created them.
    pub(super) fn on_progress(
        &mut self,
        core: &Coordinator,
        has_passed: impl Fn(&Location) -> bool,
        last_read: SequenceNumber,
    ) -> Vec<TableName> {
        self.seen.retain(|table, _| core.is_candidate(table));
        for first_seen in self.seen.values_mut() {
            if first_seen.passed_at.is_none() && has_passed(&first_seen.end) {
                first_seen.passed_at = Some(last_read);
            }
        }

        let passed = self.unknown.take_if(|(_, end)| has_passed(end));
        passed.into_iter().flat_map(|it| it.0).filter(|table| core.is_unlogged(table)).collect()
    }

    /// Judges all candidates anew. Those that fit ask the lock to admit them, and the others
    /// withdraw.
    pub(super) fn on_inspection(
        &mut self,
        core: &mut Coordinator,
        mut inspection: Inspection,
        leftovers: &Leftovers,
        (now_ms, wall): (u64, UnixMillis),
    ) {
        let mut candidates = std::mem::take(&mut inspection.candidates);
        if Mutant::TakesUnreadableForGone.is_chosen() {
            let unreadable = std::mem::take(&mut inspection.unreadable);
            candidates.extend(unreadable.into_keys().map(|table| (table, None)));
        }

        // A pending list is not replaced, because a main stream that lags would never reach the
        // binlog end of the newest inspection.
        let Inspection { tables, end, .. } = &inspection;
        if self.unknown.is_none() && core.config.merges.is_listed {
            let unknown: Vec<_> =
                tables.iter().filter(|it| core.is_unlogged(it)).cloned().collect();
            self.unknown = (!unknown.is_empty()).then(|| (unknown, end.clone()));
        }

        self.seen.retain(|table, seen| candidates.get(table) == Some(&seen.table_def));
        for (table, table_def) in candidates {
            let first_seen =
                FirstSeen { table_def, at_ms: now_ms, end: end.clone(), passed_at: None };
            self.seen.entry(table).or_insert(first_seen);
        }

        self.waits = self.waits_of_candidates(core, &inspection, leftovers, now_ms);
        self.fitting = self.groups(core);

        for table in self.waits.keys() {
            core.forget_attempts(table);
        }
        for join in &self.fitting {
            for table in &join.candidates {
                if let Some(table_def) = self.table_def(table) {
                    ask_to_join(core, table, table_def, wall);
                }
            }
        }
    }

    /// The candidates that the lock has admitted with their whole foreign-key groups.
    pub(super) fn take_admitted(&mut self, core: &Coordinator, now: UnixMillis) -> Option<Join> {
        // The lock answers for a database's tables one by one, and each copy has a fixed cost. So a
        // database waits for the answers to its recent requests, and its tables share one copy.
        let asking = core.copies.iter().filter(|(_, attempts)| attempts.has_just_asked(now));
        let busy: BTreeSet<&String> = asking.map(|(table, _)| &table.schema).collect();

        let is_admitted = |join: &mut Join| {
            join.candidates.iter().all(|table| {
                !busy.contains(&table.schema)
                    && core.copies.get(table).is_some_and(|attempts| attempts.has_joined())
            })
        };

        // After a failure each group is tried alone, so that an error stops only its own tables.
        let is_retry = |join: &mut Join| {
            is_admitted(join)
                && join.candidates.iter().any(|candidate| core.copies[candidate].n_failures > 0)
        };
        if let Some(join) = self.fitting.extract_if(.., is_retry).next() {
            return Some(join);
        }

        self.fitting.extract_if(.., is_admitted).reduce(|mut all, join| {
            all.candidates.extend(join.candidates);
            all.members.extend(join.members);
            all.descendants.extend(join.descendants);
            all.other_parents.extend(join.other_parents);
            all
        })
    }

    /// As [`Planner::gone`](super::Planner::gone).
    pub(super) fn gone(&self, core: &Coordinator, watermark: SequenceNumber) -> Vec<TableName> {
        let is_over = |table: &TableName, passed_at: SequenceNumber| {
            let mut siblings = core.rows().filter(|row| row.table.schema == table.schema);
            passed_at <= watermark
                && siblings.all(|row| row.next_transaction().is_none_or(|next| next > passed_at))
        };

        let gone = self.seen.iter().filter(|(table, seen)| {
            seen.table_def.is_none() && seen.passed_at.is_some_and(|at| is_over(table, at))
        });
        gone.map(|(table, _)| table.clone()).collect()
    }

    /// Discards what is known about these tables, because they have changed since.
    pub(super) fn forget(&mut self, tables: &[TableName]) {
        self.seen.retain(|table, _| !tables.contains(table));
        self.waits.retain(|table, _| !tables.contains(table));
    }

    /// `None` if the candidate waits only for the lock or for its copy.
    pub(super) fn wait_of(&self, table: &TableName) -> Option<&Wait> {
        self.waits.get(table)
    }

    fn table_def(&self, table: &TableName) -> Option<&Table> {
        self.seen.get(table)?.table_def.as_ref()
    }

    /// Why each candidate waits, apart from its foreign keys.
    fn waits_of_candidates(
        &self,
        core: &Coordinator,
        inspection: &Inspection,
        leftovers: &Leftovers,
        now_ms: u64,
    ) -> BTreeMap<TableName, Wait> {
        let Inspection { unreadable, members, vacated, .. } = inspection;
        let age_ms = |table: &TableName| self.seen.get(table).map_or(0, |seen| now_ms - seen.at_ms);

        let mut unfit = BTreeMap::new();
        let mut changing = BTreeSet::new();
        let mut mismatch_in = BTreeMap::new();
        for table in core.candidates() {
            if unreadable.contains_key(table) {
                mismatch_in.insert(&table.schema, table);
                continue;
            }

            changing.extend((age_ms(table) < QUIET_DATABASE_MS).then_some(&table.schema));
            let wait = self.table_def(table).and_then(|it| fit(core, table, it, inspection));
            if matches!(wait, Some(Wait::Mismatch { .. })) {
                mismatch_in.insert(&table.schema, table);
            }
            unfit.extend(wait.map(|wait| (table, wait)));
        }

        let mut wait_of = |table: &TableName| {
            if let Some((error, grant)) = unreadable.get(table).cloned() {
                return Some(Wait::Unreadable { error: Box::new(error), grant });
            }

            let Some(seen) = self.seen.get(table) else { return Some(Wait::Quiet) };
            let target = core.target_of(table);
            let is_rejoin = core.arrival(table) == Some(Arrival::Rejoin);
            let is_settled = is_rejoin || age_ms(table) >= QUIET_TABLE_MS;

            // A table that no member has may be a temporary one of unfinished migrations.
            let is_first =
                !is_rejoin && target.as_ref().is_none_or(|name| !members.contains_key(name));

            if seen.table_def.is_none() {
                Some(Wait::Gone)
            } else if !is_settled && changing.contains(&table.schema) {
                Some(Wait::Quiet)
            } else if seen.passed_at.is_none() {
                Some(Wait::Replication)
            } else if let Some(wait) = unfit.remove(table) {
                Some(wait)
            } else if let Some(other) = mismatch_in.get(&table.schema)
                && (is_first || !is_settled)
            {
                Some(Wait::Sibling { table: (*other).clone(), is_lasting: is_first })
            } else {
                // A table whose shards have only rejoined is not dropped.
                let may_create =
                    is_first || target.as_ref().is_some_and(|name| leftovers.was_left(name));

                // The old target table may have another definition.
                let awaits_drop = target.is_some_and(|target| vacated.contains(&target));
                let founder = inspection
                    .founder(&core.config, table)
                    .filter(|first| may_create && !unreadable.contains_key(first));
                let wait = leftovers.wait_of(core, table).or(awaits_drop.then_some(Wait::Drop));
                wait.or(founder.cloned().map(Wait::FirstShard))
            }
        };

        core.candidates().filter_map(|table| Some((table.clone(), wait_of(table)?))).collect()
    }

    /// The foreign-key groups in which no table waits. The candidates of the others get a wait.
    fn groups(&mut self, core: &Coordinator) -> Vec<Join> {
        let mut left: BTreeSet<&TableName> =
            core.candidates().filter(|table| !self.waits.contains_key(table)).collect();
        if left.is_empty() {
            return Vec::new();
        }

        let config = &core.config;
        let members = core.existing().filter(|(table, _)| !core.is_candidate(table));
        let present = core.candidates().filter_map(|table| Some((table, self.table_def(table)?)));
        let graph = FkGroups::by_keys(config, members.chain(present), |child, key| {
            let parent = Spelling::new(config).of_table(&key.parent(child));
            connects(config, child, key) && self.waits.get(&parent) != Some(&Wait::Gone)
        });

        let mut joins = Vec::new();
        while let Some(first) = left.pop_first() {
            let group = graph.of([first]);
            left.retain(|table| !group.contains(table));

            // A member that waits for the lock must not hold back the candidates' stream.
            let is_waiting = |table: &&TableName| match core.row(table) {
                Some(row) if row.is_candidate() => {
                    row.reason.is_paused || self.waits.contains_key(table)
                }
                Some(row) => row.stream() != Some(StreamId::MAIN),
                None => false,
            };
            let waiting = group.iter().find(is_waiting).cloned();
            let (candidates, members): (Vec<_>, Vec<_>) =
                group.into_iter().partition(|table| core.is_candidate(table));

            if let Some(waiting) = waiting {
                let target = core.target_of(&waiting).unwrap_or_else(|| waiting.clone());
                let wait = Wait::Partner { table: waiting, target, wait: None };
                for table in candidates {
                    self.waits.entry(table).or_insert_with(|| wait.clone());
                }
            } else {
                joins.push(self.join_of(core, candidates, members));
            }
        }

        joins
    }

    fn join_of(
        &self,
        core: &Coordinator,
        candidates: Vec<TableName>,
        members: Vec<TableName>,
    ) -> Join {
        let mut descendants = members.clone();
        descendants.retain(|table| {
            core.ancestors(table).iter().any(|ancestor| candidates.contains(ancestor))
        });

        let other_parents = candidates
            .iter()
            .filter_map(|table| Some((table, self.table_def(table)?)))
            .flat_map(|(table, table_def)| parents(&core.config, table, table_def, TargetKind::Own))
            .filter(|parent| !candidates.contains(parent) && !members.contains(parent))
            .collect();

        Join { candidates, members, descendants, other_parents }
    }
}

/// As [`Planner::end_of`](super::Planner::end_of).
pub(super) fn end_of(
    core: &Coordinator,
    table: &TableName,
    at: SequenceNumber,
) -> Option<StoredTableDef> {
    let at = match core.table_defs.get(table) {
        Some(stored) if stored.existence.is_over() => return None,
        Some(stored) => at.max(stored.from_sequence_number),
        None if core.config.merges.unseen.contains(table) => at,
        None => return None,
    };

    let had_rows = core.arrival(table) == Some(Arrival::Rejoin);
    let existence = if had_rows { Existence::RowsLeft } else { Existence::Gone };
    Some(StoredTableDef::without_table_def(table.clone(), at, existence))
}

/// Why the candidate's definition does not allow it to join yet. `None` if it has the definition of
/// a member that does not wait for the lock, or if there is no member.
fn fit(
    core: &Coordinator,
    table: &TableName,
    table_def: &Table,
    inspection: &Inspection,
) -> Option<Wait> {
    let projection = core.config.ignored_columns.of(table);
    let own = projection.table(table_def);
    let is_own = |former: &Table| TableMismatch::of(&own, &projection.table(former)).is_none();

    // Members may differ from each other, so a former member also fits if it still has its own
    // stored definition.
    if core.arrival(table) == Some(Arrival::Rejoin)
        && core.table_defs.get(table).and_then(|it| it.table_def.as_deref()).is_some_and(is_own)
    {
        return None;
    }

    let members = inspection.members.get(&core.target_of(table)?)?;
    let compared =
        members.iter().map(|member| (member, TableMismatch::of(&own, &member.table_def)));
    let (member, mismatch) = compared.min_by_key(|(member, mismatch)| {
        (mismatch.as_ref().map(|found| found.differences.len()), member.is_at_ddl)
    })?;

    // So does a shard that is restored in the middle of a rollout. The lock decides whether the
    // merged table can still take its rows.
    let mut former = inspection.former.iter();
    let is_restored = former.any(|(shard, former)| shard == table && is_own(former))
        && !Mutant::ForgetsAFormerDefinition.is_chosen();

    match mismatch {
        Some(_) if is_restored => None,
        Some(mismatch) => Some(Wait::Mismatch { member: member.table.clone(), mismatch }),
        None => member.is_at_ddl.then_some(Wait::Rollout),
    }
}

impl Coordinator {
    pub fn candidates(&self) -> impl Iterator<Item = &TableName> {
        self.rows().filter(|row| row.is_candidate()).map(|row| &row.table)
    }

    /// How the table has become a candidate; `None` if it is none.
    pub fn arrival(&self, table: &TableName) -> Option<Arrival> {
        self.row(table).filter(|row| row.is_candidate())?.reason.candidate
    }

    pub fn is_candidate(&self, table: &TableName) -> bool {
        self.arrival(table).is_some()
    }

    /// Whether a table of this name would be a shard that nothing in the binlog has created so far.
    pub fn is_unlogged(&self, table: &TableName) -> bool {
        self.table_defs.get(table).is_none_or(|stored| stored.existence.is_over())
            && !self.is_detached(table)
            && may_join(&self.config, table)
    }

    /// Keeps these members suspended while the candidates of their foreign-key group are prepared.
    /// They replace the members of the last call.
    pub fn hold_for_join(&mut self, members: Vec<TableName>) {
        self.held_for_join = members;
    }
}

/// Reports a candidate to the lock, unless its last copy has failed recently, or needs
/// an operator.
fn ask_to_join(core: &mut Coordinator, table: &TableName, table_def: &Table, now: UnixMillis) {
    let attempts = core.copies.get(table);
    let is_asked = attempts.is_some_and(|it| it.has_joined() || it.is_joining());
    let has_given_up = attempts.is_some_and(|it| it.needs_operator() && it.n_failures > 1);
    if is_asked || has_given_up || attempts.is_some_and(|it| !it.is_due(now)) {
        return;
    }

    // The merged table may have changed since the lock has rejected the definition.
    if matches!(core.copy_planner().copy_wait(table), Some(Wait::Rejected(_))) {
        core.withdraw(table);
    }

    let Some(due) = due_table(core, table) else { return };
    let shard = (table.clone(), due.to_store(table_def));
    core.join(std::slice::from_ref(table), vec![shard], now);
}
