//! Reads the [`ServerFacts`] of a connection.

pub use dm_model::{
    Product,
    server::{ServerFacts, ServerIdentity},
};

use crate::{Error, Reader, Result, batch, query::typed};

/// Asks the server. Three short queries.
pub async fn facts(conn: &mut impl Reader) -> Result<ServerFacts> {
    const SESSION: &str = "SELECT VERSION(), CONNECTION_ID(), UNIX_TIMESTAMP()";

    let names: Vec<String> = ServerFacts::variables().map(|name| format!("'{name}'")).collect();
    let sql = format!("SHOW GLOBAL VARIABLES WHERE Variable_name IN ({})", names.join(","));
    let ((version, connection_id, now), variables, uptime) = batch!(conn =>
        typed::one::<(String, u64, i64)>(conn, SESSION),
        typed::rows::<(String, Option<String>)>(conn, &sql),
        // Old versions of TiDB have no row for it (TiDB bug 8842).
        typed::first::<(String, String)>(conn, "SHOW GLOBAL STATUS LIKE 'Uptime'"),
    )
    .map_err(Error::query("read the server's variables"))?;

    let uptime = uptime.and_then(|(_, seconds)| seconds.parse::<i64>().ok());
    let variables = variables
        .into_iter()
        .filter_map(|(name, value)| Some((name.to_ascii_lowercase(), value?)))
        .collect();

    let server_start = uptime.map_or(0, |uptime| now - uptime);
    Ok(ServerFacts::parse(version, connection_id, server_start, &variables))
}
