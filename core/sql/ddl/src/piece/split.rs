//! Splits DDL into pieces: one for every table of a DROP or TRUNCATE and for every pair of a
//! RENAME. An ALTER stays whole, because its clauses may depend on each other; `dm-translate`
//! splits it for TiDB. Only MariaDB's own clauses about partitions become several statements. Where
//! the grammar allows it, `IF EXISTS` or `IF NOT EXISTS` is added, and every name is qualified with
//! its database. A statement that is not DDL stays one piece with its own text.

use std::ops::Range;

use dm_model::{TableName, quoting::quote_identifier};

use crate::error::Error;
use crate::event_kind::{EventKind, kinds_of_clauses};
use crate::piece::Piece;
use crate::syntax::alter::{AlterClause, AlterTable, Change};
use crate::syntax::create_table::CreateTable;
use crate::syntax::lexer::{ParseContext, Span};
use crate::syntax::statement::{
    Body, Database, Statement, StatementKind, TableRef, TableRole, Treatment, parse,
};
use crate::table::Table;

mod names;
mod oracle_types;
mod partitions;
#[cfg(test)]
mod tests;

/// Parses a statement and splits it into pieces.
///
/// # Errors
/// As [`parse`] and [`split`].
pub fn pieces(
    sql: &str,
    context: &ParseContext,
    default_schema: &str,
) -> Result<Vec<Piece>, Error> {
    split(&parse(sql, context)?, default_schema)
}

/// Splits and normalises. `default_schema` is the session's database, empty when none was selected.
///
/// # Errors
/// [`Error::NoSchema`] when a name without schema meets no default.
pub fn split(statement: &Statement, default_schema: &str) -> Result<Vec<Piece>, Error> {
    if statement.treatment() != Treatment::Ddl {
        return Ok(vec![Piece { statement: statement.clone() }]);
    }

    let names = qualify(statement, default_schema)?;
    let split = Split { statement, names, default_schema };
    let texts = match &statement.body {
        Body::Database(database) => split.database(database, default_schema)?,
        Body::CreateTable(create) => split.create_table(create),
        Body::AlterTable(alter) => split
            .partitions_in_steps(alter)
            .unwrap_or_else(|| split.alter_table(alter).into_iter().collect()),
        Body::DropTable { .. } => {
            split.names.iter().map(|name| format!("DROP TABLE IF EXISTS {name}")).collect()
        }
        Body::RenameTable { if_exists } => split
            .names
            .as_chunks()
            .0
            .iter()
            .map(|[from, to]| format!("RENAME TABLE {}{from} TO {to}", guard(*if_exists)))
            .collect(),
        Body::TruncateTable => {
            split.names.iter().map(|name| format!("TRUNCATE TABLE {name}")).collect()
        }
        Body::DropIndex { name, .. } => split.drop_index(name),
        Body::CreateIndex { .. } | Body::Head => vec![split.whole(&[])],
    };

    texts
        .iter()
        .map(|text| Ok(Piece { statement: parse(text, &statement.source.context)? }))
        .collect()
}

/// Converts an operator's statement to a piece. Names are qualified, but the statement is not
/// split.
///
/// # Errors
/// As [`split`].
pub fn as_given(statement: &Statement, default_schema: &str) -> Result<Piece, Error> {
    let names = qualify(statement, default_schema)?;
    let split = Split { statement, names, default_schema };
    let text = split.whole(&[]);
    Ok(Piece { statement: parse(&text, &statement.source.context)? })
}

/// Rejoins the statements, routed or not, that [`split`] produced from one RENAME TABLE. `None` for
/// other statements.
pub fn renames_together(texts: &[&str]) -> Option<String> {
    const RENAME: &str = "RENAME TABLE ";

    let (first, others) = texts.split_first()?;
    first.strip_prefix(RENAME)?;

    let mut all = (*first).to_owned();
    for text in others {
        let pair = text.strip_prefix(RENAME)?;
        all.push_str(", ");
        all.push_str(pair.strip_prefix(guard(true)).unwrap_or(pair));
    }

    Some(all)
}

/// `IF EXISTS` in a comment that only MariaDB executes, for statements in which TiDB and MySQL
/// reject it.
fn guard(if_exists: bool) -> &'static str {
    if if_exists { "/*M! IF EXISTS */ " } else { "" }
}

fn qualify(statement: &Statement, default_schema: &str) -> Result<Vec<TableName>, Error> {
    let own = |t: &TableRef| t.schema.clone().filter(|s| !s.is_empty());

    // The parent of a foreign key without a schema is in the child's schema.
    let child = statement.tables.first().and_then(own);
    statement
        .tables
        .iter()
        .map(|t| {
            let beside_child =
                if t.role == TableRole::ForeignKeyParent { child.clone() } else { None };
            let schema = own(t).or(beside_child).unwrap_or_else(|| default_schema.to_owned());
            if schema.is_empty() {
                return Err(Error::NoSchema { name: t.table.clone() });
            }
            Ok(TableName::new(schema, t.table.clone()))
        })
        .collect()
}

