//! Extracts from the SQL text of a DDL what the table definitions before and after it do not show:
//! renames, CHECK constraints and partition operations. For example, `RENAME COLUMN a TO b` and
//! `DROP a, ADD b INT` can produce the same definition, but only the first keeps the values.
//!
//! The shard-DDL lock uses this to decide when the DDL of one shard may alter the merged table. An
//! opaque clause runs as written, once all shards have reached it. A DDL with a `danger` waits for
//! an operator.

use std::collections::{BTreeMap, BTreeSet};

use dm_ddl::alter::{AlterClause, Change, ColumnPosition, PartitionChange};
use dm_ddl::column::ColumnDef;
use dm_ddl::create_table::{Element as Listed, TableOption};
use dm_ddl::index::Constraint;
use dm_ddl::statement::{Body, TableRole};
use dm_ddl::table::{Index, plain_words};
use dm_ddl::{ParseContext, Piece, SqlMode, pieces};
use dm_model::{Flavor, TableName, quoting::quote_identifier};

use super::{Clause, ClauseKind};
use crate::element::ElementKey;

/// What the statements of one DDL say, regardless of the table that they run on.
#[derive(Debug, Default)]
pub(crate) struct Text {
    sql_mode: SqlMode,
    /// The columns that the DDL names, each with the index of the last statement that names it.
    pub(super) named: BTreeMap<ElementKey, usize>,
    pub(super) added: BTreeSet<ElementKey>,
    pub(super) dropped: BTreeSet<ElementKey>,
    /// The columns that a MODIFY or CHANGE gives a position with FIRST or AFTER.
    pub(super) moved: BTreeSet<ElementKey>,
    pub(super) renames: Vec<(String, String)>,
    /// The SQL text of each column definition.
    pub(super) columns: BTreeMap<ElementKey, String>,
    /// Each added index, with its SQL text.
    pub(super) indexes: Vec<(Index, String)>,
    /// The name of each dropped constraint, with the SQL text of its clause.
    pub(super) dropped_constraints: Vec<(String, String)>,
    /// The opaque clauses that shards can pass one at a time.
    pub(super) clauses: Vec<Clause>,
    /// Clauses whose effect no table definition shows, in a canonical spelling.
    pub(super) opaque: BTreeSet<String>,
    /// The opaque clauses that only change how rows are divided into partitions. They remove no
    /// row, and the table still accepts every row that it accepted before.
    pub(super) repartitioning: BTreeSet<String>,
    /// The DDL has a DROP PARTITION or TRUNCATE PARTITION.
    pub(super) empties_partitions: bool,
    /// An opaque part may change the values of existing rows.
    pub(super) may_change_values: bool,
    /// Why the DDL is wrong for a merged table even if all shards run it.
    pub(super) danger: Option<&'static str>,
    /// The statement that is being read.
    statement_idx: usize,
    /// Several statements change one column. `MODIFY c INT` followed by `MODIFY c DECIMAL(9,2)`
    /// rounds its values, which the final definition does not show.
    has_steps: bool,
}

impl Text {
    pub(crate) fn read(target: &TableName, statements: &[String], sql_mode: u64) -> Self {
        let mut text = Self { sql_mode: SqlMode(sql_mode), ..Self::default() };
        for (at, sql) in statements.iter().enumerate() {
            text.statement_idx = at;
            match parse(target, sql, sql_mode) {
                Some(pieces) => pieces
                    .into_iter()
                    .for_each(|it| text.piece(target, &it.index_as_alter().unwrap_or(it))),
                None => text.require_operator(sql, "the lock cannot read it"),
            }
        }

        if text.has_steps {
            text.add_opaque(&statements.join("; "));
            text.may_change_values = true;
        }

        text
    }

    /// Whether the DDL drops a column, or may delete rows.
    pub(crate) fn drops_data(&self) -> bool {
        !self.dropped.is_empty() || self.empties_partitions || self.danger.is_some()
    }

    /// Normalizes a clause. Omits the names of new constraints, which have to differ between the
    /// shards of one schema.
    pub(super) fn canonical(&self, sql: &str) -> String {
        let mut words = plain_words(sql, self.sql_mode);

        // `ADD CONSTRAINT name CHECK …` becomes `ADD CHECK …`.
        if matches!(
            &words[..],
            [_, word, _, kind, ..] if word == "constraint" && (kind == "check" || kind == "foreign")
        ) {
            words.drain(1..3);
        }

        words.join(" ")
    }

