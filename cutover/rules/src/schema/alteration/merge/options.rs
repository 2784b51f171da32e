//! Merges the table options and the partitioning.
//!
//! This computes them for the former source in a rollback. A table has these definitions:
//! `original` and `migrated` are the source's and the target's at the cutover; `former` and
//! `current` are the former source's and the target's now; `translation` is `current` in the former
//! source's dialect; and `wanted` is the result.

use std::collections::BTreeSet;

use super::{Merge, Versions};
use crate::schema::alteration::{limits::RESETS, partitioning::Partitioning};

/// With this option, TiDB numbers rows as the former source does anyway.
const UNCACHED: &str = "AUTO_ID_CACHE=1";
/// The options that decide which rows the table keeps. A difference in them is an omission.
const OF_ROWS: [&str; 2] = ["TTL", "WITH SYSTEM VERSIONING"];

impl Merge<'_> {
    pub(super) fn options(&mut self) {
        let Versions { migrated, current, translation, .. } = self.versions;
        let is_new = self.former.columns.is_empty();
        self.wanted.collation = self.table_collation();
        self.wanted.options = self.former.options.clone();

        let names: BTreeSet<&String> =
            migrated.options.keys().chain(current.options.keys()).collect();
        for name in names {
            let value = current.options.get(name);
            let own = self.former.options.get(name);
            if value == migrated.options.get(name) || value == own || name.starts_with("TTL_") {
                continue;
            }

            let is_of_rows = OF_ROWS.contains(&name.as_str());
            let can_reset = RESETS.iter().any(|(other, _)| other == name);
            let text = match (value, translation.options.get(name)) {
                (Some(value), Some(translated)) if is_new || !is_of_rows => {
                    self.wanted.options.insert(name.clone(), translated.clone());
                    if translated.eq_ignore_ascii_case(value) {
                        continue;
                    }
                    format!("has {translated} instead of {value}")
                }
                (Some(value), _) => format!("lacks the option {value}"),
                (None, _) if can_reset => {
                    self.wanted.options.remove(name);
                    continue;
                }
                (None, _) => format!("keeps the option {name}"),
            };

            if is_of_rows {
                self.report.omissions.push(text);
            } else if value.is_none_or(|value| value != UNCACHED) {
                self.report.deviations.push(text);
            }
        }
    }

    /// The target's partitions count if it had the source's partitioning method, or neither had
    /// one.
    pub(super) fn partitioning(&mut self) {
        let Versions { original, migrated, current, translation, .. } = self.versions;
        let [former, original, migrated, current, translation] =
            [self.former, original, migrated, current, translation]
                .map(|it| it.partitioning.as_ref());
        let was_migrated = is_pair(original, migrated, Partitioning::resembles);

        if is_pair(migrated, current, Partitioning::agrees) {
            // An interrupted rollback may have removed it.
            let restored = if was_migrated { former.or(original) } else { former };
            self.wanted.partitioning = restored.cloned();
            return;
        }

        if !was_migrated && original.is_some() {
            self.wanted.partitioning = former.cloned();
            if !is_pair(former, current, Partitioning::agrees) {
                let text = "keeps its partitions, because the target has changed different ones";
                self.report.omissions.push(text.to_owned());
            }
            return;
        }

        self.wanted.partitioning = translation.cloned();
        if let (Some(wanted), Some(original), Some(migrated)) =
            (&mut self.wanted.partitioning, original, migrated)
            && wanted.resembles(migrated)
        {
            if current.is_some_and(|current| current.method == migrated.method) {
                wanted.method.clone_from(&original.method);
            }
            if current.is_some_and(|current| current.subpartitions == migrated.subpartitions) {
                wanted.subpartitions.clone_from(&original.subpartitions);
            }
        }
    }

    /// The table's default collation. If the target has changed it, the former source gets the
    /// collation for which the target's is the substitute, or else the translation's.
    fn table_collation(&mut self) -> Option<String> {
        let Versions { migrated, current, translation, .. } = self.versions;
        if migrated.collation == current.collation {
            return self.former.collation.clone();
        }

        let collation = current.collation.as_deref()?;
        let database = &self.table.schema;
        let original = self.substitutes.original(database, collation);
        let chosen =
            original.as_ref().map(|it| it.collation).or(translation.collation.as_deref())?;

        let is_new = migrated.columns.is_empty();
        let expected = match self.substitutes.default_behind(database, collation) {
            Some(inherited) if is_new => inherited,
            Some(_) | None => collation,
        };
        if chosen != expected {
            let columns = self.inheriting_columns();
            let text = format!("has the default collation {chosen}{columns}, and not {expected}");
            self.report.deviations.push(text);
        } else if original.is_some_and(|original| original.is_ambiguous) {
            let columns = self.inheriting_columns();
            self.report.deviations.push(format!(
                "has the default collation {chosen}{columns}, although the target's {collation} \
                 also stands for other ones"
            ));
        }

        Some(chosen.to_owned())
    }

    /// Names the new columns that get the table's default collation. Empty if there are none.
    fn inheriting_columns(&self) -> String {
        let Versions { migrated, current, .. } = self.versions;
        let mut names = Vec::new();
        for column in &current.columns {
            let is_new = migrated.column(&column.def.name).is_none();
            if is_new && column.def.collation == current.collation {
                names.push(column.quoted_name());
            }
        }

        if names.is_empty() { String::new() } else { format!(" (also in {})", names.join(", ")) }
    }
}

/// Whether both tables have no partitions, or partitionings that are `alike`.
fn is_pair(
    one: Option<&Partitioning>,
    other: Option<&Partitioning>,
    alike: fn(&Partitioning, &Partitioning) -> bool,
) -> bool {
    match (one, other) {
        (Some(one), Some(other)) => alike(one, other),
        (one, other) => one.is_none() && other.is_none(),
    }
}
