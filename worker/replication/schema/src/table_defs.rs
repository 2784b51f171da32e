//! The schema tracker: holds the source tables' definitions as of the transaction that is being
//! read.
//!
//! A definition is loaded from `dm_table_structure`, or results from applying DDL, one piece at a
//! time. An unknown definition is requested from the source and derived from its answer: the
//! current definition and the DDL logged since the position being read. Each new definition is
//! stored with the next transaction of any applier, so that the subtask's next owner can decode the
//! same rows.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use dm_ddl::{
    Piece, StatementKind,
    table::{SchemaDefaults, Table},
    tracker::Tracker,
};
use dm_fence::{Existence, SequenceNumber};
use dm_model::TableName;

use crate::{
    RenamedToExcluded, StoredTableDef,
    changed_tables::FreedNames,
    ddl_findings::DdlFindings,
    history::{
        ChangesSince, LaterStatement, Settings, TableFacts,
        foreign_keys::HistoricalForeignKeys,
        table_history::{TableHistory, change_of_schema},
    },
    is_schema,
    table_map_check::fits_with_row_id,
    tool_table::ToolTable,
    views::{Trace, is_removed_as_view},
};

/// The reason reported when a table's foreign keys at the requested position cannot be derived.
pub const FOREIGN_KEYS_CHANGED: &str = "the source changed its foreign keys later";

/// The state of a table's definition.
#[derive(Debug, Clone)]
pub enum TableDefState {
    Known(Arc<Table>),
    /// The source has answered, but the answer has not been checked yet against a table map, the
    /// binlog event that lists the column types of the rows.
    Answered(Arc<SourceTableDef>),
    /// The definition was requested from the source, and the answer is pending.
    Asked,
    Unknown,
}

/// A table's current definition in the source, and its history since the requested binlog position.
#[derive(Debug)]
pub struct SourceTableDef {
    /// The current definition; `None` if the source has no table of this name.
    pub now: Option<Table>,
    /// Whether later DDL has changed the table's columns.
    pub since: ChangesSince,
    /// The foreign keys at the position, as far as the source shows them.
    pub foreign_keys: HistoricalForeignKeys,
    /// The statements since the position. Empty unless the target is needed to determine the
    /// foreign keys.
    pub later: Vec<LaterStatement>,
    /// The table's later DDL, traced through renames.
    pub table_history: TableHistory,
    /// A later statement that may have changed the default charset of the table's schema.
    pub change_of_schema: Option<String>,
    /// Whether the first later statement that removes this name treats it as a view; `None` if
    /// there is none.
    pub is_removed_as_view: Option<bool>,
    /// Evidence for [`Views::is_view`](crate::views::Views::is_view).
    pub trace: Trace,
}

impl SourceTableDef {
    /// `now`: the table in the source. `later`: the statements from the asked position to the end
    /// of the binlog.
    pub fn new(table: &TableName, now: Option<Table>, later: &[LaterStatement]) -> Self {
        let foreign_keys = HistoricalForeignKeys::of(table, now.as_ref(), later);
        Self {
            since: ChangesSince::of(table, later),
            later: if foreign_keys.needs_target() { later.to_vec() } else { Vec::new() },
            foreign_keys,
            table_history: TableHistory::of(table, now.as_ref(), later),
            change_of_schema: change_of_schema(&table.schema, later),
            is_removed_as_view: is_removed_as_view(table, later),
            trace: Trace::of(table, later),
            now,
        }
    }

    /// The definition at the requested position, derived without a table map; `None` if the table
    /// did not exist there. The error says why the definition cannot be determined.
    pub fn table_def_without_rows(
        &self,
        table: &TableName,
        target: Option<&Table>,
        settings: Settings<'_>,
    ) -> Result<Option<Arc<Table>>, String> {
        let Some(mut table_def) = self.columns_and_keys(table, target, settings)? else {
            return Ok(None);
        };

        let has_none = table_def.foreign_keys.is_empty();
        match (self.foreign_keys.known(target), &self.foreign_keys) {
            (Some(keys), _) => table_def.foreign_keys = keys.to_vec(),
            // `Hidden`: later DDL, such as DROP TABLE, erased the evidence. With no sign of a key,
            // assume none.
            (None, HistoricalForeignKeys::Hidden) if has_none => {}
            (None, _) => return Err(FOREIGN_KEYS_CHANGED.to_owned()),
        }

        Ok(Some(Arc::new(table_def)))
    }

