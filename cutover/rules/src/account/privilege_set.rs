//! What an account can do in the migrated databases, by the target's names.
//!
//! [`Grants`] decides which of several grants a server uses. Global and wildcard grants count only
//! for the migrated databases, because the target may have other tenants. Administrative privileges
//! do not count.
//!
//! `tests/cases/readiness/accounts.rs` tests the choice of accounts, grants and roles with
//! generated accounts in MySQL, MariaDB and TiDB.
//!
//! The server also takes database and object privileges from the matching accounts of a session.

use std::collections::{BTreeMap, BTreeSet};

use dm_model::{
    Product, TableName,
    name::matches_pattern,
    privilege::{
        Grants,
        line::{ALL, GRANT_OPTION, Grant, Level, Line, Privilege},
    },
    quoting::unescape_pattern,
};

use super::{Account, Catalog, mark::Mark};
use crate::routes::Routes;

/// MySQL, MariaDB and TiDB all accept these.
const ON_TABLES: [&str; 13] = [
    "ALTER",
    "CREATE",
    "CREATE VIEW",
    "DELETE",
    "DROP",
    "INDEX",
    "INSERT",
    "REFERENCES",
    "SELECT",
    "SHOW VIEW",
    "TRIGGER",
    "UPDATE",
    GRANT_OPTION,
];

const ON_ROUTINES: [&str; 3] = ["ALTER ROUTINE", "EXECUTE", GRANT_OPTION];
const ONLY_ON_DATABASES: [&str; 4] =
    ["CREATE ROUTINE", "CREATE TEMPORARY TABLES", "EVENT", "LOCK TABLES"];
/// MariaDB's privilege for system-versioned tables.
const DELETE_HISTORY: &str = "DELETE HISTORY";

/// A database or object of the target.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum GrantScope {
    Database(String),
    /// As in [`Level::Object`].
    Object {
        kind: String,
        name: TableName,
    },
}

/// One privilege on one database, object or column.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct ScopedPrivilege {
    pub(super) scope: GrantScope,
    pub(super) privilege: &'static str,
    pub(super) column: Option<String>,
}

/// A set in which a privilege on a database includes that on its objects, and one on a table that
/// on its columns.
#[derive(Debug, Clone, Default)]
pub(super) struct PrivilegeSet(pub(super) BTreeSet<ScopedPrivilege>);

/// Reads the privileges of one server's accounts.
#[derive(Clone, Copy)]
pub(super) struct Reader<'a> {
    pub(super) catalog: &'a Catalog,
    /// From the server's names to the target's.
    pub(super) routes: &'a Routes,
    /// All servers of the migration have DELETE HISTORY.
    pub(super) has_history: bool,
}

impl PrivilegeSet {
    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(super) fn covers(&self, scoped: &ScopedPrivilege) -> bool {
        let has = |scope: GrantScope| {
            self.0.contains(&ScopedPrivilege { scope, privilege: scoped.privilege, column: None })
        };
        self.0.contains(scoped)
            || match &scoped.scope {
                GrantScope::Database(_) => false,
                GrantScope::Object { name, .. } => {
                    has(scoped.scope.clone()) || has(GrantScope::Database(name.schema.clone()))
                }
            }
    }

    pub(super) fn without(&self, other: &Self) -> Self {
        self.only(|scoped| !other.covers(scoped))
    }

    pub(super) fn only(&self, keeps: impl Fn(&ScopedPrivilege) -> bool) -> Self {
        Self(self.0.iter().filter(|scoped| keeps(scoped)).cloned().collect())
    }

    /// Each scope with its privileges, as GRANT lists them.
    pub(super) fn lists(&self) -> BTreeMap<&GrantScope, String> {
        let mut lists: BTreeMap<&GrantScope, Vec<String>> = BTreeMap::new();
        for ScopedPrivilege { scope, privilege, column } in &self.0 {
            let privilege = Privilege { name: (*privilege).to_owned(), column: column.clone() };
            lists.entry(scope).or_default().push(privilege.to_string());
        }
        lists.into_iter().map(|(scope, list)| (scope, list.join(", "))).collect()
    }

    /// As in ``INSERT, SELECT ON `shop`.* and UPDATE ON `crm`.`lead` ``.
    pub(super) fn describe(&self) -> String {
        let lists =
            self.lists().into_iter().map(|(scope, list)| format!("{list} ON {}", scope.to_level()));
        lists.into_iter().collect::<Vec<_>>().join(" and ")
    }
}

impl GrantScope {
    /// The name of a database is not escaped.
    pub(super) fn to_level(&self) -> Level {
        match self.clone() {
            Self::Database(name) => Level::Database(name),
            Self::Object { kind, name } => Level::Object { kind, name },
        }
    }
}

