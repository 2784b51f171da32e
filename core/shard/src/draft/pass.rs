//! Decides whether the DDL of a waiter set may pass, and which table definition the target needs
//! for it. The target must still accept the rows of every shard, and existing rows must get the
//! same values as in their source. A column's filler is its value in the rows of shards that lack
//! it: after one shard's `ADD c INT DEFAULT 1`, another shard's `ADD c INT DEFAULT 2` cannot pass.
//!
//! The element's rollout records which definition each shard has *announced* through its DDL.

use std::collections::{BTreeMap, BTreeSet};

use dm_ddl::table::Table;

use super::{DdlAuthority, Draft, WaitCause, WaitReason};
use crate::column;
use crate::ddl::{ElementChange, Pace};
use crate::element::{Definition, ElementKey, is_needed_by_foreign_key};
use crate::operator::{DdlKind, Shard, shortened, some_of};
use crate::rollout::{ShardSubset, shards_of};
use crate::waiter_set::{ShardClass, WaiterSet};

impl<'a> Draft<'a> {
    /// Returns the state after the waiter set's DDL, or why it must wait. `authority` is normally
    /// `Lock`; an unlock raises it to `Operator` (run the DDL) or `ByHand` (the target was altered
    /// manually), which override checks.
    pub(crate) fn pass(
        &self,
        waiter_set: &WaiterSet<'a>,
        authority: DdlAuthority,
    ) -> Result<Self, WaitReason> {
        if waiter_set.is_joining() {
            return self.join(waiter_set, authority);
        }

        self.check_computed_keys(waiter_set, authority)?;
        self.check_arrival(waiter_set, authority)?;
        self.check_new_names(waiter_set, authority)?;

        // Record the new definitions in the rollouts. `changed` gets each element once, with the
        // table definition of the first class that changes it.
        let mut next = self.clone();
        let mut changed = Vec::new();

        // For each element: whether its change concerns the target. Decided once, by the first
        // class that changes it.
        let mut concerns_target = BTreeMap::new();
        for class in &waiter_set.classes {
            let (_, after) = class.waiters[0].after;
            for change in &class.ddl.changes {
                let is_first = !concerns_target.contains_key(&change.element);
                let entry = concerns_target.entry(&change.element);
                if *entry.or_insert_with(|| next.adopt(class, change)) {
                    next.announce(waiter_set, class, change);
                    changed.extend(is_first.then_some((change, after)));
                }
            }
        }

        let early = next.pass_clauses(waiter_set, authority)?;
        next.admit(waiter_set);
        next.note_computed(waiter_set);

        // Give each changed element of the target (`record.table_def`) the definition that all
        // shards need.
        let from = next.record.table_def.clone();
        for &(change, after) in &changed {
            let needed = next.needed(waiter_set, change, authority)?;
            next.check_filler(&change.element, &needed, authority)?;
            change.element.set(&mut next.record.table_def, needed, after);
        }

        // Keep an index that a foreign key needs: its replacement is only added with the last
        // shard.
        for &(ElementChange { element, .. }, after) in &changed {
            let old = element.of(&from);
            let merged = &mut next.record.table_def;
            if element.of(merged).is_absent()
                && is_needed_by_foreign_key(&old, merged, &after.foreign_keys)
            {
                element.set(merged, old, after);
            }
        }

        next.drop_replaced_keys();

        // The definitions fit. Now check that the rows get the same values as in their sources.
        for class in &waiter_set.classes {
            class
                .ddl
                .changes
                .iter()
                .try_for_each(|change| self.check_added(&next, class, change, authority))?;
        }

        next.follow_options(waiter_set);
        next.record.history.sql_mode = Some(waiter_set.first().sql_mode);

        let elements: BTreeSet<&ElementKey> =
            changed.iter().map(|(change, _)| &change.element).collect();

        // Nothing runs if the operator has already altered the target.
        if authority < DdlAuthority::ByHand {
            next.choose_statements(waiter_set, from, &elements, authority)?;
            next.run_first(early);
            next.add_due_checks(Some(&waiter_set.first().ticket.shard));
        }
        if waiter_set.ddl().is_switch() {
            changed.iter().for_each(|(change, _)| next.complete_switch(change));
        }

        Ok(next)
    }

