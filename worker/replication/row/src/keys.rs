//! Computes a row's conflict keys: a 64-bit hash for each unique key of the target. Changes that
//! share a hash must be applied in order. Hashes depend only on names and values, so they are the
//! same in every process.
//!
//! With `PRIMARY KEY (id), UNIQUE (email)`, a row has two conflict keys. An UPDATE of `email` has
//! three, because the hashes of both its images count. So it keeps its order with a later INSERT
//! that reuses the old address.
//!
//! Values that the target may consider equal, such as `'a'` and `'A'`, must hash alike; a needless
//! match only reduces parallelism. So a key part is omitted if it is uncertain how the target
//! compares it. NULL never conflicts. Rows without a usable key share the hash of their table. A
//! value that does not fit its column is an error.
//!
//! Known limitation: if a key column has different types in two shards of one target within one
//! source (for example INT, and DECIMAL with a smaller scale), equal values of the two types get
//! different hashes.

pub mod collation;
mod hash;
mod map;

use std::sync::Arc;

use dm_binlog::Value;
use dm_ddl::{
    copy_order::link::Link,
    table::{Column, DataType},
};
use dm_model::TableName;

pub use self::map::KeyMap;
use self::{
    collation::{Fold, fold_of, push_folded},
    hash::Hasher,
};
use crate::{
    literal::{Error, LiteralPlan, charset::Charset},
    mapping_spec::{Spec, index_columns},
};

/// The compiled keys of one mapping.
#[derive(Debug)]
pub(crate) struct RowKeys {
    keys: Vec<Key>,
    /// The hash of the target table's name: the conflict key of all rows without a usable key.
    table: u64,
    /// Rows may conflict with those of parent tables.
    spans_tables: bool,
}

#[derive(Debug)]
struct Key {
    /// The hash of the names of the table and the key's columns, to which the values are added.
    seed: Hasher,
    parts: Vec<KeyComponent>,
}

#[derive(Debug)]
struct KeyComponent {
    from: KeyOrigin,
    normalization: Normalization,
    /// The length of an index prefix, as in `UNIQUE (name(10))`. Only that much is hashed.
    prefix: Option<usize>,
}

/// Where a key part's value comes from: a source column, or a constant that the task's route adds
/// to every row.
#[derive(Debug)]
enum KeyOrigin {
    Row { column: usize, plan: LiteralPlan },
    Constant(String),
}

/// How a value is normalized before it is hashed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Normalization {
    /// Character data under a collation.
    Text(Fold),
    /// Bytes without trailing zero bytes.
    Bytes,
    /// The literal without trailing zeros of a fraction.
    Literal,
    /// Only NULL is distinguished from other values.
    Uncertain,
}

impl RowKeys {
    pub(crate) fn new(spec: &Spec<'_>) -> Self {
        let mut keys = Vec::new();
        for index in spec.target_table_def.unique_keys() {
            let Some(columns) = index_columns(index) else {
                // A functional key part cannot be evaluated here, so all rows share one hash, even
                // those with a NULL.
                keys.push(Key { seed: seed(spec.target, &[&index.name]), parts: Vec::new() });
                continue;
            };

            let prefixes = index.parts.iter().map(|part| part.prefix.map(|n| n as usize));
            keys.push(key(spec, spec.target, &columns, &columns, prefixes));
        }

        // The target checks foreign keys, so a child row must also keep its order with its parent
        // row.
        if spec.parent_keys {
            for foreign in &spec.target_table_def.foreign_keys {
                let schema = foreign.parent_schema.as_ref().unwrap_or(&spec.target.schema);
                let parent = TableName::new(schema.clone(), foreign.parent_table.clone());
                let own: Vec<&str> = foreign.columns.iter().map(String::as_str).collect();
                let theirs: Vec<&str> = foreign.parent_columns.iter().map(String::as_str).collect();
                keys.push(key(spec, &parent, &own, &theirs, std::iter::repeat_n(None, own.len())));
            }
        }

        // A foreign key needs an index in both of its tables. So a table without indexes and
        // foreign keys is neither a parent nor a child, and its rows conflict only with each other.
        let table_def = spec.target_table_def;
        let is_unrelated = table_def.indexes.is_empty() && table_def.foreign_keys.is_empty();
        let spans_tables = spec.parent_keys && !is_unrelated;

        Self { keys, table: seed(spec.target, &[]).finish(), spans_tables }
    }