    /// Like `table_def_without_rows`, but does not derive the foreign keys: they may be newer, or
    /// the target's.
    pub fn columns_and_keys(
        &self,
        table: &TableName,
        target: Option<&Table>,
        settings: Settings<'_>,
    ) -> Result<Option<Table>, String> {
        self.since.table_def_with_keys(self.facts(table, target, settings))
    }

    /// The definition for decoding rows with this table map. `target`: the current definition of
    /// their target table. The error says why the definition cannot be determined.
    pub fn table_def(
        &self,
        table: &TableName,
        map: &dm_binlog::MappedTable,
        target: Option<&Table>,
        settings: Settings<'_>,
    ) -> Result<Arc<Table>, String> {
        let facts = TableFacts {
            rows: Some((map, settings.flavor)),
            ..self.facts(table, target, settings)
        };

        // If no definition matches the table map, its last column may be a hidden row id. Derive
        // without the map then.
        let with_row_id = |why| {
            let found = self.columns_and_keys(table, target, settings).ok().flatten();
            found.filter(|table_def| self.confirms_row_id(table_def, map, settings)).ok_or(why)
        };

        self.since.table_def(facts).or_else(with_row_id).map(Arc::new)
    }

    /// Whether the table map's extra column is the hidden row id of Alibaba Cloud RDS, and not one
    /// that `table_def` lacks according to the source's current definition.
    pub fn confirms_row_id(
        &self,
        table_def: &Table,
        map: &dm_binlog::MappedTable,
        settings: Settings<'_>,
    ) -> bool {
        fits_with_row_id(table_def, map, settings.flavor)
            && !self.table_history.contradicts(table_def)
    }

    fn facts<'a>(
        &'a self,
        table: &'a TableName,
        target: Option<&'a Table>,
        settings: Settings<'a>,
    ) -> TableFacts<'a> {
        let Settings { servers, collations, may_keep_dropped, .. } = settings;
        TableFacts {
            table,
            rows: None,
            table_history: &self.table_history,
            now: self.now.as_ref(),
            target,
            servers,
            collations,
            may_keep_dropped,
        }
    }
}

/// The definitions that one binlog reader knows. Each is valid from a sequence number. At a DDL,
/// the reader calls `begin`, plans on a `trial`, and then calls `follow`. For an unknown table, it
/// calls `ask`, receives the `answer`, and passes the derived definition to `learn`.
#[derive(Debug)]
pub struct TableDefs {
    /// The known definitions, to which DDL is applied in memory.
    tracker: Tracker,
    /// Tables that exist or may exist, and whose definition is not known.
    without_table_def: BTreeMap<TableName, Existence>,
    /// Tables that no longer exist in the source, but whose rows remain in the target.
    with_rows_left: BTreeSet<TableName>,
    /// Those of them that were renamed to an excluded name.
    renamed_to_excluded: BTreeMap<TableName, RenamedToExcluded>,
    /// The tables and databases that the task has had, and that are gone from both servers.
    gone: BTreeSet<TableName>,
    /// The working tables of online schema change tools, such as gh-ost's `_t_gho`.
    tool_tables: BTreeMap<TableName, ToolTable>,
    answers: BTreeMap<TableName, Arc<SourceTableDef>>,
    asked: BTreeSet<TableName>,
    /// What lookups have determined about the current DDL. A table in its `uncertainties` has no
    /// known definition afterwards.
    pub found: DdlFindings,
    /// Stored table definitions that begin at a transaction that is still to be read.
    later: BTreeMap<SequenceNumber, Vec<StoredTableDef>>,
    /// The last transaction whose stored definitions `begin` has activated.
    taken_for: Option<SequenceNumber>,
    /// The tables whose definitions were activated for `taken_for`.
    taken: Vec<TableName>,
    /// Definitions that were learned outside a DDL's result, and that no transaction has stored
    /// yet.
    unsaved: Vec<StoredTableDef>,
    /// Incremented whenever a table definition changes.
    version: u64,
    /// See [`take_touched`](Self::take_touched).
    touched: BTreeSet<TableName>,
}

