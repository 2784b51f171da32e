//! The source tables' structures as of the transaction that is being read.
//!
//! Structures come from `dm_table_structure`, from tracked DDL, or from the source's answer. Each new one is stored in
//! the next transaction of any applier, so that a successor can decode the same rows. Structures that are not known are
//! requested.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use dm_ddl::{
    Piece,
    table::{SchemaDefaults, Table},
    tracker::Tracker,
};
use dm_fence::{Existence, SequenceNumber};
use dm_model::TableName;

use crate::{
    StoredStructure,
    changed_tables::FreedNames,
    ddl_findings::DdlFindings,
    history::{
        LaterStatement, Settings, Since, TableFacts,
        foreign_keys::KeysThen,
        lineage::{Lineage, change_of_schema},
    },
    is_schema,
    table_map_check::fits_with_row_id,
    tool_table::ToolTable,
    views::is_removed_as_view,
};

pub const FOREIGN_KEYS_CHANGED: &str = "the source changed its foreign keys later";

/// The state of a table's structure.
#[derive(Debug, Clone)]
pub enum Knowledge {
    Known(Arc<Table>),
    /// The source's answer, not yet compared with a row.
    Answered(Arc<SourceStructure>),
    /// The source was asked.
    Asked,
    Unknown,
}

/// What the source says of a table now, and what has happened to it since the place of the rows.
#[derive(Debug)]
pub struct SourceStructure {
    pub now: Option<Table>,
    pub since: Since,
    pub foreign_keys: KeysThen,
    /// The statements since the place. Empty unless the target has to show the foreign keys.
    pub later: Vec<LaterStatement>,
    pub lineage: Lineage,
    /// A later statement that may have changed the default charset of the table's schema.
    pub change_of_schema: Option<String>,
    /// See `views::is_removed_as_view`.
    pub is_removed_as_view: Option<bool>,
}

impl SourceStructure {
    /// `now`: the table in the source. `later`: the statements from the asked place to the end of the binlog.
    pub fn new(table: &TableName, now: Option<Table>, later: &[LaterStatement]) -> Self {
        let foreign_keys = KeysThen::of(table, now.as_ref(), later);
        Self {
            since: Since::of(table, later),
            later: if foreign_keys.needs_target() { later.to_vec() } else { Vec::new() },
            foreign_keys,
            lineage: Lineage::of(table, now.as_ref(), later),
            change_of_schema: change_of_schema(&table.schema, later),
            is_removed_as_view: is_removed_as_view(table, later),
            now,
        }
    }

    /// The structure at the asked place when no table map is at hand; `None` when the table did not exist then. The error says why
    /// nothing tells it.
    pub fn structure_without_rows(
        &self,
        table: &TableName,
        target: Option<&Table>,
        settings: Settings<'_>,
    ) -> Result<Option<Arc<Table>>, String> {
        let Some(mut structure) = self.columns_and_keys(table, target, settings)? else { return Ok(None) };
        let has_none = structure.foreign_keys.is_empty();
        match (self.foreign_keys.known(target), &self.foreign_keys) {
            (Some(keys), _) => structure.foreign_keys = keys.to_vec(),
            (None, KeysThen::Hidden) if has_none => {}
            (None, _) => return Err(FOREIGN_KEYS_CHANGED.to_owned()),
        }
        Ok(Some(Arc::new(structure)))
    }

    /// The same, but its foreign keys may be those of another time or of the target.
    pub fn columns_and_keys(
        &self,
        table: &TableName,
        target: Option<&Table>,
        settings: Settings<'_>,
    ) -> Result<Option<Table>, String> {
        self.since.structure_with_keys(self.facts(table, target, settings))
    }

    /// The structure of the rows with this table map. `target`: what their target table has now. The error says why nothing tells it.
    pub fn structure(
        &self,
        table: &TableName,
        map: &dm_binlog::MappedTable,
        target: Option<&Table>,
        settings: Settings<'_>,
    ) -> Result<Arc<Table>, String> {
        let facts = TableFacts { rows: Some((map, settings.flavor)), ..self.facts(table, target, settings) };
        let with_row_id = |why| {
            let found = self.columns_and_keys(table, target, settings).ok().flatten();
            found.filter(|it| self.confirms_row_id(it, map, settings)).ok_or(why)
        };
        self.since.structure(facts).or_else(with_row_id).map(Arc::new)
    }

