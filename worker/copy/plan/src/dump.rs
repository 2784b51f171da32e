//! Builds the SELECT for a chunk of a dump, and renders its rows for the data files.
//!
//! Unlike the direct copy, it writes only literals that TiDB Lightning's parser knows: NULL,
//! numbers, quoted strings and `x'…'`. A row never contains a line break, because myloader finds
//! the end of a statement by lines.

use dm_ddl::{
    Condition,
    table::{Column, DataType, Table},
};
use dm_model::{
    TableName,
    quoting::{push_dump_literal, push_hex, quote_identifier},
};
use dm_row::literal::Dialect;

use super::{
    Chunk, ChunkKey, Error,
    bound::Bound,
    select,
    text_protocol::{
        RAW_MARK, TextColumn, TextKind, key_bound, key_list, key_plans, selected_value,
        write_number,
    },
};

/// How one table is dumped. Generated columns are left out.
#[derive(Debug)]
pub struct TableDump {
    name: TableName,
    table_def: Table,
    kinds: Vec<TextKind>,
    key: Option<ChunkKey>,
    /// Selected again after the values.
    key_columns: Vec<TextColumn>,
}

impl TableDump {
    /// Prepares the dump of a table with this definition.
    pub fn new(name: TableName, table_def: Table) -> Self {
        let kinds = stored(&table_def).map(|column| kind_of(column, &table_def)).collect();
        let key = ChunkKey::of(&table_def);
        let key_columns = key.as_ref().map(|key| key_plans(&table_def, key)).unwrap_or_default();
        Self { name, table_def, kinds, key, key_columns }
    }

    /// The key by which the table is split.
    pub fn key(&self) -> Option<&ChunkKey> {
        self.key.as_ref()
    }

    /// Whether the source finds the next few rows of the chunk without reading others.
    pub fn is_seekable(&self, chunk: &Chunk) -> bool {
        self.key.as_ref().is_some_and(|key| select::is_seekable(&self.table_def, key, chunk))
    }

    /// The key of a result row of `chunk`, or `None` if the table has no key.
    ///
    /// # Errors
    /// The row does not match the select list.
    pub fn key_of(&self, values: &[Option<&[u8]>], chunk: &Chunk) -> Result<Option<Bound>, Error> {
        let key_values = values.get(self.kinds.len()..).unwrap_or_default();
        self.key
            .as_ref()
            .map(|key| key_bound(&self.key_columns, key_values, chunk.descending(key)))
            .transpose()
    }

    /// The SELECT that reads a chunk in key order. `filter` is the task's `where`.
    pub fn select(&self, chunk: &Chunk, filter: Option<&Condition>) -> Vec<u8> {
        let table = &self.table_def;
        let mut values: Vec<String> = stored(table)
            .zip(&self.kinds)
            .map(|(column, kind)| selected_value(table, column, *kind))
            .collect();
        values.extend(self.key.iter().flat_map(|key| key_list(table, key)));

        let list = if values.is_empty() { "NULL".to_owned() } else { values.join(",") };
        select::chunk(&self.name, table, self.key(), &list, filter, chunk, true)
    }

    /// `INSERT INTO … VALUES`, without the database, which loaders take from the file name.
    pub fn insert(&self) -> String {
        let columns: Vec<String> =
            stored(&self.table_def).map(|column| quote_identifier(&column.name)).collect();
        format!("INSERT INTO {} ({}) VALUES", quote_identifier(&self.name.table), columns.join(","))
    }

    /// Appends a row of [`Self::select`]'s result as `(…)`.
    ///
    /// # Errors
    /// The row does not match the select list.
    pub fn row(&self, values: &[Option<&[u8]>], out: &mut Vec<u8>) -> Result<(), Error> {
        if values.len() < self.kinds.len() {
            return Err(Error::Answer { n_values: values.len(), n_columns: self.kinds.len() });
        }

        out.push(b'(');
        for (idx, (kind, value)) in self.kinds.iter().zip(values).enumerate() {
            if idx > 0 {
                out.push(b',');
            }

            match (kind, *value) {
                (_, None) => out.extend_from_slice(b"NULL"),
                (TextKind::Number | TextKind::Enum | TextKind::Set, Some(digits)) => {
                    write_number(digits, out)?
                }
                (TextKind::Text, Some([RAW_MARK, raw @ ..])) => push_hex(out, raw, 0),
                (TextKind::Text | TextKind::Quoted, Some(text)) => push_dump_literal(out, text),
                (TextKind::Bit | TextKind::Binary { .. } | TextKind::Vector, Some(bytes)) => {
                    push_hex(out, bytes, 0)
                }
            }
        }

        out.push(b')');

        Ok(())
    }
}

fn stored(table: &Table) -> impl Iterator<Item = &Column> {
    table.columns.iter().filter(|column| column.generated.is_none())
}

/// ENUM and SET values are written by name, unless a name is ambiguous: an empty one looks like the
/// error value, and SHOW CREATE TABLE prints `?` for characters outside utf8mb3.
fn kind_of(column: &Column, table: &Table) -> TextKind {
    let is_clear = |member: &String| !member.is_empty() && !member.contains('?');
    match &column.data_type {
        DataType::Enum { members } | DataType::Set { members } if members.iter().all(is_clear) => {
            TextKind::Text
        }
        _ => TextKind::of(column, table, Dialect::MySql),
    }
}
