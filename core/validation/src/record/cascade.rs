//! The foreign-key cascades that can change a table. The binlog does not name their rows, so only a
//! scan compares them.
//!
//! The validator of a reverse task inherits the results of the task that was cut over, instead of
//! scanning all rows again. A cascade that may have reached a table ends its inherited result.

use std::collections::{BTreeMap, BTreeSet};

use dm_ddl::table::{ForeignKey, ReferentialAction};
use dm_model::TableName;
use serde::{Deserialize, Serialize};

/// Begins the note of a table that a cascade may have changed since its last scan began.
pub const CASCADE_NOTE: &str =
    "changes by foreign-key cascades after the last scan are not compared";

/// The changes of a table that can reach another one through foreign keys.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Cascade {
    /// The table's parent, or a parent of a parent, and so on.
    pub ancestor: TableName,
    pub on_delete: bool,
    /// The ancestor's columns whose update cascades.
    pub on_update: Vec<String>,
}

impl Cascade {
    /// All that can reach `table`, directly or through other tables. `keys` has the foreign keys of
    /// each table.
    pub fn reaching(table: &TableName, keys: &BTreeMap<TableName, Vec<ForeignKey>>) -> Vec<Self> {
        let mut cascades = Vec::new();
        let mut visited = BTreeSet::from([table.clone()]);
        let mut children = vec![table.clone()];

        while let Some(child) = children.pop() {
            for key in keys.get(&child).into_iter().flatten().filter(|key| key.changes_rows()) {
                let ancestor = key.parent(&child);
                if visited.insert(ancestor.clone()) {
                    children.push(ancestor.clone());
                }

                let updates = key.on_update != ReferentialAction::Restrict;
                cascades.push(Self {
                    ancestor,
                    on_delete: key.on_delete != ReferentialAction::Restrict,
                    on_update: if updates { key.parent_columns.clone() } else { Vec::new() },
                });
            }
        }

        cascades
    }
}

#[cfg(test)]
mod tests {
    use dm_ddl::{SqlMode, table::parse_create};

    use super::*;

    #[test]
    fn a_cascade_passes_through_tables_and_cycles_but_not_through_restrict() {
        let name = |table: &str| TableName::new("shop", table);
        let links = [
            ("a", "b (id) ON DELETE SET NULL"),
            ("b", "c (id) ON UPDATE CASCADE"),
            ("c", "d (id)"),
            ("d", "d (id) ON DELETE CASCADE"),
        ];
        let keys = BTreeMap::from(links.map(|(table, parent)| {
            let sql = format!("CREATE TABLE t (id INT, FOREIGN KEY (id) REFERENCES {parent})");
            (name(table), parse_create(&sql, SqlMode::default()).unwrap().2.foreign_keys)
        }));

        let deletes = |table| Cascade { ancestor: name(table), on_delete: true, on_update: vec![] };
        let updates = Cascade { on_delete: false, on_update: vec!["id".into()], ..deletes("c") };
        assert_eq!(Cascade::reaching(&name("a"), &keys), [deletes("b"), updates]);
        assert_eq!(Cascade::reaching(&name("d"), &keys), [deletes("d")]);
    }
}
