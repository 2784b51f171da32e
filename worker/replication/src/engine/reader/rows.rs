//! Row events: rules, structures, and the conversion of rows to changes.

use std::sync::Arc;

use dm_binlog::{Rows, RowsKind, TableMap};
use dm_checkpoint::replay::Written;
use dm_fence::SequenceNumber;
use dm_model::{TableName, UnixMillis};
use dm_row::{change::Children, expression_filter::RowFilter, mapping::Mapping};
use dm_rules::{EventName, event_filter::FilterDecision};
use dm_schema::{
    structures::Knowledge,
    table_map_check::{fits, fits_with_row_id},
};

use super::{Blocked, Command, Error, Need, Reader, RunError, events::Flow};
use crate::{
    tables::catalog::{Route, Routed, TargetKnowledge},
    transaction::postponed_row::PostponedRow,
};

/// How rows become changes.
enum Way {
    Now(Arc<Mapping>),
    /// When a DDL is finished; until then rows are kept with the source's structure.
    Later(Arc<dm_ddl::table::Table>),
}

impl Way {
    /// Whether images may lack the source's column.
    fn can_do_without(&self, column: usize) -> bool {
        match self {
            Self::Now(mapping) => mapping.can_do_without(column),
            // the target's structure tells later
            Self::Later(structure) => structure.columns.get(column).is_none_or(|column| column.generated.is_some()),
        }
    }

    fn n_source_columns(&self) -> usize {
        match self {
            Self::Now(mapping) => mapping.n_source_columns(),
            Self::Later(structure) => structure.columns.len(),
        }
    }
}

impl Reader {
    /// The table map of a table that is not replicated may be of any kind: it is only evaluated when rows need it.
    pub(super) fn table_map(&mut self, map: &TableMap<'_>) -> Result<(), RunError> {
        if !self.stream.is_open() {
            self.stream.open();
        }
        match self.tables.learn(map) {
            Ok(_) => Ok(()),
            Err(cause) => {
                let source = TableName::new(map.schema, map.table);
                match self.catalog.route(&self.config, &source).map_err(|error| self.error(&error))? {
                    Route::Ignored => {
                        self.has_unreadable_map = true;
                        Ok(())
                    }
                    Route::To(_) => Err(self.error(&Error::Decode(cause))),
                }
            }
        }
    }

    pub(super) fn rows(&mut self, rows: &Rows<'_>, src_ts: Option<UnixMillis>) -> Result<Flow, RunError> {
        if rows.is_dummy() {
            self.tables.statement_end();
            return Ok(Flow::Done);
        }
        let table = self.tables.get(rows.table_id).map(Arc::clone);
        let flow = match table {
            Ok(table) => {
                let source = TableName::new(table.schema.as_str(), table.name.as_str());
                self.check_table_order(&source)?;
                self.table_rows(rows, &table, &source, src_ts).map_err(|error| error.about([source]))?
            }
            // The map of an ignored table could not be read.
            Err(_) if self.has_unreadable_map => {
                self.count_one(rows.data_bytes() as u64, src_ts)?;
                Flow::Done
            }
            Err(_) => return Err(self.error(&Error::NoTableMap)),
        };
        if rows.is_statement_end() && matches!(flow, Flow::Done) {
            self.tables.statement_end();
        }
        Ok(flow)
    }

    fn table_rows(
        &mut self,
        rows: &Rows<'_>,
        table: &Arc<dm_binlog::MappedTable>,
        source: &TableName,
        src_ts: Option<UnixMillis>,
    ) -> Result<Flow, RunError> {
        let is_elsewhere = |number| !self.away.applies(source, number);
        if is_elsewhere(self.intake.current())
            && (!self.has_table(source) || self.slices_of(rows, table).all(is_elsewhere))
        {
            self.away.pass(source);
            self.count_only(rows, table, src_ts)?;
        } else if let Some(routed) = self.keeps(source, rows.kind)? {
            return self.kept_rows(rows, table, &routed, src_ts);
        } else {
            self.counters.n_rows_filtered += self.count_only(rows, table, src_ts)?;
        }
        Ok(Flow::Done)
    }

