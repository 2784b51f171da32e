//! What the words of a statement say about its effect. No parser of the product is used for this.

use dm_model::TableName;

/// A DDL in a source's binlog.
#[derive(Debug, Clone)]
pub(crate) struct Ddl {
    pub(crate) sql: String,
    /// The default database of its session.
    pub(crate) database: String,
}

impl Ddl {
    /// Whether the statement may refer to this table, and not only to one with the same name in
    /// another database.
    pub(crate) fn names(&self, table: &TableName) -> bool {
        names(&self.sql, &table.table)
            && (self.database == table.schema || names(&self.sql, &table.schema))
    }
}

pub(crate) fn is_ddl(sql: &str) -> bool {
    let first = first_word(sql);
    ["CREATE", "ALTER", "DROP", "TRUNCATE", "RENAME"]
        .iter()
        .any(|word| first.eq_ignore_ascii_case(word))
}

/// What a statement may do to existing rows.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Effect {
    /// It changes their columns.
    TableDef,
    /// It adds, removes or moves rows.
    Rows,
    /// It affects all rows of a schema.
    Schema,
}

pub(crate) fn effect(sql: &str) -> Effect {
    let first = first_word(sql);
    if first.eq_ignore_ascii_case("DROP")
        && ["DATABASE", "SCHEMA"].iter().any(|word| second_word(sql).eq_ignore_ascii_case(word))
    {
        return Effect::Schema;
    }

    let rest = sql.to_ascii_uppercase().replace("RENAME COLUMN ", "");
    let renames =
        first.eq_ignore_ascii_case("ALTER") && (names(&rest, "RENAME") || names(sql, "PARTITION"));

    // The log does not have the rows that ALTER IGNORE deletes.
    let deletes = second_word(sql).eq_ignore_ascii_case("IGNORE");
    if renames
        || deletes
        || !["ALTER", "CREATE"].iter().any(|word| first.eq_ignore_ascii_case(word))
    {
        let is_index = second_word(sql).eq_ignore_ascii_case("INDEX");
        return if is_index { Effect::TableDef } else { Effect::Rows };
    }

    Effect::TableDef
}

fn second_word(sql: &str) -> &str {
    let first = first_word(sql);
    let at = sql.find(first).unwrap_or_default() + first.len();
    sql[at..].trim_start().split(|c: char| !c.is_ascii_alphabetic()).next().unwrap_or_default()
}

/// The first word of a statement, without comments before it.
pub(crate) fn first_word(sql: &str) -> &str {
    let mut rest = sql.trim_start();
    while let Some((_, after)) = rest
        .strip_prefix("/*")
        .filter(|rest| !rest.starts_with('!'))
        .and_then(|r| r.split_once("*/"))
    {
        rest = after.trim_start();
    }

    rest.split(|c: char| !c.is_ascii_alphabetic()).next().unwrap_or_default()
}

/// Whether a statement contains this name as a word.
pub(crate) fn names(sql: &str, name: &str) -> bool {
    let is_word = |c: char| c.is_alphanumeric() || c == '_' || c == '$';
    !name.is_empty()
        && sql.match_indices(name).any(|(at, _)| {
            !sql[..at].chars().next_back().is_some_and(is_word)
                && !sql[at + name.len()..].chars().next().is_some_and(is_word)
        })
}
