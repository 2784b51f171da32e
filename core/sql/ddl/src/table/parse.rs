//! Parses SHOW CREATE TABLE output into a table definition. All executable comments are parsed,
//! whatever their version number, because the server generated them itself.

use dm_model::{Flavor, TableName};

use crate::error::Error;
use crate::syntax::lexer::ParseContext;
use crate::syntax::parser::{Parser, TokenizedText};
use crate::syntax::sql_mode::SqlMode;
use crate::table::{Table, Unknown};

/// The table definition in the text of SHOW CREATE TABLE (MySQL, MariaDB, TiDB) or in a CREATE
/// TABLE of a dump: schema if the text names one, table name, definition. Fails for LIKE, for a
/// table filled by a query, for views and for sequences.
pub fn parse_create(
    sql: &str,
    sql_mode: SqlMode,
) -> Result<(Option<String>, String, Table), Error> {
    let context =
        ParseContext { sql_mode, flavor: Flavor::MySql, version: None, tidb_comments: true };
    let source = TokenizedText::new(sql, &context)?;
    let mut parser = Parser::new(&source);
    if !parser.take(&["CREATE"]) {
        return parser.expected("CREATE TABLE");
    }

    let or_replace = parser.take(&["OR", "REPLACE"]);
    let temporary = parser.take(&["GLOBAL", "TEMPORARY"]) || parser.take(&["TEMPORARY"]);
    if !parser.take(&["TABLE"]) {
        return parser.expected("TABLE");
    }

    let create = parser.create_table(or_replace, temporary)?;
    parser.finish()?;
    if create.select || create.like.is_some() || create.elements.is_empty() {
        return parser.expected("a definition of every column");
    }
    let Some(name) = parser.tables.first().cloned() else { return Err(Error::Empty) };

    let full_name = TableName::new(name.schema.clone().unwrap_or_default(), name.table.clone());
    match Table::as_shown(&create, &full_name) {
        Ok(table) => Ok((name.schema, name.table, table)),
        Err(Unknown) => parser.expected("a table charset, which a column's type depends on"),
    }
}