    /// One key for each of the `links` (foreign keys with CASCADE or SET NULL) in which the table
    /// of `spec` is the parent or the child. It has the same hash for a parent row and for its
    /// children.
    pub(crate) fn of_links(spec: &Spec<'_>, links: &[Arc<Link>]) -> Self {
        let mut keys = Vec::new();
        for link in links {
            let of_child: Vec<_> = link.key.columns.iter().map(String::as_str).collect();
            let of_parent: Vec<_> = link.key.parent_columns.iter().map(String::as_str).collect();

            for (table, own) in [(&link.child, &of_child), (&link.parent, &of_parent)] {
                if table == spec.source {
                    keys.push(key(spec, &link.parent, own, &of_parent, std::iter::repeat(None)));
                }
            }
        }

        Self { keys, table: seed(spec.target, &[]).finish(), spans_tables: true }
    }

    /// The key for the value of one link, normalized by the types and collations of the child's
    /// columns. `columns` has, for each column of the link, its index in a row image and the plan
    /// for its literal.
    pub(crate) fn of_reference(
        spec: &Spec<'_>,
        link: &Link,
        columns: &[(usize, LiteralPlan)],
    ) -> Option<Self> {
        let child = &*link.table_def;
        let spec =
            Spec { source_table_def: child, target_table_def: child, extracted: &[], ..*spec };
        let parts = link.key.columns.iter().zip(columns).map(|(name, (column, plan))| {
            let from = KeyOrigin::Row { column: *column, plan: plan.clone() };
            Some(KeyComponent { from, ..part(&spec, name, None)? })
        });

        let parent = link.parent.to_string();
        let names = link.key.columns.iter().chain([&parent]).chain(&link.key.parent_columns);
        let seed = seed(&link.child, &names.map(String::as_str).collect::<Vec<_>>());
        let keys = vec![Key { seed, parts: parts.collect::<Option<_>>()? }];

        Some(Self { keys, table: seed.finish(), spans_tables: true })
    }

    /// A hash that identifies the target table. `None` if its rows may conflict with those of other
    /// tables.
    pub(crate) fn scope(&self) -> Option<u64> {
        (!self.spans_tables).then_some(self.table)
    }

    /// Appends the hashes of one row image to `keys`. A key in which the row has a NULL gets none.
    /// `keyless` means that no unique key identifies the row, which then also gets the hash of its
    /// table. An error includes the index of the offending source column.
    pub(crate) fn hash(
        &self,
        row: &[Value<'_>],
        keyless: bool,
        scratch: &mut Vec<u8>,
        keys: &mut Vec<u64>,
    ) -> Result<(), (usize, Error)> {
        if keyless {
            keys.push(self.table);
        }

        'keys: for key in &self.keys {
            let mut hasher = key.seed;
            for part in &key.parts {
                scratch.clear();
                match &part.from {
                    KeyOrigin::Row { column, plan } => {
                        let value = row.get(*column).unwrap_or(&Value::Null);
                        if *value == Value::Null {
                            continue 'keys;
                        }
                        part.normalise(value, plan, scratch).map_err(|error| (*column, error))?;
                    }
                    KeyOrigin::Constant(text) => part.normalise_text(text, scratch),
                }

                hasher.write(scratch);
            }

            keys.push(hasher.finish());
        }

        Ok(())
    }
}

