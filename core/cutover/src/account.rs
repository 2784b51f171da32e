//! Turns a source's accounts into a script for the target. DM never runs it.
//!
//! `dmctl cutover` gives the script to the operator for review. A `Section` with a `refusal` is written as a comment.

use std::collections::BTreeSet;

use dm_ddl::ParseContext;
use dm_model::TableName;

use crate::{
    grant::Grant,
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
    /// The accounts of which a grant is narrowed or skipped.
    pub reduced: BTreeSet<String>,
}

impl Scripts {
    /// Adds all accounts, then all grants, because a grant may name a role. Grants are narrowed to the migrated
    /// databases. An account that keeps none is written as a comment, unless it is a role or one of the `definers`.
    /// `missing`: the objects that the target lacks.
    pub fn add(
        &mut self,
        mut accounts: Vec<Account>,
        routes: &Routes,
        missing: &BTreeSet<TableName>,
        definers: &BTreeSet<String>,
    ) {
        accounts.sort_by_key(|it| it.create_sql.contains(" DEFAULT ROLE "));
        let role_grants = accounts.iter().flat_map(|it| &it.grants).filter(|sql| is_about_role(sql));
        let roles: Vec<&str> = role_grants.filter_map(|sql| Some(sql.split_once(" TO ")?.0)).collect();
        let mut grants = Vec::new();
        for account in &accounts {
            let Account { name, create_sql, .. } = account;
            let is_role = create_sql.starts_with("CREATE ROLE ") || roles.iter().any(|it| it.contains(name.as_str()));
            let mut is_needed = is_role || definers.contains(name);
            for sql in narrowed_grants(account, routes) {
                let routed = if account.is_foreign && is_about_role(&sql) {
                    Err("roles differ between MySQL and MariaDB")
                } else {
                    route(&sql, routes)
                };
                is_needed |= routed.is_ok() || is_about_role(&sql);
                self.reduced.extend(routed.is_err().then(|| name.clone()));
                let is_late = routed.as_ref().is_ok_and(|it| !it.references.is_disjoint(missing));
                let script = if is_late { &mut self.object_grants } else { &mut grants };
                script.push(section(name.clone(), &sql, routed));
            }
            if is_needed {
                self.create(account, routes);
            } else {
                self.accounts.push(section(name.clone(), create_sql, Err("it has no privilege on migrated objects")));
            }
        }
        self.accounts.extend(grants);
    }

    fn create(&mut self, Account { name, create_sql, is_foreign, .. }: &Account, routes: &Routes) {
        let (title, sql) = if *is_foreign && create_sql.starts_with("CREATE USER ") {
            self.n_locked += 1;
            let title = format!("To enable it: ALTER USER {name} IDENTIFIED BY '...' ACCOUNT UNLOCK");
            (title, format!("CREATE USER IF NOT EXISTS {name} ACCOUNT LOCK"))
        } else {
            (name.clone(), create_sql.replacen("CREATE USER ", "CREATE USER IF NOT EXISTS ", 1))
        };
        self.accounts.push(section(title, &sql, route(&sql, routes)));
    }
}

/// A global or wildcard grant stays in the list, so that the script shows it as skipped.
fn narrowed_grants(account: &Account, routes: &Routes) -> Vec<String> {
    let all: Vec<Grant<'_>> = account.grants.iter().filter_map(|sql| Grant::parse(sql)).collect();
    let mut statements = Vec::new();
    for sql in account.grants.iter().filter(|sql| !sql.starts_with("GRANT USAGE ON *.* ")) {
        let grant = Grant::parse(sql);
        let narrowed: Vec<String> =
            routes.databases.keys().filter_map(|it| grant.as_ref()?.narrow(it, &account.name, &all)).collect();
        if narrowed.is_empty() || grant.is_some_and(|it| it.is_broad()) {
            statements.push(sql.clone());
        }
        statements.extend(narrowed);
    }
    statements
}

fn is_about_role(sql: &str) -> bool {
    !sql.contains(" ON ")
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
    if sql.starts_with("REVOKE ") && !routed.names_database {
        return Err("its database is not migrated");
    }
    Ok(routed)
}
