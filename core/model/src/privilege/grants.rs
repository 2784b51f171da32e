//! The privileges that an account has, as its server evaluates them.
//!
//! Global, database and table privileges add up. Two grants at the *database* level do not: of all
//! those whose pattern matches a database, the server uses only one: the most specific, or in TiDB
//! the first in byte order. An account with ``SELECT ON `app%`.*`` and ``TRIGGER ON `app`.*``
//! cannot read `app`. Where the choice can change with FLUSH PRIVILEGES, a privilege counts only if
//! every candidate has it. That only one grant applies is in the MySQL manual, "GRANT Statement".
//!
//! The grants of roles do add up, but MySQL and TiDB show them as the account's own. For an account
//! with roles, a privilege therefore counts if any candidate has it, so that an account that works
//! is not refused.
//!
//! A candidate is here a database-level grant that the server may choose for a database. A `Duty`
//! is something that DM does in a server, and that needs privileges.

use super::{
    Duty, Need, Platform, Scope,
    line::{GRANT_OPTION, Grant, Level, Line},
};
use crate::{
    Product, TableName,
    name::matches_pattern,
    quoting::{account_literal, unescape_pattern},
};

/// The privileges of one account.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Grants {
    platform: Platform,
    /// Quoted for GRANT: `'dm'@'%'`.
    account: String,
    pub(super) held: Vec<Grant>,
    /// With `partial_revokes`, the name of a database in a grant has neither wildcards nor escapes.
    pub(super) has_literal_names: bool,
    /// Some of `held` may belong to roles, and SHOW GRANTS does not say which.
    has_merged_roles: bool,
}

/// MariaDB chooses one database-level grant for each holder, and adds them up. See
/// `database_grants_add_up_by_holder` in `tests/cases/servers/behaviour.txt`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Holder {
    Account,
    Public,
    /// The current role together with those that it contains.
    Roles,
}

impl Holder {
    fn of(grant: &Grant) -> Self {
        match grant.role.as_deref() {
            None => Self::Account,
            Some("PUBLIC") => Self::Public,
            Some(_) => Self::Roles,
        }
    }
}

impl Grants {
    /// `current_user` is the value of `CURRENT_USER()`, and `lines` are those of SHOW GRANTS.
    pub fn parse(platform: Platform, current_user: &str, lines: &[impl AsRef<str>]) -> Self {
        let (user, host) = current_user.rsplit_once('@').unwrap_or((current_user, "%"));
        let held = lines.iter().filter_map(|line| match Line::parse(line.as_ref()) {
            Line::Privileges(grant) => Some(grant),
            Line::Roles(_) | Line::DefaultRole | Line::Other => None,
        });

        let account = account_literal(user, host);
        let has_merged_roles = platform.product != Product::MariaDb
            && lines.iter().any(|line| matches!(Line::parse(line.as_ref()), Line::Roles(_)));
        Self { platform, account, held: held.collect(), has_literal_names: false, has_merged_roles }
    }

    /// The account `'dm'@'%'` without any privilege, for examples and for a server that DM does not
    /// contact.
    pub fn none(platform: Platform) -> Self {
        Self::parse(platform, "dm@%", &[] as &[&str])
    }

    /// The same account in a server whose `partial_revokes` is on.
    #[must_use]
    pub fn with_partial_revokes(self) -> Self {
        Self { has_literal_names: true, ..self }
    }

    pub fn platform(&self) -> Platform {
        self.platform
    }

    /// Quoted for SQL: `'dm'@'%'`.
    pub fn account(&self) -> &str {
        &self.account
    }

    /// Whether the account can perform `duty` on every database of the server.
    pub fn allow(&self, duty: Duty) -> bool {
        self.allow_where_migrated(duty, |privilege| self.has_globally(privilege))
    }

    /// Whether the account can perform `duty` on all tables of `database`.
    pub fn allow_on_database(&self, duty: Duty, database: &str) -> bool {
        self.allow_where_migrated(duty, |privilege| self.has_on_database(privilege, database))
    }