    /// Whether the table's changes in this transaction need not be applied, or not by this stream.
    fn is_done(&self, table: &TableName, transaction: SequenceNumber) -> bool {
        self.numbering.is_known(transaction) || !self.away.applies(table, transaction)
    }

    /// Block-allow list, then event filter, then route. `None`: not replicated.
    fn keeps(&mut self, source: &TableName, kind: RowsKind) -> Result<Option<Arc<Routed>>, RunError> {
        let route = self.catalog.route(&self.config, source).map_err(|error| self.error(&error))?;
        self.note_rows(source, &route);
        let Route::To(routed) = route else { return Ok(None) };
        let event = match kind {
            RowsKind::Insert => EventName::Insert,
            RowsKind::Update => EventName::Update,
            RowsKind::Delete => EventName::Delete,
        };
        match self.config.event_filter.judge_dml(source, event) {
            FilterDecision::Keep => {}
            FilterDecision::Drop => return Ok(None),
            FilterDecision::Error(rule, event) => {
                return Err(self.error(&Error::Filter { rule: rule.to_owned(), event }));
            }
        }
        Ok(Some(routed))
    }

    fn kept_rows(
        &mut self,
        rows: &Rows<'_>,
        table: &Arc<dm_binlog::MappedTable>,
        routed: &Arc<Routed>,
        src_ts: Option<UnixMillis>,
    ) -> Result<Flow, RunError> {
        let is_done = |number| self.is_done(&routed.source, number);
        if is_done(self.intake.current()) && self.slices_of(rows, table).all(is_done) {
            self.count_only(rows, table, src_ts)?;
            return Ok(Flow::Done);
        }
        let by_dm = self.written_by_dm(&routed.source);
        if by_dm == Written::Yes {
            self.counters.n_rows_filtered += self.count_only(rows, table, src_ts)?;
            return Ok(Flow::Done);
        }
        let is_replayed = by_dm == Written::Maybe;
        // Only the target's keys tell whether a change can be repeated.
        if is_replayed && self.is_postponed(routed) {
            return Ok(Flow::Wait(Blocked::Ddl(routed.target.clone())));
        }
        let overlap_error = |source| Error::OverlapFilter { table: routed.source.clone(), source };
        let place = self.overlap.enter(&self.stream.place());
        let place = place.map_err(|cause| self.error(&overlap_error(cause.into())))?;
        let is_parent = match self.is_parent(rows, routed, place)? {
            Need::Here(is_parent) => is_parent,
            Need::Wait(blocked) => return Ok(Flow::Wait(blocked)),
        };
        if !is_parent && self.overlap.holds_all(&routed.source, &routed.target, place) {
            self.counters.n_rows_filtered += self.count_only(rows, table, src_ts)?;
            return Ok(Flow::Done);
        }
        let way = match self.way(table, routed)? {
            Need::Here(way) => way,
            Need::Wait(blocked) => return Ok(Flow::Wait(blocked)),
        };
        if is_replayed && !self.may_repeat(&way) {
            return Err(self.error(&Error::KeylessReplay { table: routed.target.clone() }));
        }
        let filter = self.row_filter(&routed.source).map_err(|error| self.error(&error))?;
        let is_filtered_by = |column| filter.as_ref().is_some_and(|filter| filter.reads(rows.kind, column));
        let parent = if is_parent { Some(self.parent(routed, place)?) } else { None };
        let is_referred = |column| parent.as_ref().is_some_and(|parent| parent.is_referred(column));
        let reader = rows.reader_without(&table.plan, |column| {
            way.can_do_without(column) && !is_referred(column) && !is_filtered_by(column)
        });
        let mut reader = reader.map_err(|cause| match cause {
            dm_binlog::Error::PartialImage { .. } => self.error(&Error::PartialImage { table: routed.source.clone() }),
            cause => self.error(&Error::Decode(cause)),
        })?;
        let (mut before, mut after) = (Vec::new(), Vec::new());
        let mut n_left = reader.remaining_bytes();
        while reader.next(&mut before, &mut after).map_err(|cause| self.error(&Error::Decode(cause)))? {
            let row_at = (n_left, reader.remaining_bytes());
            let n_bytes = n_left.saturating_sub(reader.remaining_bytes());
            n_left = reader.remaining_bytes();
            self.count_one(n_bytes as u64, src_ts)?;
            if self.is_done(&routed.source, self.intake.current()) {
                continue;
            }
            // MariaDB's hashes of long keys and a hidden row id come after the columns.
            before.truncate(way.n_source_columns());
            after.truncate(way.n_source_columns());
            let is_dropped = filter.as_ref().map_or(Ok(false), |filter| filter.drops(rows.kind, [&before, &after]));
            if is_dropped.map_err(|source| self.error(&Error::Expression { table: routed.source.clone(), source }))? {
                self.counters.n_rows_filtered += 1;
                continue;
            }
            let (old, new) = match rows.kind {
                RowsKind::Insert => (None, Some(after.as_slice())),
                RowsKind::Update => (Some(before.as_slice()), Some(after.as_slice())),
                RowsKind::Delete => (Some(before.as_slice()), None),
            };
            let applies = self
                .overlap
                .applies(&routed.source, &routed.target, place, old, new)
                .map_err(|cause| self.error(&overlap_error(cause)))?;
            let walk = match (&parent, old) {
                (Some(parent), Some(old)) => self.walk(parent, old, new)?,
                (None, _) | (_, None) => None,
            };
            let images = (old, new);
            let (old, new, safe) = match applies {
                None => (old, new, false),
                Some(applies) => (old.filter(|_| applies.old), new.filter(|_| applies.new), applies.safe),
            };
            let safe = safe || is_replayed;
            let is_held = old.is_none() && new.is_none();
            if is_held && walk.is_none() {
                self.counters.n_rows_filtered += 1;
                continue;
            }
            match (old, new) {
                (None, None) => {}
                (Some(_), Some(_)) => self.counters.n_updates += 1,
                (Some(_), None) => self.counters.n_deletes += 1,
                (None, _) => self.counters.n_inserts += 1,
            }
            let (old, new) = if is_held { images } else { (old, new) };
            let children = walk.map(|walk| Box::new(Children { walk, only: is_held }));
            match &way {
                Way::Now(mapping) => {
                    let change = mapping.change(old, new);
                    let change =
                        change.map_err(|source| self.error(&Error::Map { table: routed.source.clone(), source }))?;
                    self.intake.push(change.with_children(children), routed.uses, safe);
                }
                Way::Later(structure) => {
                    let row = PostponedRow {
                        at: 0,
                        row: rows.keep(row_at.0, row_at.1),
                        map: Arc::clone(table),
                        routed: Arc::clone(routed),
                        structure: Arc::clone(structure),
                        takes_old: old.is_some(),
                        takes_new: new.is_some(),
                        children,
                    };
                    self.intake.postpone(row, routed.uses, safe);
                }
            }
        }
        Ok(Flow::Done)
    }