    /// The columns that the waiter set adds, but that the target already has with other values in
    /// the rows of these shards, as for `ADD c INT DEFAULT 2` after another shard's `DEFAULT 1`.
    pub(crate) fn filled_differently(&self, waiter_set: &WaiterSet<'_>) -> BTreeSet<ElementKey> {
        let changes = waiter_set
            .classes
            .iter()
            .flat_map(|class| class.ddl.changes.iter().map(move |change| (class, change)));
        let differing = changes.filter(|(class, change)| {
            !self.current(&change.element).is_absent()
                && self.check_added(self, class, change, DdlAuthority::Lock).is_err()
        });

        differing.map(|(_, change)| change.element.clone()).collect()
    }

    /// Whether the waiter set only adds columns that its shards had before, and that the target
    /// still has with room for their values. Its next rows then fit the target as it is.
    pub(crate) fn only_adds_again(&self, waiter_set: &WaiterSet<'_>) -> bool {
        let shard = &waiter_set.first().ticket.shard;
        let is_kept = |ElementChange { element, before, after, .. }: &ElementChange| {
            let current = self.current(element);
            before.is_absent()
                && current.as_column().is_some()
                && element.covers(&current, after)
                && !self
                    .record
                    .history
                    .rollout(element)
                    .is_some_and(|rollout| rollout.is_filled(shard))
        };

        !waiter_set.is_joining()
            && !waiter_set.ddl().is_switch()
            && waiter_set.ddl().changes.iter().all(is_kept)
    }

    /// Blocks a change of a column's default while some shards lack the column. All their rows must
    /// have the same value in it until they add it.
    pub(super) fn check_filler(
        &mut self,
        element: &ElementKey,
        needed: &Definition,
        authority: DdlAuthority,
    ) -> Result<(), WaitReason> {
        let current = self.current(element);
        let (Some(old), Some(new), Some(rollout)) =
            (current.as_column(), needed.as_column(), self.record.history.rollout(element))
        else {
            return Ok(());
        };

        if column::filler(old) == column::filler(new) {
            return Ok(());
        }

        // `filled` are the shards that lack the column. If an operator overrides the check, their
        // rows no longer match the default, so they are marked `stale`.
        let filled = shards_of(&rollout.subsets(&self.writers), |it| it.is_filled);
        if filled.is_empty() || authority == DdlAuthority::ByHand {
            self.open_rollout(element).stale.extend(filled);
            return Ok(());
        }

        let reason = format!(
            "The change waits until {} has added {element}, because it changes the default.",
            some_of(&filled)
        );

        Err(WaitReason { reason, cause: WaitCause::Shards(filled) })
    }

    /// Blocks a DDL that needs an operator, and a switch that some shard has not reached.
    fn check_arrival(
        &self,
        waiter_set: &WaiterSet<'_>,
        authority: DdlAuthority,
    ) -> Result<(), WaitReason> {
        if authority == DdlAuthority::Lock
            && let Some(danger) =
                waiter_set.classes.iter().find_map(|class| class.ddl.danger.as_ref())
        {
            return Err(WaitReason::for_operator(danger));
        }

        if !waiter_set.ddl().is_switch() || authority == DdlAuthority::ByHand {
            return Ok(());
        }

        let n_arrived = waiter_set.waiters().count();
        let n_shards = n_arrived + self.awaited_at_switch(waiter_set).len();
        if n_arrived < n_shards {
            let what = shortened(
                &waiter_set.ddl().switch.iter().map(String::as_str).collect::<Vec<_>>().join("; "),
            );
            let reason = format!(
                "The DDL waits until all shards have come to the same change ({what}); \
                 {n_arrived} of {n_shards} have."
            );

            return Err(WaitReason { reason, cause: WaitCause::Switch });
        }

        if authority == DdlAuthority::Lock { self.check_partitions(waiter_set) } else { Ok(()) }
    }