    /// Whether the rows have these columns and a hidden row id: the source's table shows that no column is missing.
    pub fn confirms_row_id(&self, structure: &Table, map: &dm_binlog::MappedTable, settings: Settings<'_>) -> bool {
        fits_with_row_id(structure, map, settings.flavor) && !self.lineage.contradicts(structure)
    }

    fn facts<'a>(&'a self, table: &'a TableName, target: Option<&'a Table>, settings: Settings<'a>) -> TableFacts<'a> {
        let Settings { servers, collations, may_keep_dropped, .. } = settings;
        TableFacts {
            table,
            rows: None,
            lineage: &self.lineage,
            now: self.now.as_ref(),
            target,
            servers,
            collations,
            may_keep_dropped,
        }
    }
}

#[derive(Debug)]
pub struct Structures {
    tracker: Tracker,
    /// Tables that exist or may exist, and whose structure is not known.
    without_structure: BTreeMap<TableName, Existence>,
    /// Former tables whose rows have stayed in the target.
    with_rows_left: BTreeSet<TableName>,
    tool_tables: BTreeMap<TableName, ToolTable>,
    answers: BTreeMap<TableName, Arc<SourceStructure>>,
    asked: BTreeSet<TableName>,
    pub found: DdlFindings,
    /// Stored structures that begin at a transaction that is still to be read.
    later: BTreeMap<SequenceNumber, Vec<StoredStructure>>,
    /// The last transaction for which stored structures were taken.
    taken_for: Option<SequenceNumber>,
    /// Their tables.
    taken: Vec<TableName>,
    unsaved: Vec<StoredStructure>,
    /// Goes up with every change of a structure.
    version: u64,
}

/// What runs in the target for a DDL of the source.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Runs {
    AsInSource,
    /// What an operator said, or nothing.
    Elsewise,
}

/// Structures that change while a DDL is decided; the original [`Structures`] stay unchanged.
#[derive(Debug)]
pub struct Trial<'a> {
    structures: &'a Structures,
    /// The tables that pieces have named.
    tried: Tracker,
    named: BTreeSet<TableName>,
    /// A former owner has stored the result of the DDL: the structures already include it.
    is_followed: bool,
}

impl Trial<'_> {
    pub fn schema_defaults(&self, schema: &str) -> Option<&SchemaDefaults> {
        self.structures.schema_defaults(schema)
    }

    pub fn found(&self) -> &DdlFindings {
        &self.structures.found
    }

    pub fn table(&self, table: &TableName) -> Option<&Table> {
        if self.named.contains(table) { self.tried.table(table) } else { self.structures.table(table) }
    }

    /// Whether the structures include the DDL already.
    pub fn is_followed(&self) -> bool {
        self.is_followed
    }

    /// The tables that were known before the statement.
    pub fn names(&self) -> impl Iterator<Item = &TableName> {
        self.structures.tables().map(|(name, _)| name)
    }

    /// Applies a piece, for the pieces after it.
    pub fn follow(&mut self, piece: &Piece) {
        if self.is_followed {
            return;
        }
        self.include(piece.tables().map(|(_, table)| table));
        self.tried.apply(piece);
    }

    /// From now on these tables follow the pieces, also those that rename their parents.
    pub fn include(&mut self, tables: impl IntoIterator<Item = TableName>) {
        for table in tables.into_iter().filter(|_| !self.is_followed) {
            if let (Some(structure), true) = (self.structures.table(&table), self.named.insert(table.clone())) {
                self.tried.put(table, structure.clone());
            }
        }
    }
}

impl Structures {
    /// Takes all stored structures; those of transactions after `low_watermark` are used when their transaction is
    /// read. `case_sensitive`: whether the source distinguishes `T` and `t`.
    pub fn new(mut stored: Vec<StoredStructure>, low_watermark: SequenceNumber, case_sensitive: bool) -> Self {
        let mut structures = Self {
            tracker: Tracker::new(case_sensitive),
            without_structure: BTreeMap::new(),
            with_rows_left: BTreeSet::new(),
            tool_tables: BTreeMap::new(),
            answers: BTreeMap::new(),
            asked: BTreeSet::new(),
            found: DdlFindings::default(),
            later: BTreeMap::new(),
            taken_for: None,
            taken: Vec::new(),
            unsaved: Vec::new(),
            version: 0,
        };
        stored.sort_by_key(|entry| entry.from_sequence_number);
        for entry in stored {
            if entry.from_sequence_number <= low_watermark {
                structures.set(entry);
            } else {
                structures.later.entry(entry.from_sequence_number).or_default().push(entry);
            }
        }
        structures
    }

