//! Whether a source's accounts work in the target, and the [`Scripts`] that create them there.

mod access;
mod hashes;
mod login;
mod scripts;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;

use dm_ddl::ParseContext;
use dm_model::{
    Product, TableName,
    name::quote_identifier,
    privilege::line::{Grant, Level, Line},
};

use self::{access::portable, login::Login};
pub use self::{hashes::application_hashes, scripts::Scripts};
use crate::{
    grant::{is_broad, narrow},
    routes::{Routed, Routes},
};

/// A user or role. No `Debug`: the statements contain password hashes.
#[derive(Clone)]
pub struct Account {
    pub user: String,
    /// Empty for a role of MariaDB.
    pub host: String,
    pub create_sql: String,
    pub grants: Vec<String>,
}

/// What the target can take of a source's accounts.
pub struct Destination {
    pub product: Product,
    /// It does not understand the source's CREATE USER and roles, as between MySQL and MariaDB.
    pub is_foreign: bool,
    /// The authentication plugins with which a client can log in.
    pub plugins: BTreeSet<String>,
    /// With it, MySQL takes the name of a database in a GRANT literally, even its backslashes.
    pub has_partial_revokes: bool,
    /// The views and routines that it cannot take. No account needs a privilege on them.
    pub refused: BTreeSet<TableName>,
}

/// How an account's privileges reach the migrated databases.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Reach {
    None,
    /// Only by global privileges, as those of an administrator or a backup.
    Global,
    /// It was granted privileges on them or on their objects.
    Granted,
}

/// Why an account of the source does not work in the target.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Fault {
    Missing,
    /// As in ``SELECT ON `shop`.*``.
    LacksPrivileges(String),
    /// TiDB accepts a GRANT on columns, but may ignore it. The text is as for `LacksPrivileges`.
    OnlyOnColumns(String),
    /// With the account's name in the target, like the following.
    Locked(String),
    /// Its password cannot be carried over, was left out, or has expired.
    NeedsPassword(String),
    /// No client can log in with the plugin that it has in the target.
    UnusablePlugin {
        name: String,
        plugin: String,
    },
    OtherPassword(String),
}

impl Account {
    /// Quoted, as in SQL.
    pub fn name(&self) -> String {
        let user = quote_identifier(&self.user);
        if self.host.is_empty() { user } else { format!("{user}@{}", quote_identifier(&self.host)) }
    }

    /// False for a role, and for a locked or expired account.
    pub fn can_log_in(&self) -> bool {
        let login = Login::parse(&self.create_sql);
        !self.is_mariadb_role() && !login.is_locked && !login.is_expired
    }

    /// `all`: the accounts of its server, among them its roles.
    pub fn reach(&self, all: &[Self], routes: &Routes) -> Reach {
        let mut reach = Reach::None;
        for grant in self.with_roles(all).into_iter().flat_map(|it| &it.grants).filter_map(|sql| portable(sql)) {
            let narrowed = narrowed_grants("x", &Vec::from_iter(access::to_sql(&grant, "x")), routes);
            if narrowed.iter().any(|it| route(it, routes).is_ok()) {
                if grant.level != Level::Global {
                    return Reach::Granted;
                }
                reach = Reach::Global;
            }
        }
        reach
    }