/// The clauses other than hints such as ALGORITHM and LOCK; the hints if the statement has nothing
/// else.
fn effective_clauses(alter: &AlterTable) -> Vec<&AlterClause> {
    let only_hints = alter.clauses.iter().all(|c| c.change == Change::Hint);
    alter.clauses.iter().filter(|c| only_hints || c.change != Change::Hint).collect()
}

/// The text before the clauses: `ALTER [IGNORE] TABLE name`.
fn head(alter: &AlterTable, subject: &TableName) -> String {
    let ignore = if alter.ignore { "IGNORE " } else { "" };
    format!("ALTER {ignore}TABLE {}{subject}", guard(alter.if_exists))
}

impl Piece {
    /// Applies the task's event filter, which may reduce `ADD a INT, DROP b` to `ADD a INT`.
    /// `keeps` gets the event kinds, such as `drop column`, of each group of inseparable clauses;
    /// they depend on the table's definition `before` the statement. `None` if everything is
    /// filtered out.
    ///
    /// # Errors
    /// Those of the filter, and as [`parse`].
    pub fn filtered<E: From<Error>>(
        &self,
        before: Option<&Table>,
        mut keeps: impl FnMut(&[EventKind]) -> Result<bool, E>,
    ) -> Result<Option<Self>, E> {
        let Body::AlterTable(alter) = &self.statement.body else {
            return Ok(keeps(&self.event_kinds(before))?.then(|| self.clone()));
        };

        let clauses = effective_clauses(alter);
        let mut kept: Vec<&AlterClause> = Vec::new();
        // Here a run is a group of adjacent clauses that depend on each other.
        for run in names::runs(&clauses) {
            if keeps(&kinds_of_clauses(run, before))? {
                kept.extend(run);
            }
        }

        if kept.len() == clauses.len() {
            return Ok(Some(self.clone()));
        }

        Ok(self.with_clauses(&kept)?)
    }

    /// The ALTER with some of its own clauses only; `None` without any.
    ///
    /// # Errors
    /// As [`parse`]; it does not fail for clauses of this statement.
    pub fn with_clauses(&self, kept: &[&AlterClause]) -> Result<Option<Self>, Error> {
        let Body::AlterTable(alter) = &self.statement.body else { return Ok(None) };
        let split = Split {
            statement: &self.statement,
            names: qualify(&self.statement, "")?,
            default_schema: "",
        };
        let Some(text) = split.alter_table_with(alter, kept) else { return Ok(None) };

        Ok(Some(Self { statement: parse(&text, &self.statement.source.context)? }))
    }
}

/// Writes the texts of one statement's pieces.
struct Split<'a> {
    statement: &'a Statement,
    /// The statement's tables, qualified, in the same order.
    names: Vec<TableName>,
    default_schema: &'a str,
}