    /// The expression filters of a table whose structure is known by now; `None` when it has none.
    fn row_filter(&mut self, table: &TableName) -> Result<Option<Arc<RowFilter>>, Error> {
        let (config, version) = (&self.config, self.structures.version());
        if config.expression_filters_of(table).next().is_none() {
            return Ok(None);
        }
        if let Some((_, filter)) = self.row_filters.get(table).filter(|(compiled_for, _)| *compiled_for == version) {
            return Ok(Some(Arc::clone(filter)));
        }
        let unknown = || Error::NoStructure { table: table.clone(), why: "its expression filter needs one".to_owned() };
        let (structure, zone) =
            (self.structures.table(table).ok_or_else(unknown)?, config.expression_filters.zone.as_ref());
        let filter = RowFilter::compile(config.expression_filters_of(table), structure, zone, config.flavor);
        let filter = Arc::new(filter.map_err(|source| Error::Expression { table: table.clone(), source })?);
        self.row_filters.insert(table.clone(), (version, Arc::clone(&filter)));
        Ok(Some(filter))
    }

    pub(super) fn written_by_dm(&self, table: &TableName) -> Written {
        let place = self.stream.place();
        self.config.replay.as_ref().map_or(Written::No, |replay| replay.of_rows(table, place.end, place.gtid))
    }

