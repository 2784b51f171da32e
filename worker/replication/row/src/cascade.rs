//! Replays the referential actions `CASCADE` and `SET NULL` when a parent row is deleted or its key
//! is updated.
//!
//! Most sources do not log the resulting child changes, and a target with `foreign_key_checks=0`
//! does not perform them. So the worker executes them right after the parent's change, as in
//! `DELETE FROM child WHERE parent_id IN (1)`. This module finds the tables that a change can
//! reach; a [`Walk`] finds and changes their rows. The statements are built from the source's
//! foreign keys, so the target does not need to have them. internals/batches.md has the rules.

mod cursor;
mod effects;
mod order;
mod replay;
mod sql;
#[cfg(test)]
mod tests;
mod walk;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

pub use dm_ddl::copy_order::link::{CascadeAction, ChildRows, Link, Literal};
use dm_ddl::table::Table;
use dm_model::TableName;

pub(crate) use self::effects::{Effect, Effects};
pub use self::{
    replay::{CascadeReplay, CascadeRequest},
    walk::{CascadeStep, Walk, WalkPurpose},
};

/// The foreign keys of the source that change rows, by parent table.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Cascades(BTreeMap<TableName, Vec<Arc<Link>>>);

/// Which rows of a table the target holds. It lacks some only while the table is being copied.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum HeldRows {
    All,
    Some,
    None,
}

/// The tables that one change of a parent row can reach.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Reach {
    /// Target tables whose rows may change.
    pub targets: BTreeSet<TableName>,
    /// Source tables of which the target holds no rows. The cascade skips them.
    pub skipped: BTreeSet<TableName>,
}

/// A cascade must change this table, but the affected rows cannot be determined while a copy is
/// unfinished.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Undecidable(pub TableName);

impl Cascades {
    pub fn new(links: impl IntoIterator<Item = Link>) -> Self {
        let mut links: Vec<Link> = links.into_iter().collect();

        // InnoDB follows the foreign keys that reference one index in this order.
        links.sort_by(|a, b| (&a.child.schema, &a.key.name).cmp(&(&b.child.schema, &b.key.name)));
        let mut by_parent: BTreeMap<TableName, Vec<Arc<Link>>> = BTreeMap::new();
        for link in links {
            by_parent.entry(link.parent.clone()).or_default().push(Arc::new(link));
        }

        Self(by_parent)
    }

    pub(crate) fn all(&self) -> impl Iterator<Item = &Arc<Link>> {
        self.0.values().flatten()
    }

    /// The cascading foreign keys that reference `parent`.
    pub fn links(&self, parent: &TableName) -> &[Arc<Link>] {
        self.0.get(parent).map_or(&[], Vec::as_slice)
    }

    /// The same in the order in which InnoDB follows them. `table_def` is the parent's.
    pub fn ordered_links(&self, parent: &TableName, table_def: &Table) -> Vec<Arc<Link>> {
        let mut links = self.links(parent).to_vec();
        links.sort_by_cached_key(|link| order::referenced_index(link, table_def));
        links
    }

    /// The foreign keys from `child` to `parent`, to update what they derive from the child's
    /// definition.
    pub fn links_mut(&mut self, parent: &TableName, child: &TableName) -> Vec<&mut Link> {
        self.0
            .get_mut(parent)
            .into_iter()
            .flatten()
            .filter(|link| link.child == *child)
            .map(Arc::make_mut)
            .collect()
    }

    /// The columns of `parent` that cascading foreign keys reference.
    pub fn referred(&self, parent: &TableName) -> BTreeSet<&str> {
        self.links(parent)
            .iter()
            .flat_map(|link| &link.key.parent_columns)
            .map(String::as_str)
            .collect()
    }

    /// The foreign keys that `action` on rows of `parent` triggers, each with the resulting action
    /// on its child table.
    pub fn followers<'a>(
        &'a self,
        parent: &TableName,
        action: &'a CascadeAction,
    ) -> impl Iterator<Item = (&'a Arc<Link>, CascadeAction)> + use<'a> {
        self.links(parent).iter().filter_map(move |link| Some((link, link.action(action)?)))
    }

    /// The foreign keys that `action` on rows of `parent` triggers, directly or through others.
    pub fn reached(&self, parent: &TableName, action: &CascadeAction) -> Vec<&Arc<Link>> {
        let mut reached = Vec::new();
        let mut seen = BTreeSet::new();
        let mut next = vec![(parent.clone(), action.clone())];

        while let Some((parent, action)) = next.pop() {
            for link in self.links(&parent) {
                let Some(action) = link.action(&action) else { continue };
                reached.push(link);
                if seen.insert((&link.child, action.clone())) {
                    next.push((link.child.clone(), action));
                }
            }
        }

        reached
    }

    /// The foreign keys that reference `parent` or one of its descendants.
    pub fn below(&self, parent: &TableName) -> Vec<&Arc<Link>> {
        let mut below = Vec::new();
        let mut seen = BTreeSet::from([parent]);
        let mut next: Vec<_> = self.links(parent).iter().collect();

        while let Some(link) = next.pop() {
            below.push(link);
            if seen.insert(&link.child) {
                next.extend(self.links(&link.child));
            }
        }

        below
    }

    /// Which tables change when this happens to a row of `parent`.
    ///
    /// # Errors
    /// The target lacks rows of the table through which a child's rows are found. Or it holds only
    /// some rows of a child, and the action sets a column that determines which ones
    /// (`is_chunk_key`).
    pub fn reach(
        &self,
        parent: &TableName,
        action: &CascadeAction,
        held: impl Fn(&Link) -> HeldRows,
        is_chunk_key: impl Fn(&Link, &str) -> bool,
    ) -> Result<Reach, Undecidable> {
        let mut reach = Reach::default();
        let mut seen = BTreeSet::new();

        // The parent's key comes from the row event, so the target does not need its row.
        let mut next = vec![(parent.clone(), action.clone(), HeldRows::All)];
        while let Some((parent, action, of_parent)) = next.pop() {
            for (link, action) in self.followers(&parent, &action) {
                let of_child = held(link);
                let moves_rows = of_child == HeldRows::Some
                    && matches!(
                        &action,
                        CascadeAction::Set(values)
                            if values.iter().any(|(name, _)| is_chunk_key(link, name))
                    );

                if of_child == HeldRows::None {
                    reach.skipped.insert(link.child.clone());
                } else if of_parent == HeldRows::All && !moves_rows {
                    reach.targets.insert(link.target.clone());
                } else {
                    return Err(Undecidable(link.child.clone()));
                }

                if seen.insert((link.child.clone(), action.clone())) {
                    next.push((link.child.clone(), action, of_child));
                }
            }
        }

        Ok(reach)
    }
}

/// The columns and values that `action` sets.
pub(crate) fn assignments(action: &CascadeAction) -> &[(String, Literal)] {
    match action {
        CascadeAction::Delete => &[],
        CascadeAction::Set(values) => values,
    }
}
