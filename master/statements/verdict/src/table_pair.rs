//! A table's definitions in the source and in the target.

use dm_ddl::table::{Column, Index, IndexOn, Table};
use dm_model::{TableName, name::quote_identifier};

#[derive(Debug, Clone)]
pub struct TablePair {
    /// In the target.
    pub name: TableName,
    pub source: Table,
    pub target: Table,
}

/// A column that both servers have.
pub(crate) struct ColumnPair<'a> {
    pub(crate) table: &'a TablePair,
    pub(crate) source: &'a Column,
    pub(crate) target: &'a Column,
    /// In the source and in the target, if both are known.
    pub(crate) collations: Option<(&'a str, &'a str)>,
}

impl TablePair {
    /// The collation of each text column: in the source, and in the target.
    pub fn collations(&self) -> impl Iterator<Item = (String, String)> {
        self.columns().filter_map(|it| it.collations).map(|(from, to)| (from.to_owned(), to.to_owned()))
    }

    pub(crate) fn columns(&self) -> impl Iterator<Item = ColumnPair<'_>> {
        self.source.columns.iter().enumerate().filter_map(|(source_idx, source)| {
            let (target_idx, target) = self.target.column(&source.name)?;
            let collations = self.source.column_collation(source_idx).zip(self.target.column_collation(target_idx));
            let collations = collations.filter(|_| source.data_type.has_charset());
            Some(ColumnPair { table: self, source, target, collations })
        })
    }
}

impl ColumnPair<'_> {
    pub(crate) fn name(&self) -> String {
        format!("{}.{}", self.table.name, quote_identifier(&self.target.name))
    }

    pub(crate) fn is_in(&self, index: &Index) -> bool {
        index.parts.iter().any(|it| matches!(&it.on, IndexOn::Column(name) if *name == self.target.name))
    }
}
