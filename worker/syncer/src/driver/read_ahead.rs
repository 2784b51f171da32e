//! Reads the definitions of target tables before the engine asks for them.
//!
//! The engine asks for one table at its first row, and waits. A stream that catches up on hundreds
//! of tables would spend most of its time in those round trips. So if such questions follow each
//! other quickly, more and more of the other tables are read with them.
//!
//! A definition that was read ahead only answers the *first* question about its table, within a few
//! seconds, and only if the stream has learned of no schema change meanwhile. The engine then knows
//! what it would know if the table had had a row a little earlier.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use dm_model::{TableName, error::Report};
use dm_replication::{engine::Config, name_case::Spelling, tables::table_list};
use dm_schema::StoredTableDef;
use tokio::time::{Instant, timeout};

use crate::table_defs::TableDefReader;

const MAX_AGE: Duration = Duration::from_secs(5);
/// A question that follows the last read within this time shows that the stream is catching up.
const QUICK: Duration = Duration::from_millis(500);
const GROWTH: usize = 16;
const MAX_TABLES: usize = 512;
/// A table that another session has locked must not hold up the one that the engine waits for.
const READ_LIMIT: Duration = Duration::from_secs(2);

/// Counts what may have changed a definition in the target. All clones are the same count.
#[derive(Debug, Clone, Default)]
pub(super) struct SchemaChanges(Arc<AtomicU64>);

#[derive(Debug, Default)]
pub(super) struct ReadAhead {
    changes: SchemaChanges,
    /// The tables that the engine has never asked for.
    unasked: BTreeSet<TableName>,
    /// Definitions of unasked tables, each with the time at which its read began.
    texts: BTreeMap<TableName, (Instant, String)>,
    /// The count of `changes` before any of `texts` was read.
    n_changes: u64,
    /// When the last read for a first question has ended, and how many tables it could have.
    last: Option<(Instant, usize)>,
}

impl SchemaChanges {
    pub(super) fn add(&self) {
        self.0.fetch_add(1, Ordering::SeqCst);
    }
}

impl ReadAhead {
    /// For the target tables of the source tables that have a stored definition.
    pub(super) fn new(config: &Config, stored: &[StoredTableDef], changes: SchemaChanges) -> Self {
        let newest = table_list::newest(Spelling::new(config), stored);
        let existing = newest.values().filter(|row| {
            row.table_def.is_some()
                && !row.existence.is_over()
                && !row.table.table.is_empty()
                && config.block_allow.allows_table(&row.table)
        });
        let source = config.source.as_str();
        let routes = existing.filter_map(|row| config.router.route_table(&row.table, source).ok());

        Self { changes, unasked: routes.map(|route| route.table).collect(), ..Self::default() }
    }

    /// As [`TableDefReader::read_text`].
    pub(super) async fn read_text(
        &mut self,
        reader: &mut TableDefReader,
        table: &TableName,
    ) -> Result<Option<String>, Report> {
        let now = Instant::now();
        self.forget_outdated(now);
        if !self.unasked.remove(table) {
            return reader.read_text(table).await;
        }
        if let Some((_, text)) = self.texts.remove(table) {
            return Ok(Some(text));
        }

        let n_tables = self.n_tables_to_read(now);
        if n_tables > 1 {
            self.read_with_others(reader, table, n_tables).await;
        }

        let text = match self.texts.remove(table) {
            Some((_, text)) => Some(text),
            None => reader.read_text(table).await?,
        };
        self.last = Some((Instant::now(), n_tables));

        Ok(text)
    }

    fn forget_outdated(&mut self, now: Instant) {
        let n_changes = self.changes.0.load(Ordering::SeqCst);
        if std::mem::replace(&mut self.n_changes, n_changes) != n_changes {
            self.texts.clear();
            self.last = None;
        }

        self.texts.retain(|_, (read_at, _)| now - *read_at < MAX_AGE);
    }

    fn n_tables_to_read(&self, now: Instant) -> usize {
        match self.last {
            Some((ended_at, n_tables)) if now - ended_at < QUICK => {
                (n_tables * GROWTH).min(MAX_TABLES)
            }
            Some(_) | None => 1,
        }
    }

    /// Leaves every table that is not plainly there to a read of its own, which reports its error.
    async fn read_with_others(
        &mut self,
        reader: &mut TableDefReader,
        table: &TableName,
        n_tables: usize,
    ) {
        let others = self.unasked.iter().filter(|other| !self.texts.contains_key(other));
        let tables: Vec<TableName> =
            [table].into_iter().chain(others).take(n_tables).cloned().collect();
        let names: Vec<&TableName> = tables.iter().collect();

        let began_at = Instant::now();
        let Ok(Ok(texts)) = timeout(READ_LIMIT, reader.read_texts(&names)).await else {
            // The cause may be any of these tables, so none is read ahead again.
            self.unasked.retain(|unasked| !tables.contains(unasked));
            return;
        };

        for (table, text) in tables.into_iter().zip(texts) {
            if let Some(text) = text.filter(|text| text.starts_with("CREATE TABLE")) {
                self.texts.insert(table, (began_at, text));
            } else {
                self.unasked.remove(&table);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_definition_is_forgotten_at_a_schema_change_and_with_age() {
        let start = Instant::now();
        let is_kept = |has_changed: bool, age: Duration| {
            let mut ahead = ReadAhead::default();
            ahead.texts.insert(TableName::new("s", "t"), (start, String::new()));
            if has_changed {
                ahead.changes.clone().add();
            }

            ahead.forget_outdated(start + age);
            !ahead.texts.is_empty()
        };

        assert!(is_kept(false, QUICK));
        assert!(!is_kept(true, Duration::ZERO));
        assert!(!is_kept(false, MAX_AGE));
    }
}
