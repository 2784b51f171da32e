//! Determines which tables the source had at the position where replication begins.
//!
//! A source lists only its current tables, so the first event for each name after that position
//! decides: `CREATE TABLE t` shows that `t` did not exist, a row event that it did. Tables without
//! events are unchanged. The resulting *list* is stored once, and each later DDL updates it.
//!
//! `DROP TABLE IF EXISTS t` proves neither, and yields `MayExist`. `Spelling` normalizes the case
//! of table names.
//!
//! If a DDL depends on a table that may exist, the task stops (error 60038), because one guess
//! would keep old rows and the other would delete rows. With `shard-mode`, such a table counts as a
//! shard.

mod history;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};

use dm_ddl::{Piece, Statement, StatementKind, statement::Body};
use dm_fence::{Existence, SequenceNumber};
use dm_model::{BinlogPosition, Location, TableName};
use dm_schema::{StoredTableDef, changed_tables::changed_tables, views::Views};

pub use self::history::History;
use crate::{
    config::Config,
    merges::repeated_targets,
    name_case::Spelling,
    table_stream::TableStream,
    tables::catalog::{is_replicated, may_join, target_of},
};

/// What the target's meta tables record about the source's tables.
#[derive(Debug, Clone, Copy, Default)]
pub struct Stored<'a> {
    pub table_defs: &'a [StoredTableDef],
    pub detached: &'a [TableStream],
    /// The low watermark of the main stream.
    pub low_watermark: SequenceNumber,
}

impl Stored<'_> {
    /// Whether the full copy has stored all tables, so that the binlog need not be read. `now`: the
    /// source's tables.
    pub fn is_listed_by(
        &self,
        is_copied_with_same_rules: bool,
        spelling: Spelling,
        now: &[TableName],
    ) -> bool {
        let gone = self.seem_gone(spelling);
        is_copied_with_same_rules
            && !now.iter().any(|table| gone.contains(&spelling.of_table(table)))
    }

    /// The tables that are stored as dropped or renamed at the watermark. They may exist
    /// nevertheless: a CREATE TABLE is not recorded while the rules exclude the table.
    fn seem_gone(&self, spelling: Spelling) -> BTreeSet<TableName> {
        let mut rows = newest(spelling, self.table_defs);
        rows.retain(|table, row| {
            let is_detached = || self.detached.iter().any(|detached| detached.table == *table);
            row.existence.is_over()
                && row.from_sequence_number <= self.low_watermark
                && !is_detached()
        });

        rows.into_keys().collect()
    }
}

/// What the first event about each name has shown.
#[derive(Debug, Default)]
pub struct FirstEvents {
    tables: BTreeMap<TableName, Existence>,
    /// For all other tables of schemas that were created or dropped.
    schemas: BTreeMap<String, Existence>,
}

impl FirstEvents {
    pub(crate) fn rows(&mut self, table: TableName) {
        self.note(table, Existence::Exists);
    }

    /// Records what a DDL shows about its tables. IF EXISTS and IF NOT EXISTS are taken from
    /// `statement`, because splitting adds them to `pieces`.
    pub(crate) fn ddl(&mut self, statement: &Statement, pieces: &[Piece], views: &Views) {
        let is_guarded = match &statement.body {
            Body::Database(it) => it.guarded || it.or_replace,
            Body::CreateTable(it) => it.if_not_exists || it.or_replace,
            Body::AlterTable(it) => it.if_exists,
            Body::DropTable { if_exists } | Body::RenameTable { if_exists } => *if_exists,
            Body::TruncateTable
            | Body::CreateIndex { .. }
            | Body::DropIndex { .. }
            | Body::Head => false,
        };

        let unless_guarded = |shown| if is_guarded { Existence::MayExist } else { shown };
        for piece in pieces {
            let shown = match piece.kind() {
                // DROP DATABASE does not name its tables, so any of them may have existed. Before
                // an unguarded CREATE DATABASE, none did.
                StatementKind::DropDatabase => Some(Existence::MayExist),
                StatementKind::CreateDatabase if !is_guarded => Some(Existence::Gone),
                _ => None,
            };
            if let Some((schema, shown)) = piece.database().zip(shown) {
                self.schemas.entry(schema.to_owned()).or_insert(shown);
            }

            let own = piece.target();
            let new_name = piece.renamed_to();

            // RENAME TABLE also renames views, which are not listed.
            if own
                .as_ref()
                .zip(new_name.as_ref())
                .is_some_and(|(from, to)| views.has_renamed(from, to))
            {
                continue;
            }

            for table in changed_tables(piece) {
                // A name that a CREATE or RENAME introduces did not exist before (`Gone`).
                let is_new = match own.as_ref() == Some(&table) {
                    true => piece.kind() == StatementKind::CreateTable,
                    false => new_name.as_ref() == Some(&table),
                };
                self.note(
                    table,
                    unless_guarded(if is_new { Existence::Gone } else { Existence::Exists }),
                );
            }
        }
    }

