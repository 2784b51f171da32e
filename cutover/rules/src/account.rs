//! The accounts of a server, and the [`Plan`] that makes those of the target equal to the sources'
//! (ADR 108).
//!
//! Accounts are equal if they have the same password and TLS requirement, and the same privileges
//! on the migrated databases, both just after their login and with all their roles.
//!
//! The server also takes database and object privileges from a session's matching accounts: a
//! session of `app@localhost` may use a grant to `app@%`. The `host` module has the rules, and
//! `tests/cases/readiness/accounts.rs` tests them with real servers.

mod class;
mod hashes;
mod host;
mod login;
mod mark;
mod password;
mod plan;
mod privilege_set;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};

use dm_model::{
    Product,
    privilege::{
        Platform,
        line::{GRANT_OPTION, Grant, Level, Line},
    },
    quoting::{account_identifier, quote_identifier},
};

use self::login::Login;
pub use self::{
    class::Class,
    hashes::application_hashes,
    host::{is_in_network, is_loopback},
    password::password_digest,
    plan::{Change, Condition, Destination, Fault, Narrowing, Origin, Plan, Request},
};

/// MariaDB's role whose privileges every account has.
const PUBLIC: &str = "`PUBLIC`";

/// A user or role. No `Debug`: the statements contain password hashes.
#[derive(Clone)]
pub struct Account {
    pub user: String,
    /// Empty for a role of MariaDB. Elsewhere an empty host means any.
    pub host: String,
    pub create_sql: String,
    /// Its own lines of SHOW GRANTS, without those of its roles.
    pub grants: Vec<String>,
}

/// The accounts of one server, and the settings that decide what they can do. The plan and the
/// write block both read it.
#[derive(Clone)]
pub struct Catalog {
    pub platform: Platform,
    pub accounts: Vec<Account>,
    /// The user name of DM's account.
    pub own_user: String,
    /// With it, MySQL takes the name of a database in a GRANT literally, even its backslashes
    /// (MySQL manual, "Privilege Restriction Using Partial Revokes", for the wildcards).
    pub has_partial_revokes: bool,
    /// `lower_case_table_names` is not 0.
    pub ignores_case: bool,
    /// MySQL's `activate_all_roles_on_login`.
    pub activates_all_roles: bool,
    /// MySQL's `mandatory_roles`, as the variable has them.
    pub mandatory_roles: String,
    /// `skip_name_resolve` is off.
    pub resolves_names: bool,
    /// The hashes that MySQL's RETAIN CURRENT PASSWORD has kept, by the quoted account (MySQL
    /// manual, "Password Management").
    pub second_passwords: BTreeMap<String, String>,
}

impl Account {
    /// Quoted, as in SQL.
    pub fn name(&self) -> String {
        if self.is_mariadb_role() {
            quote_identifier(&self.user)
        } else {
            account_identifier(&self.user, &self.host)
        }
    }

    /// Whether `password` is the account's. `None` if DM cannot compute the hashes of its
    /// authentication plugin.
    pub fn has_password(&self, password: &str) -> Option<bool> {
        let login = self.login();
        password::matches(&login.plugin, &login.hash, password.as_bytes())
    }

    pub(crate) fn is_mariadb_role(&self) -> bool {
        self.create_sql.starts_with("CREATE ROLE")
    }

    pub(crate) fn is_locked(&self) -> bool {
        self.login().is_locked
    }

    /// False for a role, and for a locked or expired account.
    fn can_log_in(&self) -> bool {
        let login = self.login();
        !self.is_mariadb_role() && !login.is_locked && !login.is_expired
    }

    /// Whether `names`, the values of `--accounts`, has the account's `user` or `user@host`.
    fn is_among(&self, names: &[String]) -> bool {
        names
            .iter()
            .any(|name| *name == self.user || *name == format!("{}@{}", self.user, self.host))
    }

    fn login(&self) -> Login<'_> {
        Login::parse(&self.create_sql)
    }

    /// Its GRANT lines for privileges, without MySQL's partial revokes.
    fn privileges(&self) -> impl Iterator<Item = Grant> {
        self.grants.iter().filter_map(|sql| match Line::parse(sql) {
            Line::Privileges(grant) => Some(grant).filter(|grant| !grant.is_revoked),
            Line::Roles(_) | Line::DefaultRole | Line::Other => None,
        })
    }

    fn granted_roles(&self) -> BTreeSet<String> {
        self.grants.iter().flat_map(|sql| Line::parse(sql).into_roles()).collect()
    }

    /// The accounts on which it has the PROXY privilege.
    fn proxied(&self) -> impl Iterator<Item = String> {
        let grants = self.grants.iter().filter_map(|sql| sql.strip_prefix("GRANT PROXY ON "));
        grants.flat_map(|rest| Line::parse(&format!("GRANT {rest}")).into_roles())
    }

    fn default_roles(&self) -> BTreeSet<String> {
        let of_lines = self
            .grants
            .iter()
            .filter_map(|sql| sql.strip_prefix("SET DEFAULT ROLE ")?.rsplit_once(" FOR "));
        of_lines
            .map(|(roles, _)| roles)
            .chain([self.login().default_roles])
            .flat_map(role_names)
            .collect()
    }
}

