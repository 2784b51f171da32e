//! Gives the columns of keys a binary collation where the nearest substitute could make two keys equal.
//!
//! Versions of Unicode disagree about some letters and sequences (`ა` and `Ა`, the two spellings of Tamil `ொ`). That does
//! no harm in other columns, which keep the nearest substitute.

use super::{collation::charset_of, expression::mentions, rewrite::Rewrite, value_check::has_equal_members};
use crate::alter::Change;
use crate::table::{Column, DataType, Index, IndexKind, IndexOn, Table};

impl<'a> Rewrite<'a> {
    /// The binary collation that a column of `table` gets in place of the nearest substitute, if it needs one.
    pub(super) fn key_collation(&self, table: Option<&Table>, column: &Column) -> Option<String> {
        let (own, target) = (self.column_collation(table, column)?, &self.servers.target);
        let for_keys = target.nearest_collation_for_keys(&own);
        // The keys of these types are numbers. But TiDB takes no members that are equal.
        if let DataType::Enum { members } | DataType::Set { members } = &column.data_type {
            let nearest = target.nearest_collation(&own).filter(|_| self.servers.is_to_tidb())?;
            return has_equal_members(members, &nearest).then(|| format!("{}_bin", charset_of(&nearest)));
        }
        if for_keys == target.nearest_collation(&own) || !is_in_key(table?, &column.name) {
            return None;
        }
        for_keys
    }

    /// Whether a text column of `table` has another collation in the target.
    pub(super) fn compares_otherwise(&self, table: &Table, column: &Column) -> bool {
        let own = self.column_collation(Some(table), column);
        own.is_some_and(|own| self.in_target(&own, None) != own) || self.key_collation(Some(table), column).is_some()
    }

    /// The binary collation of some column of the table after the statement.
    pub(super) fn any_key_collation(&self) -> Option<String> {
        self.after?.columns.iter().find_map(|column| self.key_collation(self.after, column))
    }

    /// The columns that an ALTER puts into a key without defining them anew, with their names before it.
    pub(super) fn columns_that_join_keys(&self) -> Vec<(&'a str, &'a Column)> {
        let (Some(before), Some(after)) = (self.before, self.after) else { return Vec::new() };
        let is_defined = |name: &str| {
            self.piece.alter_changes().any(|change| match change {
                Change::ModifyColumn { def, .. } | Change::ChangeColumn { def, .. } => {
                    def.column.name.eq_ignore_ascii_case(name)
                }
                Change::ConvertCharset { .. } => true,
                _ => false,
            })
        };
        let joins = |old: &'a Column| {
            let (_, new) = after.column(self.piece.column_name_after(&old.name)?)?;
            let is_new =
                self.key_collation(self.after, new).is_some() && self.key_collation(self.before, old).is_none();
            (is_new && !is_defined(&new.name)).then_some((old.name.as_str(), new))
        };
        before.columns.iter().filter_map(joins).collect()
    }
}

/// Servers demand one collation on both sides of a foreign key, and for all columns of a FULLTEXT key.
fn is_in_key(table: &Table, column: &str) -> bool {
    let has = |key: &Index, name: &str| {
        key.parts.iter().any(|part| match &part.on {
            IndexOn::Column(own) => own.eq_ignore_ascii_case(name),
            IndexOn::Expression(text) => mentions(text, name),
        })
    };
    let identifies = |name: &str| {
        table.unique_keys().any(|key| has(key, name))
            || table.foreign_keys.iter().flat_map(|key| &key.columns).any(|own| own.eq_ignore_ascii_case(name))
    };
    let mut fulltext = table.indexes.iter().filter(|key| key.kind == IndexKind::Fulltext && has(key, column));
    identifies(column) || fulltext.any(|key| table.columns.iter().any(|it| has(key, &it.name) && identifies(&it.name)))
}
