//! The queries that read one table of a comparison, and the conversion of their rows and of row
//! images to normal form.
//!
//! Chunks are key ranges `(lower, upper]`. The first has no lower bound and the last no upper
//! bound, so together they cover every row even on a server that sorts the bounds differently.
//!
//! The validator has one reader for each source and target table. A source's reader selects an
//! extracted column as a constant.
//!
//! `tests/cases/rollback/values.rs` validates and repairs rows with a key of each type on real
//! servers. `tests/cases/batching/statistics.rs` counts the rows that the queries examine.
//!
//! A `Key` is the key's values in normal form, packed into one buffer; a `RowKey` has the same
//! values with their column names, and can be stored. An `order` lists the indexes into
//! `Reader::fields` by which a table is cut into chunks.

mod index;
mod range;

use std::{
    borrow::Cow,
    collections::{BTreeMap, BTreeSet},
};

use dm_ddl::table::DataType;
use dm_model::quoting::{self, quote_identifier};
use sha2::{Digest, Sha256};

use self::index::IndexChoice;
use crate::{
    ComparisonSide, literal,
    normal_form::{NormalForm, is_integer},
    record::{Cell, RowKey},
    row::{Key, Logged, Row, pack, unpack},
};

/// A longer value is replaced by its beginning and its hash, unless it is used to look rows up.
const MAX_VALUE_BYTES: usize = 512;

/// Reads the compared columns of one table.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Reader {
    pub side: ComparisonSide,
    /// The key's fields come first.
    pub(crate) fields: Vec<Field>,
    pub(crate) n_key_fields: usize,
    /// Whether an index can be expected to find single keys.
    pub(crate) has_index: bool,
}

/// A compared column.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Field {
    /// Its position in the table definition; `None` for an extracted column.
    pub column_idx: Option<usize>,
    pub target_type: DataType,
    pub(crate) name: String,
    /// What the select list has for it.
    pub(crate) expression: String,
    pub(crate) form: NormalForm,
    pub(crate) is_key: bool,
    /// Whether lookups have a condition on it.
    pub(crate) is_searched: bool,
}

#[derive(Debug, Clone, Default)]
pub struct Chunk {
    pub lower: Option<RowKey>,
    pub upper: Option<RowKey>,
}

impl Reader {
    /// The query for the row `n_rows` after `lower`, by the fields `order`. It finds none in the
    /// last chunk.
    pub fn bound_query(&self, order: &[usize], lower: Option<&RowKey>, n_rows: u64) -> String {
        let fields = || order.iter().map(|at| &self.fields[*at]);
        let list = join(fields().map(|field| field.expression.clone()), ", ");
        let sort = join(fields().map(|field| quote_identifier(&field.name)), ", ");
        let table = &self.side.name;
        let after = range::beyond(&self.terms(lower), ">", ">");

        let columns: Vec<&str> = fields().map(|field| field.name.as_str()).collect();
        let IndexChoice { hint, term } = IndexChoice::for_range(&self.side, &columns);
        let offset = n_rows.saturating_sub(1);

        format!(
            "SELECT {hint}{list} FROM {table} WHERE {after}{term} \
             ORDER BY {sort} LIMIT 1 OFFSET {offset}"
        )
    }

    /// The row of a [`bound_query`](Self::bound_query). `None` if servers may not compare with it
    /// reliably.
    pub fn bound(&self, order: &[usize], values: &[Option<&[u8]>]) -> Option<RowKey> {
        let cell = |(at, value): (&usize, &Option<&[u8]>)| {
            let field = &self.fields[*at];
            let value = field.form.normalize((*value)?).into_owned();
            literal::is_ordered(self.data_type(field), &value)
                .then(|| Cell { column: field.name.clone(), value: Some(value) })
        };
        order.iter().zip(values).map(cell).collect::<Option<_>>().map(RowKey)
    }

    /// Whether a stored bound has the fields `order`.
    pub fn is_bound_of(&self, order: &[usize], bound: &RowKey) -> bool {
        order.iter().map(|at| &self.fields[*at].name).eq(bound.0.iter().map(|cell| &cell.column))
    }

