//! Determines the order in which tables are copied, and which of them need a single read view.
//!
//! Replication finds the grandchildren of a deleted row through the child rows in the target. So a table is begun only
//! when the tables through which cascades reach it are finished (exactly-once.md, "Foreign keys that change rows").
//! The copier and the precheck share these rules.
//!
//! ```
//! use dm_ddl::copy_order::{CopyOrder, ForeignKeys, OneView};
//!
//! let (_, _, table) = dm_ddl::table::parse_create("CREATE TABLE log (line TEXT)", Default::default()).unwrap();
//! let name = dm_model::TableName::new("shop", "log");
//! assert_eq!(CopyOrder::new([(&name, &table)], ForeignKeys::Replayed).one_view(&name), Some(OneView::NoKey));
//! ```

pub mod chunk_key;
pub mod link;

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
};

use dm_model::TableName;

use self::{
    chunk_key::{ChunkKey, can_locate},
    link::{CascadeAction, Link},
};
use crate::table::Table;

/// How the source's foreign keys take effect in the target.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ForeignKeys {
    /// The binlog has the changes of child rows, or is not read.
    Ignored,
    /// Replication executes the cascades.
    Replayed,
    /// The target enforces them, so every child row needs its parent.
    Checked,
}

/// Why replication cannot maintain a part of a table. A round that has begun such a table lasts until it is finished.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum OneView {
    NoKey,
    KeyType,
    Cycle,
    CascadingKey,
}

impl fmt::Display for OneView {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::NoKey => "it has no key at which to resume",
            Self::KeyType => "DM cannot compare ranges of its key",
            Self::Cycle => "its foreign keys form a cycle",
            Self::CascadingKey => "ON UPDATE CASCADE may change its key",
        })
    }
}

/// The constraints on the copy of a set of tables. The default has none.
#[derive(Debug, Default)]
pub struct CopyOrder {
    /// The tables whose rows each table depends on, directly or not. A table in a cycle depends on itself.
    ancestors: BTreeMap<TableName, BTreeSet<TableName>>,
    one_view: BTreeMap<TableName, OneView>,
}

impl CopyOrder {
    pub fn new<'a>(tables: impl IntoIterator<Item = (&'a TableName, &'a Table)>, keys: ForeignKeys) -> Self {
        let tables = Vec::from_iter(tables);
        let (parents, mut order) = (parents(&tables, keys), Self::default());
        for (name, table) in tables {
            let (mut ancestors, mut next) = (BTreeSet::new(), vec![name]);
            while let Some(child) = next.pop() {
                next.extend(parents.get(child).into_iter().flatten().filter(|it| ancestors.insert((*it).clone())));
            }
            let reason = match ChunkKey::of(table) {
                None => Some(OneView::NoKey),
                Some(_) if !can_locate(table) => Some(OneView::KeyType),
                Some(_) if ancestors.contains(name) => Some(OneView::Cycle),
                Some(key) => {
                    (keys != ForeignKeys::Ignored && cascades_into(&key, name, table)).then_some(OneView::CascadingKey)
                }
            };
            order.one_view.extend(reason.map(|reason| (name.clone(), reason)));
            order.ancestors.insert(name.clone(), ancestors);
        }
        order
    }

    /// `None` if a round may end inside the table.
    pub fn one_view(&self, table: &TableName) -> Option<OneView> {
        self.one_view.get(table).copied()
    }

    /// The tables that must be finished before this one is begun.
    pub fn prerequisites<'a>(&'a self, table: &'a TableName) -> impl Iterator<Item = &'a TableName> {
        self.ancestors.get(table).into_iter().flatten().filter(move |it| !self.depends_on(it, table))
    }

    /// The first table of this table's cycle, or else the table itself. Such a group shares one view.
    pub fn group<'a>(&'a self, table: &'a TableName) -> &'a TableName {
        self.ancestors.get(table).into_iter().flatten().find(|it| self.depends_on(it, table)).unwrap_or(table)
    }

    /// Sorts prerequisites first and otherwise by name, and keeps each group together.
    pub fn sort(&self, tables: &mut [TableName]) {
        tables.sort_by_cached_key(|it| (self.prerequisites(it).count(), self.group(it).clone()));
    }

    fn depends_on(&self, table: &TableName, other: &TableName) -> bool {
        self.ancestors.get(table).is_some_and(|it| it.contains(other))
    }
}

