//! Chooses the columns that get a binary collation instead of the nearest substitute: those in the
//! task's `binary-columns`, and an ENUM or SET whose members would be equal.
//!
//! Other modules call this a key collation, although the column need not be in an index.

use dm_ddl::table::{Column, DataType, Table};

use super::Mapping;
use crate::collation::{Collations, charset_of, has_equal_members};

impl Mapping<'_> {
    /// The binary collation that a column of `table` gets in place of the nearest substitute, if it
    /// needs one.
    pub(crate) fn key_collation(&self, table: Option<&Table>, column: &Column) -> Option<String> {
        let own = self.column_collation(table, column)?;
        let target = &self.servers.target;
        let nearest = target.nearest_collation(&own).filter(|it| !it.ends_with("_bin"))?;

        if self.piece.target().is_some_and(|name| self.binary_columns.contains(&name, &column.name))
        {
            return target.binary_collation(&own);
        }
        let (DataType::Enum { members } | DataType::Set { members }) = &column.data_type else {
            return None;
        };

        // TiDB rejects equal members even if the source has accepted them in the same collation.
        // See `checkColumnValueConstraint` in TiDB's source code.
        let may_be_rejected = self.servers.is_to_tidb() || nearest != own;
        (may_be_rejected && has_equal_members(members, &nearest))
            .then(|| format!("{}_bin", charset_of(&nearest)))
    }

    /// Whether a text column of `table` has another collation in the target.
    pub(crate) fn compares_otherwise(&self, table: &Table, column: &Column) -> bool {
        let own = self.column_collation(Some(table), column);
        own.is_some_and(|own| self.in_target(&own, None) != own)
            || self.key_collation(Some(table), column).is_some()
    }
}