impl Catalog {
    /// Every grant that some session of the account may use: its own, those of its roles and of the
    /// accounts that it can proxy, and those that it may inherit from an account of the same user
    /// at another host.
    pub(crate) fn possible_grants(&self, account: &Account) -> Vec<Grant> {
        let matching_accounts = self.possible_matching_accounts(account);
        let names =
            self.roles_with(account, &matching_accounts).into_iter().chain(account.proxied());
        let holders = self.holders(account, names.chain(self.mandatory()).collect());
        let inherited = matching_accounts.into_iter().flat_map(Account::privileges);
        let inherited = inherited.filter(|grant| grant.level != Level::Global);

        holders.into_iter().flat_map(Account::privileges).chain(inherited).collect()
    }

    /// The other accounts from which at least one client of `account` may inherit privileges.
    fn possible_matching_accounts(&self, account: &Account) -> Vec<&Account> {
        let mut matching_accounts = self.accounts_of_user(&account.user);
        matching_accounts.retain(|matching| {
            matching.name() != account.name() && self.may_inherit(&account.host, &matching.host)
        });
        matching_accounts
    }

    /// `name` is quoted. The case of its host is ignored.
    fn find(&self, name: &str) -> Option<&Account> {
        let is_meant = |account: &&Account| {
            name.eq_ignore_ascii_case(&account.name())
                && name.starts_with(&quote_identifier(&account.user))
        };
        self.accounts.iter().find(is_meant)
    }

    /// Whether `account` is a role. MySQL and TiDB do not distinguish roles from accounts (MySQL
    /// manual, "Using Roles"), so there DM takes a locked account that is granted to another for a
    /// role.
    fn is_role(&self, account: &Account) -> bool {
        let is_granted = || {
            let name = account.name();
            self.accounts.iter().any(|member| self.roles_with(member, &[]).contains(&name))
        };
        account.is_mariadb_role() || (account.is_locked() && is_granted())
    }

    /// The roles that the account can name in SET ROLE.
    fn roles(&self, account: &Account) -> BTreeSet<String> {
        self.roles_with(account, &self.matching_accounts(account))
    }

    /// The same for a session with these `matching_accounts`, whose roles MariaDB accepts too.
    fn roles_with(&self, account: &Account, matching_accounts: &[&Account]) -> BTreeSet<String> {
        let inherits = self.is_mariadb() && !account.is_mariadb_role();
        let matching_accounts =
            matching_accounts.iter().filter(|matching| inherits && matching.user == account.user);
        let inherited = matching_accounts.flat_map(|matching| matching.granted_roles());
        let mut roles: BTreeSet<String> =
            account.granted_roles().into_iter().chain(inherited).collect();

        // MySQL creates a role with an expired password. See
        // `role_is_created_with_expired_password` in `tests/cases/servers/behaviour.txt`. Roles do
        // not inherit the mandatory ones.
        if !account.login().is_expired {
            roles.extend(self.mandatory());
        }

        roles
    }

    /// The quoted names of `mandatory_roles`. A role without a host gets the host `%`.
    fn mandatory(&self) -> impl Iterator<Item = String> {
        let names = role_names(&self.mandatory_roles).into_iter();
        names.map(|name| if name.contains("`@`") { name } else { format!("{name}@`%`") })
    }

    /// The roles that are active just after the account's login.
    fn active_roles(&self, account: &Account) -> BTreeSet<String> {
        let roles = self.roles(account);
        if self.activates_all_roles || self.is_role(account) {
            roles
        } else {
            &roles & &account.default_roles()
        }
    }

    /// The accounts with these names, and the roles that they contain.
    fn with_contained(&self, names: impl IntoIterator<Item = String>) -> Vec<&Account> {
        let mut found = Vec::new();
        let mut seen = BTreeSet::new();
        let mut waiting: Vec<_> = names.into_iter().collect();
        while let Some(name) = waiting.pop() {
            if let Some(role) = self.find(&name)
                && seen.insert(name.clone())
            {
                found.push(role);
                waiting.extend(role.granted_roles());
            }
        }

        found
    }

    /// The accounts and roles whose privileges `account` has while `roles` are active, beginning
    /// with itself.
    fn holders<'a>(&'a self, account: &'a Account, roles: BTreeSet<String>) -> Vec<&'a Account> {
        let public = (!account.is_mariadb_role()).then(|| PUBLIC.to_owned());
        [vec![account], self.with_contained(roles.into_iter().chain(public))].concat()
    }

    pub(crate) fn class(&self, account: &Account) -> Class {
        let holders = self.holders(account, self.roles_with(account, &[]));
        let is_administrative = |grant: Grant| {
            grant.level == Level::Global
                && grant.includes("CREATE USER")
                && grant.includes(GRANT_OPTION)
        };
        let administers = holders.into_iter().flat_map(Account::privileges).any(is_administrative);

        Class::of(&account.user, administers, &self.own_user)
    }

    fn is_tidb(&self) -> bool {
        self.platform.product == Product::TiDb
    }

    pub(crate) fn is_mariadb(&self) -> bool {
        self.platform.product == Product::MariaDb
    }
}

fn quoted(user: &str, host: &str) -> String {
    if host.is_empty() { quote_identifier(user) } else { account_identifier(user, host) }
}

/// The quoted names in a list of roles, however the list quotes them.
fn role_names(list: &str) -> Vec<String> {
    if list.is_empty() {
        Vec::new()
    } else {
        Line::parse(&format!("GRANT {list} TO x")).into_roles()
    }
}
