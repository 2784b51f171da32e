//! Views of the source. They are not replicated, but RENAME TABLE takes them like tables, and its text does not tell.

use std::collections::BTreeSet;

use dm_ddl::effects::Removed;
use dm_model::TableName;

use crate::history::LaterStatement;

/// What the source had at the start of the run, and what its binlog has told since.
#[derive(Debug, Clone, Default)]
pub struct Views {
    views: BTreeSet<TableName>,
    others: BTreeSet<TableName>,
}

impl Views {
    /// `true`: it is a view.
    pub fn new(objects: impl Iterator<Item = (TableName, bool)>) -> Self {
        let mut all = Self::default();
        for (name, is_view) in objects {
            if is_view {
                all.views.insert(name)
            } else {
                all.others.insert(name)
            };
        }
        all
    }

    /// The tables that the source had at the start of the run.
    pub fn tables(&self) -> impl Iterator<Item = &TableName> {
        self.others.iter()
    }

    pub fn contains(&self, name: &TableName) -> bool {
        self.views.contains(name)
    }

    pub fn created(&mut self, view: TableName) {
        self.others.remove(&view);
        self.views.insert(view);
    }

    /// Whether a rename is about a view. The start of the run may be later than the rename: then the view is there under its new name, and
    /// a view under the old one was made afterwards, in place of a table that got the new name.
    pub fn has_renamed(&self, from: &TableName, to: &TableName) -> bool {
        self.views.contains(to) || (self.views.contains(from) && !self.others.contains(to))
    }
}

/// Whether the first later statement that removes the object treats it as a view; `None` if there is none.
pub(crate) fn is_removed_as_view(name: &TableName, later: &[LaterStatement]) -> Option<bool> {
    later.iter().flat_map(|statement| statement.removed.iter()).find_map(|removed| match removed {
        Removed::View(view) => (view == name).then_some(true),
        Removed::Table(table) => (table == name).then_some(false),
        Removed::Database(schema) => (*schema == name.schema).then_some(false),
        Removed::Routine(_) | Removed::Trigger(_) => None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_view_is_known_by_either_name() {
        let name = |table: &str| TableName::new("d", table);
        let at_start = |objects: &[(&str, bool)]| Views::new(objects.iter().map(|(table, is)| (name(table), *is)));
        let is_view = |views: &Views| views.has_renamed(&name("v"), &name("w"));
        assert!(is_view(&at_start(&[("v", true)])));
        assert!(is_view(&at_start(&[("w", true)])));
        assert!(!is_view(&at_start(&[("v", false)])));
        assert!(!is_view(&at_start(&[])));
        // RENAME TABLE v TO w; CREATE VIEW v AS SELECT … FROM w
        assert!(!is_view(&at_start(&[("v", true), ("w", false)])));
        let mut views = at_start(&[]);
        views.created(name("v"));
        assert!(is_view(&views));
    }
}