    /// Whether the account can perform `duty` on one table or view.
    pub fn allow_on_table(&self, duty: Duty, table: &TableName) -> bool {
        self.allow_where_migrated(duty, |privilege| self.has_on_object(privilege, "", table))
    }

    /// Whether the account has EXECUTE on all routines of `database`, whether or not DM needs that.
    pub fn can_call_in(&self, database: &str) -> bool {
        self.has_on_database("EXECUTE", database)
    }

    /// Whether the account can create accounts and grant them privileges, which DM never asks for
    /// its own account.
    pub fn can_administer_accounts(&self) -> bool {
        ["CREATE USER", "SHOW VIEW", GRANT_OPTION]
            .into_iter()
            .all(|privilege| self.has_globally(privilege))
    }

    /// Whether the server's `max_user_connections` does not apply to the account. Its own limit
    /// always does. See the MariaDB manual, "Server System Variables".
    pub fn is_exempt_from_connection_limit(&self) -> bool {
        self.platform.product == Product::MariaDb
            && ["SUPER", "CONNECTION ADMIN"].into_iter().any(|name| self.has_globally(name))
    }

    /// `has_on_migrated` decides about the privileges for which the table of duties names no fixed
    /// objects.
    fn allow_where_migrated(&self, duty: Duty, has_on_migrated: impl Fn(&str) -> bool) -> bool {
        let is_met = |need: &Need| {
            need.sufficient().any(|privilege| match need.scope {
                Scope::Global => self.has_globally(privilege),
                Scope::Migrated | Scope::MetaSchema => has_on_migrated(privilege),
                Scope::Pattern(pattern) => self.has_on_database(privilege, &example_of(pattern)),
                Scope::Database(name) => self.has_on_database(privilege, name),
                Scope::Table(schema, name) => {
                    self.has_on_object(privilege, "", &TableName::new(schema, name))
                }
                Scope::Procedure(schema, name) => {
                    self.has_on_object(privilege, "PROCEDURE", &TableName::new(schema, name))
                }
            })
        };

        duty.needs(self.platform).iter().all(is_met)
    }

    pub(super) fn has_globally(&self, privilege: &str) -> bool {
        self.granted().any(|grant| grant.level == Level::Global && grant.includes(privilege))
    }

    /// Whether a global or database-level grant gives `privilege` on all of `database`.
    pub fn has_on_database(&self, privilege: &str, database: &str) -> bool {
        let level = Level::Database(database.to_owned());
        let is_revoked = self
            .held
            .iter()
            .any(|line| line.is_revoked && line.level == level && line.includes(privilege));

        let holders = [Holder::Account, Holder::Public, Holder::Roles];
        let is_held_by = |holder| {
            let candidates = self.candidates(holder, database);
            let has = |level: &Level| {
                candidates
                    .iter()
                    .any(|candidate| candidate.level == *level && candidate.includes(privilege))
            };

            // Unless roles are merged in, the server may use any candidate, so each must have the
            // privilege.
            candidates.iter().any(|candidate| candidate.includes(privilege))
                && (self.has_merged_roles
                    || candidates.iter().all(|candidate| has(&candidate.level)))
        };

        (self.has_globally(privilege) && !is_revoked) || holders.into_iter().any(is_held_by)
    }

    /// `kind` is as in [`Level::Object`]: `PROCEDURE` or the like, and empty for a table or view.
    pub(super) fn has_on_object(&self, privilege: &str, kind: &str, name: &TableName) -> bool {
        let level = Level::Object { kind: kind.to_owned(), name: name.clone() };
        self.has_on_database(privilege, &name.schema)
            || self.granted().any(|grant| grant.level == level && grant.includes(privilege))
    }