    /// Blocks the rename of a column to a name that the target has for another one. That is so if a
    /// shard that had run the rename has joined beside shards that had not.
    fn check_new_names(
        &self,
        waiter_set: &WaiterSet<'_>,
        authority: DdlAuthority,
    ) -> Result<(), WaitReason> {
        if self.pace != Pace::Gradual || authority >= DdlAuthority::Operator {
            return Ok(());
        }

        let ddl = waiter_set.ddl();
        let is_taken = |ElementChange { element, before, after, .. }: &&ElementChange| {
            let old_name = ddl.origin(element);
            before.is_absent()
                && after.as_column().is_some()
                && old_name != *element
                && [element, &old_name].iter().all(|name| !self.current(name).is_absent())
        };

        match ddl.changes.iter().find(is_taken) {
            Some(ElementChange { element, .. }) => {
                Err(WaitReason::for_operator(&format!("the target has {element} already")))
            }
            None => Ok(()),
        }
    }

    /// Handles a DDL on an element that the lock's record lacks or has in a conflicting form, such
    /// as `MODIFY c` after a filtered `ADD c`. Assumes that an operator has made the earlier change
    /// in the target, and updates the record; if not, the target refuses the statement. Returns
    /// whether the change concerns the target.
    fn adopt(&mut self, class: &ShardClass<'_>, change: &ElementChange) -> bool {
        let ElementChange { element, before, after, .. } = change;
        let current = self.current(element);
        let fits = |definition| element.join(&current, definition).is_some();
        let is_unknown =
            !before.is_absent() && (current.is_absent() || !(fits(before) || fits(after)));
        if !is_unknown || self.record.history.rollout(element).is_some() {
            return true;
        }

        // Believe the shard if it goes on using a column that the record lacks, or if all shards
        // have the same old definition.
        if (current.is_absent() && after.as_column().is_some())
            || self.writers.values().all(|(_, table)| element.of(table).is_same(before))
        {
            element.set(&mut self.record.table_def, before.clone(), class.waiters[0].after.1);
            return true;
        }

        // Dropping what the target does not have needs no change.
        !after.is_absent() || !current.is_absent()
    }

    /// Records the shards' new definition in the element's rollout. A shard that drops a column
    /// becomes `stale`: its old values remain in the target.
    fn announce(
        &mut self,
        waiter_set: &WaiterSet<'_>,
        class: &ShardClass<'_>,
        change: &ElementChange,
    ) {
        let rollout = self.open_rollout(&change.element);

        // Allow the target to lose its old definition if the DDL drops, narrows or renames the
        // element.
        rollout.may_contract |=
            change.contracts() || class.ddl.origin(&change.element) != change.element;
        rollout.shown = Some((waiter_set.shown_statements(), change.after.clone()));

        // `ALTER c SET DEFAULT` states no type (`text` is `None`). If a filtered MODIFY has
        // narrowed `c` in the shard, keep the wider type, so that the filtered change does not
        // reach the target this way.
        let keeps_type =
            change.after.as_column().is_some() && change.text.is_none() && !class.ddl.is_switch();
        for waiter in &class.waiters {
            if change.before.as_column().is_some() && change.after.is_absent() {
                rollout.stale.insert(waiter.ticket.shard.clone());
            }

            let shard = &waiter.ticket.shard;
            let kept = keeps_type
                .then(|| change.element.join(&change.after, rollout.announced(shard)))
                .flatten();
            rollout.announce(shard, kept.as_ref().unwrap_or(&change.after), change.text.as_ref());
        }
    }

