//! Keeps the DDL of new shards away from the target (internals/shard-merge.md, "Joining").
//!
//! The CREATE TABLE of a new shard makes it a candidate. From then on, every piece about it is
//! removed from its statement, so the later stages see only members. A stream never writes the
//! `dm_table_stream` row of a table that is a candidate already, because that row belongs to the
//! coordinator.
//!
//! `event.instead` is set if an operator has skipped or replaced the statement, and
//! `event.rewritten` if it is that of an online schema change tool. A DDL `was_committed` if the
//! stream has applied it before a restart.

use dm_ddl::{ParseContext, Piece, StatementKind, statement::TableRole};
use dm_model::TableName;
use dm_rules::{EventName, event_filter::FilterDecision};
use dm_schema::changed_tables::changed_tables;

use super::{
    existing::ExistenceLookup,
    parse::{DdlEvent, DdlObjects, named_tables},
};
use crate::{
    engine::{
        Blocked, Config,
        state::{Cursor, DetachedTables, Schemas},
    },
    tables::{
        catalog::{is_replicated, may_join},
        sharing::TargetObject,
    },
};

/// Whether the lookups of a DDL in the source are complete.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Source {
    /// The source may hide a new shard from DM's account, so a CREATE TABLE that can be recognized
    /// as that of a candidate without it must cause no lookup.
    Unasked,
    Asked,
}

/// Separates what a DDL does to candidates from what it does to members.
pub(super) struct CandidateFilter<'a> {
    pub(super) config: &'a Config,
    pub(super) cursor: &'a Cursor,
    pub(super) detached: &'a mut DetachedTables,
    pub(super) schemas: &'a mut Schemas,
}

