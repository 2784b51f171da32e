//! Merges the indexes, foreign keys and CHECK constraints.
//!
//! This computes those elements for the former source in a rollback. A table has these definitions:
//! `original` and `migrated` are the source's and the target's at the cutover; `former` and
//! `current` are the former source's and the target's now; `translation` is `current` in the former
//! source's dialect; and `wanted` is the result.
//!
//! The twin of an original element is its migrated version. The report lists losses, omitted
//! changes and deviations.

use dm_ddl::table::{ForeignKey, IndexOn};

use super::{Merge, Versions};
use crate::{
    schema::alteration::{
        definition::Definition,
        element::{Check, Element, Key},
        report::Report,
    },
    tokens::Dialects,
};

/// The elements of one kind in each version of a table.
struct Lists<'a, T> {
    former: &'a [T],
    original: &'a [T],
    migrated: &'a [T],
    current: &'a [T],
    translation: &'a [T],
    /// The columns that the former source will not have.
    lacking: &'a [String],
}

impl Merge<'_> {
    pub(super) fn elements(&mut self) {
        let Versions { migrated, current, .. } = self.versions;
        let lacking = self.lacking_columns();
        let mut keys = Lists::new(self.former, self.versions, &lacking, |it| &it.keys);
        let foreign_keys = Lists::new(self.former, self.versions, &lacking, |it| &it.foreign_keys);
        let checks = Lists::new(self.former, self.versions, &lacking, |it| &it.checks);

        let returned = keys.without_substitutes(self.report);
        keys.translation = &returned;
        self.wanted.keys = keys.merge(self.report, |key| !key.is_unique() && !key.is_support());
        self.wanted.keys.extend(keys.shortened());

        self.wanted.foreign_keys = foreign_keys.merge(self.report, |_| false);
        self.wanted.foreign_keys.extend(foreign_keys.suspended());

        // A new check of a column's definition is added later than the column.
        self.wanted.checks = checks.merge(self.report, |_| false);
        for check in &mut self.wanted.checks {
            let has_column = check.column.as_ref().is_some_and(|name| !lacking.contains(name));
            if !has_column || !self.former.checks.contains(check) {
                check.column = None;
            }
        }

        let dropped = self.former.columns.iter().filter(|it| lacking.contains(&it.def.name));
        for column in dropped.filter(|column| column.def.generated.is_none()) {
            let name = &column.def.name;
            let mut parts = vec![format!("drops the column {}", column.quoted_name())];
            parts.extend(keys.own().filter(|it| it.uses(name) && !can_shrink(it)).map(Key::to_sql));
            parts.extend(foreign_keys.own().filter(|it| it.uses(name)).map(ForeignKey::to_sql));
            parts.extend(checks.own().filter(|it| it.uses(name)).map(Check::to_sql));
            self.report.losses.push(parts.join(", and with it "));
        }

        self.wanted.others.clone_from(&self.former.others);
        let changed = |one: &Definition, other: &Definition| -> Vec<String> {
            one.others.iter().filter(|sql| !other.others.contains(sql)).cloned().collect()
        };
        let added =
            changed(current, migrated).into_iter().filter(|it| !self.former.others.contains(it));
        let removed =
            changed(migrated, current).into_iter().filter(|it| self.former.others.contains(it));
        self.report.omissions.extend(added.map(|sql| format!("lacks {sql}")));
        self.report.omissions.extend(removed.map(|sql| format!("keeps {sql}")));
    }
}

impl<'a, T: Element> Lists<'a, T> {
    fn new(
        former: &'a Definition,
        versions: &'a Versions,
        lacking: &'a [String],
        list: fn(&Definition) -> &Vec<T>,
    ) -> Self {
        Self {
            former: list(former),
            original: list(&versions.original),
            migrated: list(&versions.migrated),
            current: list(&versions.current),
            translation: list(&versions.translation),
            lacking,
        }
    }

    /// The wanted elements: the original ones that the target has not dropped, those that the
    /// former source has got since and may keep, and the target's new ones.
    ///
    /// `may_stay` says whether an element that only the former source has got since the cutover
    /// takes every row of the target.
    fn merge(&self, report: &mut Report, may_stay: impl Fn(&T) -> bool) -> Vec<T> {
        let mut wanted = Vec::new();
        for original in self.original {
            let is_kept = match self.twin(original) {
                Some(twin) => twin.is_in(self.current),
                None => original.is_in(self.former),
            };
            if is_kept {
                wanted.push(self.adapted(original).unwrap_or(original).clone());
            }
        }

        for later in self.former.iter().filter(|element| !element.is_in(self.original)) {
            let is_targets_own = |own: &T| own.is_in(self.migrated) && own.resembles(later);
            let is_replaced = wanted.iter().any(|it| it.has_name_of(later));
            if !is_replaced && (may_stay(later) || self.current.iter().any(is_targets_own)) {
                wanted.push(later.clone());
            }
        }
        wanted.retain(|element| self.has_columns(element));

        for new in self.current.iter().filter(|element| !element.is_in(self.migrated)) {
            let mut translations = self.translation.iter().filter(|it| it.name() == new.name());
            let translated = translations.clone().find(|it| it.resembles(new));
            let translated = translated
                .or_else(|| translations.find(|translation| translation.has_name_of(new)));

            let returned = self.present(translated.unwrap_or(new)).or(translated);
            let Some(returned) = returned.filter(|element| self.has_columns(*element)) else {
                report.omissions.push(format!("lacks {}", new.to_sql()));
                continue;
            };

            for old in wanted.extract_if(.., |old| old.has_name_of(returned)) {
                if old.is_in(self.original) && !old.resembles(returned) {
                    let text = format!("loses {}, whose name the target has used", old.to_sql());
                    report.omissions.push(text);
                }
            }
            wanted.push(returned.clone());
        }

        wanted
    }