    /// The definition of the element that accepts the rows of every *subset* (set of shards that
    /// agree on it). Fails if there is none, or if the source may have truncated (`cut`) values and
    /// the target cannot be narrowed yet.
    fn needed(
        &mut self,
        waiter_set: &WaiterSet<'_>,
        change: &ElementChange,
        authority: DdlAuthority,
    ) -> Result<Definition, WaitReason> {
        let ElementChange { element, after, .. } = change;
        let current = self.current(element);
        let Some(rollout) = self.record.history.rollout(element) else { return Ok(current) };
        let mut subsets = rollout.subsets(&self.writers);

        // Shards with an unknown definition are assumed to need what the target has.
        if !self.undefined.is_empty() {
            let shards = self.undefined.clone();
            subsets.push(ShardSubset {
                announced: current.clone(),
                actual: current.clone(),
                is_filled: false,
                shards,
            });
        }

        // Each class with the definition that the element has after its DDL.
        let of_waiter_set =
            || waiter_set.classes.iter().map(|class| (class, element.of(class.waiters[0].after.1)));

        // Shards that an operator has left in conflict with the target do not stop those that fit
        // it.
        let needed = rollout.needed(&current, &subsets);
        let needed = needed.or_else(|| {
            of_waiter_set()
                .all(|(_, definition)| element.covers(&current, &definition))
                .then(|| current.clone())
        });

        // If the source truncated values, the target must become as narrow as the shard, to
        // truncate them too.
        let truncates_alike = |needed: &Definition| {
            of_waiter_set().all(|(class, own)| {
                !class.ddl.cut.contains(element) || element.covers(&own, needed)
            })
        };

        // The join is the result, except after a switch that an operator has applied manually. The
        // target then has the new definition, even if other shards would need a wider one.
        let has_join = needed.is_some();
        if let Some(needed) = needed.filter(truncates_alike)
            && !(authority == DdlAuthority::ByHand && waiter_set.ddl().is_switch())
        {
            // While converging forbids a contraction, the target only expands.
            let is_postponed = waiter_set.ddl().kind() != DdlKind::Switch
                && !self.narrowing.allows(element, &current, &needed);
            let wider = if is_postponed { element.join(&current, &needed) } else { None };
            return Ok(wider.unwrap_or(needed));
        }

        // The DDL has to wait. Find the shards that block it: with a join, those that have not
        // narrowed the column yet, and otherwise those whose definition conflicts with the new one.
        let differs = |definition: &Definition| {
            if has_join {
                !definition.is_same(after)
            } else {
                element.join(after, definition).is_none()
            }
        };
        let others = shards_of(&subsets, |it| differs(&it.actual));
        let other = others
            .first()
            .and_then(|shard| self.writers.get(shard))
            .map_or(current, |it| element.of(it.1));

        let shard = &waiter_set.first().ticket.shard;
        let them = some_of(&others);
        let why = if has_join {
            "the source may have cut values"
        } else {
            "no table takes the rows of both"
        };

        wait_unless_overridden(
            authority,
            others,
            format!(
                "The DDL waits because {element} is {after} in {shard} and {other} in {them}, \
                 and {why}."
            ),
        )?;

        // An operator has overridden the conflict: drop the rollout, and use the waiter set's
        // definition.
        self.close_rollout(element);

        Ok(after.clone())
    }

