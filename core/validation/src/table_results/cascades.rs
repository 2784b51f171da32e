//! Determines from the changes of parent tables which tables a cascade may have changed, and when.
//!
//! The time of a change is that at which the validator reads it. Replication has applied it by
//! then, so every scan that begins later covers its cascade.
//!
//! The binlog does not name the rows that a cascade changes, so such a table needs another scan. It
//! also loses an *inherited* result, one that a reverse task has taken from the task that was cut
//! over.

use std::collections::BTreeMap;

use dm_model::{TableName, UnixMillis};

use super::TableResults;
use crate::record::Cascade;

/// A change in the binlog that can cause a cascade.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum ParentChange {
    Delete,
    /// An update that changes this column.
    Update(String),
    /// It may have renamed the table or added a foreign key, so later cascades can go unnoticed.
    Ddl,
}

/// The last changes of each table, from which [`settle`](Self::settle) updates a [`TableResults`].
#[derive(Debug, Default)]
pub struct CascadeTracker {
    /// By the table's name in lower case. A table can become a known ancestor after its change.
    changes: BTreeMap<TableName, BTreeMap<ParentChange, UnixMillis>>,
    /// The known ancestors in lower case, with the columns whose update cascades.
    ancestors: BTreeMap<TableName, Vec<String>>,
    /// Later than the beginning of every stored scan, whose worker may have had another clock.
    earliest: UnixMillis,
    /// Nothing has happened since the last `settle` that could mark a table.
    is_settled: bool,
}

impl CascadeTracker {
    /// Continues with the stored `table_results`.
    pub fn resume(table_results: &mut TableResults, now: UnixMillis) -> Self {
        let mut tracker = Self::default();
        for table in table_results.tables.values_mut() {
            tracker.watch(table.inherited.iter().flatten().chain(&table.cascades));

            let Some(scanned_at) = table.compared_at.max(table.scan_began_at) else { continue };
            tracker.earliest = tracker.earliest.max(UnixMillis(scanned_at.0.saturating_add(1)));

            // Only the first cascade after the beginning of a scan was saved. Later ones may have
            // followed, so the last one is assumed to be now.
            if table.cascaded_at > Some(scanned_at) {
                table.cascaded_at = table.cascaded_at.max(Some(now));
            }
        }

        tracker
    }

    /// Adds the ancestors of a table. This must precede the first read of the table's scan.
    pub fn watch<'a>(&mut self, cascades: impl IntoIterator<Item = &'a Cascade>) {
        for cascade in cascades {
            let columns = self.ancestors.entry(lower_case(&cascade.ancestor)).or_default();
            columns.extend_from_slice(&cascade.on_update);
            columns.sort();
            columns.dedup();
        }
    }

    /// Records which cascades can reach the table `name`.
    pub fn assign(
        &mut self,
        table_results: &mut TableResults,
        name: &TableName,
        cascades: Vec<Cascade>,
    ) {
        self.is_settled &= cascades.is_empty();
        table_results.change(name, |table| table.cascades = cascades);
    }

    /// The known ancestors, in lower case.
    pub fn ancestors(&self) -> impl Iterator<Item = &TableName> {
        self.ancestors.keys()
    }

    /// The columns whose update cascades; `None` if the table is no known ancestor.
    pub fn referenced_columns(&self, table: &TableName) -> Option<Vec<String>> {
        self.ancestors.get(&lower_case(table)).cloned()
    }

    /// A change that is read late or twice can only cause another scan.
    pub fn on_change(&mut self, table: &TableName, change: ParentChange, now: UnixMillis) {
        let table = lower_case(table);
        self.is_settled &= !self.ancestors.contains_key(&table);
        self.changes.entry(table).or_default().insert(change, now.max(self.earliest));
    }

    /// Marks the tables that the changes so far may have reached, and ends their inherited results.
    pub fn settle(&mut self, table_results: &mut TableResults) {
        if std::mem::replace(&mut self.is_settled, true) {
            return;
        }

        let mut inheriting = Vec::new();
        for (name, table) in &mut table_results.tables {
            if table.inherited.as_ref().is_some_and(|it| self.last_cause(it).is_some()) {
                inheriting.push(name.clone());
            }

            let cascaded_at = self.last_cause(&table.cascades);
            if cascaded_at > table.cascaded_at {
                // Only the first cascade after the beginning of a scan is saved. Otherwise a busy
                // parent would cause a write of all its descendants' records at each step.
                if table.cascaded_at <= table.compared_at.max(table.scan_began_at) {
                    table_results.unsaved.insert(name.clone());
                }
                table.cascaded_at = cascaded_at;
            }
        }

        for inheriting_table in &inheriting {
            table_results.discard_inherited(inheriting_table);
        }
    }

    /// The time of the last change that can have caused one of `cascades`.
    fn last_cause(&self, cascades: &[Cascade]) -> Option<UnixMillis> {
        let times = cascades.iter().filter_map(|cascade| {
            let changes = self.changes.get(&lower_case(&cascade.ancestor))?;
            let causes = changes.iter().filter(|(change, _)| match change {
                ParentChange::Delete => cascade.on_delete,
                ParentChange::Update(column) => cascade.on_update.contains(column),
                ParentChange::Ddl => true,
            });
            causes.map(|(_, time)| *time).max()
        });

        times.max()
    }
}