/// For each table, the parents whose rows must be in the target. A parent at which cascades only start is not among
/// them, because its row events supply the keys.
fn parents(tables: &[(&TableName, &Table)], keys: ForeignKeys) -> BTreeMap<TableName, Vec<TableName>> {
    let mut parents: BTreeMap<TableName, Vec<TableName>> = BTreeMap::new();
    match keys {
        ForeignKeys::Ignored => {}
        ForeignKeys::Checked => {
            for &(name, table) in tables {
                parents.insert(name.clone(), table.foreign_keys.iter().map(|key| key.parent(name)).collect());
            }
        }
        ForeignKeys::Replayed => {
            let links = Vec::from_iter(tables.iter().flat_map(|(name, table)| Link::all(name, table)));
            let mut by_parent: BTreeMap<_, Vec<_>> = BTreeMap::new();
            links.iter().for_each(|link| by_parent.entry(&link.parent).or_default().push(link));
            for (link, action) in links.iter().flat_map(|link| link.possible_actions().map(move |it| (link, it))) {
                for next in by_parent.get(&link.child).into_iter().flatten().filter(|it| it.action(&action).is_some()) {
                    parents.entry(next.child.clone()).or_default().push(link.child.clone());
                }
            }
        }
    }
    parents
}

/// Whether a cascade may move a row from one chunk to another, which no row event would show.
fn cascades_into(key: &ChunkKey, name: &TableName, table: &Table) -> bool {
    let is_in_key = |column: &str| table.column(column).is_some_and(|(at, _)| key.columns.contains(&at));
    Link::all(name, table).iter().flat_map(Link::possible_actions).any(|action| match action {
        CascadeAction::Delete => false,
        CascadeAction::Set(values) => values.iter().any(|(column, _)| is_in_key(column)),
    })
}

#[cfg(test)]
mod tests {
    use super::{ForeignKeys::*, *};
    use crate::{SqlMode, table::parse_create};

    /// `parents` has the parent of `a`, `b` and `c`. Tables that need one view are returned in upper case.
    fn order(parents: &str, column: &str, rule: &str, keys: ForeignKeys) -> String {
        let define = |(name, parent): (char, char)| {
            let key = if parent == '-' {
                String::new()
            } else {
                format!(", FOREIGN KEY ({column}) REFERENCES {parent} (id) {rule}")
            };
            let sql = format!("CREATE TABLE t (id INT KEY, p INT{key})");
            (TableName::new("s", name), parse_create(&sql, SqlMode::default()).unwrap().2)
        };
        let tables = BTreeMap::from_iter("abc".chars().zip(parents.chars()).map(define));
        let (order, mut names) = (CopyOrder::new(&tables, keys), Vec::from_iter(tables.keys().cloned()));
        order.sort(&mut names);
        names.iter().map(|it| order.one_view(it).map_or(it.table.clone(), |_| it.table.to_uppercase())).collect()
    }

    #[test]
    fn only_cascades_through_a_table_and_checked_keys_constrain_the_copy() {
        for (parents, column, rule, keys, expected) in [
            ("bc-", "p", "ON DELETE CASCADE", Replayed, "bca"),
            ("bc-", "p", "ON DELETE SET NULL", Replayed, "abc"),
            ("bc-", "p", "", Checked, "cba"),
            ("c-a", "p", "ON DELETE CASCADE", Replayed, "ACb"),
            ("c-a", "p", "ON DELETE CASCADE", Ignored, "abc"),
            ("bb-", "p", "ON DELETE CASCADE", Replayed, "Bca"),
            ("a--", "p", "ON DELETE SET NULL ON UPDATE CASCADE", Replayed, "abc"),
            ("b--", "id", "ON UPDATE CASCADE", Replayed, "Abc"),
        ] {
            assert_eq!(order(parents, column, rule, keys), expected, "{parents} {rule} {keys:?}");
        }
    }
}