    /// ADD COLUMN fills the shard's existing rows without logging row events. Checks that these
    /// rows have the same value in the target.
    fn check_added(
        &self,
        next: &Self,
        class: &ShardClass<'_>,
        change: &ElementChange,
        authority: DdlAuthority,
    ) -> Result<(), WaitReason> {
        let element = &change.element;
        let is_added = change.before.is_absent() && class.ddl.origin(element) == *element;
        let Some(added) = change.after.as_column().filter(|it| is_added && it.generated.is_none())
        else {
            return Ok(());
        };

        let current = self.current(element);
        let rollout = self.record.history.rollout(element);
        let is_new = current.is_absent();
        let is_filled =
            |shard: &Shard| is_new || rollout.is_some_and(|rollout| rollout.is_filled(shard));

        // After a shard's `DROP c` and `ADD c`, the target still has its old values if other shards
        // kept `c`.
        let stale = class.waiters.iter().map(|it| &it.ticket.shard).find(|it| !is_filled(it));

        // `own` is the value that the shard's existing rows get in the source, and `filler` the one
        // that they have in the target. Two values that are not constants count as equal only if
        // this very DDL adds the column to the target.
        let in_target = if is_new { next.current(element) } else { current };
        let own = column::filler(added);
        let filler = in_target.as_column().and_then(column::filler);
        let is_same = own == filler && (is_new || own.is_some());
        let is_repaired = class.ddl.repaired.contains(element);
        if stale.is_none() && (is_same || is_repaired || authority == DdlAuthority::OwnersDefault) {
            return Ok(());
        }

        // The DDL has to wait for the shards that have the column.
        let holders =
            self.writers.iter().filter(|(_, (_, table))| table.column(&added.name).is_some());
        let mut holders: Vec<Shard> = holders.map(|(shard, _)| shard).copied().cloned().collect();
        if !is_new {
            holders.extend(self.undefined.iter().copied().cloned());
        }
        let them = some_of(&holders);

        let [own, filler] = [own, filler]
            .map(|value| value.map_or("values that vary".to_owned(), |text| shortened(&text)));
        let shard = stale.unwrap_or(&class.waiters[0].ticket.shard);
        let reason = match stale {
            Some(_) => format!(
                "The DDL waits until {them} has dropped {element}, because old values of {shard} \
                 would come back."
            ),
            None => format!(
                "The DDL waits because {shard} fills {element} with {own}, \
                 and {them} has filled it with {filler}."
            ),
        };

        // An operator who forces a non-constant default has accepted that the values differ.
        let blocking =
            if stale.is_none() && class.ddl.danger.is_some() { Vec::new() } else { holders };

        wait_unless_overridden(authority, blocking, reason)
    }

    /// The comment and the default charset do not restrict rows. The target takes them from every
    /// DDL that changes them.
    fn follow_options(&mut self, waiter_set: &WaiterSet<'_>) {
        let Some((_, before)) = waiter_set.first().before else { return };
        let (_, after) = waiter_set.first().after;
        let merged: &mut Table = &mut self.record.table_def;
        if before.comment != after.comment {
            merged.comment.clone_from(&after.comment);
        }

        if (&before.charset, &before.collation) != (&after.charset, &after.collation) {
            // Make inherited charsets explicit first, so that existing columns keep theirs.
            merged.columns = (0..merged.columns.len()).map(|at| merged.written_out(at)).collect();
            (merged.charset, merged.collation) = (after.charset.clone(), after.collation.clone());
        }
    }

    /// Remembers the replaced definition, so that a new shard that still has it is recognized as
    /// outdated.
    fn complete_switch(&mut self, change: &ElementChange) {
        let ElementChange { element, before, after, .. } = change;
        if !element.covers(after, before) {
            self.record.history.retired.push((element.clone(), before.clone()));
        }

        // End the rollout even if the target's column is wider than the shards', so that a rename
        // does not narrow it.
        let rollout = self.record.history.rollout(element);
        if rollout.is_some_and(|rollout| {
            rollout.subsets(&self.writers).iter().all(|subset| subset.announced.is_same(after))
        }) {
            self.close_rollout(element);
        }
    }
}

/// Fails with `reason` unless `authority` overrides it. `shards` are those in conflict with the
/// DDL: `Operator` overrides only if there are none, and `ByHand` always.
pub(super) fn wait_unless_overridden(
    authority: DdlAuthority,
    shards: Vec<Shard>,
    reason: String,
) -> Result<(), WaitReason> {
    if authority == DdlAuthority::ByHand
        || (authority >= DdlAuthority::Operator && shards.is_empty())
    {
        return Ok(());
    }
    Err(WaitReason {
        reason,
        cause: if shards.is_empty() { WaitCause::Operator } else { WaitCause::Shards(shards) },
    })
}
