//! The default charset and collation of a database. A new table inherits them unless it specifies its own.

use super::Table;

/// A schema's defaults for tables created in it.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct SchemaDefaults {
    pub charset: Option<String>,
    pub collation: Option<String>,
}

impl SchemaDefaults {
    /// A table without columns that has these defaults: in this form they are stored with the table definitions.
    pub fn to_table(&self) -> Table {
        Table { charset: self.charset.clone(), collation: self.collation.clone(), ..Table::default() }
    }
}