    pub fn chunk_query(&self, chunk: &Chunk) -> String {
        self.select_through(&self.chunk_index(chunk), None, &self.chunk_condition(chunk))
    }

    pub(crate) fn chunk_condition(&self, chunk: &Chunk) -> String {
        let lower = self.terms(chunk.lower.as_ref());
        let upper = self.terms(chunk.upper.as_ref());
        let exact =
            format!("{} AND {}", range::beyond(&lower, ">", ">"), range::beyond(&upper, "<", "<="));

        match range::enclosing(&lower, &upper) {
            // IF hides the exact condition from the range optimizer.
            Some(ranges) if self.side.is_tidb => format!("({ranges}) AND IF({exact}, 1, 0)"),
            Some(_) | None => exact,
        }
    }

    pub(crate) fn chunk_index(&self, chunk: &Chunk) -> IndexChoice {
        let bound = chunk.lower.as_ref().or(chunk.upper.as_ref());
        let cells = bound.into_iter().flat_map(|bound| &bound.0);
        let columns: Vec<&str> = cells.map(|cell| cell.column.as_str()).collect();
        IndexChoice::for_range(&self.side, &columns)
    }

    /// A query for at least the rows with these keys. `None` if the extracted values rule all of
    /// them out.
    pub fn lookup_query(&self, keys: &[Key]) -> Option<String> {
        Some(self.select_through(&self.lookup_index(), None, &self.lookup_condition(keys)?))
    }

    /// As [`lookup_query`](Self::lookup_query), with the select list `list` before the fields.
    pub fn lookup_query_with(&self, list: &str, keys: &[Key]) -> Option<String> {
        Some(self.select_through(&self.lookup_index(), Some(list), &self.lookup_condition(keys)?))
    }

    /// The DELETE for an [exact condition](Self::exact_condition).
    pub fn delete_by_key(&self, condition: &str) -> String {
        format!("DELETE {}FROM {} WHERE {condition}", self.lookup_index().hint, self.side.name)
    }

    /// The query with this select list for the rows of [`delete_by_key`](Self::delete_by_key).
    pub(crate) fn select_by_key(&self, list: &str, condition: &str) -> String {
        format!(
            "SELECT {}{list} FROM {} WHERE {condition}",
            self.lookup_index().hint,
            self.side.name
        )
    }

    fn lookup_index(&self) -> IndexChoice {
        // Without a unique key, only the server can know which index is selective.
        if !self.has_index {
            return IndexChoice::default();
        }

        let searched = self.fields.iter().filter(|field| field.is_searched);
        let columns: Vec<&str> = searched.map(|field| field.name.as_str()).collect();
        IndexChoice::for_lookup(&self.side, &columns)
    }

    /// An expression with which a server hashes a row's key. Unlike `=`, it ignores collations and
    /// takes every type.
    pub fn key_hash(&self) -> String {
        let hash = |field: &Field| {
            let value = if matches!(
                field.form,
                NormalForm::Float | NormalForm::Fixed { .. } | NormalForm::Ordinal
            ) {
                field.expression.clone()
            } else {
                quote_identifier(&field.name)
            };
            format!("IFNULL(SHA2({value}, 256), '-')")
        };

        format!(
            "SHA2(CONCAT({}), 256)",
            join(self.fields[..self.n_key_fields].iter().map(hash), ", ")
        )
    }

    /// A condition for exactly the rows of `key` for which the server has returned one of these
    /// [hashes](Self::key_hash).
    pub fn exact_condition(&self, key: &Key, hashes: &BTreeSet<String>) -> Option<String> {
        Some(self.with_hashes(&self.key_condition(key)?, hashes))
    }

    /// Restricts `condition` to the rows with one of these [hashes](Self::key_hash).
    pub(crate) fn with_hashes(&self, condition: &str, hashes: &BTreeSet<String>) -> String {
        let hashes = join(hashes.iter().map(|hash| quoting::literal(hash)), ",");
        format!("({condition}) AND {} IN ({hashes})", self.key_hash())
    }

