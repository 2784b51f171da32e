//! Turns row events into row changes.
//!
//! An event passes these steps, and any of them may drop it or make it wait:
//!
//! 1. Does this stream apply the table, and do the block-allow list and the event filter keep the
//!    event?
//! 2. `admit`: does the target have the rows already, or will the copy write them?
//! 3. `plan_rows`: look up the column mapping, the expression filter and the foreign keys.
//!
//! Then each row is decoded, filtered (`select`) and added to the transaction (`collect`). Nothing
//! waits after the first row is counted. Dropped rows are counted too, so that sequence numbers do
//! not depend on filters.
//!
//! While a table is being copied, the target holds only its covered ranges (`HeldRows`), and a
//! `Locator` determines whether a key lies in them. A *parent* is a table whose changes cascade. To
//! *count* a row is to add it to the size of the current slice.

mod cascades;
mod mapper;
mod reference_copy;

use std::{collections::VecDeque, sync::Arc};

use dm_binlog::{Rows, RowsKind, Value};
use dm_copy_plan::coverage::{Locator, Placement};
use dm_fence::{SequenceNumber, StreamId};
use dm_model::{TableName, UnixMillis};
use dm_original_checkpoint::replay::Written;
use dm_row::{
    cascade::{HeldRows, WalkPurpose},
    change::{Children, fk_values::FkValuesPlan, shard_ownership::ShardOwnershipPlan},
    expression_filter::{RowFilter, RowFilters},
    undecided::Undecided,
};
use dm_rules::{EventName, event_filter::FilterDecision, reachability::Reachability};

use self::{
    cascades::{CascadePlanner, Parent},
    mapper::{RowConversion, RowMapper},
};
use super::table_maps::{TableMaps, readable, slices_of};
use crate::{
    engine::{
        Blocked, Command, Config, Counters, Error, RunError,
        ddl::OnlineDdl,
        interrupt::Interrupt,
        state::{
            Cursor, DetachedTables, ForeignKeyResolver, ForeignKeys, Schemas, Sequencer,
            UnfinishedTables,
        },
    },
    source::newer_rows::Included,
    tables::catalog::{Route, Routed},
    transaction::postponed_row::PostponedRow,
};

/// A row event of a replicated table.
#[derive(Clone, Copy)]
struct RowsEvent<'a> {
    rows: &'a Rows<'a>,
    table: &'a Arc<dm_binlog::MappedTable>,
    routed: &'a Arc<Routed>,
    src_ts: Option<UnixMillis>,
}

/// Whether the target needs the rows of an event.
enum Admission {
    /// They were read or committed before, or belong to another stream.
    Done,
    /// The original DM has written them, or the table's copy includes them or has not begun.
    Filtered,
    Apply(Admitted),
}

/// An event whose rows must be decoded and filtered individually.
#[derive(Clone, Copy)]
struct Admitted {
    /// Whether the target holds all, some or none of the table's rows.
    held: HeldRows,
    /// The original DM may have written the rows, so they need safe mode.
    is_replayed: bool,
    /// A copy without a snapshot may include the rows, so they need safe mode too.
    may_be_copied: bool,
    /// The rows may cascade to other tables.
    is_parent: bool,
}

/// What all rows of an event need.
struct RowsPlan {
    admitted: Admitted,
    /// Maps rows to the target's columns now, or keeps them until a running DDL has changed the
    /// target table.
    way: RowConversion,
    filter: Option<Arc<RowFilter>>,
    parent: Option<Parent>,
    /// For an unmarked merged table with cascades: tracks which shard a child row belongs to.
    shard_ownership: Option<Arc<ShardOwnershipPlan>>,
    /// Extracts the foreign key values by which a batch decides whether a change and a cascade may
    /// swap places. Without them, the change keeps its position.
    fk_values: Option<Arc<FkValuesPlan>>,
    /// Set if the target holds only some ranges of the table.
    locator: Option<Arc<Locator>>,
}

