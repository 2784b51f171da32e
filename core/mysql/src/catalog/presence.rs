//! Determines whether a table exists that a listing lacks.
//!
//! `information_schema` omits the tables on which the account has no privilege, so a listing never
//! proves that a table is gone. Only the server's "no such table" does, which it says only to an
//! account that may read the table. See the MySQL manual, "`INFORMATION_SCHEMA` and Privileges".

use dm_model::{
    TableName,
    error::{Class, Code, Level, Scope},
    privilege::{Databases, Duty, Grants},
    quoting::literal,
};
use mysql_async::Conn;

use crate::{Error, Result, error_number, pipeline};

/// DM has to read a source table that is [`Presence::Unreadable`].
pub const UNREADABLE: Code = Code::new(
    63250,
    Class::Database,
    Scope::Upstream,
    Level::High,
    "Run the printed GRANT in the source, even if the table has been dropped since. A new shard \
     then joins automatically; after an error, run `resume-task`. If the table need not be \
     migrated, exclude it from the task.",
);

/// What the server says about a table's name.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Presence {
    /// The account may read all its columns.
    Readable,
    /// No table has the name. A view or a sequence may.
    Absent,
    /// The account lacks SELECT, so the table may or may not exist.
    Unreadable,
}

/// The presence of each of `tables`. It reads no row, but waits like a query for a table that is
/// locked.
///
/// # Errors
/// The connection is lost, or a query fails for another reason than a missing table or privilege.
pub async fn read(conn: &mut Conn, tables: &[&TableName]) -> Result<Vec<Presence>> {
    // A view is not queried, because that could run a stored function with DM's privileges.
    let other_kind = |table: &&TableName| {
        vec![format!(
            "SELECT 1 FROM information_schema.tables WHERE table_schema = {} AND table_name = {} \
             AND table_type NOT IN ('BASE TABLE', 'SYSTEM VERSIONED')",
            literal(&table.schema),
            literal(&table.table)
        )]
    };
    let failed = || Error::query("find out whether a table exists");
    let requests: Vec<_> = tables.iter().map(other_kind).collect();
    let kinds = pipeline::run(conn, &requests).await.map_err(failed())?;

    let mut queried = Vec::new();
    for (table_idx, kind) in kinds.into_iter().enumerate() {
        if kind.map_err(|refusal| failed()(refusal.into()))?.is_empty() {
            queried.push(table_idx);
        }
    }

    let query = |table_idx: &usize| vec![format!("SELECT * FROM {} LIMIT 0", tables[*table_idx])];
    let requests: Vec<_> = queried.iter().map(query).collect();
    let replies = pipeline::run(conn, &requests).await.map_err(failed())?;

    let mut found = vec![Presence::Absent; tables.len()];
    for (table_idx, reply) in queried.into_iter().zip(replies) {
        found[table_idx] = match reply {
            Ok(_) => Presence::Readable,
            Err(refusal) if error_number::is_no_such_table(refusal.error.code) => Presence::Absent,
            Err(refusal) if error_number::is_table_denied(refusal.error.code) => {
                Presence::Unreadable
            }
            Err(refusal) => return Err(failed()(refusal.into())),
        };
    }

    Ok(found)
}

/// The GRANT statements after which the account may read all tables in the databases of `tables`.
pub fn grants_to_read<'a>(
    grants: &Grants,
    tables: impl IntoIterator<Item = &'a TableName>,
) -> Vec<String> {
    let databases = Databases::named(tables.into_iter().map(|table| table.schema.as_str()));
    grants.statements_for(&[Duty::ReadTables], &databases)
}
