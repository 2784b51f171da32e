//! Reorders a batch into few groups, so that one statement replays the foreign key cascades of many
//! parent rows.
//!
//! Changes that trigger the same referential actions, such as the DELETEs of one table, have the
//! same class. The groups run in stages: each stage has one group for each class, followed by one
//! group for the changes that do not cascade. A change joins the earliest group of its class that
//! does not run before any change on which it depends. A `Link` is a foreign key with CASCADE or
//! SET NULL. The rules and their reasons are in internals/batches.md, "Parents that share a
//! cascade".
//!
//! For example, take a batch that deletes customer 1, inserts an order of customer 3, and deletes
//! customer 2. The order's row image shows that neither cascade can reach it. So both DELETEs form
//! one group of stage 0, and the INSERT follows in the same stage. Had the order belonged to
//! customer 2, the second DELETE would depend on it, and would have to wait for stage 1.
//!
//! The slot of a group is its stage and class. The *floor* of a change is the last slot on which it
//! depends.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use dm_model::{TableName, quoting::quote_identifier};

use super::{WriteMode, scan::keyless_before};
use crate::{
    cascade::{Cascades, Effect, Effects, Link, assignments},
    change::{
        ChangeKind, Edit, RowChange,
        fk_values::{FkValues, LinkValue, Reference},
    },
    keys::KeyMap,
    mapping::{Mapping, ValueOrigin},
};

/// The class of the changes that do not cascade.
const PLAIN: usize = usize::MAX;

/// Whether a row may take a unique key value that an earlier cascade of its batch has freed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum KeyReuse {
    /// It may be written before that cascade. The target then reports a duplicate key.
    Unlikely,
    /// A row that takes a key is never written before an earlier cascade into its table. The
    /// applier chooses this when it repeats a batch that the target has refused.
    Expected,
}

/// The position of a group in the order of execution: first by stage, then by class.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Slot {
    stage: usize,
    class: usize,
}

/// For each key of the map, the last group in the order of execution that was recorded for it.
struct Latest<K>(BTreeMap<K, Slot>);

/// The dependencies of the changes that already have a group. Numbers are indexes into `changes`.
#[derive(Default)]
struct Stages<'a> {
    changes: &'a [RowChange],
    /// The slot of each change that has been placed.
    slots: Vec<Slot>,
    /// The last change with each conflict key.
    by_key: KeyMap<usize>,
    /// By foreign key value: the last change that has inserted or deleted the parent row with this
    /// value, or has updated the referenced columns.
    parents: KeyMap<usize>,
    /// By foreign key value: the last group that changes a child row with this value, or a known
    /// descendant of such a row.
    below: Latest<u64>,
    /// By foreign key: the last group that changes a descendant of a parent row which is not in the
    /// batch. The ancestors of that parent are unknown, so any cascade may affect it.
    below_unknown: Latest<*const Link>,
    /// By change: the last group that was already recorded for the ancestors of its row.
    passed_up: Latest<usize>,
    /// By foreign key: the last group whose cascade sets its columns to NULL.
    nulled: Latest<*const Link>,
    /// By foreign key: the last group whose cascade updates the referenced columns.
    rekeyed: Latest<*const Link>,
    /// By target table: the last group whose cascade changes its rows.
    reached: Latest<&'a TableName>,
    /// By target table: the last group whose cascade starts in it or changes its rows.
    involved: Latest<&'a TableName>,
    /// By source table: the last change whose cascade has updated its rows. Earlier row images may
    /// no longer show their current values.
    outdated: BTreeMap<&'a TableName, usize>,
    /// The last change that cannot be reordered with other changes of tables that cascades affect.
    barrier: Option<usize>,
    /// The foreign keys for which the previous `FkValues` were computed. Values that were computed
    /// for different sets of foreign keys cannot be compared.
    cascades: Option<&'a Arc<Cascades>>,
    /// The last slot so far that has a change of a table that cascades affect.
    end: Option<Slot>,
    /// The cached results of `refuses_duplicates`.
    unique_links: BTreeMap<(*const Mapping, *const Link), bool>,
}