    /// A condition for at least the rows of `key`. It is written so that the optimizer cannot put a
    /// literal in the place of a column in a `key_hash` of the same statement.
    pub(crate) fn key_condition(&self, key: &Key) -> Option<String> {
        let mut near = self.lookup_condition(std::slice::from_ref(key))?;

        // After `IN` with one value, TiDB would hash that value instead of the column. Its text may
        // have another case or other trailing zeros, or be too long for the type (error 1406). Only
        // an integer has one text. An ENUM or SET is not ordered like its text, so it keeps `IN`.
        if self.side.is_tidb {
            let needs_range = |data_type: &DataType| {
                !is_integer(data_type)
                    && !matches!(data_type, DataType::Enum { .. } | DataType::Set { .. })
            };
            let searched = self
                .fields
                .iter()
                .zip(unpack(key))
                .filter(|(it, _)| it.is_searched && it.column_idx.is_some());
            let matching = searched.map(|(field, value)| {
                match value.and_then(|bytes| self.literal(field, bytes)) {
                    Some(text) if needs_range(self.data_type(field)) => {
                        format!("{} BETWEEN {text} AND {text}", quote_identifier(&field.name))
                    }
                    Some(_) | None => self.one_of(field, BTreeSet::from([value])),
                }
            });
            near = join(matching.chain(["TRUE".to_owned()]), " AND ");
        }

        Some(near)
    }

    /// As [`exact_condition`](Self::exact_condition), for several keys and the hashes of them all.
    /// On TiDB, only for keys of integers.
    pub fn exact_condition_of_all(
        &self,
        keys: &[Key],
        hashes: &BTreeSet<String>,
    ) -> Option<String> {
        Some(self.with_hashes(&self.lookup_condition(keys)?, hashes))
    }

    /// The condition of a [`lookup_query`](Self::lookup_query).
    pub fn lookup_condition(&self, keys: &[Key]) -> Option<String> {
        // A key with another shard's value in an extracted column cannot be in this table.
        let is_possible = |values: &Vec<Option<&[u8]>>| {
            self.fields.iter().zip(values).all(|(field, value)| {
                self.constant(field).is_none_or(|constant| Some(&*constant) == *value)
            })
        };

        let keys: Vec<Vec<_>> =
            keys.iter().map(|key| unpack(key).collect()).filter(is_possible).collect();
        if keys.is_empty() {
            return None;
        }

        let searched = || {
            self.fields
                .iter()
                .enumerate()
                .filter(|(_, field)| field.is_searched && field.column_idx.is_some())
        };

        let matching = |keys: &[Vec<Option<&[u8]>>]| {
            join(
                searched().map(|(at, field)| {
                    self.one_of(field, keys.iter().map(|key| key[at]).collect())
                }),
                " AND ",
            )
        };

        Some(match searched().count() {
            0 => "TRUE".to_owned(),
            // All servers use an index for OR, but MariaDB does not for `(a, b) IN (…)`.
            2.. if self.has_index => {
                let columns: Vec<usize> = searched().map(|(at, _)| at).collect();
                join(grouped(keys, &columns).iter().map(|group| matching(group)), " OR ")
            }
            _ => matching(&keys),
        })
    }

    /// How many of `keys` one lookup should take. Without an index each lookup reads the whole
    /// table, so `n_wanted` does not apply.
    pub fn batch_len(&self, keys: &[Key], n_wanted: usize) -> usize {
        const MAX_BYTES: usize = 256 << 10;

        let mut n_bytes = 0;
        let fitting = keys
            .iter()
            .take(if self.has_index { n_wanted } else { usize::MAX })
            .take_while(|key| {
                n_bytes += key.len();
                n_bytes <= MAX_BYTES
            });

        fitting.count().max(1)
    }

    /// Replaces `row` with a row of a chunk or lookup query.
    pub fn read(&self, values: &[Option<&[u8]>], row: &mut Row) {
        row.bytes.clear();
        row.key_len = 0;
        row.n_sent_bytes = values.iter().flatten().map(|value| value.len()).sum();

        for (at, (field, value)) in self.fields.iter().zip(values).enumerate() {
            pack(value.map(|value| field.normalize(value)).as_deref(), &mut row.bytes);
            if at < self.n_key_fields {
                row.key_len = row.bytes.len();
            }
        }
    }

