//! The tidb-servers of a cluster. These queries need no privilege, and ask no other tidb-server.

use crate::{Error, Reader, Result, query::typed};

/// A row of `information_schema.tidb_servers_info`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TidbServer {
    /// Identifies the process. A restart changes it.
    pub id: String,
    /// The advertised address. TiDB's security enhanced mode hides it (`setDataForServersInfo` in
    /// TiDB's source code).
    pub host: Option<String>,
    pub port: u16,
    pub status_port: u16,
}

/// The servers that are registered in PD. One that hangs or was killed stays for about 90 s
/// (`SessionTTL` in TiDB's `pkg/ddl/util/util.go`).
///
/// # Errors
/// The query fails.
pub async fn list(conn: &mut impl Reader) -> Result<Vec<TidbServer>> {
    let sql = "SELECT ddl_id, ip, port, status_port FROM information_schema.tidb_servers_info";
    let rows = typed::rows(conn, sql).await.map_err(Error::query("list the tidb-servers"))?;

    let server = |(id, host, port, status_port)| TidbServer { id, host, port, status_port };
    Ok(rows.into_iter().map(server).collect())
}

/// The [`TidbServer::id`] of the server to which `conn` leads; `None` if it reports none.
///
/// # Errors
/// The query fails.
pub async fn own_id(conn: &mut impl Reader) -> Result<Option<String>> {
    let row: Option<(String, String)> = typed::first(conn, "SHOW GLOBAL STATUS LIKE 'server_id'")
        .await
        .map_err(Error::query("identify the tidb-server"))?;

    Ok(row.map(|(_, id)| id))
}
