//! Reads the privileges of a connection's account. [`dm_model::privilege`] interprets them.

use dm_model::privilege::{Grants, line::Line};
use mysql_async::{Conn, prelude::Queryable};

use crate::{Error, Result, ServerFacts};

/// The privileges of the account that the server has authenticated, with those of its roles.
///
/// # Errors
/// A query fails.
pub async fn read(conn: &mut Conn, facts: &ServerFacts) -> Result<Grants> {
    const DOING: &str = "read the user's grants";
    let current_user: Option<String> = conn.query_first("SELECT CURRENT_USER()").await.map_err(Error::query(DOING))?;
    let mut lines: Vec<String> = conn.query("SHOW GRANTS").await.map_err(Error::query(DOING))?;
    let roles = Vec::from_iter(lines.iter().flat_map(|line| Line::parse(line).into_roles())).join(",");
    // MySQL shows the privileges of roles only when the roles are named. MariaDB does not know this clause.
    if !roles.is_empty()
        && let Ok(with_roles) = conn.query(format!("SHOW GRANTS FOR CURRENT_USER() USING {roles}")).await
    {
        lines = with_roles;
    }
    let partial_revokes: Option<(String, String)> =
        conn.query_first("SHOW GLOBAL VARIABLES LIKE 'partial_revokes'").await.map_err(Error::query(DOING))?;
    let grants = Grants::parse(facts.platform(), &current_user.unwrap_or_default(), &lines);
    Ok(if partial_revokes.is_some_and(|(_, value)| value == "ON") { grants.with_partial_revokes() } else { grants })
}
