//! Stores the default charsets of the source's schemas beside the definitions of its tables, under
//! an empty table name.
//!
//! A CREATE TABLE in the binlog may name no charset. The source only reports the current default,
//! which a later ALTER DATABASE may have changed; rows would then be decoded with the wrong
//! charset.
//!
//! `ownership.source` holds the defaults that were read when this run of the subtask began.

use std::collections::BTreeMap;

use dm_ddl::{ParseContext, statement::Body, table::Table};
use dm_feed::charsets;
use dm_fence::SequenceNumber;
use dm_model::{TableName, quoting::quote_identifier};
use dm_store::fence::{SqlWrite, table_def, table_def::TableDefRow};

use crate::ownership::Ownership;

/// Stores the defaults of the replicated schemas at the snapshot position, which was taken after
/// this ownership began and before now. A default that has changed in between is stored as unknown;
/// replication looks it up when it needs it.
pub async fn put_all(
    ownership: &Ownership,
    from_sequence_number: SequenceNumber,
) -> dm_mysql::Result<Vec<SqlWrite>> {
    let mut conn = ownership.source.check_connection().await?;
    let now = charsets::read(&mut conn).await;
    let _closed = conn.disconnect().await;
    let now: BTreeMap<_, _> = now?.schemas.iter().cloned().collect();

    let schemas = ownership
        .source
        .charsets
        .schemas
        .iter()
        .filter(|(name, _)| ownership.rules.block_allow.allows_schema(name));
    let rows = schemas.map(|(name, defaults)| TableDefRow {
        existence: dm_fence::Existence::Exists,
        table: TableName::new(name.as_str(), ""),
        from_sequence_number,
        create_sql: if now.get(name) == Some(defaults) {
            to_create_sql(name, &defaults.to_table())
        } else {
            String::new()
        },
        copied: None,
    });

    Ok(rows.map(|row| table_def::put(&ownership.target, &row)).collect())
}

pub fn to_create_sql(schema: &str, defaults: &Table) -> String {
    let charset =
        defaults.charset.as_ref().map(|name| format!(" CHARACTER SET {name}")).unwrap_or_default();
    let collation =
        defaults.collation.as_ref().map(|name| format!(" COLLATE {name}")).unwrap_or_default();
    format!("CREATE DATABASE {}{charset}{collation}", quote_identifier(schema))
}

/// Reads what [`to_create_sql`] has written.
pub fn parse(sql: &str) -> Result<Table, dm_ddl::Error> {
    let Body::Database(database) = dm_ddl::parse(sql, &ParseContext::default())?.body else {
        return Err(dm_ddl::Error::Empty);
    };
    Ok(Table { charset: database.charset, collation: database.collation, ..Table::default() })
}
