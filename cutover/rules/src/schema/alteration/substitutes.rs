//! What the target's collations and types stood for at the cutover.
//!
//! A new column of the target gets the substitute, too, and in a rollback the former source needs
//! the original: two collations of one charset cannot be compared (1267), and both columns of a
//! foreign key need the same type.

use std::{cmp::Reverse, collections::BTreeMap};

use dm_ddl::table::of_collation;
use dm_model::TableName;

use super::{column::Column, definition::Definition, element::Element};

/// Tables and databases have their names in the former source.
#[derive(Debug, Default)]
pub struct Substitutes {
    /// By the target's collation, the source's, and the database: how often one became the other.
    counts: BTreeMap<String, BTreeMap<(String, String), usize>>,
    /// The default collation of each database, and the target's substitute for it.
    defaults: BTreeMap<String, (String, String)>,
    /// The indexed columns, by table and name in lower case: in the source, and in the target.
    indexed: BTreeMap<(TableName, String), (Column, Column)>,
}

/// The result of [`Substitutes::original`].
pub struct Original<'a> {
    pub collation: &'a str,
    /// The target's collation also stands for other ones.
    pub is_ambiguous: bool,
}

impl Substitutes {
    /// Takes the two definitions that `table` had at the cutover.
    pub fn add_table(&mut self, table: &TableName, original: &Definition, migrated: &Definition) {
        self.count(&table.schema, original.collation.as_ref(), migrated.collation.as_ref());

        for own in &original.columns {
            let Some(other) = migrated.column(&own.def.name) else { continue };
            self.count(&table.schema, own.def.collation.as_ref(), other.def.collation.as_ref());

            if own.is_converted_to(other) && original.keys.iter().any(|it| it.uses(&own.def.name)) {
                let key = (table.clone(), own.def.name.to_lowercase());
                self.indexed.insert(key, (own.clone(), other.clone()));
            }
        }
    }

    /// Takes the default collation of a database of the former source.
    pub fn add_database(&mut self, database: &str, collation: String, substitute: String) {
        self.count(database, Some(&collation), Some(&substitute));
        self.defaults.insert(database.to_owned(), (collation, substitute));
    }

    /// The collation for which `collation` most often stands in `database`, or else in the whole
    /// source. Only one with the same charset counts, which ignores case alike.
    pub fn original(&self, database: &str, collation: &str) -> Option<Original<'_>> {
        let all = self.counts.get(collation)?;
        let is_known = all.keys().any(|(_, own)| own == database);

        let mut totals: BTreeMap<&str, usize> = BTreeMap::new();
        for ((original, own), count) in all {
            if (own == database || !is_known) && is_equivalent(original, collation) {
                *totals.entry(original).or_default() += count;
            }
        }

        let is_ambiguous = totals.len() > 1;
        let (collation, _) = totals.into_iter().min_by_key(|(_, count)| Reverse(*count))?;
        Some(Original { collation, is_ambiguous })
    }

    /// The default collation of `database`, if `collation` is its substitute.
    pub(super) fn default_behind(&self, database: &str, collation: &str) -> Option<&str> {
        let (own, substitute) = self.defaults.get(database)?;
        (substitute == collation).then_some(own.as_str())
    }

    /// The source's definition of an indexed column, if the target had the substitute that `child`
    /// has.
    pub(super) fn parent(&self, table: TableName, name: &str, child: &Column) -> Option<&Column> {
        let (original, migrated) = self.indexed.get(&(table, name.to_lowercase()))?;
        (migrated.def.collation == child.def.collation).then_some(original)
    }

    fn count(&mut self, database: &str, original: Option<&String>, substitute: Option<&String>) {
        if let (Some(original), Some(substitute)) = (original, substitute) {
            let counts = self.counts.entry(substitute.clone()).or_default();
            *counts.entry((original.clone(), database.to_owned())).or_default() += 1;
        }
    }
}

/// Whether `original` can replace `substitute` in a column that has only had the substitute: it
/// must store every character that the application may have written, and ignore case alike.
pub(super) fn is_equivalent(original: &str, substitute: &str) -> bool {
    of_collation(original) == of_collation(substitute) && ignores_case_alike(original, substitute)
}

pub(super) fn ignores_case_alike(one: &str, other: &str) -> bool {
    one.ends_with("_ci") == other.ends_with("_ci")
}