impl Split<'_> {
    /// The byte-range replacements that qualify all table and sequence names and resolve
    /// `sql_mode=ORACLE` types, merged in text order with `more`. An edit in `more` overrides the
    /// one for the same table name.
    fn edits(&self, more: &[(Span, String)]) -> Vec<(Span, String)> {
        let mut edits: Vec<(Span, String)> = more.to_vec();
        edits.extend(oracle_types::edits(self.statement));

        // SQL printed from a table definition has no default database, so the table's database is
        // used.
        let own_schema = if self.default_schema.is_empty() { self.names.first() } else { None };
        let schema = own_schema.map_or(self.default_schema, |table| &table.schema);
        edits.extend(
            self.statement.sequences.iter().map(|it| (it.span, it.qualified(schema).to_string())),
        );

        for (position, name) in self.statement.tables.iter().zip(&self.names) {
            if !more.iter().any(|(span, _)| *span == position.span) {
                edits.push((position.span, name.to_string()));
            }
        }

        edits.sort_by_key(|(span, _)| (span.start, span.end));
        edits
    }

    /// The statement's text with all edits applied, and without surrounding semicolons.
    fn whole(&self, more: &[(Span, String)]) -> String {
        let source = &self.statement.source;
        let n_tokens =
            source.lexed.tokens.iter().rev().skip_while(|t| source.raw(t) == ";").count();
        let first = source.lexed.tokens.iter().take_while(|t| source.raw(t) == ";").count();
        source.slice_with(first..n_tokens, &self.edits(more))
    }

    /// Removes OR REPLACE, which only MariaDB supports for tables and databases.
    fn or_replace(&self) -> Option<(Span, String)> {
        let source = &self.statement.source;
        let or =
            source.lexed.tokens.iter().position(|t| source.raw(t).eq_ignore_ascii_case("OR"))?;
        match source.lexed.tokens.get(or..or + 2) {
            Some([or, replace]) => {
                Some((Span { start: or.span.start, end: replace.span.end }, String::new()))
            }
            _ => None,
        }
    }

    fn slice(&self, run: &Range<usize>) -> String {
        self.statement.source.slice_with(run.clone(), &self.edits(&[]))
    }

    fn database(&self, database: &Database, default_schema: &str) -> Result<Vec<String>, Error> {
        let name = database.name.clone().unwrap_or_else(|| default_schema.to_owned());
        if name.is_empty() {
            return Err(Error::NoSchema { name: "DATABASE".to_owned() });
        }

        let quoted = quote_identifier(&name);
        // ALTER DATABASE may omit the name. It is then inserted directly before the first option.
        let space = if database.name.is_none() { " " } else { "" };

        Ok(match self.statement.kind {
            StatementKind::DropDatabase => vec![format!("DROP DATABASE IF EXISTS {quoted}")],
            StatementKind::CreateDatabase if database.or_replace => {
                let mut edits = vec![(database.name_span, format!("IF NOT EXISTS {quoted}"))];
                edits.extend(self.or_replace());
                vec![format!("DROP DATABASE IF EXISTS {quoted}"), self.whole(&edits)]
            }
            StatementKind::CreateDatabase if !database.guarded => {
                vec![self.whole(&[(database.name_span, format!("IF NOT EXISTS {quoted}"))])]
            }
            _ => vec![self.whole(&[(database.name_span, format!("{quoted}{space}"))])],
        })
    }

    fn create_table(&self, create: &CreateTable) -> Vec<String> {
        let mut edits = Vec::new();
        if let (Some(position), Some(name)) = (self.statement.tables.first(), self.names.first())
            && !create.if_not_exists
        {
            edits.push((position.span, format!("IF NOT EXISTS {name}")));
        }

        let tokens = &self.statement.source.lexed.tokens;

        // Remove the START TRANSACTION that MySQL appends when it logs CREATE TABLE … SELECT. See
        // the MySQL manual, "CREATE TABLE Statement".
        if let Some([first, .., last]) =
            create.start_transaction.clone().and_then(|run| tokens.get(run))
        {
            edits.push((Span { start: first.span.start, end: last.span.end }, String::new()));
        }

        if create.or_replace {
            edits.extend(self.or_replace());
        }

        let text = self.whole(&edits).trim_end().to_owned();
        match self.names.first() {
            Some(name) if create.or_replace => {
                vec![format!("DROP TABLE IF EXISTS {name}"), text]
            }
            _ => vec![text],
        }
    }

    fn drop_index(&self, name: &str) -> Vec<String> {
        // MySQL has no IF EXISTS for DROP INDEX, so it is in a comment that only TiDB executes.
        let index = quote_identifier(name);
        self.names
            .iter()
            .map(|table| format!("DROP INDEX /*T! IF EXISTS */ {index} ON {table}"))
            .collect()
    }

    /// The whole ALTER without ALGORITHM and LOCK: the target chooses how to execute it.
    /// `ALGORITHM=COPY` stays if the session is not strict, because the copy may then change
    /// values.
    fn alter_table(&self, alter: &AlterTable) -> Option<String> {
        let is_strict = self.statement.source.context.sql_mode.is_strict();
        let mut clauses = effective_clauses(alter);
        if !is_strict {
            clauses.extend(
                alter.clauses.iter().filter(|it| it.change == Change::Hint && self.says_copy(it)),
            );
            clauses.sort_by_key(|clause| clause.run.start);
            clauses.dedup();
        }

        // Servers accept an ALTER without clauses and do nothing.
        self.alter_table_with(alter, &clauses)
    }

    fn says_copy(&self, hint: &AlterClause) -> bool {
        self.statement
            .source
            .slice(hint.run.end - 1..hint.run.end)
            .trim_matches('`')
            .eq_ignore_ascii_case("COPY")
    }

    /// The ALTER with these clauses only.
    fn alter_table_with(&self, alter: &AlterTable, clauses: &[&AlterClause]) -> Option<String> {
        let subject = self.names.first()?;
        clauses.first()?;

        let mut text = head(alter, subject);
        let edits = self.edits(&[]);
        for (at, clause) in clauses.iter().enumerate() {
            text.push_str(if at == 0 { " " } else { self.separator(clause) });
            text.push_str(&self.whole_clause(clause, &edits));
        }

        Some(text)
    }

    /// A partitioning clause follows the other clauses without a comma.
    fn separator(&self, clause: &AlterClause) -> &'static str {
        let source = &self.statement.source;
        let before = clause.run.start.checked_sub(1).and_then(|at| source.lexed.tokens.get(at));
        if before.is_some_and(|token| source.raw(token) == ",") { ", " } else { " " }
    }

    fn whole_clause(&self, clause: &AlterClause, edits: &[(Span, String)]) -> String {
        match &clause.change {
            Change::RenameTable { to } => {
                self.names.get(*to).map(|name| format!("RENAME TO {name}")).unwrap_or_default()
            }
            _ => self.statement.source.slice_with(clause.run.clone(), edits),
        }
    }
}
