//! Keeps track of the shard to which a child row belongs, in an unmarked table.
//!
//! A cascade of one shard, such as `DELETE FROM orders WHERE customer_id = 7`, must not change the
//! rows of another shard. It relies on this invariant: a child row in the target belongs to the
//! shard that has its parent row there, unless the meta table `dm_row_owner` records another shard
//! for it (internals/shard-merge.md, "Cascades in merged tables"). This module maintains the
//! invariant:
//!
//! - A parent row and its children get a common conflict key. So a child never commits before its
//!   parent, which the target may still refuse as a duplicate of another shard's row.
//! - The shard of a child that the source wrote without foreign key checks is recorded, because
//!   that child may have no parent. The record is *forgotten* (deleted) together with the row.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use dm_binlog::Value;

use super::{ChangeKind, RowChange};
use crate::{
    cascade::{Link, Walk, WalkPurpose},
    keys::RowKeys,
    literal::{Error, LiteralPlan},
    mapping_spec::Spec,
};

/// The literals of a row's [`Link::recorded_columns`].
type RecordedKey = Vec<Vec<u8>>;

/// What the invariant demands of one row change.
#[derive(Debug, Clone, Default)]
pub struct ShardOwnership {
    /// Conflict keys that a parent row shares with its children. They order transactions, but not
    /// the statements within one.
    pub keys: Vec<u64>,
    /// The rows whose records are deleted before the change is written.
    forgotten: Vec<(Arc<Link>, RecordedKey)>,
    /// The rows whose shard is recorded after the change is written.
    recorded: Vec<(Arc<Link>, RecordedKey)>,
}

/// Computes the [`ShardOwnership`] of one table's changes.
#[derive(Debug)]
pub struct ShardOwnershipPlan {
    keys: RowKeys,
    records: Vec<RecordPlan>,
}

#[derive(Debug)]
struct RecordPlan {
    link: Arc<Link>,
    columns: Vec<(usize, LiteralPlan)>,
    /// The columns are a unique key of the child. Otherwise they are its foreign key, and one
    /// record stands for all children of a parent, so it must stay when one of them is deleted.
    is_unique: bool,
}

impl ShardOwnershipPlan {
    /// `spec` must have the source's definition as both its source and its target definition. Its
    /// source table must be the parent or the child of each of the `links`.
    pub fn new(spec: &Spec<'_>, links: &[Arc<Link>]) -> Self {
        let table_def = spec.source_table_def;
        let plan = |name: &String| {
            let (at, column) = table_def.column(name)?;
            Some((at, LiteralPlan::new(table_def, column, column, spec.dialect)))
        };

        let to_parents = links.iter().filter(|link| link.child == *spec.source);
        let distinct: BTreeMap<_, _> =
            to_parents.map(|link| (link.recorded_columns(), link)).collect();
        let records = distinct.into_iter().filter_map(|(names, link)| {
            Some(RecordPlan {
                link: Arc::clone(link),
                columns: names.iter().map(plan).collect::<Option<_>>()?,
                is_unique: link.row_key().is_some(),
            })
        });

        Self { keys: RowKeys::of_links(spec, links), records: records.collect() }
    }

    /// `is_checked`: the source's session had `foreign_key_checks` on.
    ///
    /// # Errors
    /// A value does not fit its column.
    pub fn of(
        &self,
        old: Option<&[Value<'_>]>,
        new: Option<&[Value<'_>]>,
        is_checked: bool,
    ) -> Result<ShardOwnership, Error> {
        let mut shard_ownership = ShardOwnership::default();
        // An UPDATE that keeps its foreign key values needs no additional conflict keys.
        let keys = [self.conflict_keys(old)?, self.conflict_keys(new)?];
        if keys[0] != keys[1] {
            shard_ownership.keys = keys.concat();
        }

        // An insert that passed the source's foreign key checks has a parent, and needs no record.
        if old.is_none() && is_checked {
            return Ok(shard_ownership);
        }

        for record in &self.records {
            let with_link = |key| (Arc::clone(&record.link), key);
            let before = record.key(old)?;
            let after = record.key(new)?;

            // It is not known here whether the old key has a record, so a new key always gets one.
            let leaves_key = record.is_unique && before.is_some() && before != after;
            if leaves_key {
                shard_ownership.forgotten.extend(before.map(with_link));
            }
            if leaves_key || !is_checked {
                shard_ownership.recorded.extend(after.map(with_link));
            }
        }

        Ok(shard_ownership)
    }

    fn conflict_keys(&self, row: Option<&[Value<'_>]>) -> Result<Vec<u64>, Error> {
        let mut keys = Vec::new();
        if let Some(row) = row {
            self.keys.hash(row, false, &mut Vec::new(), &mut keys).map_err(|(_, error)| error)?;
        }
        Ok(keys)
    }
}

impl RecordPlan {
    /// `None` without a row, or if a value is NULL.
    fn key(&self, row: Option<&[Value<'_>]>) -> Result<Option<RecordedKey>, Error> {
        let mut key = Vec::new();
        for (at, plan) in &self.columns {
            let value = row.and_then(|row| row.get(*at));
            let Some(value) = value.filter(|value| **value != Value::Null) else { return Ok(None) };

            let mut literal = Vec::new();
            plan.write(value, &mut literal)?;
            key.push(literal);
        }

        Ok(Some(key))
    }
}

impl ShardOwnership {
    /// Approximate memory use in bytes.
    pub(crate) fn n_bytes(&self) -> usize {
        let literals = self.forgotten.iter().chain(&self.recorded).flat_map(|(_, key)| key);
        let of_literals: usize = literals.map(|literal| size_of::<Self>() + literal.len()).sum();
        size_of::<Self>() + self.keys.len() * 8 + of_literals
    }
}

/// The walks that update `dm_row_owner` for `changes`. The first list deletes records, and runs
/// before the changes, while their rows still exist. The second list adds records, and runs after
/// the changes.
pub(crate) fn owner_walks(changes: &[&RowChange]) -> [Vec<Walk>; 2] {
    let mut by_link = BTreeMap::new();
    for change in
        changes.iter().filter(|change| !change.children().is_some_and(|children| children.only))
    {
        let Some(shard_ownership) = change.shard_ownership() else { continue };
        let forgotten = shard_ownership.forgotten.iter().map(|row| (row, WalkPurpose::Forget));
        let recorded = shard_ownership.recorded.iter().map(|row| (row, WalkPurpose::Record));

        for ((link, key), purpose) in forgotten.chain(recorded) {
            let (_, before, after) = by_link
                .entry((&link.child, &link.key.columns))
                .or_insert_with(|| (link, BTreeSet::new(), BTreeSet::new()));

            // A row that is inserted and deleted again must not be recorded. The two changes may
            // cancel out, and a row with that key in the target is then another shard's.
            if purpose == WalkPurpose::Forget {
                before.insert(key.clone());
                after.remove(key);
            } else if change.kind() != ChangeKind::Delete {
                after.insert(key.clone());
            }
        }
    }

    let mut walks = [Vec::new(), Vec::new()];
    for (link, before, after) in by_link.into_values() {
        walks[0].push(Walk::to_rows(
            link,
            &before.into_iter().collect::<Vec<_>>(),
            WalkPurpose::Forget,
        ));
        walks[1].push(Walk::to_rows(
            link,
            &after.into_iter().collect::<Vec<_>>(),
            WalkPurpose::Record,
        ));
    }

    walks
}
