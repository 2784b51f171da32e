//! The accounts and roles that the target must have, each with what it can do in all sources
//! together.
//!
//! An account is wanted if it is the application's and *reaches* a migrated database (has a
//! privilege there), if `--accounts` names it, if it is the definer of a migrated object, or if the
//! target has a copy of it: an account with the mark that DM gives to those that it creates.

use std::collections::{BTreeMap, BTreeSet};

use dm_cutover_machine::plan;
use dm_model::{Product, TableName};

use super::{Destination, Origin, Request};
use crate::account::{
    Account, Catalog, Class, PUBLIC,
    mark::Mark,
    privilege_set::{GrantScope, PrivilegeSet, Reader, ScopedPrivilege},
    quoted,
};

/// An account or role. Its roles have the target's names.
pub(super) struct Wanted<'a> {
    /// The index of the first source that has it.
    pub(super) source_idx: usize,
    pub(super) source: Reader<'a>,
    /// As that source has it.
    pub(super) account: &'a Account,
    /// The same account in later sources.
    pub(super) in_later_sources: Vec<&'a Account>,
    pub(super) is_role: bool,
    /// False for a definer that is DM's own account, or an administrator whom `--accounts` does not
    /// name.
    pub(super) is_application: bool,
    pub(super) is_definer: bool,
    /// The application must be able to log in with it. False for a role, and for an account that is
    /// only needed as a definer.
    pub(super) logs_in: bool,
    /// DM's write block has locked it.
    pub(super) is_blocked: bool,
    /// Its privileges just after the login, with its default roles.
    pub(super) at_login: PrivilegeSet,
    /// Its privileges with all roles that it can activate.
    pub(super) attainable: PrivilegeSet,
    /// Its roles that reach a migrated database, if the target has roles.
    pub(super) roles: BTreeSet<String>,
    pub(super) active_roles: BTreeSet<String>,
    pub(super) of_active_roles: PrivilegeSet,
}

/// By their quoted names in the target. `in_target` reads the privileges of `target`.
pub(super) fn collect<'a>(
    sources: &'a [Origin<'a>],
    target: &Destination<'_>,
    in_target: Reader<'a>,
    request: Request<'_>,
) -> BTreeMap<String, Wanted<'a>> {
    let mut all: BTreeMap<String, Wanted<'a>> = BTreeMap::new();
    for (source_idx, origin) in sources.iter().enumerate() {
        let source = Reader { catalog: &origin.catalog, routes: origin.routes, ..in_target };
        let selection = Selection {
            source_idx,
            source,
            own_locks: origin.own_locks,
            target,
            in_target,
            request,
        };

        for account in origin.catalog.accounts.iter().filter(|account| account.name() != PUBLIC) {
            let Some(wanted) = selection.wanted(account) else { continue };
            let name = selection.name_in_target(account);
            let is_needed =
                wanted.is_definer || account.is_among(request.named) || wanted.can_write();
            if origin.target_only_accounts.contains(&account.name())
                && !is_needed
                && target.catalog.find(&name).is_none()
            {
                continue;
            }

            match all.get_mut(&name) {
                Some(known) => known.merge(wanted),
                None => drop(all.insert(name, wanted)),
            }
        }
    }

    all
}

/// Whether `account` is among the accounts that a write block has locked.
pub(super) fn is_listed(locks: &[plan::Account], account: &Account) -> bool {
    locks.iter().any(|lock| lock.user == account.user && lock.host == account.host)
}

impl Wanted<'_> {
    pub(super) fn can_write(&self) -> bool {
        self.writable_scopes().next().is_some()
    }

    /// A privilege on one column suffices. `object` has the target's name.
    pub(super) fn can_write_to(&self, object: &TableName) -> bool {
        self.writable_scopes().any(|scope| match scope {
            GrantScope::Database(name) => *name == object.schema,
            GrantScope::Object { name, .. } => name == object,
        })
    }

    fn writable_scopes(&self) -> impl Iterator<Item = &GrantScope> {
        let privilege_set = self.attainable.0.iter();
        privilege_set
            .filter(|scoped| ["INSERT", "UPDATE", "DELETE"].contains(&scoped.privilege))
            .map(|scoped| &scoped.scope)
    }

    fn merge(&mut self, other: Self) {
        self.in_later_sources.push(other.account);
        self.is_application |= other.is_application;
        self.is_definer |= other.is_definer;
        self.logs_in |= other.logs_in;
        self.at_login.0.extend(other.at_login.0);
        self.attainable.0.extend(other.attainable.0);
        self.roles.extend(other.roles);
        self.active_roles.extend(other.active_roles);
        self.of_active_roles.0.extend(other.of_active_roles.0);
    }
}