    /// The account among the target's that takes this one's connections.
    pub fn counterpart<'a>(&self, in_target: &'a [Self]) -> Option<&'a Self> {
        let find = |host: &str| in_target.iter().find(|it| it.user == self.user && it.host.eq_ignore_ascii_case(host));
        find(&self.host).or_else(|| find("%"))
    }

    /// Whether the target has the account with its privileges. `all` and `in_target` are the accounts of the servers.
    pub fn access_fault(
        &self,
        all: &[Self],
        routes: &Routes,
        in_target: &[Self],
        destination: &Destination,
    ) -> Option<Fault> {
        let Some(other) = self.counterpart(in_target) else { return Some(Fault::Missing) };
        let needed = self.narrowed_with_roles(all, routes);
        let needed = needed.iter().filter_map(|it| route(it, routes).ok());
        let needed = needed.filter(|it| it.references.is_disjoint(&destination.refused));
        let needed: Vec<Grant> = needed.filter_map(|it| portable(&it.sql)).collect();
        // An application that had no need for SET ROLE in the source will not run it in the target.
        let uses_roles = other.has_default_role() || !self.has_default_role();
        let holders = other.with_roles(if uses_roles { in_target } else { &[] });
        let mut held: Vec<Grant> = holders.iter().flat_map(|it| &it.grants).filter_map(|sql| portable(sql)).collect();
        held.retain(|it| !(destination.has_partial_revokes && access::has_pattern(it)));
        let missing = |held: &[Grant]| {
            Some(Vec::from_iter(access::missing(&needed, held)).join("; ")).filter(|it| !it.is_empty())
        };
        missing(&held).map(Fault::LacksPrivileges).or_else(|| {
            held.iter_mut().for_each(|grant| grant.privileges.retain(|privilege| privilege.column.is_none()));
            missing(&held).filter(|_| destination.product == Product::TiDb).map(Fault::OnlyOnColumns)
        })
    }

    /// Whether its clients can log in to the target, as `other` or, without that, as the script creates the account.
    pub fn login_fault(&self, other: Option<&Self>, destination: &Destination) -> Option<Fault> {
        let own = Login::parse(&self.create_sql);
        let Some(other) = other else {
            return (!destination.keeps_password(&own)).then(|| Fault::NeedsPassword(self.name()));
        };
        let (name, login) = (other.name(), Login::parse(&other.create_sql));
        let hashes = own.native_hash().zip(login.native_hash());
        if login.is_expired || (login.has_empty_password() && !own.has_empty_password()) {
            Some(Fault::NeedsPassword(name))
        } else if !destination.plugins.contains(&login.plugin) {
            Some(Fault::UnusablePlugin { name, plugin: login.plugin })
        } else if login.is_locked {
            Some(Fault::Locked(name))
        } else {
            hashes.is_some_and(|(own, other)| !own.eq_ignore_ascii_case(other)).then_some(Fault::OtherPassword(name))
        }
    }

    fn is_mariadb_role(&self) -> bool {
        self.create_sql.starts_with("CREATE ROLE ")
    }

    fn has_default_role(&self) -> bool {
        !Login::parse(&self.create_sql).default_roles.is_empty()
            || self.grants.iter().any(|it| matches!(Line::parse(it), Line::DefaultRole))
    }

    fn roles(&self) -> Vec<String> {
        self.grants.iter().flat_map(|sql| Line::parse(sql).into_roles()).collect()
    }

    /// The account, its roles among `all`, and theirs.
    fn with_roles<'a>(&'a self, all: &'a [Self]) -> Vec<&'a Self> {
        let (mut found, mut seen, mut waiting) = (vec![self], BTreeSet::from([self.name()]), self.roles());
        while let Some(name) = waiting.pop() {
            if let Some(role) = all.iter().find(|it| it.name() == name).filter(|_| seen.insert(name.clone())) {
                found.push(role);
                waiting.extend(role.roles());
            }
        }
        found
    }
}

impl Destination {
    /// The statement that makes an account usable. It is a syntax error until the operator fills in the password.
    pub fn set_password(&self, name: &str) -> String {
        let plugin = match self.product {
            // It has no WITH before BY, and switches to the native plugin.
            Product::MariaDb => "",
            Product::MySql if self.plugins.contains("caching_sha2_password") => "WITH caching_sha2_password ",
            Product::MySql | Product::TiDb => "WITH mysql_native_password ",
        };
        format!("ALTER USER {name} IDENTIFIED {plugin}BY <password> ACCOUNT UNLOCK")
    }

    /// Takes the escapes out of a routed GRANT or REVOKE, if the target would not understand them.
    fn spell(&self, mut routed: Routed, routes: &Routes) -> Routed {
        for name in routes.databases.values().filter(|_| self.has_partial_revokes && routed.names_database) {
            let [escaped, plain] = [&name.replace('_', "\\_").replace('%', "\\%"), name]
                .map(|it| format!(" ON {}.* ", quote_identifier(it)));
            routed.sql = routed.sql.replacen(&escaped, &plain, 1);
        }
        routed
    }

    fn keeps_password(&self, login: &Login<'_>) -> bool {
        let is_understood = !self.is_foreign || login.native_hash().is_some();
        login.has_empty_password() || (is_understood && self.plugins.contains(&login.plugin))
    }
}

/// A global or wildcard grant stays in the list, so that the script shows it as skipped.
fn narrowed_grants(name: &str, grants: &[String], routes: &Routes) -> Vec<String> {
    let granted = |sql: &String| match Line::parse(sql) {
        Line::Privileges(grant) => Some(grant).filter(|grant| !grant.is_revoked),
        Line::Roles(_) | Line::DefaultRole | Line::Other => None,
    };
    let all: Vec<Grant> = grants.iter().filter_map(granted).collect();
    let mut statements = Vec::new();
    for sql in grants.iter().filter(|sql| !sql.starts_with("GRANT USAGE ON *.* ")) {
        let grant = granted(sql);
        let narrowed: Vec<String> =
            routes.databases.keys().filter_map(|it| narrow(grant.as_ref()?, it, name, &all)).collect();
        if narrowed.is_empty() || grant.is_some_and(|it| is_broad(&it)) {
            statements.push(sql.clone());
        }
        statements.extend(narrowed);
    }
    statements
}

fn route(sql: &str, routes: &Routes) -> Result<Routed, &'static str> {
    let routed = routes.apply(&with_routine_case(sql, routes), &ParseContext::default(), "", "")?;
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

/// SHOW GRANTS prints the name of a routine in lower case.
fn with_routine_case(sql: &str, routes: &Routes) -> String {
    let Some(Grant { level: Level::Object { kind, name }, .. }) = portable(sql) else { return sql.to_owned() };
    let is_meant = |it: &&TableName| it.schema == name.schema && it.table.to_lowercase() == name.table;
    match routes.objects.keys().find(is_meant).filter(|_| !kind.is_empty()) {
        Some(routine) => sql.replacen(&format!(" {kind} {name} "), &format!(" {kind} {routine} "), 1),
        None => sql.to_owned(),
    }
}
