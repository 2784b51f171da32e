//! Compares the privileges and roles of one account, and writes the statements that align them.
//!
//! Only grants that name a migrated database or object exactly are revoked, and only roles that
//! reach one. Anything else may serve another task or application.
//!
//! `wanted` is the account as the sources have it. It has the privileges `at_login` with its
//! default roles, and the `attainable` ones with all its roles. A clause is a part of a finding's
//! text.

use std::collections::BTreeSet;

use dm_model::{Product, privilege::line::Level, quoting::escape_pattern};

use super::{Change, Condition, Destination, wanted::Wanted};
use crate::account::{
    Account,
    privilege_set::{GrantScope, PrivilegeSet, Reader, ScopedPrivilege},
};

/// One account or role of the target.
#[derive(Clone, Copy)]
pub(super) struct Grantee<'a> {
    /// Quoted.
    pub(super) name: &'a str,
    /// `None`: it does not exist yet.
    pub(super) existing: Option<&'a Account>,
    pub(super) reader: Reader<'a>,
    pub(super) target: &'a Destination<'a>,
}

impl Grantee<'_> {
    /// A clause for each way in which it can do less or more than `wanted`.
    pub(super) fn differences(&self, wanted: &Wanted<'_>) -> Vec<String> {
        let Some(account) = self.existing else { return vec!["it does not exist".to_owned()] };
        let at_login = self.reader.at_login(account);
        let attainable = self.reader.attainable(account);
        let mut lacking = wanted.at_login.without(&at_login);
        let mut surplus = at_login.without(&wanted.at_login);
        lacking.0.extend(wanted.attainable.without(&attainable).0);
        surplus.0.extend(attainable.without(&wanted.attainable).0);

        let inactive = &wanted.roles - &wanted.active_roles;
        let roles = &inactive - &self.target.catalog.roles(account);
        let mut clauses: Vec<_> =
            roles.iter().map(|role| format!("it lacks the role {role}")).collect();
        clauses.extend((!lacking.is_empty()).then(|| format!("it lacks {}", lacking.describe())));
        clauses.extend(
            (!surplus.is_empty()).then(|| format!("only there it has {}", surplus.describe())),
        );

        clauses
    }

    /// Revokes come first, because revoking a privilege on a table also revokes it on the columns.
    pub(super) fn align(&self, wanted: &Wanted<'_>) -> Vec<Change> {
        let (mut changes, kept) = self.revoke_beyond(&wanted.at_login);
        let (of_roles, has_defaults) = self.align_roles(wanted);
        changes.extend(of_roles);

        // If the wanted roles cannot all be active at the login, the account gets their privileges
        // directly.
        let own = if has_defaults {
            wanted.at_login.without(&wanted.of_active_roles)
        } else {
            wanted.at_login.clone()
        };

        for (scope, list) in own.without(&kept).only(|scoped| !self.opens_view(scoped)).lists() {
            let is_late = matches!(
                scope,
                GrantScope::Object { name, .. } if self.target.missing.contains(name)
            );
            let change =
                self.change(format!("GRANT {list} ON {} TO {}", self.level(scope), self.name));
            changes.push(change.waiting_for(if is_late {
                Condition::Object
            } else {
                Condition::None
            }));
        }

        changes
    }

    /// Revokes its access to the migrated databases.
    pub(super) fn revoke_all(&self) -> Vec<Change> {
        [self.revoke_beyond(&PrivilegeSet::default()).0, self.revoke_roles(&BTreeSet::new())]
            .concat()
    }

    /// MariaDB opens a view for a GRANT on its columns, and so runs its functions as the
    /// administrator (ADR 98). DM also omits such a REVOKE, although MariaDB 10.11 and 11.8 run no
    /// function for it. See `column_grant_on_view_runs_its_functions` in
    /// `tests/cases/servers/behaviour.txt`.
    fn opens_view(&self, scoped: &ScopedPrivilege) -> bool {
        let is_view = matches!(
            &scoped.scope,
            GrantScope::Object { name, .. } if !self.target.tables.contains(name)
        );
        is_view && scoped.column.is_some() && self.target.catalog.is_mariadb()
    }

    /// The REVOKEs of all privileges beyond `allowed`, and what the account's exact grants still
    /// give afterwards.
    fn revoke_beyond(&self, allowed: &PrivilegeSet) -> (Vec<Change>, PrivilegeSet) {
        let mut changes = Vec::new();
        let mut kept = PrivilegeSet::default();
        for grant in self.existing.into_iter().flat_map(Account::privileges) {
            let held = self.reader.of_exact(&grant);
            let revoked = held.without(allowed).only(|scoped| !self.opens_view(scoped));
            let revoke = |list: String| {
                self.change(format!("REVOKE {list} ON {} FROM {}", grant.level, self.name))
            };
            changes.extend(revoked.lists().into_values().map(revoke));
            kept.0.extend(held.without(&revoked).0);
        }

        (changes, kept)
    }

    fn revoke_roles(&self, allowed: &BTreeSet<String>) -> Vec<Change> {
        let granted = self.existing.map(Account::granted_roles).unwrap_or_default();
        let revoked = granted.difference(allowed).filter(|role| self.reaches(role));
        revoked.map(|role| self.change(format!("REVOKE {role} FROM {}", self.name))).collect()
    }

    /// The statements for the roles and default roles, and whether the wanted active roles are
    /// active afterwards. They may not be, because MariaDB has only one active role (MariaDB
    /// manual, "SET ROLE"), and so only one default role.
    fn align_roles(&self, wanted: &Wanted<'_>) -> (Vec<Change>, bool) {
        let catalog = &self.target.catalog;
        let name = self.name;
        let mut changes = self.revoke_roles(&wanted.roles);
        let granted =
            self.existing.map(|account| catalog.roles_with(account, &[])).unwrap_or_default();
        changes.extend(
            wanted
                .roles
                .difference(&granted)
                .map(|role| self.change(format!("GRANT {role} TO {name}"))),
        );

        if wanted.is_role {
            return (changes, true);
        }

        let current = self.existing.map(Account::default_roles).unwrap_or_default();
        let unrelated =
            current.iter().filter(|role| granted.contains(*role) && !self.reaches(role));
        let unrelated: BTreeSet<String> = unrelated.cloned().collect();

        let all = &unrelated | &wanted.active_roles;
        let has_defaults = all.len() <= 1 || !catalog.is_mariadb();
        let defaults = if has_defaults { all } else { unrelated };
        if defaults != current {
            let list = if defaults.is_empty() {
                "NONE".to_owned()
            } else {
                defaults.into_iter().collect::<Vec<_>>().join(", ")
            };

            let preposition =
                if catalog.platform.product == Product::MariaDb { "FOR" } else { "TO" };
            changes.push(self.change(format!("SET DEFAULT ROLE {list} {preposition} {name}")));
        }

        (changes, has_defaults)
    }

    /// Whether the role has a privilege in a migrated database.
    fn reaches(&self, role: &str) -> bool {
        !self.reader.of_roles([role.to_owned()]).is_empty()
    }

    /// A server uses only one grant for a database, so a new one is spelled as the account's
    /// existing one. `tests/cases/readiness/accounts.rs` tests grants that overlap.
    fn level(&self, scope: &GrantScope) -> Level {
        let GrantScope::Database(name) = scope else { return scope.to_level() };
        let mut grants = self.existing.into_iter().flat_map(Account::privileges);
        let has_literal_names = self.target.catalog.has_partial_revokes;
        match grants
            .find(|grant| self.reader.of_exact(grant).0.iter().any(|scoped| scoped.scope == *scope))
        {
            _ if has_literal_names => scope.to_level(),
            Some(grant) => grant.level,
            None => Level::Database(escape_pattern(name)),
        }
    }

    fn change(&self, sql: String) -> Change {
        Change::new(self.name, sql)
    }
}