/// Decides about the accounts of one source.
struct Selection<'a, 'b> {
    source_idx: usize,
    source: Reader<'a>,
    own_locks: &'b [plan::Account],
    target: &'b Destination<'b>,
    in_target: Reader<'a>,
    request: Request<'b>,
}

impl<'a> Selection<'a, '_> {
    fn wanted(&self, account: &'a Account) -> Option<Wanted<'a>> {
        let catalog = self.source.catalog;
        let request = self.request;
        let is_role = catalog.is_role(account);
        if is_role && !has_roles(&self.target.catalog) {
            return None;
        }

        let other = self.target.catalog.find(&self.name_in_target(account));
        let is_marked = |account: &Account| !Mark::of(account, request.task).is_empty();
        let copy = other.filter(|other| is_marked(other));
        let is_named = !is_role && account.is_among(request.named);
        let is_definer = request.definers.contains(&account.name());

        let is_application = match catalog.class(account) {
            Class::Application => true,
            // An earlier `dmctl prepare --accounts` has made such a copy.
            Class::Administrator => is_named || copy.is_some_and(Account::can_log_in),
            Class::Own | Class::System => false,
        };

        let reaches = self.source.may_reach(account)
            || other
                .is_some_and(|other| !self.in_target.with_matching_accounts(other, &[]).is_empty());
        if !(is_named || is_definer || copy.is_some() || (reaches && (is_application || is_role))) {
            return None;
        }

        let is_carried = |name: &String| {
            let is_role = catalog.find(name).is_some_and(|role| catalog.is_role(role));
            is_role
                && has_roles(&self.target.catalog)
                && !self.source.of_roles([name.clone()]).is_empty()
        };

        let roles: BTreeSet<String> =
            catalog.roles(account).into_iter().filter(is_carried).collect();
        let active_roles = &roles & &catalog.active_roles(account);
        let at_login = self.possible(&self.source.at_login(account));
        let mut attainable = self.possible(&self.source.of_roles(roles.clone()));
        attainable.0.extend(at_login.0.clone());

        let is_blocked = is_listed(self.own_locks, account);

        // The operator may have locked a named account in order to stop the application.
        let is_open = account.can_log_in() || is_named || is_blocked;
        Some(Wanted {
            source_idx: self.source_idx,
            source: self.source,
            account,
            in_later_sources: Vec::new(),
            is_role,
            is_application: is_application || is_role,
            is_definer,
            logs_in: is_application && is_open && !is_role,
            is_blocked,
            at_login,
            attainable,
            of_active_roles: self.possible(&self.source.of_roles(active_roles.clone())),
            roles: self.names_in_target(&roles),
            active_roles: self.names_in_target(&active_roles),
        })
    }

    /// A role has no host in MariaDB, and needs one elsewhere.
    fn name_in_target(&self, account: &Account) -> String {
        match self.target.catalog.is_mariadb() {
            true if self.source.catalog.is_role(account) => quoted(&account.user, ""),
            true if account.host.is_empty() => quoted(&account.user, "%"),
            false if account.is_mariadb_role() => quoted(&account.user, "%"),
            true | false => account.name(),
        }
    }

    fn names_in_target(&self, names: &BTreeSet<String>) -> BTreeSet<String> {
        names
            .iter()
            .filter_map(|name| self.source.catalog.find(name))
            .map(|role| self.name_in_target(role))
            .collect()
    }

    /// `privilege_set` without the privileges on objects that the target cannot have.
    fn possible(&self, privilege_set: &PrivilegeSet) -> PrivilegeSet {
        privilege_set.only(|ScopedPrivilege { scope, .. }| {
            !matches!(scope, GrantScope::Object { name, .. } if self.target.refused.contains(name))
        })
    }
}

fn has_roles(catalog: &Catalog) -> bool {
    catalog.platform.product != Product::MySql || catalog.platform.version >= (8, 0, 0)
}