    /// The database-level grants of `holder` that the server may use for `database`.
    pub(super) fn candidates(&self, holder: Holder, database: &str) -> Vec<&Grant> {
        let mut matching = self.matching(holder, database);
        if self.has_merged_roles {
            // In MySQL, a name that contains no wildcard character still hides the patterns. Of
            // several matching patterns, MySQL uses only one, although all are returned here. See
            // `plain_name_hides_patterns_with_roles` and `patterns_do_not_add_up_with_roles` in
            // `tests/cases/servers/behaviour.txt`.
            let is_plain = |pattern: &str| !pattern.contains(['%', '_']);
            if self.platform.product == Product::MySql
                && matching.iter().any(|(pattern, _)| is_plain(pattern))
            {
                matching.retain(|(pattern, _)| is_plain(pattern));
            }
        } else if self.platform.product == Product::TiDb {
            let first = matching.iter().map(|(pattern, _)| *pattern).min();
            matching.retain(|(pattern, _)| Some(*pattern) == first);
        } else {
            let best = matching.iter().map(|(pattern, _)| self.rank(pattern)).max();
            matching.retain(|(pattern, _)| Some(self.rank(pattern)) == best);
        }

        matching.into_iter().map(|(_, grant)| grant).collect()
    }

    /// The pattern on which a grant reaches `database`. It is `wanted`, unless TiDB finds an
    /// existing one first (`MySQLPrivilege.matchDB` in its source code).
    pub(super) fn effective_pattern<'a>(&'a self, wanted: &'a str, database: &str) -> &'a str {
        if self.platform.product != Product::TiDb {
            return wanted;
        }
        self.matching(Holder::Account, database)
            .into_iter()
            .map(|(pattern, _)| pattern)
            .fold(wanted, Ord::min)
    }

    /// The database-level grants of `holder` that match `database`, each with its pattern.
    fn matching(&self, holder: Holder, database: &str) -> Vec<(&str, &Grant)> {
        let covers = |pattern: &str| match self.platform.product {
            _ if self.has_literal_names => pattern == database,
            Product::TiDb => matches_pattern(&pattern.to_uppercase(), &database.to_uppercase()),
            Product::MySql | Product::MariaDb => matches_pattern(pattern, database),
        };
        let of_holder = self.granted().filter(|grant| Holder::of(grant) == holder);

        of_holder
            .filter_map(|grant| match &grant.level {
                Level::Database(pattern) if covers(pattern) => Some((pattern.as_str(), grant)),
                Level::Database(_) | Level::Global | Level::Object { .. } => None,
            })
            .collect()
    }

    /// How specific MySQL or MariaDB considers `pattern`.
    ///
    /// A name without wildcards wins everywhere. Among patterns, MySQL prefers the one whose first
    /// wildcard comes latest. MariaDB since 10.4.6 prefers the one that matches most characters one
    /// by one, and then the one with fewer underscores among them (MDEV-14735).
    fn rank(&self, pattern: &str) -> (usize, usize) {
        let mut wildcards = Vec::new();
        let mut n_literals = 0_usize;
        let mut characters = pattern.char_indices();
        while let Some((offset, character)) = characters.next() {
            if matches!(character, '%' | '_') {
                wildcards.push((offset, character));
                continue;
            }

            n_literals += 1;
            if character == '\\' {
                characters.next();
            }
        }

        let n_underscores = wildcards.iter().filter(|(_, wildcard)| *wildcard == '_').count();
        let has_fixed_length = n_underscores == wildcards.len();
        let Platform { product, version, .. } = self.platform;
        match wildcards.first() {
            None => (usize::MAX, 0),
            Some(_) if product == Product::MariaDb && version >= (10, 4, 6) => {
                (n_literals + n_underscores + usize::from(has_fixed_length), n_literals)
            }
            Some((offset, _)) => (*offset, 0),
        }
    }

    pub(super) fn granted(&self) -> impl Iterator<Item = &Grant> {
        self.held.iter().filter(|grant| !grant.is_revoked)
    }
}

/// A name that `pattern` matches, and that stands for the databases that do not exist yet.
pub(super) fn example_of(pattern: &str) -> String {
    unescape_pattern(pattern)
}