    /// The values of a row image in normal form. `text` returns a column's value as its SELECT
    /// expression would.
    pub fn image(&self, text: impl Fn(&Field) -> Logged) -> impl Iterator<Item = Logged> {
        self.fields.iter().map(move |field| match (self.constant(field), text(field)) {
            (Some(constant), _) => Logged::Value(constant.into_owned()),
            // A server need not compute a virtual column for its binlog.
            (None, _) if !field.is_key && self.side.is_virtual(&field.name) => Logged::Unknown,
            (None, Logged::Value(value)) => Logged::Value(field.normalize(&value).into_owned()),
            (None, other) => other,
        })
    }

    /// The positions of the compared JSON columns whose documents DM writes to the target.
    pub fn json_columns(&self) -> Vec<usize> {
        let is_written = |field: &&Field| {
            *self.data_type(field) == DataType::Json && self.side.stores(&field.name)
        };
        self.fields.iter().filter(is_written).filter_map(|field| field.column_idx).collect()
    }

    /// The key of a row image; `None` if one of its values is unknown.
    pub fn image_key(&self, text: impl Fn(&Field) -> Logged) -> Option<Key> {
        let mut key = Key::new();
        for value in self.image(text).take(self.n_key_fields) {
            match value {
                Logged::Null => pack(None, &mut key),
                Logged::Value(value) => pack(Some(&value), &mut key),
                Logged::Unknown => return None,
            }
        }

        Some(key)
    }

    pub(crate) fn data_type<'a>(&'a self, field: &'a Field) -> &'a DataType {
        field.column_idx.map_or(&field.target_type, |at| &self.side.table_def.columns[at].data_type)
    }

    /// The value of an extracted column in a source's reader; `None` for any other field.
    fn constant(&self, field: &Field) -> Option<Cow<'_, [u8]>> {
        self.side.extracted_value(&field.name).map(|value| field.normalize(value.as_bytes()))
    }

    /// A query for the rows that match an SQL condition.
    pub fn select(&self, condition: &str) -> String {
        self.select_through(&IndexChoice::default(), None, condition)
    }

    /// A SELECT of all fields that uses `index`. `first` precedes them in the select list.
    fn select_through(&self, index: &IndexChoice, first: Option<&str>, condition: &str) -> String {
        let IndexChoice { hint, term } = index;
        let fields = self.fields.iter().map(|field| field.expression.clone());
        let list = join(first.map(str::to_owned).into_iter().chain(fields), ", ");

        format!("SELECT {hint}{list} FROM {} WHERE {condition}{term}", self.side.name)
    }

    /// A server refuses to compare a column with a string that its charset cannot hold (errors
    /// 1267, 1270, 1271). CONVERT substitutes `?`, which is harmless: a lookup may return too many
    /// rows, and a bound may be any value.
    fn literal(&self, field: &Field, value: &[u8]) -> Option<String> {
        let data_type = if field.is_ordinal() { &DataType::BigInt } else { self.data_type(field) };
        let literal = literal::of(data_type, value)?;
        let table = &self.side.table_def;
        if literal.is_ascii() || self.side.is_tidb {
            return Some(literal);
        }
        let Some(at) = field.column_idx else {
            return Some(literal);
        };

        Some(match (table.column_charset(at), table.column_collation(at)) {
            (None | Some("utf8mb4" | "binary"), _) => literal,
            (Some(charset), None) => format!("CONVERT({literal} USING {charset})"),
            (Some(charset), Some(collation)) => {
                format!("CONVERT({literal} USING {charset}) COLLATE {collation}")
            }
        })
    }

    /// The literal of what MySQL or MariaDB stores for a value of a `DOUBLE(M,D)`.
    fn approximation(&self, field: &Field, value: &[u8]) -> Option<String> {
        if !matches!(field.form, NormalForm::Fixed { .. }) {
            return None;
        }

        let at = field.column_idx?;
        let value: f64 = std::str::from_utf8(value).ok()?.parse().ok()?;
        let stored = self.side.table_def.columns[at].float_digits.in_mysql(value);
        (!self.side.is_tidb && stored.is_finite()).then(|| format!("{stored:e}"))
    }

    /// The condition that `field` has one of `values`, in which `None` is NULL.
    fn one_of(&self, field: &Field, values: BTreeSet<Option<&[u8]>>) -> String {
        let name = quote_identifier(&field.name);
        let data_type = self.data_type(field);
        let spellings =
            |value: &&[u8]| [self.literal(field, value), self.approximation(field, value)];
        let mut list: Vec<_> = values.iter().flatten().flat_map(spellings).flatten().collect();

        // After `IN` with one number, MySQL puts it in the column's place in `key_hash`, where `5`
        // is not the column's `00005` or `5.00`.
        let is_number =
            matches!(field.form, NormalForm::Decimal | NormalForm::Float | NormalForm::Bits);
        if list.len() == 1 && is_number && !self.side.is_tidb {
            list.extend_from_within(..);
        }

        // An index of TiDB does not find the error value of an ENUM by its text.
        let has_error_value =
            matches!(data_type, DataType::Enum { .. }) && values.contains(&Some(b"".as_slice()));
        let terms = [
            (list.is_empty() || values.contains(&None)).then(|| format!("{name} IS NULL")),
            has_error_value.then(|| format!("{name} = 0")),
            (!list.is_empty()).then(|| format!("{name} IN ({})", list.join(","))),
        ];

        match terms.into_iter().flatten().collect::<Vec<_>>().as_slice() {
            [term] => term.clone(),
            terms => format!("({})", terms.join(" OR ")),
        }
    }

    /// The columns of `bound`, each with its literal. Empty if there is no bound.
    fn terms(&self, bound: Option<&RowKey>) -> Vec<range::Term> {
        let term = |cell: &Cell| {
            let field = self.fields.iter().find(|field| field.name == cell.column)?;
            let operand = field
                .column_idx
                .map_or_else(|| field.expression.clone(), |_| quote_identifier(&field.name));
            Some((operand, self.literal(field, cell.value.as_deref()?)?))
        };

        bound.and_then(|bound| bound.0.iter().map(term).collect()).unwrap_or_default()
    }
}

