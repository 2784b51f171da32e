//! Determines from the foreign keys alone what a cascade may change, and whether its result depends
//! on the order of its steps.
//!
//! Several parents may share statements only if their steps commute. If even the order of the rows
//! matters, the replay must visit them one by one, as InnoDB does. See
//! `tests/cases/differential/regressions/cascade_in_row_order.sql`.

use std::{collections::BTreeSet, sync::Arc};

use super::{CascadeAction, Link, Walk, assignments};

/// What all walks that begin with the same links and the same kind of action may do.
#[derive(Debug)]
pub(crate) struct Effects {
    pub(crate) links: Vec<Effect>,
    /// The steps of such walks for different parents may run in any order.
    pub(crate) commute: bool,
    /// In the source, each row below the first level has only one parent for each link.
    pub(crate) has_unique_parents: bool,
}

/// An action on the children of one link.
#[derive(Debug)]
pub(crate) struct Effect {
    pub(crate) link: Arc<Link>,
    pub(crate) action: CascadeAction,
    /// The parents are children in this cascade too, so their keys are unknown.
    pub(crate) is_indirect: bool,
    /// The links that reference a column that it sets, even if they have no ON UPDATE action.
    pub(crate) rekeyed: Vec<Arc<Link>>,
}

impl Effects {
    pub(crate) fn of(walk: &Walk) -> Self {
        let mut effects = Self { links: Vec::new(), commute: true, has_unique_parents: true };
        let mut seen = BTreeSet::new();
        let mut next: Vec<_> =
            walk.steps().map(|step| (&step.link, step.action.clone(), false)).collect();

        while let Some((link, action, is_indirect)) = next.pop() {
            let mut effect =
                Effect { link: Arc::clone(link), action, is_indirect, rekeyed: Vec::new() };
            effects.commute &= !effect.sets_shared_column();

            for below in walk.cascades.links(&link.child) {
                let is_referenced = |name: &String| contains(&below.key.parent_columns, name);
                effects.has_unique_parents &= below.is_unique_in(&link.table_def);

                if assignments(&effect.action).iter().any(|(name, _)| is_referenced(name)) {
                    // The action changes a key that `below` references. If that key includes all
                    // columns of `link`, the children of different parents never share a value of
                    // it, unless the action sets NULL.
                    effects.commute &=
                        link.key.columns.iter().all(is_referenced) && !effect.sets_null();
                    effect.rekeyed.push(Arc::clone(below));
                }

                if let Some(action) = below.action(&effect.action)
                    && seen.insert((Arc::as_ptr(below), action.clone()))
                {
                    next.push((below, action, true));
                }
            }

            effects.links.push(effect);
        }

        effects
    }

    /// Whether even the result of a single walk depends on the order in which it visits the rows.
    pub(super) fn depend_on_row_order(&self) -> bool {
        !self.commute && self.links.iter().any(|a| self.links.iter().any(|b| a.interferes_with(b)))
    }
}

impl Effect {
    pub(crate) fn sets_null(&self) -> bool {
        assignments(&self.action).iter().any(|(_, value)| value.is_none())
    }

    pub(crate) fn sets_value(&self) -> bool {
        assignments(&self.action).iter().any(|(_, value)| value.is_some())
    }

    /// Whether it may hide a row from `other`, or that row's children.
    fn interferes_with(&self, other: &Self) -> bool {
        if self.link.child != other.link.child || self.action == other.action {
            return false;
        }

        let is_searched = |name| contains(&other.link.key.columns, name);
        (self.sets_null() && !self.rekeyed.is_empty())
            || assignments(&self.action).iter().any(|(name, _)| is_searched(name))
    }

    /// Whether it changes which rows another foreign key of the child finds.
    fn sets_shared_column(&self) -> bool {
        let keys = || self.link.table_def.foreign_keys.iter().filter(|key| key.changes_rows());
        assignments(&self.action)
            .iter()
            .any(|(name, _)| keys().filter(|key| contains(&key.columns, name)).count() > 1)
    }
}

fn contains(columns: &[String], name: &str) -> bool {
    columns.iter().any(|column| column.eq_ignore_ascii_case(name))
}