    /// The target's version of the source's element at the cutover.
    fn twin(&self, original: &T) -> Option<&'a T> {
        let is_renamed = |migrated: &&T| {
            migrated.resembles(original)
                && !self.original.iter().any(|other| other.has_name_of(migrated))
        };
        let same_name = self.migrated.iter().find(|migrated| migrated.has_name_of(original));
        same_name.or_else(|| self.migrated.iter().find(is_renamed))
    }

    /// What the former source has for `original`, if that is the same or the target's version.
    fn adapted(&self, original: &T) -> Option<&'a T> {
        let twin = self.twin(original);
        self.former.iter().filter(|own| own.name() == original.name()).find(|own| {
            own.agrees(original, Dialects::Same)
                || twin.is_some_and(|twin| own.agrees(twin, Dialects::Different))
        })
    }

    /// The former source's version of a new element, if it has one already.
    fn present(&self, new: &T) -> Option<&'a T> {
        self.former.iter().find(|own| {
            if own.is_in(self.original) {
                own.has_name_of(new) && own.agrees(new, Dialects::Same)
            } else {
                (own.has_name_of(new) || !T::KEEPS_NAME) && own.agrees(new, Dialects::Different)
            }
        })
    }

    /// The source's elements that the target has never had.
    fn own(&self) -> impl Iterator<Item = &'a T> {
        self.original.iter().filter(|original| self.twin(original).is_none())
    }

    fn has_columns(&self, element: &T) -> bool {
        !self.lacking.iter().any(|name| element.uses(name))
    }
}

impl Lists<'_, Key> {
    /// The translated indexes. One that the target has only renamed, hidden or commented gets the
    /// source's key parts, of which the target may lack DESC or a length.
    fn without_substitutes(&self, report: &mut Report) -> Vec<Key> {
        let mut keys = self.translation.to_vec();
        for key in &mut keys {
            let Some(current) = self.current.iter().find(|it| it.has_name_of(key)) else {
                continue;
            };
            if current.is_in(self.migrated) {
                continue;
            }

            let original = self.original.iter().find(|original| {
                self.twin(original).is_some_and(|twin| {
                    twin.has_parts_of(current, Dialects::Same) && !twin.is_in(self.current)
                })
            });
            if let Some(original) = original {
                key.def.kind = original.def.kind;
                key.def.parts.clone_from(&original.def.parts);
            } else if !key.resembles(current) && !current.is_in(self.former) {
                report.omissions.push(format!("has {} for {}", key.to_sql(), current.to_sql()));
            }
        }

        keys
    }

    /// The source's own plain indexes that lose a column, with the columns that remain.
    fn shortened(&self) -> Vec<Key> {
        let is_affected = |key: &&Key| can_shrink(key) && !self.has_columns(*key);
        let is_present = |key: &&Key| self.former.iter().any(|own| own.has_name_of(key));
        let mut keys: Vec<Key> =
            self.own().filter(is_affected).filter(is_present).cloned().collect();

        for key in &mut keys {
            key.def
                .parts
                .retain(|it| !matches!(&it.on, IndexOn::Column(c) if self.lacking.contains(c)));
        }
        keys.retain(|key| !key.def.parts.is_empty());
        keys.retain(|key| !self.current.iter().any(|new| new.has_name_of(key)));
        keys
    }
}

impl Lists<'_, ForeignKey> {
    /// The source's own foreign keys that an interrupted rollback has dropped to change a column.
    fn suspended(&self) -> Vec<ForeignKey> {
        let is_replaced = |key: &ForeignKey| self.current.iter().any(|new| new.has_name_of(key));
        let missing = self.own().filter(|key| !key.is_in(self.former) && !is_replaced(key));
        missing.filter(|key| self.has_columns(*key)).cloned().collect()
    }
}

/// Whether the index can stay with fewer columns. A unique key cannot, because it would refuse the
/// target's rows.
fn can_shrink(key: &Key) -> bool {
    !key.is_unique() && key.columns().count() == key.def.parts.len()
}