impl RowsPlan {
    /// Whether the row images may lack this source column.
    fn can_do_without(&self, kind: RowsKind, column: usize) -> bool {
        self.way.can_do_without(column)
            && !self.parent.as_ref().is_some_and(|parent| parent.is_referred(column))
            && !self.filter.as_ref().is_some_and(|filter| filter.reads(kind, column))
            && !self.locator.as_ref().is_some_and(|locator| locator.reads(column))
    }

    /// Whether the keys of the old and the new image lie in the covered ranges. A missing image
    /// counts as outside.
    fn place(
        &self,
        old: Option<&[Value<'_>]>,
        new: Option<&[Value<'_>]>,
    ) -> Result<[Placement; 2], dm_row::literal::Error> {
        let place = |row: Option<&[Value<'_>]>| match (row, &self.locator) {
            (Some(row), Some(locator)) => locator.place(row),
            (Some(_), None) if self.admitted.held == HeldRows::All => Ok(Placement::Inside),
            _ => Ok(Placement::Outside),
        };

        let of_old = place(old)?;
        let is_same = matches!(
            (&self.locator, old, new),
            (Some(it), Some(old), Some(new)) if it.is_same_key(old, new)
        );
        let of_new = if is_same { of_old.clone() } else { place(new)? };

        Ok([of_old, of_new])
    }
}

/// What the filters have left of a row.
struct SelectedRow<'a> {
    old: Option<&'a [Value<'a>]>,
    new: Option<&'a [Value<'a>]>,
    /// The foreign-key actions on child rows, such as `ON DELETE CASCADE`, which the binlog omits.
    children: Option<Box<Children>>,
    /// Set if only the source can determine whether a key lies in the covered ranges. It has
    /// nothing to do with expression filters or XA.
    undecided: Option<Box<Undecided>>,
    /// The change may already be in the target, so it is written idempotently (safe mode).
    safe: bool,
}

/// Handles one row event.
pub(super) struct RowsHandler<'a> {
    pub(super) config: &'a Config,
    pub(super) table_maps: &'a mut TableMaps,
    pub(super) row_filters: &'a mut RowFilters,
    /// The reader's position and open transaction.
    pub(super) cursor: &'a mut Cursor,
    /// Which tables this stream applies. Lagging tables are applied by another one.
    pub(super) detached: &'a mut DetachedTables,
    pub(super) schemas: &'a mut Schemas,
    pub(super) foreign_keys: &'a mut ForeignKeys,
    pub(super) online_ddl: &'a mut OnlineDdl,
    pub(super) sequencer: &'a mut Sequencer,
    pub(super) unfinished: &'a mut UnfinishedTables,
    pub(super) counters: &'a mut Counters,
    pub(super) questions: &'a mut VecDeque<Command>,
}

