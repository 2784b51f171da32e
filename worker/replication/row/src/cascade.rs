//! Replays the referential actions `CASCADE` and `SET NULL` when a parent row is deleted or its key is updated.
//!
//! Most sources do not log the resulting child changes, and a target with `foreign_key_checks=0` does not perform them.
//! So the worker executes them right after the parent's change, as in `DELETE FROM child WHERE parent_id IN (1)`. This
//! module finds the tables that a change can reach; a [`Walk`] finds and changes their rows. The statements are built
//! from the source's foreign keys, so the target does not need to have them. exactly-once.md has the rules.
//!
//! An *action* is the DELETE or UPDATE that a cascade passes down.

mod link;
mod sql;
#[cfg(test)]
mod tests;
mod walk;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use dm_model::TableName;

pub use self::{
    link::{CascadeAction, Link, Literal},
    walk::{CascadeStep, Walk},
};

/// The foreign keys of the source that change rows, by parent table.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Cascades(BTreeMap<TableName, Vec<Arc<Link>>>);

/// When the full copy read a table, compared with a change of its parent.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CopyTime {
    /// Before the change, or never: the target's rows are those that the source had right before the change.
    Before,
    /// Some rows before and some after. The table's changes are replayed in safe mode.
    Around,
    /// After the change: the target's rows already show its effect.
    After,
}

/// The tables that one change of a parent row can reach.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Reach {
    /// Target tables whose rows may change.
    pub targets: BTreeSet<TableName>,
    /// Source tables that were copied after the change. The cascade skips them, because they already show its effect.
    pub copied_after: BTreeSet<TableName>,
}

/// A cascade must change this table, but the affected rows cannot be determined because of when the copy read them.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Undecidable(pub TableName);

impl Cascades {
    pub fn new(links: impl IntoIterator<Item = Link>) -> Self {
        let mut links: Vec<Link> = links.into_iter().collect();
        // Sort as InnoDB does. The order matters if two foreign keys of one child share a column.
        links.sort_by(|a, b| (&a.child.schema, &a.key.name).cmp(&(&b.child.schema, &b.key.name)));
        let mut by_parent: BTreeMap<TableName, Vec<Arc<Link>>> = BTreeMap::new();
        for link in links {
            by_parent.entry(link.parent.clone()).or_default().push(Arc::new(link));
        }
        Self(by_parent)
    }

    /// The cascading foreign keys that reference `parent`.
    pub fn links(&self, parent: &TableName) -> &[Arc<Link>] {
        self.0.get(parent).map_or(&[], Vec::as_slice)
    }

    /// The foreign keys from `child` to `parent`, to update what they derive from the child's definition.
    pub fn links_mut(&mut self, parent: &TableName, child: &TableName) -> Vec<&mut Link> {
        self.0.get_mut(parent).into_iter().flatten().filter(|link| link.child == *child).map(Arc::make_mut).collect()
    }

    /// The columns of `parent` that cascading foreign keys reference.
    pub fn referred(&self, parent: &TableName) -> BTreeSet<&str> {
        self.links(parent).iter().flat_map(|link| &link.key.parent_columns).map(String::as_str).collect()
    }

    /// The foreign keys that `action` on rows of `parent` triggers, each with the resulting action on its child table.
    pub fn followers<'a>(
        &'a self,
        parent: &TableName,
        action: &'a CascadeAction,
    ) -> impl Iterator<Item = (&'a Arc<Link>, CascadeAction)> + use<'a> {
        self.links(parent).iter().filter_map(move |link| Some((link, link.action(action)?)))
    }

    /// Which tables change when this happens to a row of `parent`.
    ///
    /// # Errors
    /// A table was copied before the table through which its rows are found, or around a change that cannot be replayed.
    pub fn reach(
        &self,
        parent: &TableName,
        action: &CascadeAction,
        copied: impl Fn(&Link) -> CopyTime,
    ) -> Result<Reach, Undecidable> {
        let (mut reach, mut seen) = (Reach::default(), BTreeSet::new());
        // The parent's key comes from the row event, so it does not matter when the parent table was copied.
        let mut next = vec![(parent.clone(), action.clone(), CopyTime::Before)];
        while let Some((parent, action, parent_copied)) = next.pop() {
            for (link, action) in self.followers(&parent, &action) {
                let child_copied = copied(link);
                // Child rows are found through the parent's rows in the target, which must still be the old ones.
                let is_decidable = match child_copied {
                    CopyTime::Before => parent_copied == CopyTime::Before,
                    CopyTime::Around => parent_copied == CopyTime::Before && link.can_replay(&action),
                    CopyTime::After => true,
                };
                if !is_decidable {
                    return Err(Undecidable(link.child.clone()));
                }
                match child_copied {
                    CopyTime::Before | CopyTime::Around => reach.targets.insert(link.target.clone()),
                    CopyTime::After => reach.copied_after.insert(link.child.clone()),
                };
                if seen.insert((link.child.clone(), action.clone())) {
                    next.push((link.child.clone(), action, child_copied));
                }
            }
        }
        Ok(reach)
    }
}
