//! Finds the sign and the charset that a column had before a later statement redefined or dropped it.
//!
//! The statement does not say what the column was, and the source shows only what it is today. The table map of the rows
//! decides if it has signs and collations. Otherwise the target's column does, but only if it can have come from one
//! charset alone. A likely charset is never enough to decode rows.

use std::collections::BTreeMap;

use dm_binlog::table_map::ColumnType;
use dm_ddl::{
    Piece,
    alter::Change,
    table::{Column, DataType, Table, max_bytes_per_char, of_collation},
    tracker::Tracker,
    translate::standard_name,
};

use super::{
    Since, TableFacts,
    from_target::{columns, is_same, only_charset, unknown},
    has_members,
    lineage::{ColumnFate, sets_default},
};

impl Since {
    /// Without rows, a column whose charset stays unknown is marked as a guess. With rows, it is an error.
    pub(super) fn with_redefined_columns(&self, mut table: Table, known: TableFacts<'_>) -> Result<Table, String> {
        if known.lineage.is_dropped {
            return Ok(table);
        }
        let in_copy = self.columns_in_copy(&table, known);
        for idx in 0..table.columns.len() {
            let column = &table.columns[idx];
            if known.lineage.kept(column).is_some() || in_copy.contains_key(&column.name) {
                continue;
            }
            let is_dropped = known.lineage.fate(column) == ColumnFate::Dropped;
            match known.column_then(&table, idx) {
                Ok(then) => table.columns[idx] = then,
                // Its values go with it.
                Err(_) if is_dropped && !finds_rows(known.target.unwrap_or(&table), column) => {}
                Err(_) if known.rows.is_none() => table.columns[idx].charset_guessed = true,
                Err(why) => return Err(why),
            }
        }
        Ok(table)
    }

    /// The target's table with the types and charsets that a copy of the source's table still shows.
    pub(super) fn as_its_copy_shows(&self, mut target: Table, known: TableFacts<'_>) -> Table {
        let mut in_copy = self.columns_in_copy(&target, known);
        let (Self::Changed(pieces, _), Some(now), false) = (self, known.now, in_copy.is_empty()) else { return target };
        for column in &mut target.columns {
            if let Some(then) = in_copy.remove(&column.name) {
                *column = then;
            }
        }
        if !pieces.iter().flat_map(Piece::alter_changes).any(sets_default) {
            (target.charset, target.collation) = (now.charset.clone(), now.collation.clone());
        }
        target
    }

    /// If a copy made with LIKE has taken the table's place: the columns that it has kept as they were, by their old names.
    fn columns_in_copy(&self, table: &Table, known: TableFacts<'_>) -> BTreeMap<String, Column> {
        let (Self::Changed(pieces, _), Some(now), None) = (self, known.now, &known.lineage.last) else {
            return BTreeMap::new();
        };
        let converts = |change: &Change| matches!(change, Change::ConvertCharset { .. } | Change::NotModelled);
        if pieces.iter().flat_map(Piece::alter_changes).any(converts) {
            return BTreeMap::new();
        }
        // A new definition removes the comment, and a new name does not.
        const MARK: &str = "dm's mark of ";
        let (mut marked, mut tracker) = (table.clone(), Tracker::new(true));
        marked.columns.iter_mut().for_each(|column| column.comment = Some(format!("{MARK}{}", column.name)));
        tracker.put(known.table.clone(), marked);
        for piece in pieces {
            tracker.apply(piece);
        }
        let kept = |after: &Column| {
            let (_, then) = table.column(after.comment.as_deref()?.strip_prefix(MARK)?)?;
            let Column { data_type, unsigned, charset, collation, .. } = now.written_out(now.column(&after.name)?.0);
            Some((then.name.clone(), Column { data_type, unsigned, charset, collation, ..then.clone() }))
        };
        tracker.table(known.table).iter().flat_map(|after| &after.columns).filter_map(kept).collect()
    }
}

