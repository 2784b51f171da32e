//! Groups steps into multi-row statements such as `DELETE … WHERE id IN (1,2)`.
//!
//! Steps conflict if they share the hash of a unique key value, and must then keep their order. So
//! a step joins the latest group of its table and statement type only if it conflicts with neither
//! that group nor a later one; otherwise it starts a new group. Conflicts within a plain INSERT are
//! allowed, because its rows are inserted in order.

use std::collections::BTreeMap;

use super::{
    MAX_BYTES, MAX_ROWS, WriteMode,
    compact::{RowOperation, StepEdit},
};
use crate::{
    change::{Identity, LiteralRow},
    keys::KeyMap,
    mapping::Mapping,
};

/// The statement for a group.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum StatementShape {
    /// INSERT, or REPLACE in safe mode.
    Insert,
    /// `INSERT … ON DUPLICATE KEY UPDATE` of rows that exist, or did at the beginning of the batch.
    /// Requires an `upsertable()` table: with only one unique key, the statement cannot match
    /// another row.
    Upsert,
    /// `DELETE … WHERE key IN (…)`.
    DeleteByKey,
    /// Statements of one row.
    Single,
}

#[derive(Debug)]
pub(super) struct StatementGroup<'a, 's> {
    pub(super) shape: StatementShape,
    pub(super) steps: Vec<&'s RowOperation<'a>>,
    n_bytes: usize,
}

pub(super) fn group<'a, 's>(
    steps: &'s [RowOperation<'a>],
    mode: WriteMode,
) -> Vec<StatementGroup<'a, 's>> {
    let mut groups: Vec<StatementGroup<'a, 's>> = Vec::new();

    // Indexes into `groups`: the latest group of each table and shape (`open`), and of each key
    // hash (`last`).
    let mut open: BTreeMap<(*const Mapping, StatementShape), usize> = BTreeMap::new();
    let mut last = KeyMap::<usize>::with_capacity(steps.len());
    for step in steps {
        let shape = shape(step, mode);
        let n_bytes = n_bytes(step);
        let slot = (std::ptr::from_ref(step.mapping), shape);
        let floor = step.keys.iter().filter_map(|key| last.get(*key)).max();

        // A server inserts the rows of an INSERT in their order, so these may have common keys (a
        // table without a key).
        let keeps_order = shape == StatementShape::Insert && !mode.safe;
        let fits = |at: &usize| {
            // Other rows of one statement must not depend on each other, so the group must be later
            // than the last conflict.
            floor.is_none_or(|floor| floor < *at || (keeps_order && floor == *at))
                && groups.get(*at).is_some_and(|group| {
                    group.steps.len() < MAX_ROWS
                        && group.n_bytes.saturating_add(n_bytes) <= MAX_BYTES
                })
        };

        let at = match open.get(&slot).copied().filter(fits) {
            Some(at) if shape != StatementShape::Single => at,
            Some(_) | None => {
                groups.push(StatementGroup { shape, steps: Vec::new(), n_bytes: 0 });
                groups.len() - 1
            }
        };

        if let Some(group) = groups.get_mut(at) {
            group.steps.push(step);
            group.n_bytes += n_bytes;
        }

        open.insert(slot, at);
        for key in step.keys.iter() {
            last.insert(*key, at);
        }
    }

    groups
}

/// Chooses the statement for a step. `before.identity` says how WHERE finds the row: `Key(0)` by
/// the table's first unique key, which is NOT NULL if `has_row_key()`; `AllColumns` by all columns,
/// for lack of a usable key. `moves_key` means that the UPDATE changes the value of a unique key.
fn shape(step: &RowOperation<'_>, mode: WriteMode) -> StatementShape {
    if !mode.multi_row {
        return StatementShape::Single;
    }

    match step.edit {
        StepEdit::Insert { .. } => StatementShape::Insert,
        // The key is unchanged, so REPLACE alone overwrites the old row.
        StepEdit::Update { moves_key: false, before, .. }
            if mode.safe && before.identity != Identity::AllColumns =>
        {
            StatementShape::Insert
        }
        // REPLACE might not find the old row, which therefore needs a DELETE of its own.
        StepEdit::Update { .. } if mode.safe => StatementShape::Single,
        StepEdit::Update { moves_key: false, before, .. }
            if step.mapping.upsertable() && before.identity == Identity::Key(0) =>
        {
            StatementShape::Upsert
        }
        StepEdit::Update { .. } => StatementShape::Single,
        // A DELETE and an INSERT of the same key, which are only combined if an upsert has the same
        // result.
        StepEdit::Replace { .. } => StatementShape::Upsert,
        StepEdit::Delete { before, .. } => {
            let by_key = step.mapping.has_row_key() && before.identity == Identity::Key(0);

            // `IN` would also find another row whose key is equal only in the target.
            let merges =
                |at: &usize| step.mapping.column(*at).is_some_and(|it| it.agreement.is_some());
            let may_merge = step
                .mapping
                .unique_key(before.identity)
                .is_some_and(|key| key.columns.iter().any(merges));

            if by_key && !may_merge { StatementShape::DeleteByKey } else { StatementShape::Single }
        }
    }
}

fn n_bytes(step: &RowOperation<'_>) -> usize {
    let row = |row: &LiteralRow| row.n_bytes() + row.len() + 3;
    match step.edit {
        StepEdit::Insert { after } => row(after),
        StepEdit::Update { before, after, .. } | StepEdit::Replace { before, after } => {
            row(&before.literals) + row(after)
        }
        StepEdit::Delete { before, .. } => row(&before.literals),
    }
}