/// A scratch view to which a DDL's pieces are applied during planning; the original [`TableDefs`]
/// stay unchanged.
#[derive(Debug)]
pub struct Trial<'a> {
    table_defs: &'a TableDefs,
    /// Working copies of the definitions of the tables in `named`.
    tried: Tracker,
    named: BTreeSet<TableName>,
    /// A former owner has stored the result of the DDL: the table definitions already include it.
    is_followed: bool,
}

impl Trial<'_> {
    pub fn schema_defaults(&self, schema: &str) -> Option<&SchemaDefaults> {
        self.table_defs.schema_defaults(schema)
    }

    pub fn found(&self) -> &DdlFindings {
        &self.table_defs.found
    }

    pub fn table(&self, table: &TableName) -> Option<&Table> {
        if self.named.contains(table) {
            self.tried.table(table)
        } else {
            self.table_defs.table(table)
        }
    }

    /// Whether the table was dropped before the statement, and its target has kept its rows.
    pub fn has_left_rows(&self, table: &TableName) -> bool {
        self.table_defs.with_rows_left.contains(table)
    }

    /// The tables for which [`has_left_rows`](Self::has_left_rows) holds.
    pub fn with_rows_left(&self) -> impl Iterator<Item = &TableName> {
        self.table_defs.with_rows_left()
    }

    /// Whether the target keeps the table for the swap of an online schema change.
    pub fn is_kept_for_swap(&self, table: &TableName) -> bool {
        self.table_defs.tool_tables.values().any(|known| known.keeps() == Some(table))
    }

    /// See [`TableDefs::is_schema_dropped`].
    pub fn is_schema_dropped(&self, schema: &str) -> bool {
        self.table_defs.is_schema_dropped(schema)
    }

    /// The tables that were [`RenamedToExcluded`] before the statement.
    pub fn renamed_to_excluded(&self) -> impl Iterator<Item = &TableName> {
        self.table_defs.renamed_to_excluded.keys()
    }

    /// Whether the table definitions include the DDL already.
    pub fn is_followed(&self) -> bool {
        self.is_followed
    }

    /// The tables that were known before the statement.
    pub fn names(&self) -> impl Iterator<Item = &TableName> {
        self.table_defs.tables().map(|(name, _)| name)
    }

    /// Applies a piece, so that the statement's following pieces see its result.
    pub fn follow(&mut self, piece: &Piece) {
        if self.is_followed {
            return;
        }
        self.include(piece.tables().map(|(_, table)| table));
        self.tried.apply(piece);
    }

    /// Adds working copies of these tables, so that later pieces update them, even by renaming a
    /// foreign key's parent.
    pub fn include(&mut self, tables: impl IntoIterator<Item = TableName>) {
        if self.is_followed {
            return;
        }

        for table in tables {
            if let (Some(table_def), true) =
                (self.table_defs.table(&table), self.named.insert(table.clone()))
            {
                self.tried.put(table, table_def.clone());
            }
        }
    }
}

impl TableDefs {
    /// Takes all stored table definitions; those of transactions after `low_watermark` are used
    /// when their transaction is read. `case_sensitive`: whether the source distinguishes `T` and
    /// `t`.
    pub fn new(
        mut stored: Vec<StoredTableDef>,
        low_watermark: SequenceNumber,
        case_sensitive: bool,
    ) -> Self {
        let mut table_defs = Self {
            tracker: Tracker::new(case_sensitive),
            without_table_def: BTreeMap::new(),
            with_rows_left: BTreeSet::new(),
            renamed_to_excluded: BTreeMap::new(),
            gone: BTreeSet::new(),
            tool_tables: BTreeMap::new(),
            answers: BTreeMap::new(),
            asked: BTreeSet::new(),
            found: DdlFindings::default(),
            later: BTreeMap::new(),
            taken_for: None,
            taken: Vec::new(),
            unsaved: Vec::new(),
            version: 0,
            touched: BTreeSet::new(),
        };

        stored.sort_by_key(|entry| entry.from_sequence_number);
        for entry in stored {
            if entry.from_sequence_number <= low_watermark {
                table_defs.set(entry);
            } else {
                table_defs.later.entry(entry.from_sequence_number).or_default().push(entry);
            }
        }

        table_defs
    }

    /// The database's default charset and collation, if known.
    pub fn schema_defaults(&self, schema: &str) -> Option<&SchemaDefaults> {
        self.tracker
            .schema_defaults(schema)
            .filter(|defaults| **defaults != SchemaDefaults::default())
    }

