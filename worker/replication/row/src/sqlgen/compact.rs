//! Combines several changes of one row within a batch into one operation, so that the target writes
//! the row only once.
//!
//! - An INSERT and an UPDATE become an INSERT of the final values.
//! - Two UPDATEs become one.
//! - Any change and a DELETE become a DELETE of the original row.
//! - A DELETE and an INSERT of the same key become a `Replace`, if `INSERT … ON DUPLICATE KEY
//!   UPDATE` has the same result (`Mapping::replaceable`).
//!
//! Combining moves the later change to the position of the earlier one, so no change in between may
//! share a conflict key with it. Only rows that are found by the table's first unique key
//! (`Identity::Key(0)`) are combined, and only if that key is NOT NULL. Its values are compared
//! byte by byte.
//!
//! `moves_key` means that an UPDATE changes the value of some unique key.

use std::borrow::Cow;

use crate::{
    change::{Edit, Identity, LiteralRow, RowChange, RowKey},
    keys::KeyMap,
    mapping::Mapping,
};

/// The operation on a row, from one or several changes.
#[derive(Debug, Clone)]
pub(super) struct RowOperation<'a> {
    /// The first of its changes.
    pub(super) change: &'a RowChange,
    pub(super) mapping: &'a Mapping,
    pub(super) edit: NetEdit<'a>,
    pub(super) keys: Cow<'a, [u64]>,
    /// The number of row changes that were combined into this operation.
    pub(super) n_changes: usize,
    /// An UPDATE that certainly changes the row. Combined changes may restore the old values.
    pub(super) changes_row: bool,
    /// One of its changes may have been reordered with a cascade.
    may_pass_cascades: bool,
}

/// The net effect of an operation's changes on their row.
#[derive(Debug, Clone, Copy)]
pub(super) enum NetEdit<'a> {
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
    /// `existed`: false when the row was inserted in this batch, so that there is nothing to
    /// delete.
    Delete {
        before: &'a RowKey,
        existed: bool,
    },
}

impl<'a> RowOperation<'a> {
    pub(super) fn before(&self) -> Option<&'a RowKey> {
        match self.edit {
            NetEdit::Update { before, .. }
            | NetEdit::Replace { before, .. }
            | NetEdit::Delete { before, .. } => Some(before),
            NetEdit::Insert { .. } => None,
        }
    }

    pub(super) fn after(&self) -> Option<&'a LiteralRow> {
        match self.edit {
            NetEdit::Insert { after }
            | NetEdit::Update { after, .. }
            | NetEdit::Replace { after, .. } => Some(after),
            NetEdit::Delete { .. } => None,
        }
    }

    /// Whether the row that it writes has this unique key, byte by byte.
    pub(super) fn writes(&self, key: &RowKey) -> bool {
        self.after().zip(self.mapping.unique_key(key.identity)).is_some_and(|(row, unique)| {
            key.literals.iter().eq(unique.columns.iter().map(|column| row.get(*column)))
        })
    }
}