impl CandidateFilter<'_> {
    /// The candidates from which the DDL removes rows that the task would have kept. No copy can
    /// bring these rows any more.
    pub(super) fn losing_rows(&self, event: &DdlEvent<'_>) -> Vec<TableName> {
        let Config { merges, event_filter, .. } = self.config;
        let number = self.cursor.number();
        let mut losing = Vec::new();
        if !merges.is_sharded || self.cursor.numbering.was_committed(number) {
            return losing;
        }

        for piece in event.ddl_pieces() {
            let leaves_task = piece.renamed_to().is_some_and(|to| !is_replicated(self.config, &to));
            let events: &[EventName] = match piece.kind() {
                StatementKind::DropDatabase => &[EventName::DropDatabase, EventName::DropTable],
                StatementKind::DropTable => &[EventName::DropTable],
                StatementKind::TruncateTable => &[EventName::TruncateTable],
                _ if leaves_task => &[EventName::RenameTable],
                _ => continue,
            };
            let keeps_rows = |table: &TableName| {
                let is_filtered = |kind: &EventName| {
                    let sql = Some(event.text.sql.as_str());
                    event_filter.evaluate(&table.schema, &table.table, Some(*kind), sql)
                        != FilterDecision::Keep
                };
                !merges.deletes_departed
                    || event.instead.is_some()
                    || events.iter().any(is_filtered)
            };

            let in_database =
                self.detached.tables().filter(|it| piece.database() == Some(it.schema.as_str()));
            let tables = piece.target().into_iter().chain(in_database.cloned());
            losing.extend(
                tables.filter(|it| self.detached.may_lose_rows(it, number) && keeps_rows(it)),
            );
        }

        losing
    }

    /// Removes the pieces about candidates from the event. Returns the objects that are left, and
    /// the tables that become candidates because they get the rows or the definition of one.
    pub(super) fn reduce(&mut self, event: &mut DdlEvent<'_>) -> (DdlObjects, Vec<TableName>) {
        let all = named_tables(self.config, event);
        if !self.config.merges.is_sharded || event.instead.is_some() || all.tables.is_empty() {
            return (all, Vec::new());
        }

        // Only a table's own stream knows whether its CREATE TABLE was logged. If the statement
        // has tables of several streams, they meet in one stream first.
        let number = self.cursor.number();
        let is_here = |it| self.detached.applies(it, number) || self.detached.is_candidate(it);
        let mut unlogged = Vec::new();
        if all.tables.iter().all(is_here) && !self.cursor.numbering.was_committed(number) {
            unlogged.extend(all.tables.iter().filter(|it| self.schemas.is_unlogged(it)).cloned());
        }

        let (kept, new_candidates) = self.split(event.ddl_pieces(), unlogged);
        event.split = Ok(kept);
        // `pass` makes this transaction wait until the table's state as a candidate is committed.
        for table in all.tables.iter().chain(&all.loose_parents) {
            if self.detached.is_candidate(table) {
                self.detached.pass(table);
            }
        }

        let mut named = named_tables(self.config, event);
        named.tables.extend(new_candidates.iter().cloned());
        named.tables.sort();
        named.tables.dedup();
        for tables in [&mut named.tables, &mut named.parents, &mut named.loose_parents] {
            tables.retain(|table| !self.detached.is_candidate(table));
        }

        (named, new_candidates)
    }

    /// The pieces about members, and the tables that become candidates. `unlogged` are the names
    /// that no logged statement has created. The coordinator finds such tables in the catalog.
    fn split(
        &self,
        pieces: &[Piece],
        mut unlogged: Vec<TableName>,
    ) -> (Vec<Piece>, Vec<TableName>) {
        let mut kept = Vec::new();
        let mut new_candidates: Vec<TableName> = Vec::new();

        for piece in pieces {
            let new_name = created(piece).or_else(|| piece.renamed_to());
            unlogged.retain(|table| Some(table) != new_name.as_ref());

            // Whether the table is not a member: it is a candidate, or about to become one.
            let is_outside = |table: &TableName| {
                self.detached.is_candidate(table)
                    || new_candidates.contains(table)
                    || unlogged.contains(table)
            };
            let mut tables = piece.tables().filter(|it| it.0 != TableRole::ForeignKeyParent);
            if !tables.any(|(_, table)| is_outside(&table)) {
                kept.push(piece.clone());
                continue;
            }

            // A member that takes a candidate's name, or exchanges a partition with one, leaves its
            // merged table, so a DROP TABLE replaces the piece. A replicated name that has the
            // candidate's rows or definition afterwards becomes a candidate itself.
            let mut members = changed_tables(piece);
            members.retain(|table| !is_outside(table));
            for table in members {
                let is_new_name = Some(&table) == new_name.as_ref();
                if !is_new_name {
                    kept.extend(drop_table(&table));
                }

                // CREATE TABLE IF NOT EXISTS … LIKE leaves an existing member as it is.
                let is_unchanged = pieces.len() == 1 && created(piece).is_some();
                let is_unchanged = is_unchanged && self.schemas.may_exist(&table);
                let exists = is_new_name || new_name.is_none();
                if exists && !is_unchanged && is_replicated(self.config, &table) {
                    new_candidates.push(table);
                }
            }
        }

        (kept, new_candidates)
    }

    /// Removes the CREATE TABLE of a candidate from the event, and returns the table. It must be
    /// known whether other sources share its target.
    pub(super) fn take_new_shard(
        &mut self,
        event: &mut DdlEvent<'_>,
        source: Source,
    ) -> Result<Option<TableName>, Blocked> {
        let pieces = event.ddl_pieces();
        let Some(table) = pieces.last().and_then(created) else { return Ok(None) };
        let Some(target) = self.schemas.target_name(&table) else { return Ok(None) };

        // The first piece of a CREATE OR REPLACE drops the member.
        let is_member = pieces.len() == 1 && self.schemas.may_exist(&table);
        if is_member
            || event.instead.is_some()
            || event.rewritten.is_some()
            || self.cursor.numbering.was_committed(self.cursor.number())
            || !may_join(self.config, &table)
        {
            return Ok(None);
        }

        let is_candidate = self.is_in_new_database(&table, &target)
            || (self.has_merged_table(&table, &target)?
                && !self.may_be_only_in_binlog(&table, source)?);
        if is_candidate && let Ok(pieces) = &mut event.split {
            pieces.pop();
        }

        Ok(is_candidate.then_some(table))
    }

    /// Whether the table belongs to a database that is still joining a merged one. The
    /// application's schema migration scripts may create tables that no member has, and rename or
    /// drop them later.
    fn is_in_new_database(&self, table: &TableName, target: &TableName) -> bool {
        let catalog = &self.schemas.catalog;
        let mut merged = self.config.merges.targets.iter().chain(catalog.known_to_lock());
        let mut candidates = self.detached.elsewhere().filter(|row| row.is_candidate());
        let mut siblings = catalog.tables_of(&table.schema);

        // The first condition selects routes that keep the table's name. Only with such a route
        // would a temporary table get a target table of its own.
        target.table.eq_ignore_ascii_case(&table.table)
            && merged.any(|merged| merged.schema == target.schema)
            && (candidates.any(|row| row.table.schema == table.schema)
                || !siblings.any(|routed| self.schemas.may_exist(&routed.source)))
    }

    /// Whether the merged table exists already, for another shard of this source or of another one.
    /// False for the first shard, which creates it.
    fn has_merged_table(&mut self, table: &TableName, target: &TableName) -> Result<bool, Blocked> {
        let Self { config, cursor, .. } = *self;
        let existence_lookup =
            ExistenceLookup { config, cursor, detached: self.detached, schemas: self.schemas };
        let existing = existence_lookup.of_targets(&[target.clone()].into());
        let is_member = |shard| shard != table && self.schemas.may_exist(shard);
        if existing.of_target(target).any(|(shard, _)| is_member(shard)) {
            return Ok(true);
        }

        let object = TargetObject::Table(target.clone());
        let is_shared = existing.stays_merged(target)
            || self.schemas.sharing.with_others(&config.merges.others, &object);
        Ok(is_shared && self.schemas.target_table_def(target)?.is_some())
    }

    /// Whether the target is to keep the rows of a shard that the source has dropped by now, and
    /// has never altered. No copy could bring them, so it replicates from its CREATE TABLE.
    fn may_be_only_in_binlog(
        &mut self,
        table: &TableName,
        source: Source,
    ) -> Result<bool, Blocked> {
        if self.config.merges.deletes_departed && !self.config.event_filter.applies_to(table) {
            return Ok(false);
        }
        if source == Source::Unasked {
            return Ok(true);
        }

        let answer = self.schemas.answer_from(self.cursor, table, self.cursor.after_event())?;
        self.schemas.table_defs.forget_answer(table);
        Ok(answer.table_history.is_dropped_unaltered())
    }
}

fn created(piece: &Piece) -> Option<TableName> {
    if piece.kind() == StatementKind::CreateTable { piece.target() } else { None }
}

fn drop_table(table: &TableName) -> Vec<Piece> {
    dm_ddl::pieces(&format!("DROP TABLE {table}"), &ParseContext::default(), &table.schema)
        .expect("invariant: the name is quoted")
}
