//! Determines which tables of this source feed a target table at the binlog position of a DDL.
//! For example, `DROP TABLE t1` must not drop a target table that also holds the rows of `t2`.
//!
//! A stream knows its own tables from the binlog, and the others from what their streams have
//! stored. For a table that is behind this position, existence is still unknown and earlier rows
//! are outstanding. The DDL waits for such a table, unless the target is shared anyway. CREATE
//! TABLE waits by the same rule, so that a delayed DDL cannot empty the target after the new
//! table's rows have arrived.
//!
//! A stream does not follow the DDL of other streams' tables itself: after a restart it would lack
//! the DDL between a detached table's position and its own. Sources have no common order, so a
//! table of another source counts as soon as that source has it. Nothing orders a DROP in one
//! source and a simultaneous first CREATE TABLE for the same target table in another.

use std::collections::{BTreeMap, BTreeSet};

use dm_ddl::{Piece, StatementKind};
use dm_fence::{Existence, StreamId};
use dm_model::TableName;
use dm_schema::changed_tables::changed_tables;

use crate::{
    engine::{
        Config,
        state::{Cursor, DetachedTables, Schemas},
    },
    table_stream::{TableState, TargetRows},
    tables::catalog::{Routed, is_merged_by_route},
};

/// Why a source table counts as feeding its target table.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Presence {
    Exists,
    /// The first statement about the table has IF EXISTS or IF NOT EXISTS, so the binlog does not
    /// show whether it exists.
    MayExist,
    /// Another stream has yet to apply its changes up to this position.
    Behind,
    /// The table will never reach this position, because it needs a new copy.
    Stuck,
    /// It does not exist here, but a copy may have put its later rows into the target already.
    Later,
}

/// For selected target tables, the source tables that feed each one just before the DDL that is
/// being read.
#[derive(Debug, Default)]
pub(super) struct Existing {
    by_target: BTreeMap<TableName, BTreeMap<TableName, Presence>>,
    /// Targets that stay merged, whichever tables are left.
    merged: BTreeSet<TableName>,
    /// Detached source tables of which the target has never had a row.
    uncopied: BTreeSet<TableName>,
    /// The DDL is about a database whose target may also be that of a twin.
    has_twin_schema: bool,
}

impl Existing {
    /// Whether a target table for this source table can only be somebody else's so far.
    pub(super) fn is_uncopied(&self, table: &TableName) -> bool {
        self.uncopied.contains(table)
    }

    pub(super) fn stays_merged(&self, target: &TableName) -> bool {
        self.merged.contains(target)
    }

    pub(super) fn of_target(
        &self,
        target: &TableName,
    ) -> impl Iterator<Item = (&TableName, Presence)> {
        self.by_target.get(target).into_iter().flatten().map(|(table, presence)| (table, *presence))
    }

    /// The tables that DROP DATABASE would remove from this source schema, each with its target.
    pub(super) fn of_schema(&self, schema: &str) -> BTreeMap<&TableName, &TableName> {
        let own = self
            .all()
            .filter(|(table, _, presence)| table.schema == schema && *presence != Presence::Later);
        own.map(|(table, target, _)| (table, target)).collect()
    }

    /// Whether the target database `target` holds a merged table, or a table from a source database
    /// other than `schema`, or is also the target of a twin of `schema`.
    pub(super) fn is_schema_shared(&self, schema: &str, target: &str) -> bool {
        self.has_twin_schema
            || self.has_merged_in(target)
            || self.tables_routed_into(schema, target).next().is_some()
    }

    /// The lagging tables that a DDL on a source table of `target` must wait for. There are none if
    /// the target is certainly shared: permanently, or with an existing table that the DDL does not
    /// name (`is_named`).
    pub(super) fn awaited(
        &self,
        target: &TableName,
        is_named: impl Fn(&TableName) -> bool,
    ) -> Vec<TableName> {
        let is_certain = |(table, presence): (&TableName, Presence)| {
            presence == Presence::Exists && !is_named(table)
        };
        let is_shared = self.stays_merged(target) || self.of_target(target).any(is_certain);
        if is_shared { Vec::new() } else { behind(self.of_target(target)) }
    }

    /// The tables of other schemas that a DDL waits for if it drops or alters the target of this
    /// schema.
    pub(super) fn awaited_by_schema(&self, schema: &str, target: &str) -> Vec<TableName> {
        let is_shared = self.has_merged_in(target)
            || self.tables_routed_into(schema, target).any(|(_, it)| it == Presence::Exists);
        if is_shared { Vec::new() } else { behind(self.tables_routed_into(schema, target)) }
    }

