//! The tables that rows events refer to by number.
//!
//! Servers send a table map before each statement's rows, nearly always with the same bytes. Known
//! bytes are only compared; new ones are compiled. Tables are shared by `Arc`, so rows can be
//! decoded while later maps are read.

use std::{collections::BTreeMap, sync::Arc};

use crate::{
    DecodePlan, Error, TableMap,
    table_map::{ColumnType, OptionalMetadata},
};

/// A table as its table map describes it.
#[derive(Debug)]
pub struct MappedTable {
    pub schema: String,
    pub name: String,
    pub columns: Vec<ColumnType>,
    pub nullable: Vec<bool>,
    pub metadata: OptionalMetadata,
    pub plan: DecodePlan,
    content: Vec<u8>,
}

/// Tables by id. Ids are only unique until the end of a statement, so a newer map replaces an older
/// one.
#[derive(Debug, Clone, Default)]
pub struct Tables {
    by_id: BTreeMap<u64, Arc<MappedTable>>,
}

impl Tables {
    /// Servers never stop using new ids (each time a table is opened it gets one). When there are
    /// more than this, all are removed at the next end of a statement.
    const MANY: usize = 1024;

    pub fn new() -> Self {
        Self::default()
    }

    /// Stores a table map and returns the table. It is the same `Arc` as long as the map does not
    /// change.
    pub fn learn(&mut self, map: &TableMap<'_>) -> Result<Arc<MappedTable>, Error> {
        if let Some(table) = self.by_id.get(&map.table_id)
            && table.content == map.content
        {
            return Ok(Arc::clone(table));
        }

        let columns = map.columns()?;
        let table = Arc::new(MappedTable {
            schema: map.schema.to_owned(),
            name: map.table.to_owned(),
            nullable: (0..columns.len()).map(|column| map.is_nullable(column)).collect(),
            metadata: map.metadata(&columns)?,
            plan: DecodePlan::new(columns.clone()),
            columns,
            content: map.content.to_vec(),
        });
        self.by_id.insert(map.table_id, Arc::clone(&table));

        Ok(table)
    }

    pub fn get(&self, table_id: u64) -> Result<&Arc<MappedTable>, Error> {
        self.by_id.get(&table_id).ok_or(Error::UnknownTable { table_id })
    }

    /// Call this after a rows event with [`crate::Rows::FLAG_STATEMENT_END`], and at the end of a
    /// transaction.
    pub fn statement_end(&mut self) {
        if self.by_id.len() > Self::MANY {
            self.by_id.clear();
        }
    }

    /// Call this when the stream is opened again or another file begins.
    pub fn clear(&mut self) {
        self.by_id.clear();
    }
}