/// Splits `changes` into groups that run in order. Either no change of a group cascades, or all do,
/// and their cascades may run together after all of them.
pub(super) fn groups(
    changes: &[RowChange],
    mode: WriteMode,
    reuse: KeyReuse,
) -> Vec<Vec<&RowChange>> {
    let is_plain = |change: &RowChange| change.children().is_none();
    if !(mode.multi_row || mode.scans) || changes.iter().all(is_plain) {
        return in_source_order(&changes.iter().collect::<Vec<_>>());
    }

    let (classes, effects) = classify(changes);
    // The `related` tables are those in which a cascade starts, or whose rows it may change. The
    // changes of other tables depend only on their conflict keys.
    let parents = changes.iter().filter(|change| !is_plain(change)).map(RowChange::target);
    let children = effects.iter().flat_map(|class| &class.links).map(|effect| &effect.link.target);
    let related: BTreeSet<_> = parents.chain(children).collect();

    // The changes of a table without a key share a table scan. If no cascade affects that table,
    // they run last, so that the cascades do not split them into several scans.
    if !mode.multi_row {
        let keyless = changes.iter().filter(|change| keyless_before(change).is_some());
        let scanned: BTreeSet<_> =
            keyless.map(RowChange::target).filter(|table| !related.contains(table)).collect();
        let (last, ordered): (Vec<_>, Vec<_>) =
            changes.iter().partition(|change| scanned.contains(change.target()));

        return [in_source_order(&ordered), in_source_order(&last)].concat();
    }

    let mut stages = Stages { changes, ..Stages::default() };
    let mut groups = BTreeMap::<Slot, Vec<&RowChange>>::new();
    for (idx, (change, class)) in changes.iter().zip(classes).enumerate() {
        let conflict = change.keys().iter().filter_map(|key| stages.by_key.insert(*key, idx));
        let conflict = conflict.filter_map(|earlier| stages.slots.get(earlier).copied()).max();

        let slot = if related.contains(change.target()) {
            stages.place(class, effects.get(class), conflict, mode, reuse)
        } else {
            Slot::first(conflict, PLAIN)
        };

        stages.slots.push(slot);
        groups.entry(slot).or_default().push(change);
    }

    groups.into_values().collect()
}

/// Gives each cascading change a group of its own.
fn in_source_order<'a>(changes: &[&'a RowChange]) -> Vec<Vec<&'a RowChange>> {
    let are_plain = |a: &&RowChange, b: &&RowChange| a.children().or(b.children()).is_none();
    changes.chunk_by(are_plain).map(<[_]>::to_vec).collect()
}

/// The class of each change, and the effects of each class.
fn classify(changes: &[RowChange]) -> (Vec<usize>, Vec<Effects>) {
    let mut known = BTreeMap::new();
    let mut effects = Vec::new();

    let classes: Vec<_> = changes
        .iter()
        .map(|change| {
            let Some(children) = change.children() else { return PLAIN };
            let walk = &children.walk;
            let steps: Vec<_> = walk
                .steps()
                .map(|step| {
                    let set = assignments(&step.action)
                        .iter()
                        .map(|(name, value)| (name, value.is_none()));
                    (Arc::as_ptr(&step.link), set.into_iter().collect::<Vec<_>>())
                })
                .collect();

            // Two changes have the same class if they are the same kind of change in the same
            // table, and their cascades follow the same links and set the same columns. The values
            // do not matter, except for whether they are NULL.
            let of_walk = (Arc::as_ptr(&walk.cascades), &walk.left_alone, walk.purpose, steps);
            let class = (change.source(), change.kind(), children.only, of_walk);
            *known.entry(class).or_insert_with(|| {
                effects.push(Effects::of(walk));
                effects.len() - 1
            })
        })
        .collect();

    (classes, effects)
}

impl<'a> Stages<'a> {
    /// Chooses the group of the next change. `conflict` is the last group that has a change with
    /// one of its conflict keys.
    fn place(
        &mut self,
        class: usize,
        effects: Option<&'a Effects>,
        conflict: Option<Slot>,
        mode: WriteMode,
        reuse: KeyReuse,
    ) -> Slot {
        let idx = self.slots.len();
        let change = &self.changes[idx];
        let links = effects.map_or(&[][..], |effects| &effects.links);
        let fk_values =
            if mode.compact && !mode.safe { self.fk_values(change, effects) } else { None };
        let reached = self.reached.get(&change.target());

        let mut floor = conflict.max(self.barrier.map(|barrier| self.slots[barrier]));
        match fk_values {
            // The foreign key values show on which earlier changes this one depends. It follows the
            // last cascade into its table (`reached`) only if it cannot safely precede it.
            Some(fk_values) => {
                floor = floor.max(self.last_dependency(change, fk_values, links));
                if floor < reached && !self.may_pass_cascades(change, fk_values, reuse) {
                    floor = reached;
                }
            }
            // Without them, it may depend on any earlier change of a related table.
            None => floor = floor.max(self.end),
        }

        let slot = match effects {
            Some(effects) => self.place_cascade(change, class, effects, floor),
            None => Slot::first(floor, class),
        };

        self.end = self.end.max(Some(slot));
        match fk_values {
            Some(fk_values) => self.note_row(fk_values, slot),
            None => self.barrier = Some(idx),
        }
        self.note_cascade(links, slot);

        slot
    }