    /// Activates the stored definitions that are valid from `transaction` or earlier. Returns the
    /// affected tables.
    pub fn begin(&mut self, transaction: SequenceNumber) -> Vec<(TableName, Existence)> {
        let mut tables = Vec::new();
        while let Some(first) = self.later.first_entry().filter(|first| *first.key() <= transaction)
        {
            self.taken_for = Some(*first.key());
            self.taken = first.get().iter().map(|entry| entry.table.clone()).collect();
            for entry in first.remove() {
                tables.push((entry.table.clone(), entry.existence));
                self.set(entry);
            }
        }

        tables
    }

    /// Applies a DDL's piece in `transaction`, unless a former owner has stored its result. Returns
    /// the changed definitions. `freed`: the names that the piece drops or renames away. `seen`:
    /// tables that the caller knows to exist, even if they are not tracked here. `left_out`: the
    /// columns that the piece adds, and that the target does not get.
    pub fn follow(
        &mut self,
        piece: &Piece,
        freed: &FreedNames,
        seen: &[TableName],
        transaction: SequenceNumber,
        left_out: &[&str],
    ) -> Vec<StoredTableDef> {
        self.touched.extend(piece.tables().map(|(_, table)| table));
        if self.taken_for == Some(transaction) {
            return Vec::new();
        }

        self.version += 1;
        let defaults = |tracker: &Tracker| {
            tracker.schema_defaults(piece.database()?).map(SchemaDefaults::to_table)
        };
        let old_defaults = defaults(&self.tracker);
        let mut changed = self.tracker.apply(piece);

        // An `ALTER TABLE … RENAME TO` may silently lose foreign keys, so those looked up in the
        // source take precedence.
        for (table, foreign_keys) in std::mem::take(&mut self.found.foreign_keys_after) {
            let Some(table_def) = self.tracker.table(&table).cloned() else { continue };
            self.touched.insert(table.clone());
            self.tracker.put(table, Table { foreign_keys, ..table_def });
        }

        for table in changed.iter().filter(|table| self.found.uncertainties.contains_key(table)) {
            self.tracker.remove(table);
        }

        let new_defaults = defaults(&self.tracker);
        let of_schema = self.follow_schema(piece, old_defaults, new_defaults, transaction);

        self.leave_out(left_out, &changed);

        // Tables without a known definition also need an entry when they are dropped or renamed.
        let named =
            freed.among(&self.without_table_def).chain(seen).filter(|table| freed.contains(table));
        let mut unknown: BTreeSet<TableName> = named.cloned().collect();

        // RENAME TABLE also renames views, so record the new name only if the old one is known to
        // be a table.
        if !unknown.is_empty() {
            unknown.extend(piece.renamed_to());
        }
        changed.extend(unknown.difference(&changed.iter().cloned().collect()).cloned());

        let stored = |table: TableName| {
            self.answers.remove(&table);
            let table_def = self.tracker.table(&table).cloned().map(Arc::new);
            let existence =
                if freed.contains(&table) { Existence::Gone } else { Existence::Exists };
            let entry =
                StoredTableDef { existence, ..StoredTableDef::new(table, transaction, table_def) };
            self.note_existence(&entry);

            entry
        };

        changed.into_iter().map(stored).chain(of_schema).collect()
    }

    /// The entry of the piece's database, if the piece changes its defaults or its existence.
    fn follow_schema(
        &mut self,
        piece: &Piece,
        old_defaults: Option<Table>,
        new_defaults: Option<Table>,
        transaction: SequenceNumber,
    ) -> Option<StoredTableDef> {
        let name = TableName::new(piece.database()?, "");
        let (existence, is_changed) = if piece.kind() == StatementKind::DropDatabase {
            (Existence::Gone, self.gone.insert(name.clone()))
        } else {
            (Existence::Exists, self.gone.remove(&name))
        };

        (is_changed || new_defaults != old_defaults).then(|| StoredTableDef {
            existence,
            ..StoredTableDef::new(name, transaction, new_defaults.map(Arc::new))
        })
    }

    pub fn with_rows_left(&self) -> impl Iterator<Item = &TableName> {
        self.with_rows_left.iter()
    }

