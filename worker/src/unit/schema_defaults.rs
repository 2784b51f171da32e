//! Stores the default charsets of the source's schemas beside the structures of its tables, under an empty table name.
//!
//! A CREATE TABLE in the binlog may name no charset. The source only tells today's default, which a later ALTER DATABASE
//! may have changed; rows would then be decoded with the wrong charset.

use dm_ddl::{ParseContext, statement::Body, table::Table};
use dm_fence::SequenceNumber;
use dm_model::{TableName, name::quote_identifier};
use dm_mysql::fence::{
    SqlWrite,
    structure::{self, StructureRow},
};

use super::ownership::Ownership;

/// Stores the defaults that the replicated schemas had when this ownership began.
pub(super) fn put_all(ownership: &Ownership, from_sequence_number: SequenceNumber) -> Vec<SqlWrite> {
    let schemas =
        ownership.source.charsets.schemas.iter().filter(|(name, _)| ownership.rules.block_allow.allows_schema(name));
    let rows = schemas.map(|(name, defaults)| StructureRow {
        table: TableName::new(name.as_str(), ""),
        from_sequence_number,
        create_sql: to_create_sql(name, &defaults.to_table()),
        copied: None,
    });
    rows.map(|row| structure::put(&ownership.target, &row)).collect()
}

pub(super) fn to_create_sql(schema: &str, defaults: &Table) -> String {
    let charset = defaults.charset.as_ref().map(|name| format!(" CHARACTER SET {name}")).unwrap_or_default();
    let collation = defaults.collation.as_ref().map(|name| format!(" COLLATE {name}")).unwrap_or_default();
    format!("CREATE DATABASE {}{charset}{collation}", quote_identifier(schema))
}

/// Reads what [`to_create_sql`] has written.
pub(super) fn parse(sql: &str) -> Result<Table, dm_ddl::Error> {
    let Body::Database(database) = dm_ddl::parse(sql, &ParseContext::default())?.body else {
        return Err(dm_ddl::Error::Empty);
    };
    Ok(Table { charset: database.charset, collation: database.collation, ..Table::default() })
}
