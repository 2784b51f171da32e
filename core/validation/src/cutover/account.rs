//! Turns a source's accounts into a script for the target. DM never runs it.
//!
//! `dmctl cutover` gives the script to the operator for review. `Routes` maps the source's object names to the
//! target's, and a `Section` with a `refusal` is written as a comment.

use std::collections::BTreeSet;

use dm_ddl::ParseContext;
use dm_model::TableName;

use super::{
    routes::{Routed, Routes},
    script::Section,
};

/// A user or role. No `Debug`: the statements contain password hashes.
pub struct Account {
    pub name: String,
    pub create_sql: String,
    pub grants: Vec<String>,
    /// It moves between MySQL and MariaDB, whose authentication plugins and account options differ.
    pub is_foreign: bool,
}

/// The statements for the accounts of all sources.
#[derive(Default)]
pub struct Scripts {
    pub accounts: Vec<Section>,
    /// Grants on views and routines that the target lacks. They fail until these exist.
    pub object_grants: Vec<Section>,
    /// The accounts that are created without their password.
    pub n_locked: usize,
}

impl Scripts {
    /// Adds all accounts, then all grants, because a grant may name a role. Privileges that reach beyond the migrated
    /// databases are written as comments. `missing`: the objects that the target lacks.
    pub fn add(&mut self, mut accounts: Vec<Account>, routes: &Routes, missing: &BTreeSet<TableName>) {
        accounts.sort_by_key(|it| it.create_sql.contains(" DEFAULT ROLE "));
        for Account { name, create_sql, is_foreign, .. } in &accounts {
            let (title, sql) = if *is_foreign && create_sql.starts_with("CREATE USER ") {
                self.n_locked += 1;
                let title = format!("To enable it: ALTER USER {name} IDENTIFIED BY '...' ACCOUNT UNLOCK");
                (title, format!("CREATE USER IF NOT EXISTS {name} ACCOUNT LOCK"))
            } else {
                (name.clone(), create_sql.replacen("CREATE USER ", "CREATE USER IF NOT EXISTS ", 1))
            };
            self.accounts.push(section(title, &sql, route(&sql, routes)));
        }
        for account in &accounts {
            for sql in account.grants.iter().filter(|sql| !sql.starts_with("GRANT USAGE ON *.* ")) {
                let is_role = !sql.contains(" ON ");
                let routed = if account.is_foreign && is_role {
                    Err("roles differ between MySQL and MariaDB")
                } else {
                    route(sql, routes)
                };
                let is_late = routed.as_ref().is_ok_and(|it| !it.references.is_disjoint(missing));
                let script = if is_late { &mut self.object_grants } else { &mut self.accounts };
                script.push(section(account.name.clone(), sql, routed));
            }
        }
    }
}

fn section(title: String, original: &str, routed: Result<Routed, &str>) -> Section {
    match routed {
        Ok(routed) => Section { title, statements: vec![routed.sql], refusal: None },
        Err(reason) => Section { title, statements: vec![original.to_owned()], refusal: Some(reason.to_owned()) },
    }
}

fn route(sql: &str, routes: &Routes) -> Result<Routed, &'static str> {
    let routed = routes.apply(sql, &ParseContext::default(), "", "")?;
    // Old servers do not escape account names in SHOW GRANTS, so quotes prove nothing.
    if routed.sql.contains(';') {
        return Err("it contains a semicolon");
    }
    if sql.starts_with("GRANT ") && sql.contains(" ON ") && !routed.names_database && routed.references.is_empty() {
        return Err("the privilege is not limited to migrated objects");
    }
    if sql.starts_with("REVOKE ") {
        return Err("it restricts a global privilege, which is skipped, too");
    }
    Ok(routed)
}
