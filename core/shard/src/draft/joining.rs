//! Admits shards that join a merged table with a table definition instead of a DDL: at the start of
//! the task, after `CREATE TABLE`, and when they are copied again.
//!
//! A joining shard can only expand the target, for example by adding a column or widening its type.
//!
//! If that is not enough, the shard is either *too new* and waits until the DDL of the other shards
//! has changed the target, or *too old* and has to be altered and copied.

use std::collections::BTreeMap;

use dm_ddl::table::Table;
use dm_model::TableName;

use super::{DdlAuthority, Draft, WaitCause, WaitReason};
use crate::column;
use crate::ddl_log::{Fingerprint, Lateness};
use crate::element::{Definition, ElementKey, is_same_key};
use crate::history::History;
use crate::join::join;
use crate::operator::{DdlKind, some_of};
use crate::protocol::Record;
use crate::rollout::Writers;
use crate::waiter_set::WaiterSet;

impl<'a> Draft<'a> {
    /// The record that the lock assumes before its first execution: the target has the join of the
    /// shards' definitions, or the first shard's definition if they conflict.
    pub(crate) fn first_record(target: &'a TableName, shards: &Writers<'a>) -> Record {
        // `tables` has each distinct definition once, and `positions` maps its hash to its index.
        let mut tables = Vec::new();
        let mut positions = BTreeMap::new();
        for &(id, table) in shards.values() {
            positions.entry(id).or_insert_with(|| {
                // The target may lack a `left_out` column, because its ADD COLUMN was skipped or
                // replaced.
                let columns =
                    table.columns.iter().filter(|column| !column.left_out).cloned().collect();
                tables.push(Table { columns, ..table.clone() });
                tables.len() - 1
            });
        }

        let joined =
            if tables.len() > 1 { join(&tables.iter().collect::<Vec<_>>()).ok() } else { None };
        let table_def = joined.or_else(|| tables.first().cloned()).unwrap_or_default();
        let mut draft = Self::new(
            target,
            Record { version: 0, table_def, history: History::default() },
            Writers::new(),
        );

        // Open a rollout for each element in which a shard differs from the assumed table.
        let differences: Vec<_> = tables.iter().map(|table| draft.differences(table)).collect();

        for (shard, (id, _)) in shards {
            for (element, definition) in &differences[positions[id]] {
                let fits = element.join(&draft.current(element), definition).is_some();
                let rollout = draft.open_rollout(element);
                rollout.announce(shard, definition, None);
                // Make `dmctl shard-ddl-lock` show the conflict, although no DDL caused it.
                if !fits {
                    rollout.shown = Some((Vec::new(), definition.clone()));
                }
            }
        }

        draft.record.history.enrolled.extend(shards.keys().copied().cloned());
        draft.record
    }

    /// Returns the record after noting the shards that it does not account for yet.
    ///
    /// Such shards replicate without having joined: a changed allow list has added them, their
    /// definition was unknown until now, or they have created the target table. Each column that
    /// they lack is recorded as one that they never had, so that they may add it later. They may
    /// also be late.
    pub(crate) fn enrol(mut self) -> Record {
        for (shard, (_, table)) in std::mem::take(&mut self.writers) {
            if self.record.history.enrolled.insert(shard.clone()) {
                self.record.history.ddl_log.enter([shard], table);

                let missing = self
                    .record
                    .table_def
                    .columns
                    .iter()
                    .filter(|it| table.column(&it.name).is_none());
                for element in missing.map(|it| ElementKey::column(&it.name)).collect::<Vec<_>>() {
                    self.open_rollout(&element).announce(shard, &Definition::Absent, None);
                }
            }
        }

        self.record
    }

    /// Admits a waiter set, the joining shards with the same definition, or returns why it must
    /// wait. Each column or index (*element*) in which it differs is widened to the *join*, the
    /// definition that accepts the rows of both, and gets a *rollout* that tracks which shard has
    /// which definition.
    pub(super) fn join(
        &self,
        waiter_set: &WaiterSet<'a>,
        authority: DdlAuthority,
    ) -> Result<Self, WaitReason> {
        let (_, table) = waiter_set.first().after;
        let mut differences = self.differences(table);

        // If other shards have a column that the record lacks, it was added without the lock. The
        // target stays as the operator left it.
        differences.retain(|(element, definition)| {
            definition.as_column().is_none()
                || !self.current(element).is_absent()
                || self.writers.values().all(|(_, other)| element.of(other).is_absent())
        });

        let lateness = self.record.history.ddl_log.lateness(table);
        if let Some(why) = self.mismatch(table, &differences, lateness, authority) {
            return Err(self.reject_joiner(waiter_set, &differences, lateness, &why));
        }

        let mut next = self.clone();
        for (element, definition) in &differences {
            next.open_rollout(element);
            let current = self.current(element);
            let needed = element.join(&current, definition).unwrap_or_else(|| definition.clone());
            // The column's default must not change while shards that lack the column rely on it.
            next.check_filler(element, &needed, authority)?;
            element.set(&mut next.record.table_def, needed, table);
        }

        // Every open rollout must know what the new shards have, or it would assume that they have
        // the definition with which it began.
        for rollout in &mut next.record.history.rollouts {
            for waiter in waiter_set.waiters() {
                let shard = &waiter.ticket.shard;
                let (_, table) = waiter.after;

                // A shard that is copied again may have left values in a column that it no longer
                // has. `announce_actual` records that too.
                if waiter.has_written {
                    rollout.announce_actual(shard, table);
                } else {
                    rollout.announce(shard, &rollout.element.of(table), None);
                }
            }
        }

        next.admit(waiter_set);
        next.reset_clauses(waiter_set);
        next.record
            .history
            .ddl_log
            .enter(waiter_set.waiters().map(|waiter| &waiter.ticket.shard), table);

        next.generate(
            self.record.table_def.clone(),
            DdlKind::Expand,
            Some(&waiter_set.first().ticket.shard),
        );

        Ok(next)
    }

