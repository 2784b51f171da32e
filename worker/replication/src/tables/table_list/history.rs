//! Records at which sequence numbers each source table existed, according to the stored table
//! definitions.
//!
//! A stream tracks only the DDL of the tables that it applies, and consults this history for the
//! others.

use std::collections::{BTreeMap, BTreeSet};

use dm_fence::{Existence, SequenceNumber};
use dm_model::TableName;
use dm_schema::StoredTableDef;

/// The existence of each source table over time.
#[derive(Debug, Clone, Default)]
pub struct History {
    /// Each table's entries, keyed by the transaction after which they apply.
    tables: BTreeMap<TableName, BTreeMap<SequenceNumber, Existence>>,
    /// The tables with several entries.
    with_old_entries: BTreeSet<TableName>,
}

impl History {
    pub(crate) fn of(stored: &[StoredTableDef]) -> Self {
        let mut history = Self::default();
        stored
            .iter()
            .for_each(|it| history.note(it.table.clone(), it.from_sequence_number, it.existence));
        history
    }

    /// Entries may come twice, and in any order.
    pub(crate) fn note(&mut self, table: TableName, from: SequenceNumber, existence: Existence) {
        let entries = self.tables.entry(table.clone()).or_default();
        entries.insert(from, existence);
        self.with_old_entries.extend((entries.len() > 1).then_some(table));
    }

    /// Every table that is known at any time, as it was before this transaction.
    pub(crate) fn before(
        &self,
        transaction: SequenceNumber,
    ) -> impl Iterator<Item = (&TableName, Existence)> {
        self.tables.iter().map(move |(table, entries)| {
            (
                table,
                entries
                    .range(..transaction)
                    .next_back()
                    .map_or(Existence::Gone, |(_, existence)| *existence),
            )
        })
    }

    /// The tables of which a later transaction has stored that they exist.
    pub(crate) fn existing_after(
        &self,
        transaction: SequenceNumber,
    ) -> impl Iterator<Item = &TableName> {
        let later = move |entries: &BTreeMap<_, _>| {
            entries
                .range(transaction.next()..)
                .any(|(_, existence)| *existence == Existence::Exists)
        };
        self.tables.iter().filter(move |(_, entries)| later(entries)).map(|(table, _)| table)
    }

    pub(crate) fn has_old_entries(&self) -> bool {
        !self.with_old_entries.is_empty()
    }

    /// Drops the entries superseded at or before `transaction`. No stream may read that part of the
    /// binlog again.
    pub(crate) fn forget_up_to(&mut self, transaction: SequenceNumber) {
        self.with_old_entries.retain(|table| {
            let Some(entries) = self.tables.get_mut(table) else { return false };
            if let Some((&newest, _)) = entries.range(..=transaction).next_back() {
                entries.retain(|from, _| *from >= newest);
            }
            entries.len() > 1
        });
    }
}