    /// Records the first evidence about a table. An earlier CREATE or DROP of its database takes
    /// precedence.
    fn note(&mut self, table: TableName, shown: Existence) {
        let shown = self.schemas.get(&table.schema).copied().unwrap_or(shown);
        self.tables.entry(table).or_insert(shown);
    }

    /// The entries to store for replicated tables that existed or may have existed, but have no
    /// entry or are stored as gone.
    ///
    /// `now`: the source's tables before the end of the binlog was read. `in_target`: the target's
    /// tables.
    pub fn into_list(
        mut self,
        config: &Config,
        now: &[TableName],
        stored: Stored<'_>,
        in_target: &[TableName],
    ) -> Vec<StoredTableDef> {
        let spelling = Spelling::new(config);
        let names = config.target_names;
        now.iter().for_each(|table| self.note(spelling.of_table(table), Existence::Exists));

        let known = newest(spelling, stored.table_defs);
        let gone = stored.seem_gone(spelling);
        let in_target: BTreeSet<TableName> =
            in_target.iter().map(|it| names.fold_table(it)).collect();
        let is_needed = |(table, existence): &(TableName, Existence)| match existence {
            Existence::Exists => true,
            // Without a target table it has no rows to lose.
            Existence::MayExist => target_of(config, table)
                .is_some_and(|target| in_target.contains(&names.fold_table(&target))),
            Existence::Gone | Existence::RowsLeft => false,
        };

        let row = |(table, existence)| {
            // A correction must supersede the entry that says gone. Other entries apply from the
            // start.
            let from = if gone.contains(&table) { stored.low_watermark } else { SequenceNumber(0) };
            StoredTableDef::without_table_def(table, from, existence)
        };

        // Whether the stored entries leave the table's existence undetermined.
        let is_open = |table: &TableName| !known.contains_key(table) || gone.contains(table);
        let unknown =
            self.tables.into_iter().filter(|(it, _)| is_replicated(config, it) && is_open(it));

        unknown.filter(is_needed).map(row).collect()
    }
}

/// Whether `entry` of a new list counts, although the former list has covered its table.
///
/// Replication has kept the former list complete since, so a table that it lacks did not exist, and
/// a dump's `DROP TABLE IF EXISTS` is no sign of one. A shard that exists nevertheless is a
/// candidate, or was created without the binlog. As a listed table it would never be copied.
pub fn corrects_former_list(config: &Config, entry: &StoredTableDef) -> bool {
    entry.existence == Existence::Exists && !may_join(config, &entry.table)
}

/// The position at which the scan for first events begins in the binlog of `server`, which ends at
/// `end`. `from` is where replication begins, and `counted_in` the server that its position belongs
/// to, or empty if that is unknown. Returns an empty position if the stream has to report it, and
/// `None` if `from` belongs to another server and has no GTIDs.
pub fn first_position(
    from: &Location,
    counted_in: &str,
    server: &str,
    end: &BinlogPosition,
) -> Option<BinlogPosition> {
    let is_here = counted_in.is_empty() || counted_in == server;
    match is_here && from.position <= *end {
        true => Some(from.position.clone()),
        // The stream reports its own start position. With GTIDs, the task's `meta` may hold a
        // position of any server.
        false => (is_here || from.gtid.is_some()).then(BinlogPosition::default),
    }
}

/// The newest row of each table, by its name in the binlog.
pub fn newest(
    spelling: Spelling,
    stored: &[StoredTableDef],
) -> BTreeMap<TableName, &StoredTableDef> {
    let mut in_order: Vec<_> = stored.iter().collect();
    in_order.sort_by_key(|it| it.from_sequence_number);
    in_order.into_iter().map(|it| (spelling.of_table(&it.table), it)).collect()
}

/// The target tables that more than one of these source tables is routed to.
pub fn merged_targets<'a>(
    config: &Config,
    tables: impl IntoIterator<Item = &'a TableName>,
) -> BTreeSet<TableName> {
    repeated_targets(&tables.into_iter().filter_map(|it| target_of(config, it)).collect::<Vec<_>>())
}

/// The tables whose first definition has to be looked up: those of `now` that are there when
/// replication begins.
pub fn without_table_def(config: &Config, now: &[TableName], stored: Stored<'_>) -> Vec<TableName> {
    let spelling = Spelling::new(config);
    let newest = newest(spelling, stored.table_defs);
    let is_there = |table: &TableName| match newest.get(table) {
        Some(row) if row.table_def.is_some() || row.from_sequence_number > stored.low_watermark => {
            false
        }
        // In a sharded task `MayExist` counts too, because a shard DDL has to wait for every
        // possible shard.
        Some(row) => {
            row.existence == Existence::Exists
                || (config.merges.is_sharded && !row.existence.is_over())
        }
        // A table that a complete list does not name is created later.
        None => !config.merges.is_listed,
    };

    now.iter()
        .map(|table| spelling.of_table(table))
        .filter(|it| is_replicated(config, it) && is_there(it))
        .collect()
}