impl RowsHandler<'_> {
    pub(super) fn handle(
        &mut self,
        rows: &Rows<'_>,
        src_ts: Option<UnixMillis>,
    ) -> Result<(), Interrupt> {
        // A dummy event has no table and no rows; it only ends a statement.
        if rows.is_dummy() {
            self.table_maps.statement_end();
            return Ok(());
        }

        let table = self.table_maps.get(rows.table_id).map(Arc::clone);
        match table {
            Ok(table) => {
                let source = TableName::new(table.schema.as_str(), table.name.as_str());

                // After a source failover, sequence number and GTID must agree on whether this
                // change is committed.
                let slices = || slices_of(self.cursor, rows, &table);
                self.detached.check_slice_order(self.cursor, &source, slices)?;

                self.table_rows(rows, &table, &source, src_ts).map_err(|error| match &error {
                    // The error of a cascade names the child.
                    Interrupt::Fail(failed) if !failed.tables.is_empty() => error,
                    Interrupt::Fail(_) | Interrupt::Wait(_) => error.about([source]),
                })?
            }
            // The map of an ignored table could not be read.
            Err(_) if self.table_maps.has_unreadable_map() => {
                self.count_one(rows.data_bytes() as u64, src_ts)?
            }
            Err(_) => return Err(self.cursor.error(&Error::NoTableMap).into()),
        }

        if rows.is_statement_end() {
            self.table_maps.statement_end();
        }

        Ok(())
    }

    fn table_rows(
        &mut self,
        rows: &Rows<'_>,
        table: &Arc<dm_binlog::MappedTable>,
        source: &TableName,
        src_ts: Option<UnixMillis>,
    ) -> Result<(), Interrupt> {
        // A shard's copy of a reference table is not replicated, but its changes still cascade.
        if self.cascade_from_copy(rows, table, source, src_ts)? {
            return Ok(());
        }

        // Skip the rows if another stream applies the table, or has already committed every slice
        // that they span.
        let is_elsewhere = |number| !self.detached.applies(source, number);
        if is_elsewhere(self.cursor.number())
            && (!self.detached.has_table(source)
                || slices_of(self.cursor, rows, table).all(is_elsewhere))
        {
            // The transaction must not commit before the table's suspension does, or a crash would
            // lose these rows.
            self.detached.pass(source);
            if self.detached.is_empty_candidate(source) {
                self.questions.push_back(self.detached.note_candidate(source.clone(), false));
            }
            self.count_only(rows, table, src_ts)?;
        } else if let Some(routed) = self.keeps(source, rows.kind)? {
            self.refuse_unlogged(source)?;
            return self.kept_rows(RowsEvent { rows, table, routed: &routed, src_ts });
        } else {
            self.counters.n_rows_filtered += self.count_only(rows, table, src_ts)?;
            if source.is_migration_progress() {
                self.sequencer.note_meta_write(self.cursor);
            }
        }

        Ok(())
    }

    /// Fails for a shard that was created without a CREATE TABLE in the binlog, so that its earlier
    /// rows may be missing there too. The coordinator then makes it a candidate.
    fn refuse_unlogged(&mut self, table: &TableName) -> Result<(), RunError> {
        let is_in_question = self.schemas.is_unlogged(table)
            && self.detached.stream() == StreamId::MAIN
            && !self.cursor.numbering.is_known(self.cursor.number());
        if !is_in_question {
            return Ok(());
        }

        // A definition that was stored up to this transaction may show the table after all.
        self.schemas.take_stored_table_defs(self.cursor);
        if self.schemas.is_unlogged(table) {
            return Err(self.cursor.error(&Error::Unlogged { table: table.clone() }));
        }
        Ok(())
    }

    /// Whether the table's changes in this transaction need not be applied, or not by this stream.
    fn is_done(&self, table: &TableName, transaction: SequenceNumber) -> bool {
        self.cursor.numbering.is_known(transaction) || !self.detached.applies(table, transaction)
    }

    /// Block-allow list, then event filter, then route. `None`: not replicated.
    fn keeps(
        &mut self,
        source: &TableName,
        kind: RowsKind,
    ) -> Result<Option<Arc<Routed>>, RunError> {
        let route = self.schemas.route(source).map_err(|error| self.cursor.error(&error))?;
        self.online_ddl.note_rows(self.cursor, self.schemas, self.unfinished, source, &route);
        let Route::To(routed) = route else { return Ok(None) };

        let event = match kind {
            RowsKind::Insert => EventName::Insert,
            RowsKind::Update => EventName::Update,
            RowsKind::Delete => EventName::Delete,
        };
        match self.config.event_filter.evaluate_dml(source, event) {
            FilterDecision::Keep => {}
            FilterDecision::Drop => return Ok(None),
            FilterDecision::Error(rule, event) => {
                return Err(self.cursor.error(&Error::Filter { rule: rule.to_owned(), event }));
            }
        }

        Ok(Some(routed))
    }

    fn kept_rows(&mut self, event: RowsEvent<'_>) -> Result<(), Interrupt> {
        let RowsEvent { rows, table, src_ts, .. } = event;
        match self.admit(event)? {
            Admission::Done => {
                self.count_only(rows, table, src_ts)?;
            }
            Admission::Filtered => {
                self.counters.n_rows_filtered += self.count_only(rows, table, src_ts)?
            }
            Admission::Apply(admitted) => {
                let plan = self.plan_rows(event, admitted)?;
                self.decode_rows(event, &plan)?;
            }
        }

        Ok(())
    }

    fn admit(
        &mut self,
        RowsEvent { rows, table, routed, .. }: RowsEvent<'_>,
    ) -> Result<Admission, Interrupt> {
        let is_done = |number| self.is_done(&routed.source, number);
        if is_done(self.cursor.number()) && slices_of(self.cursor, rows, table).all(is_done) {
            return Ok(Admission::Done);
        }

        // In a task that took over from the original DM, that tool may already have applied this
        // change.
        let is_replayed = match self.cursor.written_by_dm(self.config, &routed.source) {
            Written::Yes => return Ok(Admission::Filtered),
            Written::Maybe => true,
            Written::No => false,
        };

        // Whether a change can be repeated depends on the target's unique keys, so wait for the
        // DDL.
        if is_replayed && self.sequencer.pending.is_postponed(self.cursor, routed) {
            return Err(Blocked::Ddl(routed.target.clone()).into());
        }

        let may_be_copied = match self.unfinished.include(&routed.source, &self.cursor.stream) {
            Included::Yes => return Ok(Admission::Filtered),
            Included::Maybe => true,
            Included::No => false,
        };

        let held = self.unfinished.held(&routed.source);
        let is_parent = self.is_parent(rows, routed)?;

        // The copy reads the whole table later. A parent row is still needed for its cascades.
        if held == HeldRows::None && !is_parent {
            return Ok(Admission::Filtered);
        }

        Ok(Admission::Apply(Admitted { held, is_replayed, may_be_copied, is_parent }))
    }

    fn plan_rows(
        &mut self,
        event: RowsEvent<'_>,
        admitted: Admitted,
    ) -> Result<RowsPlan, Interrupt> {
        let routed = event.routed;
        let way = self.mapper().way(event.table, routed)?;
        if admitted.is_replayed && !self.may_repeat(&way) {
            return Err(self
                .cursor
                .error(&Error::KeylessReplay { table: routed.target.clone() })
                .into());
        }

        let filter = self.row_filter(&routed.source).map_err(|error| self.cursor.error(&error))?;

        // Without `foreign_key_checks`, the source has run no cascade. The walk then only records
        // that the children, now orphans, belong to this shard.
        let purpose =
            if is_checked(event.rows) { WalkPurpose::Cascade } else { WalkPurpose::Record };
        let parent =
            admitted.is_parent.then(|| self.cascades().parent(routed, purpose)).transpose()?;

        // Postponed rows have no conflict keys, so a child could overtake its parent.
        let shard_ownership = self.foreign_keys.shard_ownership(self.schemas, routed);
        if shard_ownership.is_some() && matches!(way, RowConversion::Later(_)) {
            return Err(Blocked::Ddl(routed.target.clone()).into());
        }

        // A change may be reordered against cascades only if the target has all rows of this table
        // and of the tables that its cascades reach, and it is no reference table.
        let is_complete = admitted.held == HeldRows::All
            && self.config.router.reference_rule(&routed.target).is_none()
            && parent.as_ref().is_none_or(|parent| self.cascades().holds_all_below(parent));
        let fk_values = (self.config.cascades && is_complete && is_checked(event.rows))
            .then(|| self.foreign_keys.fk_values(self.schemas, routed))
            .flatten();

        let locator = self.unfinished.locator(&routed.source, &self.schemas.table_defs);

        Ok(RowsPlan {
            admitted,
            way,
            filter,
            parent,
            shard_ownership,
            fk_values,
            locator: locator.map_err(|error| self.cursor.error(&error))?,
        })
    }

    fn decode_rows(&mut self, event: RowsEvent<'_>, plan: &RowsPlan) -> Result<(), RunError> {
        let RowsEvent { rows, table, routed, src_ts } = event;

        // Row images may omit columns (`binlog_row_image=MINIMAL`). That is an error only if a
        // needed one is missing.
        let reader =
            rows.reader_without(&table.plan, |column| plan.can_do_without(rows.kind, column));
        let mut reader = reader.map_err(|cause| match cause {
            dm_binlog::Error::PartialImage { .. } => {
                self.cursor.error(&Error::PartialImage { table: routed.source.clone() })
            }
            cause => self.cursor.error(&Error::Decode(cause)),
        })?;

        let mut before = Vec::new();
        let mut after = Vec::new();
        let mut n_left = reader.remaining_bytes();

        while reader
            .next(&mut before, &mut after)
            .map_err(|cause| self.cursor.error(&Error::Decode(cause)))?
        {
            let row_at = (n_left, reader.remaining_bytes());
            let n_bytes = n_left.saturating_sub(reader.remaining_bytes());
            n_left = reader.remaining_bytes();
            self.count_one(n_bytes as u64, src_ts)?;

            if self.is_done(&routed.source, self.cursor.number()) {
                // The row itself is not written here, but a reference table's row still cascades
                // into the children that this stream applies.
                if let Some(parent) = &plan.parent {
                    let new = (rows.kind == RowsKind::Update).then_some(after.as_slice());
                    self.cascade_without_row(&routed.source, parent, &before, new)?;
                }
                continue;
            }

            // MariaDB's hashes of long keys (`own_types` in `tests/cases/sync/types.rs`) and a
            // hidden row id come after the columns.
            before.truncate(plan.way.n_source_columns());
            after.truncate(plan.way.n_source_columns());

            match self.select(event, plan, &before, &after)? {
                Some(row) => self.collect(event, plan, row, row_at)?,
                None => self.counters.n_rows_filtered += 1,
            }
        }

        Ok(())
    }

    /// Applies the expression filter and the covered ranges to a row, and adds its cascades.
    /// `None`: nothing is left.
    fn select<'r>(
        &mut self,
        RowsEvent { rows, routed, src_ts, .. }: RowsEvent<'_>,
        plan: &RowsPlan,
        before: &'r [Value<'r>],
        after: &'r [Value<'r>],
    ) -> Result<Option<SelectedRow<'r>>, RunError> {
        let is_dropped = plan
            .filter
            .as_ref()
            .map_or(Ok(false), |filter| filter.drops(rows.kind, [before, after], src_ts));
        if is_dropped.map_err(|source| {
            self.cursor.error(&Error::Expression { table: routed.source.clone(), source })
        })? {
            return Ok(None);
        }

        let old = (rows.kind != RowsKind::Insert).then_some(before);
        let new = (rows.kind != RowsKind::Delete).then_some(after);
        let placements = plan.place(old, new).map_err(|cause| {
            self.cursor
                .error(&Error::NoTableDef { table: routed.source.clone(), why: cause.to_string() })
        })?;

        // Replay the foreign-key actions of this row on its children.
        let walk = match (&plan.parent, old) {
            (Some(parent), Some(old)) => {
                let elsewhere = self.children_elsewhere(&routed.source);
                self.cascades().walk(parent, old, new, &elsewhere)?
            }
            (None, _) | (_, None) => None,
        };

        // An UPDATE that moves a row out of the covered ranges becomes a DELETE. One that moves it
        // in becomes an INSERT whatever the filters say of inserts, because it stands in for the
        // copy, which will not read that row.
        //
        // If only the source can compare a key with the ranges, the image is kept with a condition
        // (`if_old`, `if_new`), which the applier has the source evaluate.
        let [(has_old, if_old), (has_new, if_new)] = placements.map(|placement| match placement {
            Placement::Inside => (true, None),
            Placement::Outside => (false, None),
            Placement::InsideIf(condition) => (true, Some(condition)),
        });

        let kept_old = if has_old { old } else { None };
        let kept_new = if has_new { new } else { None };
        let undecided = (if_old.is_some() || if_new.is_some())
            .then(|| Box::new(Undecided { old: if_old, new: if_new }));

        // The row may belong to an exchanged partition, and then be missing or stale in the target.
        let is_exchanged = self.unfinished.exchanged(&routed.source).is_some();
        let safe = plan.admitted.is_replayed || plan.admitted.may_be_copied || is_exchanged;

        // With `only`, the cascade runs but the parent row itself is not written.
        let children = |only| walk.map(|walk| Box::new(Children { walk, only }));
        match (kept_old, kept_new) {
            // The target lacks the row itself, but may hold its children.
            (None, None) => {
                return Ok(children(true).map(|children| SelectedRow {
                    old,
                    new,
                    children: Some(children),
                    undecided,
                    safe,
                }));
            }
            (Some(_), Some(_)) => self.counters.n_updates += 1,
            (Some(_), None) => self.counters.n_deletes += 1,
            (None, _) => self.counters.n_inserts += 1,
        }

        Ok(Some(SelectedRow {
            old: kept_old,
            new: kept_new,
            children: children(false),
            undecided,
            safe,
        }))
    }

    /// Adds a row to the transaction. `row_at`: how many bytes of the event remain before and after
    /// the row.
    fn collect(
        &mut self,
        RowsEvent { rows, table, routed, .. }: RowsEvent<'_>,
        plan: &RowsPlan,
        SelectedRow { old, new, children, undecided, safe }: SelectedRow<'_>,
        row_at: (usize, usize),
    ) -> Result<(), RunError> {
        match &plan.way {
            RowConversion::Now(mapping) => {
                let change = mapping.change(old, new);
                let change = change.map_err(|source| {
                    self.cursor.error(&Error::Map { table: routed.source.clone(), source })
                })?;

                let shard_ownership =
                    plan.shard_ownership.as_ref().map(|plan| plan.of(old, new, is_checked(rows)));
                let shard_ownership = shard_ownership.transpose().map_err(|cause| {
                    let table = routed.source.clone();
                    self.cursor.error(&Error::NoTableDef { table, why: cause.to_string() })
                })?;

                let fk_values = plan.fk_values.as_ref().and_then(|plan| plan.of(old, new));
                self.cursor.intake.push(
                    change
                        .with_fk_values(fk_values.map(Box::new))
                        .with_shard_ownership(shard_ownership.map(Box::new))
                        .with_children(children)
                        .with_conditions(undecided),
                    routed.uses,
                    safe,
                );
            }
            RowConversion::Later(table_def) => {
                // Keep the raw row until the DDL is over. `postpone` sets `at`, its index among the
                // changes.
                let row = PostponedRow {
                    at: 0,
                    row: rows.keep(row_at.0, row_at.1),
                    map: Arc::clone(table),
                    routed: Arc::clone(routed),
                    table_def: Arc::clone(table_def),
                    takes_old: old.is_some(),
                    takes_new: new.is_some(),
                    children,
                    undecided,
                };
                self.cursor.intake.postpone(row, routed.uses, safe);
            }
        }

        Ok(())
    }

    /// The expression filters of a table whose definition is known by now; `None` when it has none.
    fn row_filter(&mut self, table: &TableName) -> Result<Option<Arc<RowFilter>>, Error> {
        let config = self.config;
        let version = self.schemas.table_defs.version();

        if config.expression_filters_of(table).next().is_none() {
            return Ok(None);
        }
        if let Some((_, filter)) =
            self.row_filters.get(table).filter(|(compiled_for, _)| *compiled_for == version)
        {
            return Ok(Some(Arc::clone(filter)));
        }

        let unknown = || Error::NoTableDef {
            table: table.clone(),
            why: "its expression filter needs one".to_owned(),
        };

        let table_def = self.schemas.table_defs.table(table).ok_or_else(unknown)?;
        let zone = &config.expression_filters.zone;
        let filter =
            RowFilter::compile(config.expression_filters_of(table), table_def, zone, config.flavor);
        let filter =
            Arc::new(filter.map_err(|source| Error::Expression { table: table.clone(), source })?);
        self.row_filters.insert(table.clone(), (version, Arc::clone(&filter)));

        Ok(Some(filter))
    }

    /// Whether possibly applied rows may be written again: safe mode needs a key to find the
    /// existing row, unless the operator has accepted the risk (`is_accepted`).
    fn may_repeat(&self, way: &RowConversion) -> bool {
        matches!(way, RowConversion::Now(mapping) if mapping.has_row_key())
            || self.config.replay.as_ref().is_some_and(|replay| replay.is_accepted)
    }

    /// Counts one row; if the slice is full, in the next one. An XA transaction (`whole`) is never
    /// cut, so its rows are not counted.
    fn count_one(&mut self, n_bytes: u64, src_ts: Option<UnixMillis>) -> Result<(), RunError> {
        if self.cursor.stream.transaction().is_some_and(|transaction| transaction.whole) {
            return Ok(());
        }

        if self.cursor.intake.is_full() {
            self.cursor.check_cut()?;
            self.sequencer.cut_slice(self.cursor, self.detached, self.schemas, src_ts)?;
        }

        self.cursor.intake.count_row(n_bytes);
        Ok(())
    }

    /// Counts rows that are not applied. Errors in them are ignored.
    fn count_only(
        &mut self,
        rows: &Rows<'_>,
        table: &dm_binlog::MappedTable,
        src_ts: Option<UnixMillis>,
    ) -> Result<u64, RunError> {
        let sizes = readable(rows, table);
        for n_bytes in &sizes {
            self.count_one(*n_bytes, src_ts)?;
        }
        Ok(sizes.len() as u64)
    }

    /// Whether these row changes may cascade through foreign keys, or leave orphans in an unmarked
    /// shard. Updates the cascades, which any change of a merged table needs for its
    /// `ShardOwnership`.
    fn is_parent(&mut self, rows: &Rows<'_>, routed: &Routed) -> Result<bool, Interrupt> {
        let merges = &self.config.merges;
        let has_old_rows = rows.kind != RowsKind::Insert;

        // The graph of cascades is needed if this UPDATE or DELETE may cascade, if a cascade leads
        // into an unmarked table, or if there are foreign keys and the target may be merged.
        let needs_cascades = (has_old_rows && is_checked(rows))
            || self.foreign_keys.has_unmarked()
            || (self.foreign_keys.children().next().is_some()
                && (merges.may_be_merged(&routed.target)
                    || self.schemas.catalog.shards_of(&routed.target).nth(1).is_some()
                    || merges.others.reachability_of(&routed.target) != Reachability::None));
        if !self.config.cascades || !needs_cascades {
            return Ok(false);
        }

        self.foreign_key_resolver().refresh_cascades()?;

        Ok(has_old_rows
            && (is_checked(rows) || self.foreign_keys.has_unmarked())
            && self.cascades().may_cascade(routed))
    }

    fn foreign_key_resolver(&mut self) -> ForeignKeyResolver<'_> {
        ForeignKeyResolver {
            config: self.config,
            cursor: self.cursor,
            detached: self.detached,
            pending: &self.sequencer.pending,
            schemas: self.schemas,
            foreign_keys: self.foreign_keys,
        }
    }

    fn cascades(&mut self) -> CascadePlanner<'_> {
        CascadePlanner {
            config: self.config,
            detached: self.detached,
            foreign_keys: self.foreign_keys,
            unfinished: self.unfinished,
            pending: &self.sequencer.pending,
            cursor: self.cursor,
            schemas: self.schemas,
        }
    }

    fn mapper(&mut self) -> RowMapper<'_> {
        RowMapper {
            config: self.config,
            cursor: self.cursor,
            pending: &self.sequencer.pending,
            foreign_keys: self.foreign_keys,
            schemas: self.schemas,
        }
    }
}

/// Whether the source's session had `foreign_key_checks` on.
fn is_checked(rows: &Rows<'_>) -> bool {
    rows.flags & Rows::FLAG_NO_FOREIGN_KEY_CHECKS == 0
}
