//! Reads the privileges of a connection's account. [`dm_model::privilege`] interprets them.

use dm_model::privilege::Grants;
use mysql_async::{Conn, prelude::Queryable};

use crate::{Error, Result, ServerFacts, query::typed};

/// The privileges of the account that the server has authenticated, with those of its active roles.
/// DM's sessions activate no others.
///
/// # Errors
/// A query fails.
pub async fn read(conn: &mut Conn, facts: &ServerFacts) -> Result<Grants> {
    const DOING: &str = "read the user's grants";

    let current_user: String =
        typed::one(conn, "SELECT CURRENT_USER()").await.map_err(Error::query(DOING))?;
    let lines: Vec<String> = typed::rows(conn, "SHOW GRANTS").await.map_err(Error::query(DOING))?;
    let partial_revokes: Option<(String, String)> = conn
        .query_first("SHOW GLOBAL VARIABLES LIKE 'partial_revokes'")
        .await
        .map_err(Error::query(DOING))?;
    let grants = Grants::parse(facts.platform(), &current_user, &lines);

    Ok(if partial_revokes.is_some_and(|(_, value)| value == "ON") {
        grants.with_partial_revokes()
    } else {
        grants
    })
}