impl KeyComponent {
    fn normalise(
        &self,
        value: &Value<'_>,
        plan: &LiteralPlan,
        out: &mut Vec<u8>,
    ) -> Result<(), Error> {
        let bytes = match value {
            Value::Bytes(bytes) => Some(*bytes),
            Value::OwnedBytes(bytes) => Some(bytes.as_slice()),
            _ => None,
        };

        match (self.normalization, bytes) {
            (Normalization::Uncertain | Normalization::Text(Fold::Uncertain), _) => {}
            // Invalid bytes are omitted: it is not certain how they are compared, and they equal no
            // valid text.
            (Normalization::Text(fold), Some(bytes)) => {
                if let Some(text) = plan.charset().unwrap_or(Charset::Utf8).decode(bytes) {
                    push_folded(fold, truncated(&text, self.prefix), out);
                }
            }
            (Normalization::Text(fold), None) => {
                let mut literal = Vec::new();
                plan.write(value, &mut literal)?;
                let text = String::from_utf8_lossy(&literal);
                push_folded(fold, truncated(text.trim_matches('\''), self.prefix), out);
            }
            (Normalization::Bytes, Some(bytes)) => {
                let bytes = self.prefix.and_then(|n| bytes.get(..n)).unwrap_or(bytes);
                out.extend_from_slice(bytes);
                while out.last() == Some(&0) {
                    out.pop();
                }
            }
            (Normalization::Bytes, None) | (Normalization::Literal, _) => {
                plan.write(value, out)?;
                trim_fraction(out);
            }
        }

        Ok(())
    }

    fn normalise_text(&self, text: &str, out: &mut Vec<u8>) {
        match self.normalization {
            Normalization::Text(fold) => push_folded(fold, truncated(text, self.prefix), out),
            Normalization::Bytes | Normalization::Literal | Normalization::Uncertain => {}
        }
    }
}

fn truncated(text: &str, n_chars: Option<usize>) -> &str {
    let end = n_chars.and_then(|n| text.char_indices().nth(n)).map_or(text.len(), |(at, _)| at);
    text.get(..end).unwrap_or(text)
}

/// Removes the trailing zeros of a fraction and the sign of zero, so that equal values have the
/// same literal: `'12:00:00.500'` and `'12:00:00.5'`, `1.50` and `1.5`, or `-0.00` and `0`.
fn trim_fraction(literal: &mut Vec<u8>) {
    if literal.last() == Some(&b'\'') {
        literal.pop();
    }

    if literal.contains(&b'.') && !literal.contains(&b'e') {
        while literal.last() == Some(&b'0') {
            literal.pop();
        }
        if literal.last() == Some(&b'.') {
            literal.pop();
        }
    }

    if matches!(literal.as_slice(), b"-0" | b"-0e0") {
        literal.remove(0);
    }
}

/// The conflict key of a table's DDL statements, distinct from those of its rows.
pub fn ddl_key(table: &TableName) -> u64 {
    seed(table, &["\0ddl"]).finish()
}

fn seed(table: &TableName, columns: &[&str]) -> Hasher {
    let mut hasher = Hasher::default();
    hasher.write(table.schema.to_lowercase().as_bytes());
    hasher.write(table.table.to_lowercase().as_bytes());

    for column in columns {
        hasher.write(column.to_lowercase().as_bytes());
    }

    hasher
}

/// Compiles one key of `table`. `columns` are its columns in the row that is hashed, and `named`
/// are the same columns as `table` names them. The two differ only for a foreign key: for `orders
/// (customer_id) REFERENCES customers (id)`, they are `customer_id` and `id`, and `table` is
/// `customers`. The hash uses `named`, so that an order has the same hash as its customer.
fn key(
    spec: &Spec<'_>,
    table: &TableName,
    columns: &[&str],
    named: &[&str],
    prefixes: impl Iterator<Item = Option<usize>>,
) -> Key {
    let mut order: Vec<(&str, &str, Option<usize>)> = named
        .iter()
        .zip(columns)
        .zip(prefixes)
        .map(|((named, column), prefix)| (*named, *column, prefix))
        .collect();
    order.sort_by_key(|(named, ..)| named.to_lowercase());

    let names: Vec<&str> = order.iter().map(|(named, ..)| *named).collect();
    let parts =
        order.iter().filter_map(|(_, column, prefix)| part(spec, column, *prefix)).collect();
    Key { seed: seed(table, &names), parts }
}