    /// The databases that a DDL or a stored entry has shown to exist.
    pub fn schemas(&self) -> impl Iterator<Item = &str> {
        self.tracker.schemas().filter(|schema| !self.is_schema_dropped(schema))
    }

    /// Whether the last DDL of the database was its DROP DATABASE.
    pub fn is_schema_dropped(&self, schema: &str) -> bool {
        self.gone.contains(&TableName::new(schema, ""))
    }

    /// Whether the task has replicated a table of this name. An entry without a definition is no
    /// proof, because it may come from a list of the source's tables at a later position.
    pub fn has_had(&self, table: &TableName) -> bool {
        self.table(table).is_some()
            || self.with_rows_left.contains(table)
            || self.gone.contains(table)
    }

    /// Updates the lists of tables without a definition from `entry`. `is_over`: the source no
    /// longer has the table.
    pub fn note_existence(&mut self, entry: &StoredTableDef) {
        self.touched.insert(entry.table.clone());
        if entry.existence == Existence::RowsLeft {
            self.with_rows_left.insert(entry.table.clone());
        } else {
            self.with_rows_left.remove(&entry.table);
        }

        if entry.existence == Existence::Gone {
            self.gone.insert(entry.table.clone());
        } else {
            self.gone.remove(&entry.table);
        }

        match &entry.renamed_to_excluded {
            Some(former) => self.renamed_to_excluded.insert(entry.table.clone(), former.clone()),
            None => self.renamed_to_excluded.remove(&entry.table),
        };

        if entry.table_def.is_none() && entry.tool_table.is_none() && !entry.existence.is_over() {
            self.without_table_def.insert(entry.table.clone(), entry.existence);
        } else {
            self.without_table_def.remove(&entry.table);
        }
    }

    /// The tables that exist or may exist, and whose definition is not known.
    pub fn without_table_def(&self) -> impl Iterator<Item = (&TableName, Existence)> {
        self.without_table_def.iter().map(|(table, existence)| (table, *existence))
    }

    /// The table's entry in [`without_table_def`](Self::without_table_def).
    pub fn existence_without_def(&self, table: &TableName) -> Option<Existence> {
        self.without_table_def.get(table).copied()
    }

    /// Marks columns that the target may lack, because the DDL that adds them was skipped or
    /// replaced.
    fn leave_out(&mut self, columns: &[&str], changed: &[TableName]) {
        if columns.is_empty() {
            return;
        }

        for table in changed {
            let Some(mut after) = self.tracker.table(table).cloned() else { continue };
            for column in &mut after.columns {
                column.left_out |=
                    columns.iter().any(|name| name.eq_ignore_ascii_case(&column.name));
            }
            self.tracker.put(table.clone(), after);
        }
    }

    pub fn table(&self, table: &TableName) -> Option<&Table> {
        self.tracker.table(table)
    }

    /// All table definitions that are known.
    pub fn tables(&self) -> impl Iterator<Item = (&TableName, &Table)> {
        self.tracker.iter().filter_map(|(table, table_def)| Some((table, table_def?)))
    }

    /// A counter that increases whenever any table definition changes.
    pub fn version(&self) -> u64 {
        self.version
    }

    /// The tables that a DDL has named, or whose definition or existence has changed, since the
    /// last call.
    pub fn take_touched(&mut self) -> BTreeSet<TableName> {
        std::mem::take(&mut self.touched)
    }

