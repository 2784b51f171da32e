//! Gives the columns of unique and foreign keys a binary collation where the nearest substitute could make distinct
//! values equal.
//!
//! Versions of Unicode disagree about some letters and sequences (`ა` and `Ა`, the two spellings of Tamil `ொ`). That
//! does no harm in other columns, which keep the nearest substitute.

use dm_ddl::table::{Column, DataType, IndexKind, Table};

use super::Mapping;
use crate::collation::{Collations, charset_of, has_equal_members};
use crate::index::uses;

impl Mapping<'_> {
    /// The binary collation that a column of `table` gets in place of the nearest substitute, if it needs one.
    pub(crate) fn key_collation(&self, table: Option<&Table>, column: &Column) -> Option<String> {
        let (own, target) = (self.column_collation(table, column)?, &self.servers.target);
        let for_keys = target.nearest_collation_for_keys(&own);
        // ENUM and SET are indexed by numeric value, but TiDB rejects members that compare as equal.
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
    pub(crate) fn compares_otherwise(&self, table: &Table, column: &Column) -> bool {
        let own = self.column_collation(Some(table), column);
        own.is_some_and(|own| self.in_target(&own, None) != own) || self.key_collation(Some(table), column).is_some()
    }
}

/// Whether the column is in a unique or foreign key, or shares a FULLTEXT index with such a column. Servers require the
/// same collation on both sides of a foreign key, and for all columns of a FULLTEXT index.
fn is_in_key(table: &Table, column: &str) -> bool {
    let identifies = |name: &str| {
        table.unique_keys().any(|key| uses(key, name))
            || table.foreign_keys.iter().flat_map(|key| &key.columns).any(|own| own.eq_ignore_ascii_case(name))
    };
    let mut fulltext = table.indexes.iter().filter(|key| key.kind == IndexKind::Fulltext && uses(key, column));
    identifies(column) || fulltext.any(|key| table.columns.iter().any(|it| uses(key, &it.name) && identifies(&it.name)))
}