    /// Safe mode needs a key to find the row that is there already.
    fn may_repeat(&self, way: &Way) -> bool {
        matches!(way, Way::Now(mapping) if mapping.has_row_key())
            || self.config.replay.as_ref().is_some_and(|replay| replay.is_accepted)
    }

    /// Counts one row; if the slice is full, in the next one.
    fn count_one(&mut self, n_bytes: u64, src_ts: Option<UnixMillis>) -> Result<(), RunError> {
        if self.stream.transaction().is_some_and(|transaction| transaction.whole) {
            return Ok(());
        }
        if self.intake.is_full() {
            self.check_cut()?;
            self.cut_slice(src_ts)?;
        }
        self.intake.count_row(n_bytes);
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

    /// Whether a slice ends before one of the event's rows.
    pub(super) fn cuts_slice(&self, rows: &Rows<'_>) -> bool {
        // Most events are too small for that, and need not be decoded here.
        if self.intake.has_room_for(rows.data_bytes() as u64) || self.stream.transaction().is_some_and(|it| it.whole) {
            return false;
        }
        self.tables.get(rows.table_id).map_or(self.intake.is_full(), |table| self.slices_of(rows, table).count() > 1)
    }

    /// The numbers of the slices that the rows of the event belong to.
    fn slices_of(&self, rows: &Rows<'_>, table: &dm_binlog::MappedTable) -> impl Iterator<Item = SequenceNumber> {
        let mut preview = self.intake.preview();
        for n_bytes in readable(rows, table) {
            preview.count_row(n_bytes);
        }
        let current = self.intake.current().0;
        (current..=current + preview.n_cuts).map(SequenceNumber)
    }

    fn way(&mut self, table: &Arc<dm_binlog::MappedTable>, routed: &Routed) -> Result<Need<Way>, RunError> {
        if self.is_postponed(routed) {
            return Ok(match self.postponed_structure(table, routed) {
                Need::Here(structure) => Need::Here(Way::Later(structure)),
                Need::Wait(blocked) => Need::Wait(blocked),
            });
        }
        Ok(match self.mapping(table, routed)? {
            Need::Here(mapping) => Need::Here(Way::Now(mapping)),
            Need::Wait(blocked) => Need::Wait(blocked),
        })
    }

    /// The compiled mapping for rows under this table map.
    fn mapping(
        &mut self,
        table: &Arc<dm_binlog::MappedTable>,
        routed: &Routed,
    ) -> Result<Need<Arc<Mapping>>, RunError> {
        self.take_stored_structures();
        if let Some(compiled) = self.catalog.mapping(&routed.source)
            && (Arc::ptr_eq(&compiled.map, table) || is_same_map(&compiled.map, table))
        {
            return Ok(Need::Here(Arc::clone(&compiled.mapping)));
        }
        let target = match self.target_structure(&routed.target) {
            Need::Here(target) => target,
            Need::Wait(blocked) => return Ok(Need::Wait(blocked)),
        };
        let source = match self.source_structure(table, routed, target.as_deref())? {
            Need::Here(source) => source,
            Need::Wait(blocked) => return Ok(Need::Wait(blocked)),
        };
        let Some(target) = target else {
            return Err(self.error(&Error::TargetMissing { table: routed.target.clone() }));
        };
        let mapping = self.catalog.compile(&self.config, routed, &source, &target, Arc::clone(table));
        mapping.map(Need::Here).map_err(|error| self.error(&error))
    }

    pub(in crate::engine) fn target_structure(&mut self, table: &TableName) -> Need<Option<Arc<dm_ddl::table::Table>>> {
        match self.catalog.target(table) {
            TargetKnowledge::Known(structure) => Need::Here(structure),
            TargetKnowledge::Asked => Need::Wait(Blocked::TargetStructure(table.clone())),
            TargetKnowledge::Unknown => {
                if self.catalog.ask(table) {
                    self.questions.push_back(Command::ReadTarget { table: table.clone() });
                }
                Need::Wait(Blocked::TargetStructure(table.clone()))
            }
        }
    }

    /// Asks for the source's structure and what its log says of later changes, once.
    pub(super) fn ask_source<T>(&mut self, table: &TableName) -> Need<T> {
        if self.structures.ask(table) {
            let (from, server_uuid) = (self.stream.transaction_location(), self.stream.server_uuid().to_owned());
            self.questions.push_back(Command::ReadSource { table: table.clone(), from, server_uuid });
        }
        Need::Wait(Blocked::SourceStructure(table.clone()))
    }

    /// The structure by which these rows were written: the tracked one, else what the source and the target have, as far as the
    /// source's log shows that it was so at the rows' place; else 36027.
    fn source_structure(
        &mut self,
        map: &dm_binlog::MappedTable,
        routed: &Routed,
        target: Option<&dm_ddl::table::Table>,
    ) -> Result<Need<Arc<dm_ddl::table::Table>>, RunError> {
        let answer = match self.structures.knowledge(&routed.source) {
            Knowledge::Known(structure) if fits(&structure, map, self.config.flavor) => {
                return Ok(Need::Here(structure));
            }
            Knowledge::Answered(answer) => answer,
            Knowledge::Asked | Knowledge::Unknown => return Ok(self.ask_source(&routed.source)),
            Knowledge::Known(structure) => {
                if fits_with_row_id(&structure, map, self.config.flavor) {
                    let Some(answer) = self.structures.answer_of(&routed.source) else {
                        return Ok(self.ask_source(&routed.source));
                    };
                    if answer.confirms_row_id(&structure, map, self.config.history_settings()) {
                        self.structures.forget_answer(&routed.source);
                        return Ok(Need::Here(structure));
                    }
                }
                self.structures.forget(&routed.source);
                return Ok(self.ask_source(&routed.source));
            }
        };
        if let Some(blocked) = self.renamed_parent(&routed.source) {
            return Ok(Need::Wait(blocked));
        }
        let structure =
            answer.structure(&routed.source, map, target, self.config.history_settings()).map_err(|why| {
                let table = routed.source.clone();
                // Such a table has hidden columns, so no structure fits its rows.
                self.error(&match answer.now.as_ref().is_some_and(dm_ddl::table::Table::is_system_versioned) {
                    true => {
                        Error::Map { table: table.clone(), source: dm_row::mapping::Error::SystemVersioned { table } }
                    }
                    false => Error::NoStructure { table, why },
                })
            })?;
        let structure = self.with_foreign_keys(routed, &structure, &answer, target)?;
        self.structures.learn(&routed.source, Arc::clone(&structure), self.intake.current());
        Ok(Need::Here(structure))
    }
}

/// The sizes of all rows that can be read; an event without any counts as one row.
fn readable(rows: &Rows<'_>, table: &dm_binlog::MappedTable) -> Vec<u64> {
    let whole = vec![rows.data_bytes() as u64];
    let Ok(mut reader) = rows.reader_without(&table.plan, |_| true) else { return whole };
    let (mut before, mut after) = (Vec::new(), Vec::new());
    let mut sizes = Vec::new();
    let mut n_left = reader.remaining_bytes();
    while let Ok(true) = reader.next(&mut before, &mut after) {
        sizes.push(n_left.saturating_sub(reader.remaining_bytes()) as u64);
        n_left = reader.remaining_bytes();
    }
    if sizes.is_empty() { whole } else { sizes }
}

fn is_same_map(a: &dm_binlog::MappedTable, b: &dm_binlog::MappedTable) -> bool {
    a.columns == b.columns && a.metadata.names == b.metadata.names && a.metadata.unsigned == b.metadata.unsigned
}
