//! Finds what an account gains by a merge: a privilege on one shard becomes one on the rows of all.
//!
//! A shard here is a whole database that the task merges with others, and not a table.

use std::collections::BTreeMap;

use dm_model::privilege::line::GRANT_OPTION;

use super::{Origin, wanted::Wanted};
use crate::{
    account::{
        Catalog,
        privilege_set::{GrantScope, PrivilegeSet, Reader, ScopedPrivilege},
    },
    routes::Routes,
};

/// A database of a source that shares its database in the target with another one.
pub(super) struct Shard<'a> {
    catalog: &'a Catalog,
    /// Only those of this database.
    routes: Routes,
}

impl<'a> Shard<'a> {
    pub(super) fn all_in(sources: &'a [Origin<'a>]) -> Vec<Self> {
        let mut by_target: BTreeMap<&String, Vec<Self>> = BTreeMap::new();
        for Origin { catalog, routes, .. } in sources {
            let mut of_database: BTreeMap<&String, Routes> = BTreeMap::new();
            for (from, to) in &routes.objects {
                of_database
                    .entry(&from.schema)
                    .or_default()
                    .objects
                    .insert(from.clone(), to.clone());
            }

            for (from, to) in &routes.databases {
                let mut own = of_database.remove(from).unwrap_or_default();
                own.databases.insert(from.clone(), to.clone());
                by_target.entry(to).or_default().push(Self { catalog, routes: own });
            }
        }

        by_target.into_values().filter(|shards| shards.len() > 1).flatten().collect()
    }

    /// The privileges that the account will have on this shard's rows, and lacks in the source.
    pub(super) fn gained_by(&self, wanted: &Wanted<'_>) -> PrivilegeSet {
        let reader = Reader {
            catalog: self.catalog,
            routes: &self.routes,
            has_history: wanted.source.has_history,
        };

        let held =
            self.catalog.find(&wanted.account.name()).map(|account| reader.attainable(account));
        let is_here = |scoped: &ScopedPrivilege| match &scoped.scope {
            GrantScope::Database(name) => self.routes.databases.values().any(|to| to == name),
            GrantScope::Object { name, .. } => self.routes.objects.values().any(|to| to == name),
        };
        let granted =
            wanted.attainable.only(|scoped| scoped.privilege != GRANT_OPTION && is_here(scoped));

        granted.without(&held.unwrap_or_default())
    }
}
