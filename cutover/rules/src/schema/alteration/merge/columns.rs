//! Merges the columns: which ones the table has, their attributes, and their order.
//!
//! This computes the columns that a rollback gives the former source. A table has these
//! definitions: `original` and `migrated` are the source's and the target's at the cutover;
//! `former` and `current` are the former source's and the target's now; `translation` is `current`
//! in the former source's dialect; and `wanted` is the result.
//!
//! `returned` is the translated column with the source's type or collation in place of a
//! substitute.

use dm_ddl::table::of_collation;

use super::{Merge, Versions};
use crate::{
    schema::alteration::{
        column::{Attribute, Column},
        definition::{Definition, parent_of},
        substitutes::{ignores_case_alike, is_equivalent},
    },
    tokens::Dialects,
};

impl Merge<'_> {
    pub(super) fn columns(&mut self) {
        let Versions { original, migrated, current, .. } = self.versions;
        let is_sources_own =
            |name: &str| original.column(name).is_some() && migrated.column(name).is_none();

        for column in &self.former.columns {
            let name = &column.def.name;
            let kept = match current.column(name) {
                _ if self.is_ignored(name) => Some(column.clone()),
                Some(current) => self.column(current),
                None => is_sources_own(name).then(|| column.clone()),
            };
            self.wanted.columns.extend(kept);
        }

        if !has_order_of(migrated, current) || !has_order_of(original, self.former) {
            self.sort_columns();
        }

        for (idx, column) in current.columns.iter().enumerate() {
            if self.former.column(&column.def.name).is_none()
                && let Some(new) = self.column(column)
            {
                let position = self.position(idx);
                self.wanted.columns.insert(position, new);
            }
        }

        self.drop_generated_without_base();
    }

    /// What the former source gets for the target's column `current`.
    fn column(&mut self, current: &Column) -> Option<Column> {
        let name = &current.def.name;
        let original = self.versions.original.column(name);
        let migrated = self.versions.migrated.column(name);
        let former = self.former.column(name).or(original);
        let is_changed = |attribute| {
            migrated.is_none_or(|migrated| !migrated.agrees(current, attribute, Dialects::Same))
        };

        // Only the target has had this column, already at the cutover, so it does not return.
        if former.is_none() && migrated.is_some() {
            return None;
        }

        let translated = self.versions.translation.column(name)?;
        let returned = self.without_substitutes(current, translated, former);
        let former = former.unwrap_or(&returned);
        let mut wanted = former.clone();

        for attribute in Attribute::ALL {
            // `is_changed`: the target has changed the attribute since the cutover. `is_touched`:
            // the former source has, by an operator or an interrupted rollback. A change of the
            // target is taken, unless the former source has it already. Otherwise a touched
            // attribute is restored, unless it was adapted to the target.
            let is_touched =
                original.is_none_or(|it| !it.agrees(former, attribute, Dialects::Same));
            if is_changed(attribute) {
                // An operator may have added what DM cannot translate.
                let is_lost = is_touched && returned.describe(attribute).is_none();
                let dialects = if is_touched { Dialects::Different } else { Dialects::Same };
                let is_done = former.agrees(&returned, attribute, dialects)
                    || (is_lost && former.agrees(current, attribute, dialects));
                if !is_done {
                    wanted.take(attribute, &returned);
                }
            } else if let Some(original) = original
                && is_touched
                && !is_adapted(former, attribute, original, current)
            {
                wanted.take(attribute, original);
            }
        }

        make_consistent(&mut wanted, former, &returned);
        if Attribute::ALL.into_iter().any(is_changed) {
            for attribute in Attribute::ALL {
                self.report_attribute(&wanted, current, attribute, is_changed(attribute));
            }
        }
        if current.is_random && is_changed(Attribute::AutoIncrement) {
            let text = format!("has {} with AUTO_INCREMENT for AUTO_RANDOM", wanted.quoted_name());
            self.report.deviations.push(text);
        }

        Some(wanted)
    }

    /// The `translated` column with the collation that the same DDL would have given it in the
    /// former source. A column of a foreign key gets that of its parent.
    fn without_substitutes(
        &self,
        current: &Column,
        translated: &Column,
        former: Option<&Column>,
    ) -> Column {
        let mut column = translated.clone();
        column.def.auto_increment |= current.is_random;

        if let Some(parent) = self.parent_column(current) {
            if !parent.def.data_type.has_charset() && current.def.data_type.has_charset() {
                column.take(Attribute::Type, parent);
            }
            column.take(Attribute::Collation, parent);
            return column;
        }

        let Some(collation) = &current.def.collation else { return column };
        let has_charset_of = |original: &str| {
            let own = former.and_then(|former| former.def.collation.as_deref());
            own.is_some_and(|own| of_collation(own) == of_collation(original))
                && ignores_case_alike(original, collation)
        };

        let original = if self.inherits_collation(current) {
            let inherited = self.wanted.collation.as_deref();
            inherited.filter(|it| is_equivalent(it, collation) || has_charset_of(it))
        } else {
            self.substitutes.original(&self.table.schema, collation).map(|it| it.collation)
        };
        if let Some(original) = original {
            column.def.collation = Some(original.to_owned());
        }

        column
    }

    /// The source's definition of the column that `current` refers to, if that had a substitute.
    fn parent_column(&self, current: &Column) -> Option<&Column> {
        self.versions.current.foreign_keys.iter().find_map(|key| {
            let mut pairs = key.columns.iter().zip(&key.parent_columns);
            let (_, name) = pairs.find(|(own, _)| own.eq_ignore_ascii_case(&current.def.name))?;
            self.substitutes.parent(parent_of(key), name, current)
        })
    }

    fn inherits_collation(&self, current: &Column) -> bool {
        current.def.collation == self.versions.current.collation
    }

    /// Reports how `wanted` differs from a column that the application has defined anew. MODIFY
    /// repeats all attributes, so the target does not show whether it meant to keep one that only
    /// the former source has.
    fn report_attribute(
        &mut self,
        wanted: &Column,
        current: &Column,
        attribute: Attribute,
        is_changed: bool,
    ) {
        let name = wanted.quoted_name();
        let mut expected = current.clone();
        if current.def.collation.is_some() && self.inherits_collation(current) {
            expected.def.collation.clone_from(&self.wanted.collation);
        }

        let is_compared = matches!(attribute, Attribute::Type | Attribute::Collation);
        match (wanted.describe(attribute), expected.describe(attribute)) {
            (Some(own), Some(other)) if is_compared && own != other => {
                self.report.deviations.push(format!("has {name} with {own}, and not {other}"));
            }
            (None, Some(other)) if is_changed && !is_compared => {
                self.report.omissions.push(format!("has {name} without {other}"));
            }
            (Some(own), None) if !is_compared => {
                self.report.deviations.push(format!("keeps {own} of {name}"));
            }
            (Some(_) | None, Some(_) | None) => {}
        }
    }

    /// Sorts the columns that the target also has into the target's order. The others keep their
    /// positions.
    fn sort_columns(&mut self) {
        let current = &self.versions.current;
        let mut sorted = current.columns.iter().filter_map(|it| self.wanted.column(&it.def.name));
        let columns = self.wanted.columns.iter().map(|column| {
            let next = current.column(&column.def.name).and_then(|_| sorted.next());
            next.unwrap_or(column).clone()
        });
        self.wanted.columns = columns.collect();
    }

    /// The position for the target's column at `current_idx`: the end, or that after its
    /// predecessor.
    fn position(&self, current_idx: usize) -> usize {
        let (before, after) = self.versions.current.columns.split_at(current_idx);
        let position = |column: &Column| {
            let mut columns = self.wanted.columns.iter();
            columns.position(|own| own.def.name.eq_ignore_ascii_case(&column.def.name))
        };

        if after.iter().all(|column| position(column).is_none()) {
            return self.wanted.columns.len();
        }
        before.iter().rev().find_map(position).map_or(0, |idx| idx + 1)
    }

    /// A generated column cannot stay without the columns of its expression.
    fn drop_generated_without_base(&mut self) {
        loop {
            let lacking = self.lacking_columns();
            let lacks_base = |column: &Column| lacking.iter().any(|name| column.uses(name));
            let Some(idx) = self.wanted.columns.iter().position(lacks_base) else { return };

            let name = self.wanted.columns.remove(idx).quoted_name();
            self.report.omissions.push(format!("lacks the generated column {name}"));
        }
    }

    /// The columns of any version that the former source will not have.
    pub(super) fn lacking_columns(&self) -> Vec<String> {
        let versions = [self.former, &self.versions.original, &self.versions.current];
        let names = versions.into_iter().flat_map(|it| &it.columns).map(|it| &it.def.name);
        names.filter(|name| self.wanted.column(name).is_none()).cloned().collect()
    }

    fn is_ignored(&self, name: &str) -> bool {
        self.versions.ignored_columns.iter().any(|ignored| ignored.eq_ignore_ascii_case(name))
    }
}

