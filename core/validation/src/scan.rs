//! Reads one table in chunks: the statements, and what each row adds to the checksums.
//!
//! Every server cuts its own table by its own order, so collations need not agree. The first chunk has no lower bound
//! and the last one no upper bound. A table without a suitable index is one chunk.

use dm_ddl::table::{Column, DataType, IndexKind, Table};
use dm_model::{TableName, name::quote_identifier};
use sha2::{Digest, Sha256};

use crate::{
    checksum::Checksums,
    normal_form::{NormalForm, is_integer},
};

/// Small enough that no statement keeps a snapshot open for long.
const CHUNK_ROWS: u32 = 10_000;

/// The last key of a chunk, as an SQL literal. It is a row value and must not be shown.
pub struct ScanBound(String);

#[derive(Debug, Clone)]
pub struct Scan {
    table: TableName,
    /// The expression that reads each compared column.
    fields: Vec<(String, NormalForm)>,
    /// The field by whose ranges differences are located.
    range_field: Option<usize>,
    chunk_column: Option<Column>,
}

impl Scan {
    pub(crate) fn new(
        table: &TableName,
        table_def: &Table,
        fields: Vec<(String, NormalForm)>,
        range_field: Option<usize>,
    ) -> Self {
        Self { table: table.clone(), fields, range_field, chunk_column: chunk_column(table_def).cloned() }
    }

    /// The query for the end of the chunk that begins after `lower`. It finds no row if that is the last chunk.
    pub fn bound_query(&self, lower: Option<&ScanBound>) -> Option<String> {
        let column = quote_identifier(&self.chunk_column.as_ref()?.name);
        let (table, condition) = (&self.table, self.condition(lower, None));
        Some(format!("SELECT {column} FROM {table}{condition} ORDER BY {column} LIMIT 1 OFFSET {}", CHUNK_ROWS - 1))
    }

    /// The answer to [`bound_query`](Self::bound_query). `None` if it cannot be a literal: the rest is one chunk then.
    pub fn bound(&self, value: &[u8]) -> Option<ScanBound> {
        let data_type = &self.chunk_column.as_ref()?.data_type;
        Some(ScanBound(if is_integer(data_type) {
            integer(value)?.to_string()
        } else if data_type.has_charset() {
            text_literal(std::str::from_utf8(value).ok()?)
        } else {
            format!("x'{}'", value.iter().map(|byte| format!("{byte:02x}")).collect::<String>())
        }))
    }

    pub fn chunk_query(&self, lower: Option<&ScanBound>, upper: Option<&ScanBound>) -> String {
        let fields: Vec<&str> = self.fields.iter().map(|(expression, _)| expression.as_str()).collect();
        format!("SELECT {} FROM {}{}", fields.join(", "), self.table, self.condition(lower, upper))
    }

    /// Adds a row of a [`chunk_query`](Self::chunk_query).
    pub fn add_row(&self, row: &[Option<&[u8]>], checksums: &mut Checksums) {
        let mut hash = Sha256::new();
        for (value, (_, form)) in row.iter().zip(&self.fields) {
            let normal = value.map(|value| form.normalize(value));
            // The length separates the values, and NULL from an empty value.
            hash.update(normal.as_ref().map_or(u64::MAX, |bytes| bytes.len() as u64).to_le_bytes());
            hash.update(normal.unwrap_or_default());
        }
        let hash = hash.finalize().iter().take(16).fold(0, |sum, byte| (sum << 8) | u128::from(*byte));
        let key = self.range_field.and_then(|at| integer((*row.get(at)?)?));
        checksums.add_row(key.unwrap_or_default(), hash);
    }

    fn condition(&self, lower: Option<&ScanBound>, upper: Option<&ScanBound>) -> String {
        let Some(column) = &self.chunk_column else { return String::new() };
        let column = quote_identifier(&column.name);
        match (lower, upper) {
            (None, None) => String::new(),
            (Some(ScanBound(lower)), None) => format!(" WHERE {column} > {lower}"),
            (None, Some(ScanBound(upper))) => format!(" WHERE {column} <= {upper}"),
            (Some(ScanBound(lower)), Some(ScanBound(upper))) => {
                format!(" WHERE {column} > {lower} AND {column} <= {upper}")
            }
        }
    }
}

/// The first column of the primary key, if every value of it is on one side of any bound. That is not so for invalid
/// dates, and an ENUM sorts by number but compares by text. Other unique keys may be hashes, which cannot find ranges.
fn chunk_column(table: &Table) -> Option<&Column> {
    let key = table.identity_indexes().find(|index| index.kind == IndexKind::Primary)?;
    let column = table.columns.get(*table.index_columns(key)?.first()?)?;
    let is_string = matches!(
        column.data_type,
        DataType::Char { .. } | DataType::VarChar { .. } | DataType::Binary { .. } | DataType::VarBinary { .. }
    );
    (is_string || is_integer(&column.data_type)).then_some(column)
}

fn integer(value: &[u8]) -> Option<i128> {
    std::str::from_utf8(value).ok()?.parse().ok()
}

pub(crate) fn text_literal(text: &str) -> String {
    format!("'{}'", text.replace('\\', "\\\\").replace('\'', "''").replace('\0', "\\0"))
}
