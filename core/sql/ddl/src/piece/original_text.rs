//! Parts of a statement as they were written. They preserve what a [`Table`](crate::table::Table)
//! does not keep: display widths, checks, options of indexes.

use crate::piece::Piece;
use crate::syntax::alter::AlterClause;
use crate::syntax::column::ColumnDef;

impl Piece {
    /// The text of one of this piece's clauses.
    pub fn written_clause(&self, clause: &AlterClause) -> String {
        self.statement.source.slice(clause.run.clone())
    }

    /// The type and the attributes of one of this piece's columns.
    pub fn written_column(&self, def: &ColumnDef) -> String {
        let end = def.attribute_runs.last().unwrap_or(&def.type_run).end;
        self.statement.source.slice(def.type_run.start..end)
    }
}
