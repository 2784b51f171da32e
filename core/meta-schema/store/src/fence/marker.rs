//! Reads and writes `dm_applier_marker`, which shows that a dump has replaced the meta tables.
//! [`dm_fence::marker`] explains it, and decides.
//!
//! A dump rounds the marker, while replication and copies of the data files keep it exact.
//!
//! The table's name sorts first, so mysqldump replaces it before the progress rows.
//!
//! `tests/cases/cluster/ordinary_events.rs` loads dumps into MySQL, MariaDB and TiDB.

use dm_fence::marker::Marker;
use dm_model::quoting::literal;
use dm_mysql::{Error, Reader, Result, catalog::schema, query::typed};
use mysql_async::{Conn, prelude::Queryable};

use crate::fence::{FenceTarget, tables::MARKER};

/// Exact in a FLOAT, but printed as 1.15292e18. TiDB rounds only values from 1e15.
const EXACT: u64 = 1 << 60;

/// The subtask's markers; none if the table is missing.
pub async fn read(conn: &mut impl Reader, target: &FenceTarget) -> Result<Vec<Marker>> {
    let sql = format!(
        "SELECT id, server_uuid, exact_float <> {EXACT}e0, is_refused FROM {} WHERE {}",
        target.table(MARKER),
        target.condition()
    );
    let marker =
        |(id, server, is_rounded, is_refused)| Marker { id, server, is_rounded, is_refused };

    match typed::rows(conn, &sql).await.map(|rows| rows.into_iter().map(marker).collect()) {
        Err(error) if schema::is_absent(&error) => Ok(Vec::new()),
        found => found.map_err(Error::query("read the subtask's marker")),
    }
}

/// Stores a new marker, and deletes the `former` ones. Any that a load has added since they were
/// read stays. `server` is the identity of the server of `conn`.
pub async fn replace(
    conn: &mut Conn,
    target: &FenceTarget,
    server: &str,
    former: &[Marker],
) -> Result<()> {
    let table = target.table(MARKER);
    let insert = format!(
        "INSERT INTO {table} (task, source, id, server_uuid, exact_float) \
         VALUES ({}, '{}', {}, {EXACT}e0)",
        target.key(),
        uuid::Uuid::new_v4(),
        literal(server)
    );
    conn.query_drop(&insert).await.map_err(Error::execute(&insert))?;

    for marker in former {
        let id = literal(&marker.id);
        let delete = format!("DELETE FROM {table} WHERE {} AND id = {id}", target.condition());
        conn.query_drop(&delete).await.map_err(Error::execute(&delete))?;
    }

    Ok(())
}

/// Records in the subtask's markers that a takeover has detected the load of a dump. The flag is
/// replicated, so the server's replicas are refused too.
pub async fn refuse(conn: &mut impl Reader, target: &FenceTarget) -> Result<()> {
    let sql =
        format!("UPDATE {} SET is_refused = 1 WHERE {}", target.table(MARKER), target.condition());
    typed::execute(conn, &sql).await.map_err(Error::execute(&sql))
}