impl TableFacts<'_> {
    fn column_then(&self, table: &Table, idx: usize) -> Result<Column, String> {
        let column = &table.columns[idx];
        let logged = self.logged_columns().get(idx).copied();
        let has_signs = self.map().is_some_and(|map| map.metadata.unsigned.is_some());
        let needs_sign = is_integer(&column.data_type) && !has_signs;
        if !needs_sign && !is_string(column) {
            return Ok(column.clone());
        }
        let Some(target) = self.target else {
            return Err(format!("column `{}` was changed later, and the target has no such table", column.name));
        };
        // Its values are not written.
        let Some((at, there)) = target.column(&column.name) else { return Ok(column.clone()) };
        if needs_sign && there.data_type == column.data_type {
            return Ok(Column { unsigned: there.unsigned, zerofill: there.zerofill, ..column.clone() });
        }
        if needs_sign || !is_string(there) {
            return Ok(column.clone());
        }
        let without_charset = |data_type| Column { data_type, charset: None, collation: None, ..column.clone() };
        let Some(charset) = target.column_charset(at) else {
            return Ok(if there.data_type.has_charset() {
                column.clone()
            } else {
                without_charset(there.data_type.clone())
            });
        };
        if let Some(address) = logged.and_then(|logged| address_type(&there.data_type, logged)) {
            return Ok(without_charset(address));
        }
        let data_type = if column.data_type.has_charset() { &column.data_type } else { &there.data_type };
        let (charset, collation) = match self.logged_collation(idx) {
            Some("binary") => return Ok(without_charset(data_type.as_binary())),
            Some(collation) => (of_collation(collation).unwrap_or(charset).to_owned(), Some(collation)),
            None => {
                let collation = target.column_collation(at);
                let mut possible = self.lineage.possible_charsets(target, charset, collation, self.servers);
                if let Some(width) = logged.and_then(|logged| width(&there.data_type, logged)) {
                    possible.retain(|charset| max_bytes_per_char(charset) == Some(width));
                }
                let only =
                    only_charset(&possible).ok_or_else(|| unknown(&format!("column `{}`", column.name), &possible))?;
                if is_same(Some(only), table.column_charset(idx)) {
                    return Ok(column.clone());
                }
                (only.to_owned(), collation.filter(|_| only == standard_name(charset)))
            }
        };
        let collation = collation.map(str::to_owned);
        Ok(Column { data_type: data_type.clone(), charset: Some(charset), collation, ..column.clone() })
    }

    pub(super) fn logged_collation(&self, idx: usize) -> Option<&str> {
        let number = (*self.map()?.metadata.collations.as_ref()?.get(idx)?)?;
        self.collations.get(&u16::try_from(number).ok()?).map(String::as_str)
    }
}

/// Whether an UPDATE or DELETE may look for its row by the column.
fn finds_rows(table: &Table, column: &Column) -> bool {
    let is_required = |name| table.column(name).is_some_and(|(_, it)| !it.nullable);
    let has_key =
        table.unique_keys().any(|key| columns(key).count() == key.parts.len() && columns(key).all(is_required));
    !has_key || table.unique_keys().flat_map(columns).any(|name| name.eq_ignore_ascii_case(&column.name))
}

/// The type for which the target has a text, if the binlog has its length.
fn address_type(there: &DataType, logged: ColumnType) -> Option<DataType> {
    match (there, logged) {
        (DataType::Char { n_chars: 36 }, ColumnType::String { max_bytes: 16, .. }) => Some(DataType::Uuid),
        (DataType::VarChar { n_chars: 39 }, ColumnType::String { max_bytes: 16, .. }) => Some(DataType::Inet6),
        (DataType::VarChar { n_chars: 15 }, ColumnType::String { max_bytes: 4, .. }) => Some(DataType::Inet4),
        _ => None,
    }
}

/// How many bytes a character may have, if the binlog's length in bytes tells it.
fn width(there: &DataType, logged: ColumnType) -> Option<u8> {
    let (ColumnType::Varchar { max_bytes, .. } | ColumnType::String { max_bytes, .. }) = logged else { return None };
    let (DataType::Char { n_chars } | DataType::VarChar { n_chars }) = *there else { return None };
    (1..=4_u8).find(|width| n_chars > 0 && n_chars * u32::from(*width) == u32::from(max_bytes))
}

fn is_integer(data_type: &DataType) -> bool {
    matches!(data_type, DataType::TinyInt | DataType::SmallInt | DataType::MediumInt | DataType::Int | DataType::BigInt)
}

/// Rows have bytes for these types, and do not say what the bytes mean. For an ENUM or SET they have numbers.
fn is_string(column: &Column) -> bool {
    use DataType::{Binary, Blob, Inet4, Inet6, LongBlob, MediumBlob, TinyBlob, Uuid, VarBinary};
    (column.data_type.has_charset() && !has_members(column))
        || matches!(
            column.data_type,
            Binary { .. } | VarBinary { .. } | TinyBlob | Blob | MediumBlob | LongBlob | Uuid | Inet4 | Inet6
        )
}