/// Compiles the key part for the column `name`. `None` if its value is not known here, for example
/// because only the target has the column. The part is then omitted from the hash.
fn part(spec: &Spec<'_>, name: &str, prefix: Option<usize>) -> Option<KeyComponent> {
    let (_, target) = spec.target_table_def.column(name)?;
    if let Some((_, text)) =
        spec.extracted.iter().find(|(column, _)| column.eq_ignore_ascii_case(name))
    {
        let normalization =
            Normalization::Text(fold_of(spec.target_table_def, target, spec.dialect));
        return Some(KeyComponent {
            from: KeyOrigin::Constant(text.clone()),
            normalization,
            prefix,
        });
    }

    let (column, source) = spec.source_table_def.column(name)?;

    // Some row images omit generated columns, so only the other key parts are hashed.
    if source.generated.is_some() && !spec.logs_generated {
        return None;
    }

    let plan = LiteralPlan::new(spec.source_table_def, source, target, spec.dialect);

    // Text in a charset that cannot be decoded here is only comparable with itself, but other
    // shards may use another charset.
    let unreadable = matches!(plan.charset(), Some(Charset::Other { decode: None, .. }));
    let normalization =
        if unreadable { Normalization::Uncertain } else { normalization(spec, source, target) };
    Some(KeyComponent { from: KeyOrigin::Row { column, plan }, normalization, prefix })
}

/// Chooses the normalization. If the target converts or rounds the value, distinct source values
/// may become equal there, so the result is `Uncertain`.
fn normalization(spec: &Spec<'_>, source: &Column, target: &Column) -> Normalization {
    let from = KeyClass::of(&source.data_type);
    let to = KeyClass::of(&target.data_type);
    // Whether the target's type stores every source value without rounding it.
    let exact = match (&source.data_type, &target.data_type) {
        (DataType::Decimal { scale: from, .. }, DataType::Decimal { scale: to, .. }) => from <= to,
        (DataType::Decimal { scale, .. }, _) => *scale == 0,
        (DataType::Time { fsp: from }, DataType::Time { fsp: to })
        | (
            DataType::DateTime { fsp: from } | DataType::Timestamp { fsp: from },
            DataType::DateTime { fsp: to } | DataType::Timestamp { fsp: to },
        ) => from <= to,
        (DataType::Float | DataType::Double, _) => source.data_type == target.data_type,
        _ => true,
    };

    match to {
        KeyClass::Text => Normalization::Text(fold_of(spec.target_table_def, target, spec.dialect)),
        _ if from != to || !exact => Normalization::Uncertain,
        KeyClass::Bytes => Normalization::Bytes,
        KeyClass::Number
        | KeyClass::Real
        | KeyClass::Date
        | KeyClass::Time
        | KeyClass::DateTime
        | KeyClass::Member
        | KeyClass::Address => Normalization::Literal,
        KeyClass::Unknown => Normalization::Uncertain,
    }
}

/// A family of column types. A value is normalized as a literal or as bytes only if the source's
/// and the target's types are of the same family.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum KeyClass {
    Number,
    Real,
    Date,
    Time,
    DateTime,
    Text,
    Bytes,
    Member,
    Address,
    Unknown,
}

impl KeyClass {
    fn of(data_type: &DataType) -> Self {
        match data_type {
            DataType::TinyInt
            | DataType::SmallInt
            | DataType::MediumInt
            | DataType::Int
            | DataType::BigInt
            | DataType::Bit { .. }
            | DataType::Year
            | DataType::Decimal { .. } => Self::Number,
            DataType::Float | DataType::Double => Self::Real,
            DataType::Date => Self::Date,
            DataType::Time { .. } => Self::Time,
            DataType::DateTime { .. } | DataType::Timestamp { .. } => Self::DateTime,
            DataType::Char { .. }
            | DataType::VarChar { .. }
            | DataType::TinyText
            | DataType::Text
            | DataType::MediumText
            | DataType::LongText => Self::Text,
            DataType::Binary { .. }
            | DataType::VarBinary { .. }
            | DataType::TinyBlob
            | DataType::Blob
            | DataType::MediumBlob
            | DataType::LongBlob => Self::Bytes,
            DataType::Enum { .. } | DataType::Set { .. } => Self::Member,
            DataType::Uuid | DataType::Inet4 | DataType::Inet6 => Self::Address,
            DataType::Json
            | DataType::Geometry { .. }
            | DataType::Vector { .. }
            | DataType::Other { .. } => Self::Unknown,
        }
    }
}

#[cfg(test)]
mod tests;