    /// Chooses the group of a change that cascades. No row image shows which rows two cascades have
    /// in common, so a cascade never precedes an earlier one with which it shares a table. `floor`
    /// is the last group on which the change depends for other reasons.
    fn place_cascade(
        &mut self,
        change: &'a RowChange,
        class: usize,
        effects: &'a Effects,
        floor: Option<Slot>,
    ) -> Slot {
        let children = effects.links.iter().map(|effect| &effect.link.target);
        let tables = children.chain([change.target()]);
        let last_cascade = tables.clone().filter_map(|table| self.involved.get(&table)).max();

        let mut slot = Slot::first(floor.max(last_cascade), class);
        if floor == Some(slot) && !may_join_dependencies(change, effects) {
            slot.stage += 1;
        }

        for table in tables {
            self.involved.raise(table, slot);
        }

        slot
    }

    /// The foreign key values of the change. `None` if it must keep its position in the batch.
    fn fk_values(
        &mut self,
        change: &'a RowChange,
        effects: Option<&Effects>,
    ) -> Option<&'a FkValues> {
        let fk_values = change.fk_values.as_deref()?;
        let earlier = self.cascades.replace(&fk_values.cascades);
        // A cascade is incomplete if it skips some of its child tables.
        let is_complete = change.children().is_none_or(|children| {
            children.walk.left_alone.is_empty() && children.walk.tables_to_check.is_empty()
        });

        (is_complete
            && earlier.is_none_or(|earlier| Arc::ptr_eq(earlier, &fk_values.cascades))
            && effects.is_none_or(|effects| effects.commute && effects.has_unique_parents))
        .then_some(fk_values)
    }

    /// The last group on which the change depends through foreign keys. `effects` are those of its
    /// own cascade, if it has one.
    fn last_dependency(
        &self,
        change: &RowChange,
        fk_values: &FkValues,
        effects: &[Effect],
    ) -> Option<Slot> {
        let of_parent = |value: &LinkValue| self.parents.get(value.hash).map(|idx| self.slots[idx]);
        let mut last = None;

        // As a child, the row follows the changes of its parents. It exists in the source, so no
        // earlier cascade has deleted it or its parents. But one may have updated them: it may have
        // set the row's foreign key to NULL, or given a parent the key that the row references.
        for reference in &fk_values.parents {
            let link = Arc::as_ptr(&reference.link);
            if reference.old.is_none() && change.kind() != ChangeKind::Insert {
                last = last.max(self.nulled.get(&link));
            }
            for value in reference.values() {
                last = last.max(of_parent(value));
                if self.known_parent(&reference.link, value).is_none() {
                    last = last.max(self.rekeyed.get(&link));
                }
            }
        }

        // As a parent, it follows the earlier changes of a row with the same referenced value, and
        // those of its known descendants.
        for value in fk_values.children.iter().flat_map(Reference::values) {
            last = last.max(of_parent(value)).max(self.below.get(&value.hash));
        }

        // Below its first level, the cascade changes rows whose keys are unknown. So it follows all
        // changes there whose ancestors the batch does not show.
        for effect in effects {
            for link in effect.rekeyed.iter().chain(effect.is_indirect.then_some(&effect.link)) {
                last = last.max(self.below_unknown.get(&Arc::as_ptr(link)));
            }
        }

        last
    }

    /// Whether the change may run before earlier cascades, while its table still has the rows that
    /// they remove. If it reuses the referenced key of such a row, the target must refuse it as a
    /// duplicate. Otherwise two rows would have that key, and the cascade would delete the children
    /// of both.
    fn may_pass_cascades(
        &mut self,
        change: &RowChange,
        fk_values: &FkValues,
        reuse: KeyReuse,
    ) -> bool {
        let takes_key =
            matches!(change.edit(), Edit::Insert { .. } | Edit::Update { moves_key: true, .. });
        let mapping = change.mapping();

        !(takes_key && reuse == KeyReuse::Expected)
            && fk_values.children.iter().all(|Reference { link, new, .. }| {
                let known = self.unique_links.entry((Arc::as_ptr(mapping), Arc::as_ptr(link)));
                new.is_none() || *known.or_insert_with(|| refuses_duplicates(mapping, link))
            })
    }

    /// The change whose after image is the current state of the row that `value` references.
    fn known_parent(&self, link: &Arc<Link>, value: &LinkValue) -> Option<(usize, &'a FkValues)> {
        let idx = self.parents.get(value.hash)?;
        let change = &self.changes[idx];
        let fk_values = change.fk_values.as_deref()?;

        let is_current = Some(idx) > self.barrier.max(self.outdated.get(change.source()).copied());
        let has_value = fk_values
            .children
            .iter()
            .any(|own| Arc::ptr_eq(&own.link, link) && own.new.as_ref() == Some(value));
        (is_current && has_value).then_some((idx, fk_values))
    }

    /// Records a change that was placed in `slot`, so that later changes of the row's ancestors and
    /// children depend on it. Its ancestors are followed upwards as far as earlier changes of the
    /// batch show them.
    fn note_row(&mut self, fk_values: &'a FkValues, slot: Slot) {
        let mut next: Vec<_> = fk_values.parents.iter().collect();
        while let Some(reference) = next.pop() {
            for value in reference.values() {
                self.below.raise(value.hash, slot);
                match self.known_parent(&reference.link, value) {
                    Some((idx, _)) if self.passed_up.get(&idx) >= Some(slot) => {}
                    Some((idx, parent)) => {
                        self.passed_up.raise(idx, slot);
                        next.extend(&parent.parents);
                    }
                    None => self.below_unknown.raise(Arc::as_ptr(&reference.link), slot),
                }
            }
        }

        for value in fk_values.children.iter().flat_map(Reference::values) {
            self.parents.insert(value.hash, self.slots.len());
        }
    }

    /// Records which tables and foreign keys the cascade of a change in `slot` may change.
    fn note_cascade(&mut self, effects: &'a [Effect], slot: Slot) {
        for effect in effects {
            let link = &effect.link;
            self.reached.raise(&link.target, slot);

            if effect.sets_null() {
                self.nulled.raise(Arc::as_ptr(link), slot);
            }
            if effect.sets_value() {
                self.outdated.insert(&link.child, self.slots.len());
            }
            for below in &effect.rekeyed {
                self.rekeyed.raise(Arc::as_ptr(below), slot);
            }
        }
    }
}

