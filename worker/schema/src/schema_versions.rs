//! Which rows `dm_table_structure` contains, and which of them no successor needs.
//!
//! A successor continues after the largest watermark of all appliers. For each table it needs the newest definition at
//! or below it, and all above. It needs none for a table that does not exist any more by then. So a transaction that
//! writes a watermark may delete the others. The table definitions of the full copy, which are stored before the first
//! transaction, are kept: as long as a successor is not past the copy, it needs them to find out which changes the copy
//! contains. A new run begins with the rows in the target.

use std::collections::{BTreeMap, BTreeSet};

use dm_fence::SequenceNumber;
use dm_model::TableName;

use crate::{ObsoleteVersions, StoredTableDef};

/// The meaning of a row for its table, from its transaction on.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Presence {
    Exists,
    Dropped,
}

/// See the module.
#[derive(Debug, Default)]
pub struct SchemaVersions {
    /// Without the copy's.
    rows: BTreeMap<TableName, BTreeMap<SequenceNumber, Presence>>,
    /// Tables with rows that are not needed, or will not be when the watermark has passed them.
    outdated: BTreeSet<TableName>,
    /// Tables that would seem to exist without the row of their drop: those of the copy, or of a list. In lower case: a
    /// source that ignores case may spell names differently in its log and in its catalogue.
    listed: BTreeSet<TableName>,
    /// Table definitions that appliers are storing and have not committed yet.
    sent: BTreeMap<u16, Vec<StoredTableDef>>,
}

impl SchemaVersions {
    /// The maximum of tables whose rows one transaction deletes: there may be thousands after an update from a version
    /// that deleted none, or after one DROP DATABASE.
    const AT_ONCE: usize = 100;

    pub fn new(rows: &[StoredTableDef]) -> Self {
        let mut stored = Self::default();
        let (copied, own): (Vec<_>, Vec<_>) =
            rows.iter().partition(|row| row.from_sequence_number == SequenceNumber(0));
        stored.listed = copied.into_iter().map(|row| lower(&row.table)).collect();
        own.into_iter().for_each(|row| stored.add(row));
        stored
    }

    /// Other sources of the task have a list with these tables.
    #[must_use]
    pub fn keeping_drops_of(mut self, tables: &[TableName]) -> Self {
        self.listed.extend(tables.iter().map(lower));
        self.outdated.clone().iter().for_each(|table| self.judge(table));
        self
    }

    /// An applier's next transaction stores these table definitions.
    pub fn send(&mut self, applier: u16, table_defs: &[StoredTableDef]) {
        self.sent.insert(applier, table_defs.to_vec());
    }

    /// What appliers are storing and have not committed yet, by applier.
    pub fn sent(&self) -> impl Iterator<Item = (u16, &StoredTableDef)> {
        self.sent.iter().flat_map(|(applier, rows)| rows.iter().map(|row| (*applier, row)))
    }

    /// The applier's transaction is committed. Returns what it has stored, but only once.
    pub fn committed(&mut self, applier: u16) -> Vec<StoredTableDef> {
        let rows = self.sent.remove(&applier).unwrap_or_default();
        rows.iter().for_each(|row| self.add(row));
        rows
    }

    /// What the next transaction may delete if it writes this watermark. It is returned only once, because a
    /// transaction that fails permanently ends the run.
    pub fn take_obsolete(&mut self, low_watermark: SequenceNumber) -> Vec<ObsoleteVersions> {
        // An older table definition that is still being written would be taken for the newest one.
        let is_sent = |table: &TableName| self.sent.values().flatten().any(|row| row.table == *table);
        let found = self.outdated.iter().filter(|table| !is_sent(table));
        let found = found.filter_map(|table| {
            Some(ObsoleteVersions { before: self.before(table, low_watermark)?, table: table.clone() })
        });
        let found: Vec<ObsoleteVersions> = found.take(Self::AT_ONCE).collect();
        for ObsoleteVersions { table, before } in &found {
            if let Some(rows) = self.rows.get_mut(table) {
                *rows = rows.split_off(before);
                if rows.is_empty() {
                    self.rows.remove(table);
                }
            }
            self.judge(table);
        }
        found
    }

    fn add(&mut self, row: &StoredTableDef) {
        let presence = if row.existence.is_over() { Presence::Dropped } else { Presence::Exists };
        self.rows.entry(row.table.clone()).or_default().insert(row.from_sequence_number, presence);
        self.judge(&row.table);
    }