/// Converts the changes to operations, in their order. Unless `enabled`, each change becomes an
/// operation of its own.
pub(super) fn compact<'a>(changes: &[&'a RowChange], enabled: bool) -> Vec<RowOperation<'a>> {
    let mut operations: Vec<RowOperation<'a>> = Vec::with_capacity(changes.len());

    // The last operation that used a key.
    let mut last_by_key = KeyMap::<usize>::with_capacity(changes.len());
    for change in changes {
        let change: &'a RowChange = change;
        let mapping: &'a Mapping = &change.mapping;
        let edit = match &change.edit {
            Edit::Insert { after } => NetEdit::Insert { after },
            Edit::Update { before, after, moves_key, .. } => {
                NetEdit::Update { before, after, moves_key: *moves_key }
            }
            Edit::Delete { before } => NetEdit::Delete { before, existed: true },
        };

        // The change may join only the last operation that it conflicts with.
        let last = change.keys.iter().filter_map(|key| last_by_key.get(*key)).max();
        let at = if enabled
            && let Some(at) = last
            && let Some(operation) = operations.get_mut(at)
            && is_same_row(operation, mapping, edit)
            && let Some(joined) = join(operation.edit, edit)
        {
            operation.edit = joined;
            operation.n_changes += 1;
            operation.changes_row = false;
            operation.may_pass_cascades |= change.fk_values.is_some();

            if *operation.keys != *change.keys {
                operation.keys.to_mut().extend_from_slice(&change.keys);
            }

            at
        } else {
            let changes_row = matches!(change.edit, Edit::Update { changes_row: true, .. });
            operations.push(RowOperation {
                change,
                mapping,
                edit,
                keys: Cow::Borrowed(change.keys()),
                n_changes: 1,
                changes_row,
                may_pass_cascades: change.fk_values.is_some(),
            });

            operations.len() - 1
        };

        for key in &change.keys {
            last_by_key.insert(*key, at);
        }
    }

    // A row that was inserted and deleted again was never written. Its DELETE is omitted if another
    // row may have the same key in the target: a row of another shard, or one that exists at this
    // point only because a cascade runs earlier or later than in the source.
    operations.retain(|operation| {
        let may_hit_other_row = operation.mapping.is_shard() || operation.may_pass_cascades;
        !(may_hit_other_row && matches!(operation.edit, NetEdit::Delete { existed: false, .. }))
    });

    operations
}

/// The net effect of two consecutive edits of one row; `None` if they cannot be combined.
fn join<'a>(first: NetEdit<'a>, second: NetEdit<'a>) -> Option<NetEdit<'a>> {
    match (first, second) {
        (NetEdit::Insert { .. }, NetEdit::Update { after, .. }) => Some(NetEdit::Insert { after }),
        (NetEdit::Insert { .. }, NetEdit::Delete { before, .. }) => {
            Some(NetEdit::Delete { before, existed: false })
        }
        (
            NetEdit::Update { before, moves_key, .. },
            NetEdit::Update { after, moves_key: again, .. },
        ) => Some(NetEdit::Update { before, after, moves_key: moves_key || again }),
        (NetEdit::Replace { before, .. }, NetEdit::Update { after, moves_key: false, .. }) => {
            Some(NetEdit::Replace { before, after })
        }
        (NetEdit::Replace { before, .. }, NetEdit::Update { after, moves_key: true, .. }) => {
            Some(NetEdit::Update { before, after, moves_key: true })
        }
        (
            NetEdit::Update { before, .. } | NetEdit::Replace { before, .. },
            NetEdit::Delete { .. },
        ) => Some(NetEdit::Delete { before, existed: true }),
        (NetEdit::Delete { before, existed: true }, NetEdit::Insert { after }) => {
            Some(NetEdit::Replace { before, after })
        }
        (NetEdit::Delete { .. }, _) | (_, NetEdit::Insert { .. } | NetEdit::Replace { .. }) => None,
    }
}

/// Whether `next` changes the row that `operation` has written, or inserts the one that it has
/// deleted.
fn is_same_row(operation: &RowOperation<'_>, mapping: &Mapping, next: NetEdit<'_>) -> bool {
    let (before, row) = match (operation.edit, next) {
        (NetEdit::Delete { before, .. }, NetEdit::Insert { after }) if mapping.replaceable() => {
            (before, after)
        }
        (
            NetEdit::Insert { after }
            | NetEdit::Update { after, .. }
            | NetEdit::Replace { after, .. },
            NetEdit::Update { before, .. } | NetEdit::Delete { before, .. },
        ) => (before, after),
        (NetEdit::Delete { .. }, _) | (_, NetEdit::Insert { .. } | NetEdit::Replace { .. }) => {
            return false;
        }
    };

    let Some(key) = mapping.unique_keys().first().filter(|key| key.not_null) else { return false };
    std::ptr::eq(operation.mapping, mapping)
        && before.identity == Identity::Key(0)
        && before.literals.iter().eq(key.columns.iter().map(|column| row.get(*column)))
}