/// Whether the change of a parent row may share a group with the changes on which it depends.
/// DELETEs remove the same rows in any order, unless a cascade alters the values by which a later
/// parent row is found.
fn may_join_dependencies(change: &RowChange, effects: &Effects) -> bool {
    let alters_parents =
        |effect: &Effect| effect.link.target == *change.target() && !change.mapping().has_row_key();

    change.kind() == ChangeKind::Delete
        && effects.commute
        && !effects.links.iter().any(|effect| effect.sets_value() || alters_parents(effect))
}

/// Whether the target refuses a second parent row with the same value of `link`. It does if it
/// compares these values as the source does, and has a unique key that consists only of referenced
/// columns and constants.
fn refuses_duplicates(mapping: &Mapping, link: &Link) -> bool {
    let referenced: Vec<_> =
        link.key.parent_columns.iter().map(|name| quote_identifier(name)).collect();
    let is_fixed = |at: &usize| {
        mapping.column(*at).is_some_and(|column| {
            matches!(column.from, ValueOrigin::Constant { .. })
                || referenced.iter().any(|name| name.eq_ignore_ascii_case(&column.quoted))
        })
    };

    link.comparisons.iter().all(Option::is_none)
        && mapping.unique_keys().iter().any(|key| key.columns.iter().all(is_fixed))
}

impl Slot {
    /// The first slot of `class` that is not before `floor`.
    fn first(floor: Option<Self>, class: usize) -> Self {
        Self {
            stage: floor.map_or(0, |floor| floor.stage + usize::from(class < floor.class)),
            class,
        }
    }
}

impl<K: Ord> Latest<K> {
    fn get(&self, key: &K) -> Option<Slot> {
        self.0.get(key).copied()
    }

    fn raise(&mut self, key: K, slot: Slot) {
        let latest = self.0.entry(key).or_insert(slot);
        *latest = slot.max(*latest);
    }
}

impl<K> Default for Latest<K> {
    fn default() -> Self {
        Self(BTreeMap::new())
    }
}

#[cfg(test)]
mod tests;
