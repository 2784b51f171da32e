//! Turns a source's accounts into a script for the target. DM never runs it.

use dm_ddl::ParseContext;

use super::{routes::Routes, script::Section};

/// A user or role. No `Debug`: the statements contain password hashes.
pub struct Account {
    pub name: String,
    pub create_sql: String,
    pub grants: Vec<String>,
}

/// All accounts, then all grants, because a grant may name a role. Privileges that reach beyond the migrated databases
/// are written as comments.
pub fn sections(accounts: &[Account], routes: &Routes) -> Vec<Section> {
    let creations =
        accounts.iter().map(|it| (it, it.create_sql.replacen("CREATE USER ", "CREATE USER IF NOT EXISTS ", 1)));
    let grants = accounts.iter().flat_map(|it| it.grants.iter().map(move |sql| (it, sql.clone())));
    creations
        .chain(grants.filter(|(_, sql)| !sql.starts_with("GRANT USAGE ON *.* ")))
        .map(|(account, sql)| {
            let (sql, refusal) = match route(&sql, routes) {
                Ok(routed) => (routed, None),
                Err(reason) => (sql, Some(reason.to_owned())),
            };
            Section { title: account.name.clone(), statements: vec![sql], refusal }
        })
        .collect()
}

fn route(sql: &str, routes: &Routes) -> Result<String, &'static str> {
    let routed = routes.apply(sql, &ParseContext::default(), "", "")?;
    // Old servers do not escape account names in SHOW GRANTS, so quotes prove nothing.
    if routed.sql.contains(';') {
        return Err("it contains a semicolon");
    }
    if sql.starts_with("GRANT ") && sql.contains(" ON ") && !routed.names_database && routed.references.is_empty() {
        return Err("the privilege is not limited to migrated objects");
    }
    Ok(routed.sql)
}
