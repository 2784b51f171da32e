//! A fingerprint is a hash of a row's exact values, which both the target and DM can compute. It
//! stands in for the key of a row that has none.
//!
//! Each value is first *encoded* as text, and the encodings are joined with commas and hashed. For
//! the row `(7, NULL, 'a')`, the hashed text is `7,null,` followed by the SHA-256 of `a`.
//! `sqlgen/scan.rs` uses fingerprints to find the rows of many changes in one table scan.
//!
//! Different stored values must never share a fingerprint. If DM and the target compute different
//! fingerprints for the same row, that only costs time, because the row is then searched by its
//! values.
//!
//! `tests/cases/batching/keyless.rs` changes rows with nearly equal values of each type in MySQL,
//! MariaDB and TiDB.

use dm_ddl::table::{Column, DataType, Index, IndexKind, IndexOn};
use dm_model::quoting::quote_identifier;
use sha2::{Digest, Sha256};

use super::{MappedColumn, Spec, ValueOrigin, plan};
use crate::literal::{Dialect, bytes_of, charset};

/// The hexadecimal digits of SHA-256 that are compared. Applications choose the values, so even
/// deliberate collisions must be out of reach.
pub(crate) const N_DIGITS: usize = 48;

/// How the rows of a table without a usable key are found in the target.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct ScanPlan {
    /// One for each literal of a before image.
    pub(crate) columns: Vec<ScanColumn>,
    /// The quoted name of each index, and its leading columns as positions in `columns`.
    pub(crate) indexes: Vec<(String, Vec<usize>)>,
    /// The number of the target's columns, if DM writes all that are not generated. Only then can a
    /// row be deleted and inserted again without losing values.
    pub(crate) n_restorable_columns: Option<usize>,
    pub(crate) has_unique_key: bool,
}

#[derive(Debug, PartialEq, Eq)]
pub(crate) struct ScanColumn {
    pub(crate) quoted: String,
    encoding: Encoding,
}

/// How a value is written in the text that is hashed. No encoding contains a comma.
#[derive(Debug, PartialEq, Eq)]
enum Encoding {
    Number {
        scale: usize,
    },
    /// The number behind a BIT, ENUM, SET or YEAR.
    Ordinal,
    /// An ENUM or SET whose literals name its members.
    Names,
    /// The text of a temporal value or an address.
    Printed {
        scale: usize,
    },
    Real,
    Text {
        charset: String,
    },
    Bytes,
    Geometry,
    Json,
    /// TiDB's VECTOR, whose literal is text.
    Vector,
}

impl ScanPlan {
    /// `None` if a column's type has no exact encoding.
    pub(super) fn new(spec: &Spec<'_>, written: &[MappedColumn]) -> Option<Self> {
        let table = spec.target_table_def;
        let names: Vec<_> =
            table.columns.iter().map(|column| quote_identifier(&column.name)).collect();
        let column = |written: &MappedColumn| {
            let at = names.iter().position(|name| *name == written.quoted)?;
            let encoding = Encoding::of(spec, &table.columns[at], &written.from)?;
            Some(ScanColumn { quoted: written.quoted.clone(), encoding })
        };
        let columns = written.iter().map(column).collect::<Option<Vec<_>>>()?;

        let position = |on: &IndexOn| {
            let IndexOn::Column(name) = on else { return None };
            let quoted = &names[table.column(name)?.0];
            columns.iter().position(|column| column.quoted == *quoted && column.is_comparable())
        };
        let usable = |index: &Index| {
            let leading: Vec<_> = index.parts.iter().map_while(|part| position(&part.on)).collect();
            let is_usable =
                index.kind != IndexKind::Fulltext && !index.invisible && !leading.is_empty();
            is_usable.then(|| (quote_identifier(&index.name), leading))
        };

        Some(Self {
            indexes: table.indexes.iter().filter_map(usable).collect(),
            n_restorable_columns: plan::writes_all(table, written).then_some(names.len()),
            has_unique_key: table.unique_keys().next().is_some(),
            columns,
        })
    }