impl Reader<'_> {
    pub(super) fn at_login(&self, account: &Account) -> PrivilegeSet {
        self.of_session(
            account,
            self.catalog.active_roles(account),
            &self.catalog.matching_accounts(account),
        )
    }

    /// Including what the account gains by SET ROLE.
    pub(super) fn attainable(&self, account: &Account) -> PrivilegeSet {
        self.with_matching_accounts(account, &self.catalog.matching_accounts(account))
    }

    /// What is attainable for the clients that have these [matching
    /// accounts](Catalog::matching_accounts_from).
    pub(super) fn with_matching_accounts(
        &self,
        account: &Account,
        matching_accounts: &[&Account],
    ) -> PrivilegeSet {
        self.of_session(
            account,
            self.catalog.roles_with(account, matching_accounts),
            matching_accounts,
        )
    }

    /// Whether some session of the account may have a privilege. The write block judges by the same
    /// grants.
    pub(super) fn may_reach(&self, account: &Account) -> bool {
        let matching_accounts = self.catalog.possible_matching_accounts(account);
        let roles = self.catalog.roles_with(account, &matching_accounts);

        !self.attainable(account).is_empty()
            || !self.of_roles(account.proxied().chain(roles)).is_empty()
            || matching_accounts
                .into_iter()
                .any(|matching| !self.of_rows(account, &[matching]).is_empty())
    }

    /// The privileges of the roles with these names, and of those that they contain.
    pub(super) fn of_roles(&self, names: impl IntoIterator<Item = String>) -> PrivilegeSet {
        self.of(&self.catalog.with_contained(names))
    }

    /// What a grant gives if it names one migrated database or object exactly, and can therefore be
    /// revoked without affecting others.
    pub(super) fn of_exact(&self, grant: &Grant) -> PrivilegeSet {
        let (scope, privileges) = match &grant.level {
            Level::Global => return PrivilegeSet::default(),
            Level::Database(pattern) => {
                let name = unescape_pattern(pattern);
                let found =
                    self.routes.databases.iter().find(|(from, _)| self.is_same(from, &name));
                (found.map(|(_, to)| GrantScope::Database(to.clone())), self.on_databases())
            }
            Level::Object { kind, name } => {
                let scope = self
                    .routed(kind, name)
                    .map(|name| GrantScope::Object { kind: kind.clone(), name });
                (scope, if kind.is_empty() { self.on_tables() } else { ON_ROUTINES.to_vec() })
            }
        };

        let Some(scope) = scope else { return PrivilegeSet::default() };
        let mut privilege_set = PrivilegeSet::default();
        for privilege in privileges {
            let on_columns = grant
                .privileges
                .iter()
                .filter(|held| held.name == privilege && held.column.is_some());

            let columns = on_columns
                .map(|held| held.column.clone())
                .chain(grant.includes(privilege).then_some(None));
            privilege_set.0.extend(columns.map(|column| ScopedPrivilege {
                scope: scope.clone(),
                privilege,
                column,
            }));
        }

        privilege_set
    }

    /// The privileges on data that the account's own grants give beyond the migrated databases,
    /// each with its level.
    pub(super) fn elsewhere(&self, account: &Account) -> BTreeSet<String> {
        let mut found = BTreeSet::new();
        for grant in account
            .privileges()
            .filter(|grant| !Mark::is_at(&grant.level) && self.of_exact(grant).is_empty())
        {
            let held =
                self.on_databases().into_iter().filter(|privilege| grant.includes(privilege));
            found.extend(held.map(|privilege| format!("{privilege} ON {}", grant.level)));
        }

        found
    }

    /// The global privileges of the account and its roles that do not concern data.
    pub(super) fn administrative(&self, account: &Account) -> BTreeSet<String> {
        let holders = self.catalog.holders(account, self.catalog.roles(account));
        let global = holders
            .into_iter()
            .flat_map(Account::privileges)
            .filter(|grant| grant.level == Level::Global);

        let on_data = self.on_databases();
        let names = global.flat_map(|grant| grant.privileges).map(|privilege| privilege.name);
        let names = names.filter(|name| name != "USAGE" && !on_data.contains(&name.as_str()));

        names
            .map(
                |name| if name == ALL { format!("the administrative part of {ALL}") } else { name },
            )
            .collect()
    }

    /// The privileges of a session of `account` in which `roles` are active.
    fn of_session(
        &self,
        account: &Account,
        roles: BTreeSet<String>,
        matching_accounts: &[&Account],
    ) -> PrivilegeSet {
        // While a role is active, MySQL uses only the grants of the account and its roles.
        let stands_alone = matching_accounts.len() < 2
            || self.catalog.is_role(account)
            || (self.catalog.platform.product == Product::MySql
                && !self.catalog.active_roles(account).is_empty());

        let holders = self.catalog.holders(account, roles);
        if stands_alone {
            return self.of(&holders);
        }

        let mut privilege_set = self.of_rows(account, matching_accounts);
        privilege_set.0.extend(self.of(&holders[1..]).0);
        privilege_set
    }

    /// The union of the own privileges of `holders`.
    fn of(&self, holders: &[&Account]) -> PrivilegeSet {
        PrivilegeSet(holders.iter().flat_map(|holder| self.of_rows(holder, &[holder]).0).collect())
    }

    /// The global privileges of `account`, and for each database and object those of the first of
    /// `matching_accounts` that has a grant on it.
    fn of_rows(&self, account: &Account, matching_accounts: &[&Account]) -> PrivilegeSet {
        let global = self.grants(account, |grant| grant.level == Level::Global || grant.is_revoked);
        let on_databases: Vec<_> = matching_accounts
            .iter()
            .map(|matching| {
                let levels: Vec<_> = matching.privileges().map(|grant| grant.level).collect();
                (levels, self.grants(matching, |grant| matches!(grant.level, Level::Database(_))))
            })
            .collect();

        let mut privilege_set = PrivilegeSet::default();
        let mut add = |database: &str, scope: GrantScope, mut privileges: Vec<&'static str>| {
            let database = if self.catalog.ignores_case {
                database.to_lowercase()
            } else {
                database.to_owned()
            };
            let first = on_databases
                .iter()
                .find(|(levels, _)| levels.iter().any(|level| self.is_on(level, &database)));
            privileges.retain(|privilege| {
                global.has_on_database(privilege, &database)
                    || first.is_some_and(|(_, grants)| grants.has_on_database(privilege, &database))
            });

            let scoped =
                |privilege| ScopedPrivilege { scope: scope.clone(), privilege, column: None };
            privilege_set.0.extend(privileges.into_iter().map(scoped));
        };

        for (from, to) in &self.routes.databases {
            add(from, GrantScope::Database(to.clone()), self.on_databases());
        }

        // A table that is routed out of its database keeps the privileges that it had through the
        // database.
        for (from, to) in &self.routes.objects {
            if self.routes.databases.get(&from.schema) != Some(&to.schema) {
                add(
                    &from.schema,
                    GrantScope::Object { kind: String::new(), name: to.clone() },
                    self.on_tables(),
                );
            }
        }

        // TiDB searches the grants on tables in the order of their primary key.
        let mut matching_accounts = matching_accounts.to_vec();
        if self.catalog.is_tidb() {
            matching_accounts.sort_by(|one, other| one.host.cmp(&other.host));
        }

        // The first account with a grant on an object hides the grants of later accounts on it.
        let mut hidden = Vec::new();
        for matching in matching_accounts {
            let grants: Vec<_> = matching
                .privileges()
                .filter(|grant| {
                    matches!(grant.level, Level::Object { .. }) && !hidden.contains(&grant.level)
                })
                .collect();
            privilege_set.0.extend(grants.iter().flat_map(|grant| self.of_exact(grant).0));
            hidden.extend(grants.into_iter().map(|grant| grant.level));
        }

        // Beside administrative privileges alone, GRANT OPTION allows nothing in a database.
        if privilege_set.0.iter().all(|scoped| scoped.privilege == GRANT_OPTION) {
            PrivilegeSet::default()
        } else {
            privilege_set
        }
    }

    fn grants(&self, holder: &Account, keeps: fn(&Grant) -> bool) -> Grants {
        let is_kept =
            |sql: &&String| matches!(Line::parse(sql), Line::Privileges(grant) if keeps(&grant));
        let lines: Vec<_> = holder.grants.iter().filter(is_kept).collect();
        let grants = Grants::parse(self.catalog.platform, "", &lines);
        if self.catalog.has_partial_revokes { grants.with_partial_revokes() } else { grants }
    }

    /// Whether `level` is a name or pattern for `database`.
    fn is_on(&self, level: &Level, database: &str) -> bool {
        match level {
            Level::Database(name) if self.catalog.has_partial_revokes => name == database,
            Level::Database(pattern) if self.catalog.is_tidb() => {
                matches_pattern(&pattern.to_lowercase(), &database.to_lowercase())
            }
            Level::Database(pattern) => matches_pattern(pattern, database),
            Level::Global | Level::Object { .. } => false,
        }
    }

    /// The target's name of a migrated table, or of a routine if `kind` is not empty. The case of a
    /// routine's name is ignored, because SHOW GRANTS prints it in lower case. See
    /// `routine_grant_is_lower_case` in `tests/cases/servers/behaviour.txt`.
    fn routed(&self, kind: &str, name: &TableName) -> Option<TableName> {
        let is_meant = |(from, _): &(&TableName, &TableName)| {
            let ignores_case = self.catalog.ignores_case || !kind.is_empty();
            ignores_case
                && self.is_same(&from.schema, &name.schema)
                && from.table.to_lowercase() == name.table.to_lowercase()
        };
        self.routes
            .objects
            .get(name)
            .or_else(|| self.routes.objects.iter().find(is_meant).map(|(_, to)| to))
            .cloned()
    }

    fn is_same(&self, database: &str, other: &str) -> bool {
        database == other
            || (self.catalog.ignores_case && database.to_lowercase() == other.to_lowercase())
    }

    fn on_tables(&self) -> Vec<&'static str> {
        ON_TABLES.into_iter().chain(self.has_history.then_some(DELETE_HISTORY)).collect()
    }

    fn on_databases(&self) -> Vec<&'static str> {
        let all = self.on_tables().into_iter().chain(ON_ROUTINES).chain(ONLY_ON_DATABASES);
        all.into_iter().collect::<BTreeSet<_>>().into_iter().collect()
    }
}
