//! Gives foreign keys temporary names. A name is unique in its database, and while shards rename a
//! merged table, the target has both the old and the new one.

use std::hash::{DefaultHasher, Hash, Hasher};

use dm_ddl::{SqlMode, table::parse_create};
use dm_model::{TableName, quoting::quote_identifier};

/// How every temporary name begins.
pub const TEMPORARY_FOREIGN_KEY: &str = "_dm_fk_";

/// A temporary name for the foreign key of `table` that the text `key` identifies.
pub fn temporary_foreign_key(table: &TableName, key: &str) -> String {
    let mut hasher = DefaultHasher::new();
    (&table.table, key).hash(&mut hasher);
    format!("{TEMPORARY_FOREIGN_KEY}{:016x}", hasher.finish())
}

/// The statement, which has the form of SHOW CREATE TABLE, with a temporary name for each foreign
/// key. One that cannot be parsed is returned unchanged.
pub fn with_temporary_foreign_keys(create_sql: &str, table: &TableName) -> String {
    let mut sql = create_sql.to_owned();
    let Ok((_, _, table_def)) = parse_create(create_sql, SqlMode::default()) else { return sql };

    let clause = |name: &str| format!("CONSTRAINT {} FOREIGN KEY", quote_identifier(name));
    for name in table_def.foreign_keys.iter().filter_map(|key| key.name.as_deref()) {
        sql = sql.replace(&clause(name), &clause(&temporary_foreign_key(table, name)));
    }
    sql
}