    /// Records one operation. It is opaque if its effect on a table definition cannot be computed
    /// (`is_modelled`).
    fn piece(&mut self, target: &TableName, piece: &Piece) {
        if piece.tables().any(|(role, name)| role != TableRole::ForeignKeyParent && name != *target)
        {
            self.require_operator(piece.text(), "it also changes another table");
        } else if !piece.is_modelled() {
            self.add_opaque(piece.text());
            self.may_change_values = true;
        }

        match &piece.statement().body {
            Body::AlterTable(alter) => {
                if alter.ignore {
                    self.require_operator(
                        piece.text(),
                        "ALTER IGNORE would delete rows whose key another shard has, too",
                    );
                }
                alter.clauses.iter().for_each(|clause| self.clause(piece, clause));
            }
            Body::CreateIndex { .. } | Body::DropIndex { .. } => {}
            Body::TruncateTable => {
                self.add_opaque(piece.text());
                self.may_change_values = true;
            }
            Body::Database(_)
            | Body::CreateTable(_)
            | Body::DropTable { .. }
            | Body::RenameTable { .. }
            | Body::Head => {
                self.require_operator(
                    piece.text(),
                    "it would replace or remove the rows of all shards",
                );
            }
        }
    }

    fn clause(&mut self, piece: &Piece, clause: &AlterClause) {
        let sql = piece.written_clause(clause);
        match &clause.change {
            Change::AddColumn { def, .. } => self.add_column(piece, def),
            Change::AddList { elements, .. } => {
                for listed in elements {
                    match &listed.element {
                        Listed::Column(def) => self.add_column(piece, def),
                        Listed::Constraint(_) => self.add_opaque(&sql),
                    }
                }
            }
            Change::ModifyColumn { def, position, .. } => {
                self.change_column(piece, &def.column.name, def, position)
            }
            Change::ChangeColumn { old, def, position, .. } => {
                self.change_column(piece, old, def, position)
            }
            Change::RenameColumn { from, to } => self.rename(from, to),
            Change::DropColumn { name, .. } => {
                self.note_column(name);
                self.dropped.insert(ElementKey::column(name));
            }
            Change::SetDefault { column, .. } | Change::SetVisibility { column, .. } => {
                self.note_column(column)
            }
            Change::AddConstraint(Constraint::Index(def)) => {
                self.indexes.extend(
                    sql.get("ADD".len()..).map(|text| (def.index.clone(), text.trim().to_owned())),
                );
            }
            Change::DropForeignKey { name } | Change::DropConstraint { name } => {
                self.dropped_constraints.push((name.clone(), sql))
            }
            Change::Partition(PartitionChange::Drop { .. } | PartitionChange::Truncate) => {
                self.empties_partitions = true;
                self.add_opaque(&sql);
            }
            Change::Partition(PartitionChange::Add { .. } | PartitionChange::Coalesce) => {
                self.repartition(&sql)
            }
            // A server refuses to shrink the total range of RANGE partitions
            // (`ER_REORG_OUTSIDE_RANGE` in the server error reference). For LIST partitions it
            // silently deletes the rows whose value is no longer listed. See
            // `reorganize_deletes_unlisted_rows` in `tests/cases/servers/behaviour.txt`.
            Change::Partition(PartitionChange::Reorganize)
                if self.canonical(&sql).contains(" values less than ") =>
            {
                self.repartition(&sql);
            }
            Change::Partition(PartitionChange::Exchange { .. }) => {
                self.require_operator(&sql, "it also changes another table")
            }
            // DISCARD or IMPORT TABLESPACE. `Inert` clauses leave the table definition unchanged.
            Change::Inert | Change::Partition(PartitionChange::Other)
                if self.canonical(&sql).ends_with(" tablespace") =>
            {
                self.require_operator(&sql, "it would replace or remove the rows of all shards");
            }
            Change::Options(options)
                if options.iter().any(|it| matches!(it, TableOption::Other(_))) =>
            {
                self.add_clause(sql, ClauseKind::Options)
            }
            Change::AddConstraint(Constraint::Check { name }) => {
                let name = name.as_deref().map(str::to_lowercase);
                self.add_clause(sql, ClauseKind::AddCheck { name });
            }
            Change::Check
                if let [verb, .., name] = &plain_words(&sql, self.sql_mode)[..]
                    && verb == "drop" =>
            {
                self.add_clause(sql, ClauseKind::DropCheck { name: name.to_lowercase() });
            }
            // Nothing to record: comparing the definitions reveals these changes, or they change
            // nothing, like `ALGORITHM=INPLACE` and REBUILD PARTITION.
            Change::DropIndex { .. }
            | Change::DropPrimaryKey
            | Change::IndexVisibility { .. }
            | Change::Options(_)
            | Change::Partition(PartitionChange::Rebuild | PartitionChange::Other)
            | Change::Hint
            | Change::Inert => {}
            Change::AddConstraint(_)
            | Change::Check
            | Change::RenameIndex { .. }
            | Change::RenameTable { .. }
            | Change::Partition(_)
            | Change::Ttl { .. }
            | Change::NotModelled => self.add_opaque(&sql),
            // Omit the collation: sources may have different defaults, and their DDLs must still
            // compare as equal.
            Change::ConvertCharset { charset, .. } => {
                self.add_opaque(&format!("convert to {}", charset.as_deref().unwrap_or("default")));
            }
        }
    }

