//! Tracks the DDLs that were read but are not committed yet, and the resources that each changes.
//! The reader must not rely on the target's definition of those until the DDL commits.
//!
//! A transaction uses a resource with shared or exclusive access, as with a metadata lock.

use std::collections::{BTreeMap, BTreeSet};

use dm_fence::SequenceNumber;

use crate::apply::graph::{Access, Resource};

#[derive(Debug, Default)]
pub(super) struct RunningDdls {
    changes: BTreeMap<SequenceNumber, Vec<Resource>>,
    /// The inverse of `changes`.
    by_resource: BTreeSet<(Resource, SequenceNumber)>,
}

impl RunningDdls {
    /// Registers a DDL. It changes the resources that it uses exclusively, and only depends on the
    /// others.
    pub(super) fn begin(&mut self, transaction: SequenceNumber, uses: &[(Resource, Access)]) {
        let changed = uses
            .iter()
            .filter(|(_, access)| *access == Access::Exclusive)
            .map(|(resource, _)| *resource);
        self.by_resource.extend(changed.clone().map(|resource| (resource, transaction)));
        self.changes.insert(transaction, changed.collect());
    }

    /// The last transaction before this one that is not a running DDL. `None` if only running DDLs
    /// precede it. A table definition from before a DDL is saved under this number, because under a
    /// DDL's number it would count as that DDL's result.
    pub(super) fn last_other_before(&self, transaction: SequenceNumber) -> Option<SequenceNumber> {
        let found = (0..transaction.0)
            .rev()
            .map(SequenceNumber)
            .find(|number| !self.changes.contains_key(number));
        // Numbers start at 1, and 0 stands for the state at the start of replication. That is the
        // state before transaction 1, but not before a later one, which running DDLs precede.
        found.filter(|number| number.0 > 0 || transaction.0 == 1)
    }

    /// Removes a committed DDL. Idempotent.
    pub(super) fn end(&mut self, transaction: SequenceNumber) {
        for resource in self.changes.remove(&transaction).unwrap_or_default() {
            self.by_resource.remove(&(resource, transaction));
        }
    }

    /// The last DDL before `transaction` that changes one of these resources.
    pub(super) fn last_change_before(
        &self,
        transaction: SequenceNumber,
        resources: &[Resource],
    ) -> Option<SequenceNumber> {
        let last = |resource: &Resource| {
            self.by_resource
                .range((*resource, SequenceNumber(0))..(*resource, transaction))
                .next_back()
        };
        resources.iter().filter_map(last).map(|(_, ddl)| *ddl).max()
    }

    /// True while a DDL is changing the table definition of `resource`, or will.
    pub(super) fn change(&self, resource: Resource) -> bool {
        self.last_change_before(SequenceNumber(u64::MAX), &[resource]).is_some()
    }
}
