//! Works out the DDL of an online schema change from the table definitions before and after it. This is for a task that
//! has not seen the tool's statements, because it began in the middle.

use dm_ddl::{
    ParseContext, Piece, SqlMode,
    table::{Index, Table, print},
};
use dm_model::{TableName, name::quote_identifier};

use super::problem::Problem;

/// What the servers say about the real table.
#[derive(Debug)]
pub struct SwapTableDefs {
    /// In the source, directly after the swap. `None`: it was changed again.
    pub after: Option<Table>,
    /// In the target, without extracted columns. It is read only if the source's former table definition is not known.
    pub target: Option<Table>,
    /// The target executes an ALTER clause by clause.
    pub is_split: bool,
}

impl SwapTableDefs {
    pub(super) fn pieces(
        &self,
        real: &TableName,
        before: Option<&Table>,
        context: &ParseContext,
    ) -> Result<Vec<Piece>, Problem> {
        let after = self.after.as_ref().ok_or(Problem::ChangedAgain)?;
        let clauses = before.or(self.target.as_ref()).ok_or(Problem::NoOriginal)?.clauses_to(after)?;
        if clauses.is_empty() {
            return Err(Problem::NoChange);
        }
        // The target may differ on purpose, so nothing in it is dropped or modified. And after a crash between two clauses
        // the next owner would find fewer differences, and take the wrong ones for done.
        let is_safe = clauses.iter().all(|clause| clause.starts_with("ADD ")) && (!self.is_split || clauses.len() == 1);
        if before.is_none() && !is_safe {
            return Err(Problem::Unsure { clauses: clauses.join(", ") });
        }
        alter(real, &with_explicit_keys(before, after, clauses), context)
    }
}

/// A tool that writes out the CREATE TABLE of its ghost makes implicit keys explicit. No later key replaces them (ADR 31).
pub(super) fn with_explicit_keys(before: Option<&Table>, ghost: &Table, clauses: Vec<String>) -> Vec<String> {
    let keys = before.iter().flat_map(|table| &table.indexes).filter(|key| key.implicit);
    let stays = |key: &&Index| ghost.index(&key.name).is_some_and(|it| print::index(it) == print::index(key));
    let again =
        |key: &Index| [format!("DROP INDEX {}", quote_identifier(&key.name)), format!("ADD {}", print::index(key))];
    keys.filter(stays).flat_map(again).chain(clauses).collect()
}

/// One ALTER TABLE with clauses of [`Table::clauses_to`]; nothing if there are none.
pub(super) fn alter(table: &TableName, clauses: &[String], context: &ParseContext) -> Result<Vec<Piece>, Problem> {
    parse(&format!("ALTER TABLE {table} {}", clauses.join(", ")), SqlMode::default(), context)
}

/// Parses a text that was written for one `sql_mode` and will be executed in the session of the swap.
pub(super) fn parse(sql: &str, written_for: SqlMode, swap: &ParseContext) -> Result<Vec<Piece>, Problem> {
    let concerned = [
        (SqlMode::ANSI_QUOTES, "\""),
        (SqlMode::NO_BACKSLASH_ESCAPES, "\\"),
        (SqlMode::PIPES_AS_CONCAT, "||"),
        (SqlMode::REAL_AS_FLOAT, "real"),
    ];
    let differs = |mode| written_for.contains(mode) != swap.sql_mode.contains(mode);
    if concerned.into_iter().any(|(mode, text)| differs(mode) && sql.to_lowercase().contains(text)) {
        return Err(Problem::OtherMode { sql: sql.to_owned() });
    }
    Ok(dm_ddl::pieces(sql, swap, "")?)
}