    /// The SQL expression for the fingerprint of a stored row.
    pub(crate) fn fingerprint_sql(&self) -> String {
        let encode = |ScanColumn { quoted, encoding }: &ScanColumn| match encoding {
            // The addition removes the padding of ZEROFILL.
            Encoding::Number { .. } => format!("IFNULL(CONCAT({quoted}+0),'null')"),
            // `|0` yields the number, where the column alone would yield a name or bytes.
            Encoding::Ordinal => format!("IFNULL(CONCAT({quoted}|0),'null')"),
            Encoding::Names => format!("IFNULL(SHA2(CONVERT({quoted} USING utf8mb4),256),'null')"),
            Encoding::Printed { .. } => format!("IFNULL(CONCAT({quoted}),'null')"),
            // Outside of JSON, MySQL 8 drops digits of some doubles. The multiplication prevents
            // the rounding of FLOAT and of DOUBLE(M,D). See
            // `mysql_drops_digits_of_a_double_outside_json` and
            // `multiplication_prevents_the_rounding_of_a_float` in
            // `tests/cases/servers/behaviour.txt`.
            Encoding::Real => {
                format!("IF({quoted} IS NULL,'null',SHA2(JSON_ARRAY({quoted}*1e0),256))")
            }
            Encoding::Text { .. }
            | Encoding::Bytes
            | Encoding::Geometry
            | Encoding::Json
            | Encoding::Vector => {
                format!("IFNULL(SHA2({quoted},256),'null')")
            }
        };

        let values = self.columns.iter().map(encode).collect::<Vec<_>>().join(",");
        format!("LEFT(SHA2(CONCAT_WS(',',{values}),256),{N_DIGITS})")
    }
}

/// The fingerprint of a row, from the encodings of its values.
pub(crate) fn fingerprint(encoded: &[Vec<u8>]) -> Vec<u8> {
    let mut digits = sha256(&encoded.join(&b','));
    digits.truncate(N_DIGITS);
    digits
}

impl ScanColumn {
    /// Whether `IN` can compare the column with its literals.
    pub(crate) fn is_comparable(&self) -> bool {
        !matches!(self.encoding, Encoding::Json | Encoding::Geometry | Encoding::Vector)
    }

    /// Whether `IN` finds the same rows with this literal as `=` does. That is not certain if the
    /// server has to convert between numbers and strings. See the MySQL manual, "Type Conversion in
    /// Expression Evaluation".
    pub(crate) fn can_list(&self, literal: &[u8]) -> bool {
        let is_number = |symbols: &[u8]| {
            literal.iter().all(|byte| byte.is_ascii_digit() || symbols.contains(byte))
        };

        match self.encoding {
            _ if literal == b"NULL" => true,
            Encoding::Number { .. } => is_number(b"-."),
            Encoding::Ordinal => is_number(b""),
            Encoding::Real => is_number(b"+-.e") && literal.contains(&b'e'),
            Encoding::Names | Encoding::Printed { .. } | Encoding::Text { .. } => {
                literal.starts_with(b"'")
            }
            Encoding::Bytes => literal.ends_with(b"'"),
            Encoding::Geometry | Encoding::Json | Encoding::Vector => false,
        }
    }

    /// The SQL expression for the literal's encoding, if only the target can compute it.
    pub(crate) fn encoding_sql(&self, literal: &[u8]) -> Option<Vec<u8>> {
        let hash = |before: &str, after: &str| {
            Some([b"SHA2(", before.as_bytes(), literal, after.as_bytes(), b",256)"].concat())
        };
        let is_stored_as_written = |charset: &str| {
            literal.starts_with(b"'")
                && (charset.starts_with("utf8")
                    || (matches!(charset, "latin1" | "ascii") && literal.is_ascii()))
        };

        match &self.encoding {
            _ if literal == b"NULL" => None,
            Encoding::Real => hash("JSON_ARRAY(", "*1e0)"),
            Encoding::Json => hash("CAST(", " AS JSON)"),
            Encoding::Vector => hash("CAST(", " AS VECTOR)"),
            Encoding::Text { charset } if !is_stored_as_written(charset) => {
                hash("CONVERT(", &format!(" USING {charset})"))
            }
            Encoding::Number { .. }
            | Encoding::Ordinal
            | Encoding::Names
            | Encoding::Printed { .. }
            | Encoding::Text { .. }
            | Encoding::Bytes
            | Encoding::Geometry => None,
        }
    }