impl Field {
    /// Whether it is an ENUM or SET that is read as its number.
    pub fn is_ordinal(&self) -> bool {
        self.form == NormalForm::Ordinal
    }

    fn normalize<'a>(&self, value: &'a [u8]) -> Cow<'a, [u8]> {
        let value = self.form.normalize(value);
        if value.len() <= MAX_VALUE_BYTES || self.is_searched {
            return value;
        }

        // Keys keep SHA-256, although it is many times slower than BLAKE3, because they are stored:
        // with another hash, the key of a stored difference would be found on neither side, and the
        // difference would count as resolved.
        let hash: [u8; 32] =
            if self.is_key { Sha256::digest(&value).into() } else { blake3::hash(&value).into() };
        let hash = hex::encode(&hash[..16]);
        let beginning = String::from_utf8_lossy(&value[..64]);

        Cow::Owned(
            format!("{}… ({} bytes, hash {hash})", beginning.escape_debug(), value.len())
                .into_bytes(),
        )
    }
}

/// Groups the keys that differ only in the most selective of `columns`. A group needs one IN list
/// instead of an OR term per key, and TiDB takes up to a second to plan a thousand such terms.
fn grouped<T: Ord + Copy>(keys: Vec<Vec<T>>, columns: &[usize]) -> Vec<Vec<Vec<T>>> {
    let selective = columns
        .iter()
        .max_by_key(|at| keys.iter().map(|key| key[**at]).collect::<BTreeSet<_>>().len());
    let mut groups = BTreeMap::<Vec<T>, Vec<Vec<T>>>::new();
    for key in keys {
        let shared =
            columns.iter().filter(|at| Some(*at) != selective).map(|at| key[*at]).collect();
        groups.entry(shared).or_default().push(key);
    }

    groups.into_values().collect()
}

fn join(parts: impl Iterator<Item = String>, separator: &str) -> String {
    parts.collect::<Vec<_>>().join(separator)
}
