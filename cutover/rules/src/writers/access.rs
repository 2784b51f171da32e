//! What each account of a server can do, computed from the rows of its grant tables.
//!
//! Every granted role counts, because a session can activate it. Partial revokes and the precedence
//! of a specific database grant over a wildcard are ignored. So an account may be taken for a
//! writer wrongly, but none is missed.

use std::collections::{BTreeMap, BTreeSet};

use dm_cutover_machine::plan::Account;
use dm_model::name::matches_pattern;

use super::Footprint;
use crate::account::Class;

/// The grant tables of a server.
#[derive(Debug, Default)]
pub struct GrantTables {
    /// The accounts that are no roles, each with whether it is locked.
    pub accounts: Vec<(Account, bool)>,
    pub privileges: Vec<(Account, Privilege)>,
    /// An account or role, and a role or proxied user whose privileges it can take on.
    pub memberships: Vec<(Account, Account)>,
    /// The roles that every account has.
    pub public_roles: Vec<Account>,
}

/// A privilege, reduced to what matters for a write block.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Privilege {
    Read(Level),
    /// Any privilege that changes rows or table definitions.
    Write(Level),
    Execute(Level),
    PassReadOnly,
    /// CREATE USER with the global GRANT OPTION.
    Administer,
    /// MySQL's `SYSTEM_USER`.
    SystemUser,
}

/// The objects of a [`Privilege`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Level {
    /// Without an `object` it may contain wildcards, and is `%` for a global privilege.
    pub schema: String,
    /// A table or routine.
    pub object: Option<String>,
}

/// An account as which a client can connect.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Login {
    pub account: Account,
    pub class: Class,
    pub is_locked: bool,
    /// It can change a migrated table.
    pub writes: bool,
    /// It has privileges on databases outside the migration.
    pub uses_others: bool,
    pub passes_read_only: bool,
    /// Locking it and killing its sessions need `SYSTEM_USER`.
    pub is_protected: bool,
}

impl GrantTables {
    /// `own_users`: DM's user names on this server. `others`: its databases outside the migration.
    pub fn logins(
        &self,
        footprint: &Footprint,
        others: &[String],
        own_users: &[&str],
    ) -> Vec<Login> {
        let privileges = by_account(&self.privileges);
        let roles = by_account(&self.memberships);
        let login = |(account, is_locked): &(Account, bool)| {
            let mut reached = BTreeSet::new();
            let mut open = Vec::from_iter(self.public_roles.iter().chain([account]));
            while let Some(next) = open.pop() {
                if reached.insert(next) {
                    open.extend(roles.get(next).into_iter().flatten());
                }
            }

            let held: Vec<&Privilege> =
                reached.iter().filter_map(|it| privileges.get(it)).flatten().copied().collect();

            Login {
                account: account.clone(),
                class: Class::of(&account.user, held.contains(&&Privilege::Administer), own_users),
                is_locked: *is_locked,
                writes: held.iter().any(|it| it.writes_to(footprint)),
                uses_others: held
                    .iter()
                    .filter_map(|it| it.level())
                    .any(|it| others.iter().any(|db| it.covers(db))),
                passes_read_only: held.contains(&&Privilege::PassReadOnly),
                is_protected: held.contains(&&Privilege::SystemUser),
            }
        };

        self.accounts.iter().map(login).collect()
    }
}

impl Login {
    /// Whether `name` is its `user` or `user@host`.
    pub fn has_name(&self, name: &str) -> bool {
        name == self.account.user || name == self.account.to_string()
    }

    /// Whether every installation has it, so that its existence says nothing about the application.
    /// MariaDB creates `mysql@localhost` for the owner of its data directory.
    pub fn is_built_in(&self) -> bool {
        self.account.user == "root" || self.has_name("mysql@localhost")
    }
}

impl Privilege {
    fn level(&self) -> Option<&Level> {
        match self {
            Self::Read(level) | Self::Write(level) | Self::Execute(level) => Some(level),
            Self::PassReadOnly | Self::Administer | Self::SystemUser => None,
        }
    }

    fn writes_to(&self, footprint: &Footprint) -> bool {
        match self {
            Self::Write(level) => footprint.has_table(&level.schema, level.object.as_deref()),
            Self::Execute(level) => footprint.has_routine(&level.schema, level.object.as_deref()),
            Self::Read(_) | Self::PassReadOnly | Self::Administer | Self::SystemUser => false,
        }
    }
}

impl Level {
    fn covers(&self, schema: &str) -> bool {
        if self.object.is_some() {
            self.schema == schema
        } else {
            matches_pattern(&self.schema, schema)
        }
    }
}

fn by_account<T>(rows: &[(Account, T)]) -> BTreeMap<&Account, Vec<&T>> {
    let mut grouped: BTreeMap<_, Vec<_>> = BTreeMap::new();
    for (account, value) in rows {
        grouped.entry(account).or_default().push(value);
    }
    grouped
}