    fn add_column(&mut self, piece: &Piece, def: &ColumnDef) {
        self.added.insert(ElementKey::column(&def.column.name));
        self.define(piece, def);
    }

    fn change_column(
        &mut self,
        piece: &Piece,
        old: &str,
        def: &ColumnDef,
        position: &ColumnPosition,
    ) {
        self.rename(old, &def.column.name);
        self.define(piece, def);
        if *position != ColumnPosition::Same {
            self.moved.insert(ElementKey::column(&def.column.name));
        }
    }

    fn define(&mut self, piece: &Piece, def: &ColumnDef) {
        self.note_column(&def.column.name);
        let written = piece.written_column(def);
        let sql = format!("{} {written}", quote_identifier(&def.column.name));

        // A parsed column does not keep these attributes, so the lock cannot generate them.
        if plain_words(&written, self.sql_mode)
            .iter()
            .any(|it| ["check", "references", "compressed"].contains(&&**it))
        {
            self.add_opaque(&sql);
        }

        self.columns.insert(ElementKey::column(&def.column.name), sql);
    }

    fn rename(&mut self, old: &str, new: &str) {
        self.note_column(old);
        self.note_column(new);
        if old != new {
            self.renames.push((old.to_owned(), new.to_owned()));
        }
    }

    /// Records that the current statement names the column.
    fn note_column(&mut self, column: &str) {
        let earlier = self.named.insert(ElementKey::column(column), self.statement_idx);
        self.has_steps |= earlier.is_some_and(|at| at != self.statement_idx);
    }

    fn add_opaque(&mut self, sql: &str) {
        self.opaque.insert(self.canonical(sql));
    }

    fn add_clause(&mut self, sql: String, kind: ClauseKind) {
        self.add_opaque(&sql);
        self.clauses.push(Clause { key: self.canonical(&sql), sql, kind });
    }

    fn repartition(&mut self, sql: &str) {
        self.add_opaque(sql);
        self.repartitioning.insert(self.canonical(sql));
    }

    /// Marks the DDL as one that waits for an operator, who is shown `danger` as the reason.
    fn require_operator(&mut self, sql: &str, danger: &'static str) {
        self.add_opaque(sql);
        self.danger = Some(danger);
    }
}

/// Parses a statement into pieces. MariaDB is recognized by its versioned comments.
pub(crate) fn parse(target: &TableName, sql: &str, sql_mode: u64) -> Option<Vec<Piece>> {
    let flavor = if sql.contains("/*M!") { Flavor::MariaDb } else { Flavor::MySql };
    pieces(
        sql,
        &ParseContext { sql_mode: SqlMode(sql_mode), flavor, ..ParseContext::default() },
        &target.schema,
    )
    .ok()
}