    /// The encoding of a literal that has no [`encoding_sql`](Self::encoding_sql). `None` if the
    /// literal is of another type than the column.
    pub(crate) fn encode(&self, literal: &[u8]) -> Option<Vec<u8>> {
        match self.encoding {
            _ if literal == b"NULL" => Some(b"null".to_vec()),
            Encoding::Number { scale } | Encoding::Printed { scale } => {
                let text = bytes_of(literal).unwrap_or_else(|| literal.to_vec());
                let is_plain = |byte: &u8| byte.is_ascii_hexdigit() || b" -.:".contains(byte);
                text.iter().all(is_plain).then(|| padded(text, scale))
            }
            Encoding::Ordinal => literal.iter().all(u8::is_ascii_digit).then(|| literal.to_vec()),
            // The error value of an ENUM has an empty name.
            Encoding::Names if literal == b"0" => Some(sha256(b"")),
            Encoding::Names | Encoding::Text { .. } | Encoding::Bytes | Encoding::Geometry => {
                Some(sha256(&bytes_of(literal)?))
            }
            Encoding::Real | Encoding::Json | Encoding::Vector => None,
        }
    }
}

impl Encoding {
    fn of(spec: &Spec<'_>, column: &Column, from: &ValueOrigin) -> Option<Self> {
        let is_tidb = spec.dialect == Dialect::TiDb;
        let has_numbers = matches!(from, ValueOrigin::Row { plan, .. } if !plan.writes_names());

        Some(match &column.data_type {
            DataType::TinyInt
            | DataType::SmallInt
            | DataType::MediumInt
            | DataType::Int
            | DataType::BigInt => Self::Number { scale: 0 },
            DataType::Decimal { scale, .. } => Self::Number { scale: usize::from(*scale) },
            DataType::Enum { members } | DataType::Set { members }
                if !has_numbers && !members.iter().any(String::is_empty) =>
            {
                Self::Names
            }
            // TiDB converts a SET to a double, which has 53 bits. See
            // `tidb_converts_a_set_to_a_double` in `tests/cases/servers/behaviour.txt`.
            DataType::Set { members } if is_tidb && members.len() > 53 => return None,
            DataType::Bit { .. }
            | DataType::Enum { .. }
            | DataType::Set { .. }
            | DataType::Year => Self::Ordinal,
            DataType::Date | DataType::Uuid | DataType::Inet4 | DataType::Inet6 => {
                Self::Printed { scale: 0 }
            }
            DataType::Time { fsp } | DataType::DateTime { fsp } | DataType::Timestamp { fsp } => {
                Self::Printed { scale: usize::from(*fsp) }
            }
            DataType::Float | DataType::Double => Self::Real,
            DataType::Char { .. }
            | DataType::VarChar { .. }
            | DataType::TinyText
            | DataType::Text
            | DataType::MediumText
            | DataType::LongText => {
                let name = charset::name_of(spec.target_table_def, column).unwrap_or("utf8mb4");
                Self::Text { charset: name.to_ascii_lowercase() }
            }
            DataType::Json if spec.dialect != Dialect::MariaDb => Self::Json,
            DataType::Vector { .. } if is_tidb => Self::Vector,
            DataType::Geometry { .. } | DataType::Vector { .. } => Self::Geometry,
            DataType::Binary { .. }
            | DataType::VarBinary { .. }
            | DataType::TinyBlob
            | DataType::Blob
            | DataType::MediumBlob
            | DataType::LongBlob
            | DataType::Json => Self::Bytes,
            DataType::Other { .. } => return None,
        })
    }
}

/// Extends the fraction to `scale` digits, for a target that has more than the source.
fn padded(mut text: Vec<u8>, scale: usize) -> Vec<u8> {
    let n_digits = text.iter().rev().position(|byte| *byte == b'.');
    if n_digits.is_none() && scale > 0 {
        text.push(b'.');
    }

    text.resize(text.len() + scale.saturating_sub(n_digits.unwrap_or(0)), b'0');
    text
}

fn sha256(bytes: &[u8]) -> Vec<u8> {
    hex::encode(Sha256::digest(bytes)).into_bytes()
}