    /// What the schema gives to tables that name no charset, if it is known.
    pub fn schema_defaults(&self, schema: &str) -> Option<&SchemaDefaults> {
        self.tracker.schema_defaults(schema).filter(|defaults| **defaults != SchemaDefaults::default())
    }

    /// A transaction begins: structures that were stored for it are valid from here on. Returns the tables concerned.
    pub fn begin(&mut self, transaction: SequenceNumber) -> Vec<(TableName, Existence)> {
        let mut tables = Vec::new();
        while let Some(first) = self.later.first_entry().filter(|first| *first.key() <= transaction) {
            self.taken_for = Some(*first.key());
            self.taken = first.get().iter().map(|entry| entry.table.clone()).collect();
            for entry in first.remove() {
                tables.push((entry.table.clone(), entry.existence));
                self.set(entry);
            }
        }
        tables
    }

    /// Applies a DDL's piece in `transaction`, unless a former owner has stored its result. Returns the changed
    /// structures. `seen`: other tables that are known to exist.
    pub fn follow(
        &mut self,
        piece: &Piece,
        freed: &FreedNames,
        seen: &[TableName],
        transaction: SequenceNumber,
        runs: Runs,
    ) -> Vec<StoredStructure> {
        if self.taken_for == Some(transaction) {
            return Vec::new();
        }
        self.version += 1;
        let defaults = |tracker: &Tracker| tracker.schema_defaults(piece.database()?).map(SchemaDefaults::to_table);
        let old_defaults = defaults(&self.tracker);
        let mut changed = self.tracker.apply(piece);
        for (table, foreign_keys) in std::mem::take(&mut self.found.foreign_keys_after) {
            let Some(structure) = self.tracker.table(&table).cloned() else { continue };
            self.tracker.put(table, Table { foreign_keys, ..structure });
        }
        for table in changed.iter().filter(|table| self.found.doubts.contains_key(table)) {
            self.tracker.remove(table);
        }
        let new_defaults = defaults(&self.tracker);
        let of_schema = piece.database().filter(|_| new_defaults != old_defaults);
        let of_schema =
            of_schema.map(|it| StoredStructure::new(TableName::new(it, ""), transaction, new_defaults.map(Arc::new)));
        if runs == Runs::Elsewise {
            self.leave_out(&piece.added_columns(), &changed);
        }
        let named = self.without_structure.keys().chain(seen).filter(|table| freed.contains(table));
        let mut unknown: BTreeSet<TableName> = named.cloned().collect();
        // The source renames views with the same statement, so the old name has to be a table's.
        unknown.extend(piece.renamed_to().filter(|_| !unknown.is_empty()));
        changed.extend(unknown.difference(&changed.iter().cloned().collect()).cloned());
        let stored = |table: TableName| {
            self.answers.remove(&table);
            let structure = self.tracker.table(&table).cloned().map(Arc::new);
            let existence = if freed.contains(&table) { Existence::Gone } else { Existence::Exists };
            let entry = StoredStructure { existence, ..StoredStructure::new(table, transaction, structure) };
            self.note_existence(&entry);
            entry
        };
        changed.into_iter().map(stored).chain(of_schema).collect()
    }

    pub fn with_rows_left(&self) -> impl Iterator<Item = &TableName> {
        self.with_rows_left.iter()
    }

    pub fn note_existence(&mut self, entry: &StoredStructure) {
        if entry.existence == Existence::RowsLeft {
            self.with_rows_left.insert(entry.table.clone());
        } else {
            self.with_rows_left.remove(&entry.table);
        }
        if entry.structure.is_none() && entry.tool_table.is_none() && !entry.existence.is_over() {
            self.without_structure.insert(entry.table.clone(), entry.existence);
        } else {
            self.without_structure.remove(&entry.table);
        }
    }

    /// The tables that exist or may exist, and whose structure is not known.
    pub fn without_structure(&self) -> impl Iterator<Item = (&TableName, Existence)> {
        self.without_structure.iter().map(|(table, existence)| (table, *existence))
    }

    /// The target may lack these columns.
    fn leave_out(&mut self, columns: &[&str], changed: &[TableName]) {
        for table in changed.iter().filter(|_| !columns.is_empty()) {
            let Some(mut after) = self.tracker.table(table).cloned() else { continue };
            for column in &mut after.columns {
                column.left_out |= columns.iter().any(|name| name.eq_ignore_ascii_case(&column.name));
            }
            self.tracker.put(table.clone(), after);
        }
    }

