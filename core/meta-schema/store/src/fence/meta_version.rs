//! The version of a subtask's rows in the meta tables: the highest `meta_version` of its progress
//! rows (ADR 67).
//!
//! Version 1 is the column's default. A release that stores something that its predecessor would
//! misread must write a higher one when it claims the progress rows.

use dm_mysql::{Error, Reader, Result, catalog::schema, error_number, query::typed};

use super::{FenceTarget, row::Lock, tables::PROGRESS};
use crate::error::StoreError;

/// The newest version that this program reads.
pub const META_VERSION: u32 = 1;

/// Refuses a subtask that a newer release has taken over. The meta tables need not exist.
pub(super) async fn check(conn: &mut impl Reader, target: &FenceTarget, lock: Lock) -> Result<()> {
    let suffix = match lock {
        Lock::ForUpdate => " FOR UPDATE",
        Lock::Without => "",
    };
    let sql = format!(
        "SELECT meta_version FROM {} WHERE {}{suffix}",
        target.table(PROGRESS),
        target.condition()
    );

    let rows: Vec<mysql_async::Row> = match typed::rows(conn, &sql).await {
        Err(error) if schema::is_absent(&error) => return Ok(()),
        // Creating the meta tables reports or resolves a missing privilege.
        Err(error) if error_number::number(&error).is_some_and(error_number::is_table_denied) => {
            return Ok(());
        }
        rows => rows.map_err(Error::query("read the version of the meta tables"))?,
    };

    rows.iter().try_for_each(|row| {
        match super::row::column::<u32>(row, PROGRESS, 0, "meta_version")? {
            ..=META_VERSION => Ok(()),
            found => Err(Error::from(StoreError::NewerMeta { found, known: META_VERSION })),
        }
    })
}