/// Whether the former source's column differs from the `original` so that it takes the target's
/// values, as after the workaround for rows that do not fit.
fn is_adapted(former: &Column, attribute: Attribute, original: &Column, current: &Column) -> bool {
    let is_utf8mb4 =
        |column: &Column| column.def.collation.as_deref().and_then(of_collation) == Some("utf8mb4");

    former.agrees(current, attribute, Dialects::Different)
        || (attribute == Attribute::Type && former.holds(current))
        || (attribute == Attribute::Collation && is_utf8mb4(former) && !is_utf8mb4(original))
}

/// Removes the attributes that no longer fit together, and adds the collation of a new text type.
fn make_consistent(column: &mut Column, former: &Column, returned: &Column) {
    // The same default is spelled for its type, as in `CURRENT_TIMESTAMP(3)`.
    let has_new_type = !column.agrees(former, Attribute::Type, Dialects::Same);
    for attribute in [Attribute::Default, Attribute::OnUpdate] {
        if has_new_type && column.describe(attribute).and(returned.describe(attribute)).is_some() {
            column.take(attribute, returned);
        }
    }

    let def = &mut column.def;
    if !def.data_type.has_charset() {
        def.collation = None;
    } else if def.collation.is_none() {
        def.collation.clone_from(&returned.def.collation);
    }

    if def.generated.is_some() {
        def.default = None;
        def.on_update = None;
        def.auto_increment = false;
    }
}

/// Whether the columns that both tables have are in the same order.
fn has_order_of(one: &Definition, other: &Definition) -> bool {
    let shared = |own: &Definition, other: &Definition| -> Vec<String> {
        let names = own.columns.iter().map(|column| column.def.name.to_lowercase());
        names.filter(|name| other.column(name).is_some()).collect()
    };

    !one.columns.is_empty() && shared(one, other) == shared(other, one)
}