    fn judge(&mut self, table: &TableName) {
        if self.before(table, SequenceNumber(u64::MAX)).is_some() {
            self.outdated.insert(table.clone());
        } else {
            self.outdated.remove(table);
        }
    }

    /// The first transaction whose row is needed at this watermark; `None` when there is none before it.
    fn before(&self, table: &TableName, low_watermark: SequenceNumber) -> Option<SequenceNumber> {
        let rows = self.rows.get(table)?;
        let (newest, presence) = rows.range(..=low_watermark).next_back()?;
        let before = match presence {
            Presence::Dropped if !self.listed.contains(&lower(table)) => newest.next(),
            Presence::Dropped | Presence::Exists => *newest,
        };
        rows.range(..before).next().map(|_| before)
    }
}

/// Each letter is converted separately, as servers do.
fn lower(table: &TableName) -> TableName {
    let lower = |name: &str| name.chars().filter_map(|letter| letter.to_lowercase().next()).collect::<String>();
    TableName::new(lower(&table.schema), lower(&table.table))
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;

    fn row(table: &str, from_sequence_number: u64, presence: Presence) -> StoredTableDef {
        let table_def = (presence == Presence::Exists).then(Arc::default);
        StoredTableDef::new(TableName::new("s", table), SequenceNumber(from_sequence_number), table_def)
    }

    fn here(table: &str, from_sequence_number: u64) -> StoredTableDef {
        row(table, from_sequence_number, Presence::Exists)
    }

    fn gone(table: &str, from_sequence_number: u64) -> StoredTableDef {
        row(table, from_sequence_number, Presence::Dropped)
    }

    /// `t<5`: rows of `t` before transaction 5.
    fn take(stored: &mut SchemaVersions, low_watermark: u64) -> String {
        let obsolete = stored.take_obsolete(SequenceNumber(low_watermark));
        obsolete.iter().map(|it| format!("{}<{}", it.table.table, it.before)).collect::<Vec<_>>().join(" ")
    }

    #[test]
    fn of_a_table_the_newest_definition_that_is_passed_stays() {
        let mut stored = SchemaVersions::new(&[here("t", 3), here("t", 5), here("t", 9), here("u", 4)]);
        assert_eq!(take(&mut stored, 4), "");
        assert_eq!(take(&mut stored, 8), "t<5");
        assert_eq!(take(&mut stored, 8), "", "once");
        assert_eq!(take(&mut stored, 9), "t<9");
        assert!(stored.outdated.is_empty());
    }

    #[test]
    fn of_a_table_that_is_gone_nothing_stays() {
        let mut stored = SchemaVersions::new(&[here("t", 3), gone("t", 5)]);
        assert_eq!(take(&mut stored, 4), "");
        assert_eq!(take(&mut stored, 5), "t<6");
        assert!(stored.rows.is_empty());
        let mut again = SchemaVersions::new(&[here("t", 3), gone("t", 5), here("t", 7)]);
        assert_eq!(take(&mut again, 6), "t<6");
        assert_eq!(take(&mut again, 9), "", "it came again");
    }

    #[test]
    fn what_the_copy_stored_stays_and_does_not_count_again() {
        let mut stored = SchemaVersions::new(&[here("T", 0), here("t", 3), gone("t", 5), here("u", 0), here("u", 2)]);
        assert_eq!(take(&mut stored, 9), "t<5");
        assert_eq!(take(&mut stored, 9), "");
        stored.send(0, &[here("t", 12)]);
        stored.committed(0);
        assert_eq!(take(&mut stored, 12), "t<12");
    }

    #[test]
    fn what_is_on_its_way_counts_when_it_is_committed() {
        let mut stored = SchemaVersions::new(&[here("t", 3)]);
        stored.send(1, &[gone("t", 5)]);
        assert_eq!(take(&mut stored, 9), "");
        stored.committed(1);
        stored.send(2, &[here("t", 4)]);
        assert_eq!(take(&mut stored, 9), "", "an older definition may still come");
        stored.committed(2);
        assert_eq!(take(&mut stored, 9), "t<6");
    }

    #[test]
    fn one_transaction_does_not_delete_everything() {
        let rows: Vec<StoredTableDef> = (0..250).map(|n| gone(&format!("t{n}"), 1)).collect();
        let mut stored = SchemaVersions::new(&rows);
        let n_deleted = [0; 4].map(|_| stored.take_obsolete(SequenceNumber(1)).len());
        assert_eq!(n_deleted, [100, 100, 50, 0]);
    }
}
