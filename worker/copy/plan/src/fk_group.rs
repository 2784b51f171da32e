//! Orders the copy of tables that are connected by foreign keys with `CASCADE` or `SET NULL`.
//!
//! When replication replays a cascade, it finds grandchildren through the child rows in the target. So a table's
//! snapshot position must not be older than that of the table through which its rows are found. The copy reads parents
//! first; after an interruption, tables that would violate this rule are copied again.
//!
//! A `Link`'s `followers` are the foreign keys through which its action cascades further. `can_replay` means that the
//! action is harmless for rows that were read after it happened.

use std::collections::{BTreeMap, BTreeSet};

use dm_ddl::table::Table;
use dm_model::TableName;
use dm_row::cascade::{Cascades, Link};

/// The progress of a table's copy when it was interrupted.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CopyState {
    NotCopied,
    Partial,
    Done,
    /// The table has changed in the source and is copied again.
    Changed,
}

/// The tables of a plan with their foreign keys.
#[derive(Debug)]
pub struct CopyFkGroups {
    by_child: BTreeMap<TableName, Vec<Link>>,
    by_parent: Cascades,
}

impl CopyFkGroups {
    pub fn new<'a>(tables: impl IntoIterator<Item = (&'a TableName, &'a Table)>) -> Self {
        let by_child: BTreeMap<_, _> =
            tables.into_iter().map(|(name, table)| (name.clone(), Link::all(name, table))).collect();
        Self { by_parent: Cascades::new(by_child.values().flatten().cloned()), by_child }
    }

    /// All tables in name order, except that parents precede their children as far as cycles allow.
    pub fn parents_first(&self) -> Vec<&TableName> {
        let (mut ordered, mut seen) = (Vec::new(), BTreeSet::new());
        for table in self.by_child.keys() {
            let mut path = if seen.insert(table) { vec![table] } else { Vec::new() };
            while let Some(child) = path.last() {
                let mut parents = self.keys_of(child).iter().map(|link| &link.parent);
                match parents.find(|parent| self.by_child.contains_key(parent) && seen.insert(*parent)) {
                    Some(parent) => path.push(parent),
                    None => ordered.extend(path.pop()),
                }
            }
        }
        ordered
    }

    /// The tables that must be copied again if the unfinished ones are read at a later snapshot position.
    pub fn to_begin_again(&self, progress: impl Fn(&TableName) -> CopyState) -> BTreeSet<TableName> {
        let mut again = BTreeSet::new();
        let mut read_later: Vec<TableName> =
            self.by_child.keys().filter(|table| progress(table) != CopyState::Done).cloned().collect();
        while let Some(table) = read_later.pop() {
            let mut dependent = Vec::new();
            for link in self.keys_of(&table) {
                for action in link.possible_actions() {
                    dependent.extend(self.by_parent.followers(&table, &action).map(|(link, _)| link.child.clone()));
                    if !link.can_replay(&action) {
                        dependent.push(table.clone());
                    }
                }
            }
            if progress(&table) == CopyState::Changed {
                // The parent's older row events cannot be decoded with its new definition, so their cascades are lost.
                dependent.extend(self.by_parent.links(&table).iter().map(|link| link.child.clone()));
            }
            dependent
                .retain(|it| matches!(progress(it), CopyState::Partial | CopyState::Done) && again.insert(it.clone()));
            read_later.extend(dependent);
        }
        again
    }

    fn keys_of(&self, child: &TableName) -> &[Link] {
        self.by_child.get(child).map_or(&[], Vec::as_slice)
    }
}

#[cfg(test)]
mod tests {
    use dm_ddl::{SqlMode, table::parse_create};

    use super::{CopyState::*, *};

    /// `a` is a child of `b`, which is a child of `c`, whose parent is not copied.
    fn chain(rule: &str) -> CopyFkGroups {
        let tables = [("a", "b"), ("b", "c"), ("c", "elsewhere")].map(|(name, parent)| {
            let rule = if name == "c" { "" } else { rule };
            let sql = format!("CREATE TABLE t (id INT KEY, p INT, FOREIGN KEY (p) REFERENCES {parent} (id) {rule})");
            (TableName::new("s", name), parse_create(&sql, SqlMode::default()).unwrap().2)
        });
        CopyFkGroups::new(tables.iter().map(|(name, table)| (name, table)))
    }

    #[test]
    fn parents_come_first_only_where_keys_change_rows() {
        for (rule, order) in [("ON DELETE CASCADE", "cba"), ("", "abc")] {
            assert_eq!(chain(rule).parents_first().iter().map(|it| it.table.as_str()).collect::<String>(), order);
        }
    }

    #[test]
    fn no_more_tables_begin_again_than_have_to() {
        for (rule, progress, expected) in [
            ("ON DELETE CASCADE", [Partial, Done, Done], ""),
            ("ON DELETE CASCADE", [Done, Done, Partial], ""),
            ("ON DELETE CASCADE", [Done, Partial, Done], "a"),
            ("ON DELETE CASCADE", [Done, Done, Changed], "ab"),
            ("ON DELETE SET NULL", [Done, Partial, Done], ""),
            ("ON UPDATE CASCADE", [NotCopied, Partial, Done], "b"),
        ] {
            let again = chain(rule).to_begin_again(|it| progress["abc".find(&it.table).unwrap()]);
            assert_eq!(again.iter().map(|it| it.table.as_str()).collect::<String>(), expected, "{rule} {progress:?}");
        }
    }
}
