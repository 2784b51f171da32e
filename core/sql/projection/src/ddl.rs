//! Decides what the target executes for a DDL statement of the binlog, and refuses those that would
//! expose a column.
//!
//! The rules match by name, so a rename can *expose* a column: no rule covers its new name, and its
//! values would be replicated.

use dm_ddl::{
    Piece, StatementKind,
    statement::TableRole,
    table::{SchemaDefaults, Table},
};
use dm_model::TableName;

use crate::{Error, IgnoredColumns, rewrite::Rewrite};

/// A DDL statement on one source table.
#[derive(Debug, Clone, Copy)]
pub struct SourceDdl<'a> {
    pub rules: &'a IgnoredColumns,
    pub piece: &'a Piece,
    /// The complete definition of the table before the statement, or of its LIKE model. `None` if
    /// it is unknown.
    pub before: Option<&'a Table>,
    /// The defaults of the table's database.
    pub schema: Option<&'a SchemaDefaults>,
}

impl SourceDdl<'_> {
    /// Checks that ignored columns stay ignored. This must also hold for a statement that is
    /// filtered or skipped.
    ///
    /// # Errors
    /// An ignored column gets a name, or moves to a migrated table, that no rule covers.
    pub fn check_renames(&self, is_migrated: impl Fn(&TableName) -> bool) -> Result<(), Error> {
        for (from, to) in self.moves().iter().filter(|(_, to)| is_migrated(to)) {
            self.rules.check_covers(from, to, self.before)?;
        }

        let Some(table) = self.piece.target().filter(is_migrated) else { return Ok(()) };
        let old = self.rules.of(&table);
        let new = self.rules.of(self.piece.renamed_to().as_ref().unwrap_or(&table));
        match self.piece.renamed_columns().find(|(from, to)| old.ignores(from) && !new.ignores(to))
        {
            Some((from, to)) => {
                Err(Error::Exposed { table, column: from.to_owned(), new_name: format!("`{to}`") })
            }
            None => Ok(()),
        }
    }

    /// The statement for the projected table; `None` if it concerns only ignored columns.
    ///
    /// # Errors
    /// The resulting table cannot do without an ignored column, or the statement has no equivalent
    /// without it.
    pub fn projected(&self) -> Result<Option<Piece>, Error> {
        let Self { rules, piece, .. } = *self;
        let Some(table) = piece.target() else { return Ok(Some(piece.clone())) };
        let name = piece.renamed_to().unwrap_or_else(|| table.clone());
        let after = self.after();
        match &after {
            Some(after) if piece.kind() == StatementKind::CreateTable => {
                rules.check_new_table(&name, after)?
            }
            Some(after) => rules.check_table(&name, after)?,
            None => {}
        }

        let refusal =
            |reason: &str| Error::Statement { table: table.clone(), reason: reason.to_owned() };
        let projection = rules.of(&name);
        // This is the opposite direction of `check_renames`, hence `to` before `from`: the new name
        // of a column or table must not be ignored where the old one was migrated.
        if piece
            .renamed_columns()
            .any(|(from, to)| !projection.ignores(from) && projection.ignores(to))
            || self
                .moves()
                .iter()
                .any(|(from, to)| rules.check_covers(to, from, self.before).is_err())
        {
            return Err(refusal(
                "a migrated column becomes an ignored one, so the target must drop it",
            ));
        }

        if projection.keeps_all() {
            return Ok(Some(piece.clone()));
        }
        if piece.is_alter_ignore() {
            return Err(refusal(
                "ALTER IGNORE may delete rows because of values that the target lacks",
            ));
        }

        Rewrite::new(&projection, piece, self.before, after.as_ref())
            .finish()
            .map_err(|it| refusal(&it.to_string()))
    }

    /// The complete definition after a statement that creates or alters the table, if it can be
    /// determined.
    pub fn after(&self) -> Option<Table> {
        if self.piece.tables().any(|(role, _)| role == TableRole::LikeSource) {
            return self.before.cloned();
        }
        match self.piece.kind() {
            StatementKind::DropTable | StatementKind::RenameTable => None,
            _ => self.piece.table_def_after(self.before, self.schema).map(|(table, _)| table),
        }
    }

    /// The pairs of tables from and to which the statement moves rows or columns.
    fn moves(&self) -> Vec<(TableName, TableName)> {
        let Some(own) = self.piece.target() else { return Vec::new() };
        let pairs = |(role, other): (TableRole, TableName)| match role {
            TableRole::RenameTo => vec![(own.clone(), other)],
            TableRole::LikeSource => vec![(other, own.clone())],
            TableRole::ExchangePartner => vec![(own.clone(), other.clone()), (other, own.clone())],
            TableRole::Target | TableRole::RenameFrom | TableRole::ForeignKeyParent => Vec::new(),
        };

        self.piece.tables().flat_map(pairs).collect()
    }
}