    fn has_merged_in(&self, target_schema: &str) -> bool {
        self.merged.iter().any(|target| target.schema == target_schema)
    }

    /// The source tables outside `schema` that are routed into `target_schema`.
    fn tables_routed_into(
        &self,
        schema: &str,
        target_schema: &str,
    ) -> impl Iterator<Item = (&TableName, Presence)> {
        let all = self.all().filter(move |(table, target, _)| {
            table.schema != schema && target.schema == target_schema
        });
        all.map(|(table, _, presence)| (table, presence))
    }

    fn all(&self) -> impl Iterator<Item = (&TableName, &TableName, Presence)> {
        self.by_target.keys().flat_map(|target| {
            self.of_target(target).map(move |(table, presence)| (table, target, presence))
        })
    }

    fn tables(&mut self, target: TableName) -> &mut BTreeMap<TableName, Presence> {
        self.by_target.entry(target).or_default()
    }

    fn set(&mut self, table: &TableName, target: TableName, existence: Existence) {
        match existence {
            Existence::Exists => self.tables(target).insert(table.clone(), Presence::Exists),
            Existence::MayExist => self.tables(target).insert(table.clone(), Presence::MayExist),
            // `RowsLeft`: dropped in the source, although its rows remain in the target.
            Existence::Gone | Existence::RowsLeft => self.tables(target).remove(table),
        };
    }
}

/// Collects [`Existing`] from what this stream and the others know.
///
/// `cursor` is the reader's position and `schemas` its known tables. `detached` lists the tables
/// that the main stream does not apply, because they are suspended, catching up or being copied.
pub(super) struct ExistenceLookup<'a> {
    pub(super) config: &'a Config,
    pub(super) cursor: &'a Cursor,
    pub(super) detached: &'a DetachedTables,
    pub(super) schemas: &'a Schemas,
}

