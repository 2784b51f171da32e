//! The known state of all rows, according to a log: for each key a hash of the row, or that it does
//! not exist.
//!
//! This needs about fifty bytes for each key. After a table definition change, a row is unknown
//! until its next change.

use std::collections::{BTreeMap, BTreeSet};

use crate::tables::{Key, Step, TableId, hash};

/// What is known about a row.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum KnownRow {
    Absent,
    /// The row exists, but its values are not known.
    Present,
    Is(u64),
}

impl KnownRow {
    pub(crate) fn of(image: Option<&[u8]>) -> Self {
        image.map_or(Self::Absent, |image| Self::Is(hash(image)))
    }
}

#[derive(Debug, Clone, Copy)]
pub(crate) struct Entry {
    pub(crate) row: KnownRow,
    /// The last transaction that changed it (of any subtask), or 0.
    pub(crate) transaction: u64,
}

#[derive(Debug, Default)]
pub(crate) struct Rows {
    entries: BTreeMap<(TableId, Key), Entry>,
    /// Tables that may contain rows which are not in the log.
    foggy: BTreeSet<TableId>,
}

impl Rows {
    pub(crate) fn get(&self, table: TableId, key: Key) -> Option<Entry> {
        self.entries.get(&(table, key)).copied()
    }

    pub(crate) fn put(&mut self, table: TableId, key: Key, entry: Entry) {
        self.entries.insert((table, key), entry);
    }

    /// Returns true if a row may exist for a key without an entry.
    pub(crate) fn is_foggy(&self, table: TableId) -> bool {
        self.foggy.contains(&table)
    }

    /// Processes a change. Rows without a key are ignored.
    pub(crate) fn follow(&mut self, step: &Step, transaction: u64) {
        let Some(key) = step.key else { return };
        self.put(step.table, key, Entry { row: KnownRow::of(step.after.as_deref()), transaction });
    }

    /// The table definition has changed: the rows still exist, but with other values.
    pub(crate) fn forget(&mut self, table: TableId) {
        for (_, entry) in self.entries.range_mut((table, Key(0))..=(table, Key(u64::MAX))) {
            if matches!(entry.row, KnownRow::Is(_)) {
                entry.row = KnownRow::Present;
            }
        }
    }

    /// All rows were deleted.
    pub(crate) fn clear(&mut self, table: TableId) {
        for (_, entry) in self.entries.range_mut((table, Key(0))..=(table, Key(u64::MAX))) {
            entry.row = KnownRow::Absent;
        }
    }

    /// Nothing is known about the table any more.
    pub(crate) fn lose(&mut self, table: TableId) {
        let keys: Vec<(TableId, Key)> = self
            .entries
            .range((table, Key(0))..=(table, Key(u64::MAX)))
            .map(|(key, _)| *key)
            .collect();
        keys.iter().for_each(|key| {
            self.entries.remove(key);
        });
        self.foggy.insert(table);
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = (TableId, Key, Entry)> + '_ {
        self.entries.iter().map(|((table, key), entry)| (*table, *key, *entry))
    }
}
