//! The columns of an index, and temporary names for indexes.

use dm_ddl::table::{Column, Index, IndexOn, IndexPart, Table};

use crate::expression::mentions;

/// The column name of each key part, in lower case; empty for a functional key part.
pub(crate) fn columns(key: &Index) -> Vec<String> {
    let name = |on: &IndexOn| {
        if let IndexOn::Column(name) = on { name.to_lowercase() } else { String::new() }
    };
    key.parts.iter().map(|part| name(&part.on)).collect()
}

pub(crate) fn has(key: &Index, column: &str) -> bool {
    columns(key).contains(&column.to_lowercase())
}

pub(crate) fn begins_with(key: &Index, first: &[String]) -> bool {
    columns(key).starts_with(&first.iter().map(|name| name.to_lowercase()).collect::<Vec<_>>())
}

pub(crate) fn column_definitions<'a>(table: &'a Table, key: &Index) -> Vec<&'a Column> {
    let column = |part: &IndexPart| match &part.on {
        IndexOn::Column(name) => table.column(name).map(|(_, column)| column),
        IndexOn::Expression(_) => None,
    };
    key.parts.iter().filter_map(column).collect()
}

/// Whether the index contains the column, directly or in an expression.
pub(crate) fn uses(key: &Index, column: &str) -> bool {
    key.parts.iter().any(|part| match &part.on {
        IndexOn::Column(name) => name.eq_ignore_ascii_case(column),
        IndexOn::Expression(text) => mentions(text, column),
    })
}

/// A temporary index name. It is a hash of the definition, so an index left by a skipped ALTER is
/// not mistaken for another.
pub(crate) fn spare_name(definition: &str) -> String {
    format!("_dm_key_{:08x}", hash(definition))
}

/// FNV-1a. Names in targets depend on it, so it must never change.
pub(crate) fn hash(text: &str) -> u32 {
    text.bytes()
        .fold(0x811c_9dc5_u32, |hash, byte| (hash ^ u32::from(byte)).wrapping_mul(0x0100_0193))
}