fn lower_case(name: &TableName) -> TableName {
    TableName::new(name.schema.to_lowercase(), name.table.to_lowercase())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::record::{Rescan, TableState, TableStatus};

    fn child() -> TableName {
        TableName::new("shop", "child")
    }

    #[test]
    fn a_table_is_marked_exactly_if_a_cascade_follows_the_beginning_of_its_last_scan() {
        const N_STEPS: u32 = 6;
        let name = child();
        let parent = TableName::new("shop", "Parent");
        let cascades = [Cascade { ancestor: parent.clone(), on_delete: true, on_update: vec![] }];

        for history in 0..4_u32.pow(N_STEPS) {
            let mut stored = TableStatus::pending(child(), child());
            let mut table_results = TableResults::new(vec![stored.clone()]);
            let mut tracker = CascadeTracker::default();
            // Whether the unfinished scan, and the last complete one, have missed a cascade.
            let mut unfinished = None;
            let mut complete = None;

            for step in 0..N_STEPS {
                let now = UnixMillis(i64::from(step) * 10);
                match history / 4_u32.pow(step) % 4 {
                    0 if unfinished.is_none() => {
                        table_results.begin_scan(&name, now);
                        tracker.watch(&cascades);
                        tracker.assign(&mut table_results, &name, cascades.to_vec());
                        // As after its first chunk.
                        table_results.change(&name, |table| table.cursor = Some((1, None)));
                        unfinished = Some(false);
                    }
                    0 => {
                        table_results.finish(&name, 1, TableState::Compared, Vec::new());
                        complete = unfinished.take();
                    }
                    1 => {
                        tracker.on_change(&parent, ParentChange::Delete, now);
                        unfinished = unfinished.and(Some(true));
                        complete = complete.and(Some(true));
                    }
                    2 => tracker.on_change(&parent, ParentChange::Update("id".into()), now),
                    _ => {
                        table_results = TableResults::new(vec![stored.clone()]);
                        tracker = CascadeTracker::resume(&mut table_results, now);
                    }
                }

                tracker.settle(&mut table_results);
                stored = table_results.take_unsaved().pop().unwrap_or(stored);
                assert_eq!(stored.is_cascaded(), complete == Some(true), "{history}, step {step}");
            }
        }
    }

    #[test]
    fn a_scan_that_began_before_the_request_is_no_rescan() {
        let table = TableStatus {
            state: TableState::Compared,
            compared_at: Some(UnixMillis(1)),
            scan_began_at: Some(UnixMillis(2)),
            cursor: Some((1, None)),
            ..TableStatus::pending(child(), child())
        };
        let mut table_results = TableResults::new(vec![table.clone()]);
        table_results.set_rescans(vec![Rescan::of(&table)]);

        table_results.finish(&child(), 1, TableState::Compared, Vec::new());
        assert_eq!(table_results.rescans().count(), 1);

        // An unfinished scan is not resumed either.
        table_results.change(&child(), |stored| *stored = table);
        assert_eq!(table_results.begin_scan(&child(), UnixMillis(3)), None);
        table_results.finish(&child(), 1, TableState::Compared, Vec::new());
        assert_eq!(table_results.rescans().count(), 0);
    }
}