    /// A copy of the table definitions as of `transaction`, on which the pieces of a statement are
    /// tried.
    pub fn trial(&self, transaction: SequenceNumber) -> Trial<'_> {
        // Case-sensitive matching (`true`) suffices: names in DDL were already given the letter
        // case of row events.
        let tried = Tracker::new(true);
        Trial {
            table_defs: self,
            tried,
            named: BTreeSet::new(),
            is_followed: self.taken_for == Some(transaction),
        }
    }

    /// True while an answer from the source is expected.
    pub fn is_asked(&self, table: &TableName) -> bool {
        self.asked.contains(table)
    }

    pub fn state_of(&self, table: &TableName) -> TableDefState {
        if let Some(table_def) = self.tracker.table(table) {
            TableDefState::Known(Arc::new(table_def.clone()))
        } else if let Some(answer) = self.answers.get(table) {
            TableDefState::Answered(Arc::clone(answer))
        } else if self.asked.contains(table) {
            TableDefState::Asked
        } else {
            TableDefState::Unknown
        }
    }

    /// Records that the definition is being requested from the source. Returns false if a request
    /// is already pending.
    pub fn ask(&mut self, table: &TableName) -> bool {
        self.asked.insert(table.clone())
    }

    /// Records the source's answer. A late or duplicate answer, for which no request is pending, is
    /// ignored.
    pub fn answer(&mut self, table: TableName, now: Option<Table>, later: &[LaterStatement]) {
        if self.asked.remove(&table) {
            self.answers.insert(table.clone(), Arc::new(SourceTableDef::new(&table, now, later)));
        }
    }

    /// Records a derived definition that is valid from `from_sequence_number` on, and queues it for
    /// storing.
    pub fn learn(
        &mut self,
        table: &TableName,
        table_def: Arc<Table>,
        from_sequence_number: SequenceNumber,
    ) {
        self.version += 1;
        self.touched.insert(table.clone());
        self.answers.remove(table);
        self.tracker.put(table.clone(), (*table_def).clone());
        self.without_table_def.remove(table);
        self.unsaved.push(StoredTableDef::new(
            table.clone(),
            from_sequence_number,
            Some(table_def),
        ));
    }

    /// Records a table's definition, or a database's defaults, from before the DDL that is being
    /// read. It is stored under `earlier`, if given: under the DDL's own sequence number it would
    /// count as the DDL's result.
    pub fn learn_before_ddl(
        &mut self,
        table: TableName,
        table_def: Arc<Table>,
        earlier: Option<SequenceNumber>,
    ) {
        let from_sequence_number = earlier.unwrap_or_default();
        let entry = StoredTableDef::new(table, from_sequence_number, Some(table_def));
        self.unsaved.extend(earlier.map(|_| entry.clone()));
        self.set(entry);
    }

    /// Discards a definition that does not match the row events, so that it is requested from the
    /// source again.
    pub fn forget(&mut self, table: &TableName) {
        self.version += 1;
        self.touched.insert(table.clone());
        if self.tracker.table(table).is_some() {
            self.without_table_def.insert(table.clone(), Existence::Exists);
        }

        self.tracker.remove(table);
        self.answers.remove(table);
    }

    /// Takes the definitions that the next transaction has to store.
    pub fn take_unsaved(&mut self) -> Vec<StoredTableDef> {
        std::mem::take(&mut self.unsaved)
    }

    /// Whether a former owner has stored the result of this transaction.
    pub fn is_stored(&self, transaction: SequenceNumber) -> bool {
        self.taken_for == Some(transaction)
    }

    /// The source's answer, also for a table whose definition is known.
    pub fn answer_of(&self, table: &TableName) -> Option<&Arc<SourceTableDef>> {
        self.answers.get(table)
    }

    pub fn forget_answer(&mut self, table: &TableName) {
        self.answers.remove(table);
    }

    pub fn tool_tables(&self) -> &BTreeMap<TableName, ToolTable> {
        &self.tool_tables
    }

    /// Sets the state of an online schema change tool's table; `None` if it no longer exists.
    /// Returns the row to store.
    pub fn set_tool_table(
        &mut self,
        table: TableName,
        known: Option<ToolTable>,
        from: SequenceNumber,
    ) -> StoredTableDef {
        let existence = if known.is_some() { Existence::Exists } else { Existence::Gone };
        let entry = StoredTableDef {
            tool_table: known,
            ..StoredTableDef::without_table_def(table, from, existence)
        };
        self.set(entry.clone());
        entry
    }

    /// As [`set_tool_table`](Self::set_tool_table), outside a DDL: the next transaction stores it.
    pub fn learn_tool_table(&mut self, table: TableName, known: ToolTable, from: SequenceNumber) {
        let entry = self.set_tool_table(table, Some(known), from);
        self.unsaved.push(entry);
    }

    /// The tables whose stored definitions `begin` activated most recently.
    pub fn last_taken(&self) -> &[TableName] {
        &self.taken
    }

    /// Lets `follow` apply the current DDL although definitions are stored under its sequence
    /// number: they belong to another table and are not its result.
    pub fn expect_result(&mut self) {
        self.taken_for = None;
    }

    /// The table's tracked state as a row to store, valid from `from_sequence_number` on. It is
    /// used, for example, to hand the table over to another binlog reader.
    pub fn entry(&self, table: &TableName, from_sequence_number: SequenceNumber) -> StoredTableDef {
        let table_def = match is_schema(table) {
            true => self.tracker.schema_defaults(&table.schema).map(SchemaDefaults::to_table),
            false => self.table(table).cloned(),
        };
        let table_def = table_def.map(Arc::new);
        let tool_table = self.tool_tables.get(table).cloned();
        let existence = match table_def.is_some() || tool_table.is_some() {
            true => Existence::Exists,
            false if self.with_rows_left.contains(table) => Existence::RowsLeft,
            false => self.without_table_def.get(table).copied().unwrap_or(Existence::Gone),
        };

        StoredTableDef {
            existence,
            tool_table,
            renamed_to_excluded: self.renamed_to_excluded.get(table).cloned(),
            ..StoredTableDef::new(table.clone(), from_sequence_number, table_def)
        }
    }

    /// Replaces the tracked state of a table with `entry`, without queuing it for storing.
    pub fn set(&mut self, entry: StoredTableDef) {
        self.note_existence(&entry);
        let StoredTableDef { table, table_def, tool_table, .. } = entry;
        self.version += 1;

        match tool_table {
            Some(known) => self.tool_tables.insert(table.clone(), known),
            None => self.tool_tables.remove(&table),
        };

        match table_def.as_deref() {
            // An empty table name stands for the database's defaults.
            _ if table.table.is_empty() => {
                let Table { charset, collation, .. } =
                    table_def.as_deref().cloned().unwrap_or_default();
                self.tracker
                    .set_schema_defaults(&table.schema, SchemaDefaults { charset, collation });
            }
            Some(table_def) => self.tracker.put(table, table_def.clone()),
            None => self.tracker.remove(&table),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn table(comment: &str) -> Table {
        Table { comment: Some(comment.to_owned()), ..Table::default() }
    }

    fn stored(from: u64, comment: &str) -> StoredTableDef {
        let table_def = Some(Arc::new(table(comment)));
        StoredTableDef::new(TableName::new("s", "t"), SequenceNumber(from), table_def)
    }

    fn comment(table_defs: &TableDefs) -> Option<String> {
        match table_defs.state_of(&TableName::new("s", "t")) {
            TableDefState::Known(table) => table.comment.clone(),
            TableDefState::Answered(_) | TableDefState::Asked | TableDefState::Unknown => None,
        }
    }

    #[test]
    fn the_newest_definition_before_the_first_transaction_holds_until_a_later_one_begins() {
        let mut table_defs = TableDefs::new(
            vec![stored(20, "later"), stored(1, "old"), stored(9, "held")],
            SequenceNumber(10),
            true,
        );

        assert_eq!(comment(&table_defs).as_deref(), Some("held"));
        assert!(table_defs.begin(SequenceNumber(19)).is_empty());
        assert_eq!(
            table_defs.begin(SequenceNumber(20)),
            [(TableName::new("s", "t"), Existence::Exists)]
        );
        assert_eq!(comment(&table_defs).as_deref(), Some("later"));
        assert!(table_defs.take_unsaved().is_empty());
    }

    #[test]
    fn an_answer_nobody_asked_for_is_ignored() {
        let mut table_defs = TableDefs::new(Vec::new(), SequenceNumber(1), true);
        let name = TableName::new("s", "t");
        table_defs.answer(name.clone(), Some(table("late")), &[]);
        assert!(matches!(table_defs.state_of(&name), TableDefState::Unknown));
        assert!(table_defs.ask(&name) && !table_defs.ask(&name));

        table_defs.answer(name.clone(), None, &[]);
        assert!(matches!(
            table_defs.state_of(&name),
            TableDefState::Answered(answer) if answer.now.is_none()
        ));
    }

    #[test]
    fn what_is_learned_is_stored_once() {
        let mut table_defs = TableDefs::new(Vec::new(), SequenceNumber(1), true);
        table_defs.learn(&TableName::new("s", "t"), Arc::new(table("new")), SequenceNumber(5));
        assert_eq!(table_defs.take_unsaved().len(), 1);
        assert!(table_defs.take_unsaved().is_empty());
        assert_eq!(comment(&table_defs).as_deref(), Some("new"));
    }
}