impl ExistenceLookup<'_> {
    /// Collects the source tables of all targets that these pieces affect.
    pub(super) fn existing_around(&self, pieces: &[Piece]) -> Existing {
        let needs_all = |piece: &Piece| {
            matches!(piece.kind(), StatementKind::DropDatabase | StatementKind::AlterDatabase)
                || piece
                    .database()
                    .is_some_and(|name| self.schemas.table_defs.is_schema_dropped(name))
        };
        if pieces.iter().any(needs_all) {
            let mut schemas = pieces.iter().filter_map(Piece::database);
            let has_twin_schema = schemas.any(|schema| self.may_have_twin(schema));
            return Existing { has_twin_schema, ..self.of_all_targets() };
        }

        let targets: BTreeSet<TableName> = pieces
            .iter()
            .flat_map(changed_tables)
            .filter_map(|table| self.schemas.target_name(&table))
            .collect();

        self.of_targets(&targets)
    }

    /// Collects the source tables of these targets.
    pub(super) fn of_targets(&self, targets: &BTreeSet<TableName>) -> Existing {
        if targets.is_empty() {
            return Existing::default();
        }
        let known = targets.iter().flat_map(|target| self.schemas.catalog.shards_of(target));
        let mut existing = self.existing(known, |target| targets.contains(target));
        existing.merged.extend(self.merged_by_route(targets.iter()));
        existing
    }

    /// The source tables that go to a twin of `target`.
    pub(super) fn twins_of(&self, target: &TableName) -> Vec<(TableName, Presence)> {
        let is_twin = |other: &TableName| {
            other != target && self.config.target_names.same_table(other, target)
        };
        let existing = self.existing(self.schemas.catalog.twins_of(target), is_twin);

        existing.all().map(|(table, _, presence)| (table.clone(), presence)).collect()
    }

    /// The known source tables that go to a twin of the target database of `schema`.
    pub(super) fn tables_in_twin_of(&self, schema: &str) -> Vec<&Routed> {
        let Ok(target) = self.config.router.route_schema(schema) else { return Vec::new() };
        let mut tables = self.schemas.catalog.in_target_schema(&target);
        tables.retain(|routed| routed.target.schema != target);
        tables
    }

    /// Whether both are replicated databases whose targets are twins, as their own names are.
    pub(super) fn are_twin_schemas(&self, one: &str, other: &str) -> bool {
        let Config { target_names, router, block_allow, .. } = self.config;
        if one == other || !target_names.same(one, other) || !block_allow.allows_schema(other) {
            return false;
        }

        let targets = router.route_schema(one).ok().zip(router.route_schema(other).ok());
        targets.is_some_and(|(one, other)| one != other && target_names.same(&one, &other))
    }

    /// Whether the database may have a twin at this position. An empty one may be known only from
    /// the source's databases at the start of the run.
    fn may_have_twin(&self, schema: &str) -> bool {
        let table_defs = &self.schemas.table_defs;
        let at_start = self.config.charsets.schemas.iter().map(|(name, _)| name.as_str());
        let is_live_twin = |other: &str| {
            self.are_twin_schemas(schema, other) && !table_defs.is_schema_dropped(other)
        };

        table_defs.schemas().chain(at_start).any(is_live_twin)
            || !self.tables_in_twin_of(schema).is_empty()
    }

    /// Collects every source table.
    pub(super) fn of_all_targets(&self) -> Existing {
        let mut existing = self.existing(self.schemas.catalog.replicated(), |_| true);
        let merged = self.merged_by_route(existing.by_target.keys());
        existing.merged.extend(merged);
        existing
    }

    fn merged_by_route<'t>(&self, targets: impl Iterator<Item = &'t TableName>) -> Vec<TableName> {
        targets.filter(|target| is_merged_by_route(self.config, target)).cloned().collect()
    }

    /// Collects the source tables of the selected targets: first those that this stream knows, then
    /// the stored state of the others. In a stream that is catching up, the result is complete only
    /// after the main stream has passed the DDL.
    fn existing<'r>(
        &self,
        known: impl Iterator<Item = &'r Routed>,
        is_wanted: impl Fn(&TableName) -> bool,
    ) -> Existing {
        let number = self.cursor.number();
        let mut existing = Existing::default();
        let target_of = |table: &TableName| self.schemas.target_name(table).filter(&is_wanted);
        existing.merged = self.config.merges.permanently_merged(self.recorded_merges());
        existing.merged.retain(&is_wanted);

        // A table with a cached route exists. The next loop adds or corrects those that are known
        // only by name.
        for routed in known {
            existing.set(&routed.source, routed.target.clone(), Existence::Exists);
        }

        for (table, existence) in self.schemas.table_defs.without_table_def() {
            target_of(table).into_iter().for_each(|target| existing.set(table, target, existence));
        }

        if self.cursor.numbering.was_committed(number) {
            // Everything that the DDL's plan depended on was stored before this stream started.
            return existing;
        }

        // A catch-up stream tracks only its own tables, and takes the others from `history`, the
        // creations and drops that other streams have stored. The main stream tracks every table,
        // or receives its state when it returns.
        if self.detached.stream() != StreamId::MAIN {
            for (table, existence) in self
                .detached
                .history()
                .before(number)
                .filter(|(table, _)| !self.detached.has_table(table))
            {
                target_of(table)
                    .into_iter()
                    .for_each(|target| existing.set(table, target, existence));
            }
        }

        // `elsewhere` lists the detached tables outside this stream. A table that is being copied,
        // or that exists at a later position, may already have rows in the target.
        let copied = self.detached.elsewhere().filter(|row| row.is_to_copy()).map(|row| &row.table);
        for table in self.detached.history().existing_after(number).chain(copied) {
            let Some(target) = target_of(table) else { continue };
            existing.tables(target).entry(table.clone()).or_insert(Presence::Later);
        }

        // For a lagging table, whatever was found above may be outdated. Without a position to
        // resume from, it is stuck.
        for row in self.detached.elsewhere() {
            let Some(target) = target_of(&row.table) else { continue };
            if row.reason.rows == TargetRows::None && !self.schemas.table_defs.has_had(&row.table) {
                existing.uncopied.insert(row.table.clone());
            }
            if !self.detached.is_behind_ddl(self.cursor, &row.table) {
                continue;
            }

            let presence =
                if row.next_transaction().is_some() { Presence::Behind } else { Presence::Stuck };
            existing.tables(target).insert(row.table.clone(), presence);
        }

        // A candidate has no rows in the target.
        for tables in existing.by_target.values_mut() {
            tables.retain(|table, _| !self.detached.is_candidate(table));
        }

        existing
    }

    /// The targets that the shard-DDL lock knows, or whose shards wait for that lock.
    fn recorded_merges(&self) -> impl Iterator<Item = TableName> {
        let at_lock = self
            .detached
            .elsewhere()
            .filter(|row| matches!(row.reason.state, TableState::AtShardDdl(_)));
        let known = self.schemas.catalog.known_to_lock();
        known.cloned().chain(at_lock.filter_map(|row| self.schemas.target_name(&row.table)))
    }
}

fn behind<'a>(tables: impl Iterator<Item = (&'a TableName, Presence)>) -> Vec<TableName> {
    tables
        .filter(|(_, presence)| *presence == Presence::Behind)
        .map(|(table, _)| table.clone())
        .collect()
}
