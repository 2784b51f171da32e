//! The privileges that an account has, as its server evaluates them.
//!
//! Global, database and table privileges add up. Two grants at the *database* level do not: of all those whose pattern
//! matches a database, the server uses only the most specific one. An account with ``SELECT ON `app%`.*`` and
//! ``TRIGGER ON `app`.*`` cannot read `app`. Where the server's choice cannot be determined, a privilege counts only if
//! every candidate has it, so a check may report too much, but not too little.

use std::collections::BTreeSet;

use super::{
    Duty, Need, Platform, Scope,
    line::{Grant, Level, Line},
};
use crate::{Product, TableName, name::matches_pattern};

/// The privileges of one account.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Grants {
    platform: Platform,
    /// Quoted for GRANT: `'dm'@'%'`.
    account: String,
    pub(super) held: Vec<Grant>,
    /// With `partial_revokes`, the name of a database in a grant has neither wildcards nor escapes.
    pub(super) has_literal_names: bool,
}

impl Grants {
    /// `current_user` is the value of `CURRENT_USER()`, and `lines` are those of SHOW GRANTS.
    pub fn parse(platform: Platform, current_user: &str, lines: &[impl AsRef<str>]) -> Self {
        let (user, host) = current_user.rsplit_once('@').unwrap_or((current_user, "%"));
        let quote = |name: &str| format!("'{}'", name.replace('\\', r"\\").replace('\'', "''"));
        let held = lines.iter().filter_map(|line| match Line::parse(line.as_ref()) {
            Line::Privileges(grant) => Some(grant),
            Line::Roles(_) | Line::DefaultRole | Line::Other => None,
        });
        let account = format!("{}@{}", quote(user), quote(host));
        Self { platform, account, held: held.collect(), has_literal_names: false }
    }

    /// The account `'dm'@'%'` without any privilege, for examples and for a server that DM does not contact.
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

    /// `has_on_migrated` decides about the privileges for which the table of duties names no fixed objects.
    fn allow_where_migrated(&self, duty: Duty, has_on_migrated: impl Fn(&str) -> bool) -> bool {
        let is_met = |need: &Need| {
            need.sufficient().any(|privilege| match need.scope {
                Scope::Global => self.has_globally(privilege),
                Scope::Migrated | Scope::MetaSchema => has_on_migrated(privilege),
                Scope::Pattern(pattern) => self.has_on_database(privilege, &example_of(pattern)),
                Scope::Database(name) => self.has_on_database(privilege, name),
                Scope::Table(schema, name) => self.has_on_object(privilege, "", &TableName::new(schema, name)),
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

    pub(super) fn has_on_database(&self, privilege: &str, database: &str) -> bool {
        let level = Level::Database(database.to_owned());
        let is_revoked =
            self.held.iter().any(|line| line.is_revoked && line.level == level && line.includes(privilege));
        // MariaDB chooses one grant for the account and one for each role, and adds them up.
        let holders = BTreeSet::from_iter(self.granted().map(|grant| grant.role.as_deref()));
        let is_held_by = |role| {
            let candidates = self.candidates(role, database);
            let has = |level: &Level| {
                candidates.iter().any(|candidate| candidate.level == *level && candidate.includes(privilege))
            };
            !candidates.is_empty() && candidates.iter().all(|candidate| has(&candidate.level))
        };
        (self.has_globally(privilege) && !is_revoked) || holders.into_iter().any(is_held_by)
    }

    /// `kind` is as in [`Level::Object`].
    pub(super) fn has_on_object(&self, privilege: &str, kind: &str, name: &TableName) -> bool {
        let level = Level::Object { kind: kind.to_owned(), name: name.clone() };
        self.has_on_database(privilege, &name.schema)
            || self.granted().any(|grant| grant.level == level && grant.includes(privilege))
    }

    /// The database-level grants of `role`, or of the account itself, that the server may use for `database`. If they
    /// have several patterns, its choice depends on the order in which it has loaded them.
    pub(super) fn candidates(&self, role: Option<&str>, database: &str) -> Vec<&Grant> {
        let rank = |grant: &Grant| match &grant.level {
            Level::Database(pattern) if grant.role.as_deref() == role => self.rank(pattern, database),
            Level::Database(_) | Level::Global | Level::Object { .. } => None,
        };
        let Some(best) = self.granted().filter_map(rank).max() else { return Vec::new() };
        self.granted().filter(|grant| rank(grant) == Some(best)).collect()
    }

    /// How specific the server considers `pattern`. `None` if it does not match `database`.
    ///
    /// A name without wildcards wins everywhere. Among patterns, MySQL prefers the one whose first wildcard comes latest.
    /// MariaDB since 10.4.6 prefers the one that matches most characters one by one, and then the one with fewer
    /// underscores among them (MDEV-14735).
    fn rank(&self, pattern: &str, database: &str) -> Option<(usize, usize)> {
        const EXACT: (usize, usize) = (usize::MAX, 0);
        if self.has_literal_names {
            return (pattern == database).then_some(EXACT);
        }
        let (mut wildcards, mut n_literals) = (Vec::new(), 0_usize);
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
        matches_pattern(pattern, database).then(|| match wildcards.first() {
            None => EXACT,
            Some(_) if product == Product::MariaDb && version >= (10, 4, 6) => {
                (n_literals + n_underscores + usize::from(has_fixed_length), n_literals)
            }
            Some((offset, _)) => (*offset, 0),
        })
    }

    pub(super) fn granted(&self) -> impl Iterator<Item = &Grant> {
        self.held.iter().filter(|grant| !grant.is_revoked)
    }
}

/// A name that `pattern` matches, and that stands for the databases that do not exist yet.
pub(super) fn example_of(pattern: &str) -> String {
    pattern.replace('\\', "")
}