    pub fn table(&self, table: &TableName) -> Option<&Table> {
        self.tracker.table(table)
    }

    /// All structures that are known.
    pub fn tables(&self) -> impl Iterator<Item = (&TableName, &Table)> {
        self.tracker.iter().filter_map(|(table, structure)| Some((table, structure?)))
    }

    /// Another number whenever some structure is another one.
    pub fn version(&self) -> u64 {
        self.version
    }

    /// A copy of the structures as of `transaction`, on which the pieces of a statement are tried.
    pub fn trial(&self, transaction: SequenceNumber) -> Trial<'_> {
        // Names are spelled as in rows events.
        let tried = Tracker::new(true);
        Trial { structures: self, tried, named: BTreeSet::new(), is_followed: self.taken_for == Some(transaction) }
    }

    /// True while an answer from the source is expected.
    pub fn is_asked(&self, table: &TableName) -> bool {
        self.asked.contains(table)
    }

    pub fn knowledge(&self, table: &TableName) -> Knowledge {
        if let Some(structure) = self.tracker.table(table) {
            Knowledge::Known(Arc::new(structure.clone()))
        } else if let Some(answer) = self.answers.get(table) {
            Knowledge::Answered(Arc::clone(answer))
        } else if self.asked.contains(table) {
            Knowledge::Asked
        } else {
            Knowledge::Unknown
        }
    }

    /// Notes that the structure is requested from the source. False when it already was.
    pub fn ask(&mut self, table: &TableName) -> bool {
        self.asked.insert(table.clone())
    }

    /// The source's answer. Ignored when nothing was requested (late, twice).
    pub fn answer(&mut self, table: TableName, now: Option<Table>, later: &[LaterStatement]) {
        if self.asked.remove(&table) {
            self.answers.insert(table.clone(), Arc::new(SourceStructure::new(&table, now, later)));
        }
    }

    /// The structure of the rows of `from_sequence_number` was found: it is valid from there on and has to be stored.
    pub fn learn(&mut self, table: &TableName, structure: Arc<Table>, from_sequence_number: SequenceNumber) {
        self.version += 1;
        self.answers.remove(table);
        self.tracker.put(table.clone(), (*structure).clone());
        self.without_structure.remove(table);
        self.unsaved.push(StoredStructure::new(table.clone(), from_sequence_number, Some(structure)));
    }

    /// The structure of a table, or the defaults of a schema, before the DDL that is being read. It is stored under the number of an
    /// earlier transaction, if one is given: under the DDL's own number it would count as the DDL's result.
    pub fn learn_before_ddl(&mut self, table: TableName, structure: Arc<Table>, earlier: Option<SequenceNumber>) {
        let from_sequence_number = earlier.unwrap_or_default();
        let entry = StoredStructure::new(table, from_sequence_number, Some(structure));
        self.unsaved.extend(earlier.map(|_| entry.clone()));
        self.set(entry);
    }

    /// The known structure is not that of the rows: the source has to say.
    pub fn forget(&mut self, table: &TableName) {
        self.version += 1;
        if self.tracker.table(table).is_some() {
            self.without_structure.insert(table.clone(), Existence::Exists);
        }
        self.tracker.remove(table);
        self.answers.remove(table);
    }

    /// What the next transaction has to store.
    pub fn take_unsaved(&mut self) -> Vec<StoredStructure> {
        std::mem::take(&mut self.unsaved)
    }

    pub fn has_unsaved(&self) -> bool {
        !self.unsaved.is_empty()
    }

    /// Whether a former owner has stored the result of this transaction.
    pub fn is_stored(&self, transaction: SequenceNumber) -> bool {
        self.taken_for == Some(transaction)
    }

    /// The source's answer, also for a table whose structure is known.
    pub fn answer_of(&self, table: &TableName) -> Option<&Arc<SourceStructure>> {
        self.answers.get(table)
    }

    pub fn forget_answer(&mut self, table: &TableName) {
        self.answers.remove(table);
    }

    pub fn tool_tables(&self) -> &BTreeMap<TableName, ToolTable> {
        &self.tool_tables
    }

    /// Changes a table of an online schema change tool. Returns what has to be stored.
    pub fn set_tool_table(
        &mut self,
        table: TableName,
        known: Option<ToolTable>,
        from: SequenceNumber,
    ) -> StoredStructure {
        let existence = if known.is_some() { Existence::Exists } else { Existence::Gone };
        let entry = StoredStructure { tool_table: known, ..StoredStructure::without_structure(table, from, existence) };
        self.set(entry.clone());
        entry
    }

    /// As [`set_tool_table`](Self::set_tool_table), outside a DDL: the next transaction stores it.
    pub fn learn_tool_table(&mut self, table: TableName, known: ToolTable, from: SequenceNumber) {
        let entry = self.set_tool_table(table, Some(known), from);
        self.unsaved.push(entry);
    }

    /// The tables whose stored structures were taken last.
    pub fn last_taken(&self) -> &[TableName] {
        &self.taken
    }

    /// What was stored under the number of this transaction is not its result: it belongs to another table.
    pub fn expect_result(&mut self) {
        self.taken_for = None;
    }

    /// What is known of a table, for the stream that applies it from `from_sequence_number` on.
    pub fn entry(&self, table: &TableName, from_sequence_number: SequenceNumber) -> StoredStructure {
        let structure = match is_schema(table) {
            true => self.tracker.schema_defaults(&table.schema).map(SchemaDefaults::to_table),
            false => self.table(table).cloned(),
        };
        let (structure, tool_table) = (structure.map(Arc::new), self.tool_tables.get(table).cloned());
        let existence = match structure.is_some() || tool_table.is_some() {
            true => Existence::Exists,
            false if self.with_rows_left.contains(table) => Existence::RowsLeft,
            false => self.without_structure.get(table).copied().unwrap_or(Existence::Gone),
        };
        StoredStructure {
            existence,
            tool_table,
            ..StoredStructure::new(table.clone(), from_sequence_number, structure)
        }
    }

    pub fn set(&mut self, entry: StoredStructure) {
        self.note_existence(&entry);
        let StoredStructure { table, structure, tool_table, .. } = entry;
        self.version += 1;
        match tool_table {
            Some(known) => self.tool_tables.insert(table.clone(), known),
            None => self.tool_tables.remove(&table),
        };
        match structure.as_deref() {
            _ if table.table.is_empty() => {
                let Table { charset, collation, .. } = structure.as_deref().cloned().unwrap_or_default();
                self.tracker.set_schema_defaults(&table.schema, SchemaDefaults { charset, collation });
            }
            Some(structure) => self.tracker.put(table, structure.clone()),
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

    fn stored(from: u64, comment: &str) -> StoredStructure {
        let structure = Some(Arc::new(table(comment)));
        StoredStructure::new(TableName::new("s", "t"), SequenceNumber(from), structure)
    }

    fn comment(structures: &Structures) -> Option<String> {
        match structures.knowledge(&TableName::new("s", "t")) {
            Knowledge::Known(table) => table.comment.clone(),
            Knowledge::Answered(_) | Knowledge::Asked | Knowledge::Unknown => None,
        }
    }

    #[test]
    fn the_newest_structure_before_the_first_transaction_holds_until_a_later_one_begins() {
        let mut structures =
            Structures::new(vec![stored(20, "later"), stored(1, "old"), stored(9, "held")], SequenceNumber(10), true);
        assert_eq!(comment(&structures).as_deref(), Some("held"));
        assert!(structures.begin(SequenceNumber(19)).is_empty());
        assert_eq!(structures.begin(SequenceNumber(20)), [(TableName::new("s", "t"), Existence::Exists)]);
        assert_eq!(comment(&structures).as_deref(), Some("later"));
        assert!(!structures.has_unsaved());
    }

    #[test]
    fn an_answer_nobody_asked_for_is_ignored() {
        let mut structures = Structures::new(Vec::new(), SequenceNumber(1), true);
        let name = TableName::new("s", "t");
        structures.answer(name.clone(), Some(table("late")), &[]);
        assert!(matches!(structures.knowledge(&name), Knowledge::Unknown));
        assert!(structures.ask(&name) && !structures.ask(&name));
        structures.answer(name.clone(), None, &[]);
        assert!(matches!(structures.knowledge(&name), Knowledge::Answered(answer) if answer.now.is_none()));
    }

    #[test]
    fn what_is_learned_is_stored_once() {
        let mut structures = Structures::new(Vec::new(), SequenceNumber(1), true);
        structures.learn(&TableName::new("s", "t"), Arc::new(table("new")), SequenceNumber(5));
        assert_eq!(structures.take_unsaved().len(), 1);
        assert!(structures.take_unsaved().is_empty());
        assert_eq!(comment(&structures).as_deref(), Some("new"));
    }
}
