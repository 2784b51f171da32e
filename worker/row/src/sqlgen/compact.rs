//! Combines several changes of one row within a batch into one operation, a *step*.
//!
//! INSERT then UPDATE becomes an INSERT; two UPDATEs become one; anything then DELETE becomes a DELETE of the original
//! row. DELETE then INSERT of the same key becomes a replacement if the table's mapping allows it.
//!
//! Combining moves a change forward, so no change in between may share a conflict key (the hash of a unique key value)
//! with it. Only rows with a NOT NULL unique key are combined, and that key is compared byte by byte.
//!
//! This saves statements in the target. `Identity::Key(0)` means that the row is found by the target table's first
//! unique key, which is NOT NULL if `has_row_key()`. `moves_key` means that an UPDATE changes the value of a unique
//! key. A mapping is `replaceable()` if `INSERT … ON DUPLICATE KEY UPDATE` has the same result as DELETE and INSERT. A
//! *shard* is one of several source tables with the same target.

use std::collections::BTreeMap;

use crate::{
    change::{Edit, Identity, LiteralRow, RowChange, RowKey},
    mapping::Mapping,
};

/// The operation on a row, from one or several changes.
#[derive(Debug, Clone)]
pub(super) struct RowOperation<'a> {
    pub(super) mapping: &'a Mapping,
    pub(super) edit: StepEdit<'a>,
    pub(super) keys: Vec<u64>,
    /// The number of row changes that were combined into this operation.
    pub(super) n_changes: usize,
}

#[derive(Debug, Clone, Copy)]
pub(super) enum StepEdit<'a> {
    Insert {
        after: &'a LiteralRow,
    },
    Update {
        before: &'a RowKey,
        after: &'a LiteralRow,
        moves_key: bool,
    },
    /// An existing row is deleted, and one with the same key is inserted.
    Replace {
        before: &'a RowKey,
        after: &'a LiteralRow,
    },
    /// `existed`: false when the row was inserted in this batch, so that there is nothing to delete.
    Delete {
        before: &'a RowKey,
        existed: bool,
    },
}

/// Identifies a row: its table, by the address of the mapping, and the literals of its first unique key.
type RowId<'a> = (*const Mapping, Vec<&'a [u8]>);

pub(super) fn compact<'a>(changes: &[&'a RowChange], enabled: bool) -> Vec<RowOperation<'a>> {
    let mut steps: Vec<RowOperation<'a>> = Vec::with_capacity(changes.len());
    // The last step that used a key, and the last one that wrote an existing row.
    let mut touched: BTreeMap<u64, usize> = BTreeMap::new();
    let mut written: BTreeMap<RowId<'a>, usize> = BTreeMap::new();
    // The step that deleted a row.
    let mut deleted: BTreeMap<RowId<'a>, usize> = BTreeMap::new();
    for change in changes {
        let change: &'a RowChange = change;
        let mapping: &'a Mapping = &change.mapping;
        let edit = match &change.edit {
            Edit::Insert { after } => StepEdit::Insert { after },
            Edit::Update { before, after, moves_key } => StepEdit::Update { before, after, moves_key: *moves_key },
            Edit::Delete { before } => StepEdit::Delete { before, existed: true },
        };
        if !enabled {
            steps.push(RowOperation { mapping, edit, keys: change.keys.clone(), n_changes: 1 });
            continue;
        }
        let earlier = match edit {
            StepEdit::Insert { .. } if mapping.replaceable() => {
                after_id(mapping, edit).and_then(|id| deleted.remove(&id))
            }
            _ => before_id(mapping, edit).and_then(|id| written.remove(&id)),
        };
        // The change may join step `at` only if no later step shares a conflict key with it.
        let free = |at: &usize| change.keys.iter().all(|key| touched.get(key).is_none_or(|last| last <= at));
        let joined = earlier.filter(free).and_then(|at| steps.get_mut(at).map(|step| (at, step)));
        let at = match joined.and_then(|(at, step)| join(step.edit, edit).map(|edit| (at, step, edit))) {
            Some((at, step, joined)) => {
                step.edit = joined;
                step.n_changes += 1;
                step.keys.extend_from_slice(&change.keys);
                step.keys.sort_unstable();
                step.keys.dedup();
                at
            }
            None => {
                steps.push(RowOperation { mapping, edit, keys: change.keys.clone(), n_changes: 1 });
                steps.len() - 1
            }
        };
        for key in &change.keys {
            touched.insert(*key, at);
        }
        match after_id(mapping, edit) {
            Some(id) => {
                written.insert(id, at);
            }
            None if mapping.replaceable() => {
                // Use the step's original key: an UPDATE that was combined with this DELETE may have changed it.
                if let Some(id) = steps.get(at).and_then(|step| before_id(mapping, step.edit)) {
                    deleted.insert(id, at);
                }
            }
            None => {}
        }
    }
    // Omit the DELETE of a shard's row that was never written: a target row with that key belongs to another shard.
    steps.retain(|step| !(step.mapping.is_shard() && matches!(step.edit, StepEdit::Delete { existed: false, .. })));
    steps
}

/// The net effect of two consecutive edits of one row; `None` if they cannot be combined.
fn join<'a>(first: StepEdit<'a>, second: StepEdit<'a>) -> Option<StepEdit<'a>> {
    match (first, second) {
        (StepEdit::Insert { .. }, StepEdit::Update { after, .. }) => Some(StepEdit::Insert { after }),
        (StepEdit::Insert { .. }, StepEdit::Delete { before, .. }) => Some(StepEdit::Delete { before, existed: false }),
        (StepEdit::Update { before, moves_key, .. }, StepEdit::Update { after, moves_key: again, .. }) => {
            Some(StepEdit::Update { before, after, moves_key: moves_key || again })
        }
        (StepEdit::Replace { before, .. }, StepEdit::Update { after, moves_key: false, .. }) => {
            Some(StepEdit::Replace { before, after })
        }
        (StepEdit::Replace { before, .. }, StepEdit::Update { after, moves_key: true, .. }) => {
            Some(StepEdit::Update { before, after, moves_key: true })
        }
        (StepEdit::Update { before, .. } | StepEdit::Replace { before, .. }, StepEdit::Delete { .. }) => {
            Some(StepEdit::Delete { before, existed: true })
        }
        (StepEdit::Delete { before, existed: true }, StepEdit::Insert { after }) => {
            Some(StepEdit::Replace { before, after })
        }
        (StepEdit::Delete { .. }, _) | (_, StepEdit::Insert { .. } | StepEdit::Replace { .. }) => None,
    }
}

fn before_id<'a>(mapping: &'a Mapping, edit: StepEdit<'a>) -> Option<RowId<'a>> {
    let key = match edit {
        StepEdit::Insert { .. } => return None,
        StepEdit::Update { before, .. } | StepEdit::Replace { before, .. } | StepEdit::Delete { before, .. } => before,
    };
    (mapping.has_row_key() && key.identity == Identity::Key(0))
        .then(|| (std::ptr::from_ref(mapping), key.literals.iter().collect()))
}

fn after_id<'a>(mapping: &'a Mapping, edit: StepEdit<'a>) -> Option<RowId<'a>> {
    let after = match edit {
        StepEdit::Insert { after } | StepEdit::Update { after, .. } | StepEdit::Replace { after, .. } => after,
        StepEdit::Delete { .. } => return None,
    };
    let key = mapping.unique_keys().first().filter(|key| key.not_null)?;
    Some((std::ptr::from_ref(mapping), key.columns.iter().map(|column| after.get(*column)).collect()))
}