    /// The columns and unique keys in which a table differs from the target, each with its
    /// definition in `table`. Plain indexes reject no row, and a unique key that the other table
    /// has under another name is no difference.
    fn differences(&self, table: &Table) -> Vec<(ElementKey, Definition)> {
        let merged = &self.record.table_def;
        let matters = |definition: &Definition, other: &Table| match definition {
            Definition::Absent => false,
            Definition::Column(_) => true,
            Definition::Index(key) => {
                !definition.is_plain_index()
                    && !other.indexes.iter().any(|index| is_same_key(index, key))
            }
        };
        let differences = ElementKey::all(table, merged).into_iter().filter_map(|element| {
            let own = element.of(table);
            let current = element.of(merged);
            (!own.is_same(&current) && (matters(&own, merged) || matters(&current, table)))
                .then_some((element, own))
        });

        differences.collect()
    }

    /// Why the target cannot take the rows of `table`, if so. An unlock raises `authority`:
    /// `Operator` accepts columns whose values may differ, and `ByHand` (the operator has altered
    /// the target) also conflicting ones.
    fn mismatch(
        &self,
        table: &Table,
        differences: &[(ElementKey, Definition)],
        lateness: Lateness,
        authority: DdlAuthority,
    ) -> Option<String> {
        let merged = &self.record.table_def;
        let conflict = differences
            .iter()
            .find(|(element, own)| element.join(&element.of(merged), own).is_none());
        if authority < DdlAuthority::ByHand
            && let Some((element, own)) = conflict
        {
            return Some(format!(
                "{element} is {own} there and {} in the target",
                element.of(merged)
            ));
        }

        if authority >= DdlAuthority::Operator {
            return None;
        }

        let mut added = differences
            .iter()
            .filter_map(|(_, own)| own.as_column())
            .filter(|it| merged.column(&it.name).is_none());

        // Only lacking columns is fine. Lacking one and having another suggests a RENAME COLUMN,
        // unless the log shows that there was none.
        if lateness != Lateness::CanRepeat
            && let Some(lacked) = merged.columns.iter().find(|it| table.column(&it.name).is_none())
            && let Some(added) = added.next()
        {
            let added = ElementKey::column(&added.name);
            let lacked = ElementKey::column(&lacked.name);
            return Some(format!(
                "it has {added} and lacks {lacked}, which may be one column under two names"
            ));
        }

        if lateness == Lateness::CannotRepeat
            && authority == DdlAuthority::Lock
            && !self.is_in_use(table)
        {
            return Some(
                "the target has run a DDL since then that would have to change its rows".to_owned(),
            );
        }

        // ADD COLUMN cannot be generated if the definition omits details, such as the digits of
        // FLOAT(7,2), or if the other shards' rows would get no constant value (`filler`).
        let unknown =
            added.find(|it| column::has_hidden_details(it) || column::filler(it).is_none())?;

        Some(format!(
            "the target can get {} only from the DDL of another shard",
            ElementKey::column(&unknown.name)
        ))
    }

    /// Whether the target or a shard has this definition now. A new shard that has it need not have
    /// missed anything.
    fn is_in_use(&self, table: &Table) -> bool {
        let own = Fingerprint::of_table(table);
        let distinct: BTreeMap<_, _> = self.writers.values().copied().collect();
        distinct
            .into_values()
            .chain([&self.record.table_def])
            .any(|other| Fingerprint::of_table(other) == own)
    }

    /// A shard whose definition the others have already replaced is `TooOld`, and needs a new copy.
    /// Any other is `TooNew`, and waits for the others' DDL.
    fn reject_joiner(
        &self,
        waiter_set: &WaiterSet<'_>,
        differences: &[(ElementKey, Definition)],
        lateness: Lateness,
        why: &str,
    ) -> WaitReason {
        let is_retired = |(element, own): &(ElementKey, Definition)| {
            self.record
                .history
                .retired
                .iter()
                .any(|(retired, old)| retired == element && old.is_same(own))
        };
        let shards = some_of(&waiter_set.shards());
        if lateness != Lateness::NotLate || differences.iter().any(is_retired) {
            let reason = format!(
                "{shards} has a definition that the other shards no longer have: {why}. Alter it \
                 in its source to match them, and run `table copy` if it is not copied then."
            );
            return WaitReason { reason, cause: WaitCause::TooOld };
        }

        WaitReason {
            reason: format!("{shards} waits until the target takes its rows: {why}."),
            cause: WaitCause::TooNew,
        }
    }
}
