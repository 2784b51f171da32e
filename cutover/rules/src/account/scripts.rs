//! Turns a source's accounts into scripts for the target. DM never runs them: `dmctl cutover` gives them to the operator
//! for review. A `Section` with a `refusal` is written as a comment.

use std::collections::BTreeSet;

use dm_model::TableName;

use super::{
    Account, Destination,
    access::{portable, to_sql},
    login::{Login, NATIVE},
    narrowed_grants, route,
};
use crate::{
    routes::{Routed, Routes},
    script::Section,
};

/// The statements for the accounts of all sources.
#[derive(Default)]
pub struct Scripts {
    pub accounts: Vec<Section>,
    /// Grants on views and routines that the target lacks. They fail until these exist.
    pub object_grants: Vec<Section>,
}

impl Scripts {
    /// Adds all accounts, then all grants, because a grant may name a role. Grants are narrowed to the migrated
    /// databases. An account that keeps none is written as a comment, unless it is a role or one of the `definers`.
    /// `missing`: the objects that the target lacks.
    pub fn add(
        &mut self,
        all: &[Account],
        destination: &Destination,
        routes: &Routes,
        missing: &BTreeSet<TableName>,
        definers: &BTreeSet<String>,
    ) {
        let roles: BTreeSet<String> = all.iter().flat_map(Account::roles).collect();
        let is_role = |account: &Account| account.is_mariadb_role() || roles.contains(&account.name());
        // Roles differ between MySQL and MariaDB, so their members get their privileges.
        let is_written = |it: &&Account| {
            definers.contains(&it.name()) || !(destination.is_foreign && is_role(it) && !it.can_log_in())
        };
        let mut accounts: Vec<&Account> = all.iter().filter(is_written).collect();
        accounts.sort_by_key(|it| !is_role(it));
        let mut grants = Vec::new();
        for account in accounts {
            let name = account.name();
            let mut is_needed = is_role(account) || definers.contains(&name);
            let statements = match destination.is_foreign {
                true => account.narrowed_with_roles(all, routes),
                false => narrowed_grants(&name, &account.grants, routes),
            };
            let default_roles = Some(Login::parse(&account.create_sql).default_roles);
            // CREATE USER IF NOT EXISTS does not set them for an account that exists.
            let default_roles = default_roles.filter(|it| !it.is_empty() && !destination.is_foreign);
            for sql in statements.into_iter().chain(default_roles.map(|it| format!("SET DEFAULT ROLE {it} TO {name}")))
            {
                let routed = route(&sql, routes).map(|it| destination.spell(it, routes));
                is_needed |= routed.is_ok();
                let is_late = routed.as_ref().is_ok_and(|it| !it.references.is_disjoint(missing));
                let script = if is_late { &mut self.object_grants } else { &mut grants };
                script.push(section(name.clone(), &sql, routed));
            }
            let (title, sql) = creation(account, destination);
            let routed = if is_needed { route(&sql, routes) } else { Err("it has no privilege on migrated objects") };
            self.accounts.push(section(title, &sql, routed));
        }
        self.accounts.extend(grants);
    }
}

/// A title, and the CREATE USER. An account whose password the target cannot take is created locked.
fn creation(account: &Account, destination: &Destination) -> (String, String) {
    let (name, login) = (account.name(), Login::parse(&account.create_sql));
    let has_plugin = account.is_mariadb_role() || destination.plugins.contains(&login.plugin);
    if has_plugin && !destination.is_foreign {
        return (name, account.create_sql.replacen("CREATE USER ", "CREATE USER IF NOT EXISTS ", 1));
    }
    let is_kept = destination.keeps_password(&login) && !account.is_mariadb_role();
    let identified = login.native_hash().filter(|_| is_kept).map(|it| format!("IDENTIFIED WITH {NATIVE} AS {it}"));
    let clauses = [
        identified.as_deref().unwrap_or_default(),
        login.tls,
        if login.is_expired { "PASSWORD EXPIRE" } else { "" },
        if login.is_locked || !is_kept { "ACCOUNT LOCK" } else { "" },
    ];
    let clauses: String = clauses.iter().filter(|it| !it.is_empty()).map(|it| format!(" {it}")).collect();
    let title = if is_kept { name.clone() } else { format!("To enable it: {}", destination.set_password(&name)) };
    (title, format!("CREATE USER IF NOT EXISTS {name}{clauses}"))
}

fn section(title: String, original: &str, routed: Result<Routed, &str>) -> Section {
    match routed {
        Ok(routed) => Section { title, statements: vec![routed.sql], refusal: None },
        Err(reason) => Section { title, statements: vec![original.to_owned()], refusal: Some(reason.to_owned()) },
    }
}

impl Account {
    /// The privileges of the account and its roles, narrowed to the migrated databases, in portable syntax.
    pub(super) fn narrowed_with_roles(&self, all: &[Self], routes: &Routes) -> Vec<String> {
        let name = self.name();
        let narrowed = |holder: &Self| {
            let statements: Vec<String> =
                holder.grants.iter().filter_map(|sql| to_sql(&portable(sql)?, &name)).collect();
            narrowed_grants(&name, &statements, routes)
        };
        self.with_roles(all).into_iter().flat_map(narrowed).collect()
    }
}
