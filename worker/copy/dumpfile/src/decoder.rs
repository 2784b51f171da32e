//! Checks the values of a row against their columns, and converts them to the form in which the
//! direct copy reads them from a source: strings in UTF-8, TIMESTAMP in UTC, and ENUM and SET as
//! numbers.
//!
//! With the same form, a load and the direct copy share the code that writes the rows.

use std::{borrow::Cow, collections::BTreeMap, ops::Range};

use dm_copy_plan::RAW_MARK;
use dm_ddl::table::{Column, DataType, Table};
use dm_row::literal::{
    Dialect,
    charset::{Charset, name_of},
};
use jiff::{civil::DateTime, tz::TimeZone};
use serde::{Deserialize, Serialize};

use crate::{
    error::FileDefect,
    row::{Backslash, Literal, Quoting, Row, is_in_number},
};

/// The character set of a file's quoted strings.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub(crate) enum Encoding {
    #[default]
    Utf8mb4,
    Utf8mb3,
    Latin1,
    /// `SET NAMES binary`: each string has the character set of its column.
    Binary,
    /// Dumpling and old versions of mydumper have the same layout, and both write
    /// `SET NAMES binary`. That is true for mydumper, which uses double quotes. Dumpling uses
    /// single quotes, and has converted its strings to UTF-8.
    ByQuote,
}

/// Everything that determines the meaning of a row's text, apart from the table definition.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub(crate) struct Format {
    pub(crate) is_csv: bool,
    pub(crate) backslash: Backslash,
    /// See [`Quoting::drops_cr`]. A load that an earlier build has planned keeps the CR.
    #[serde(default)]
    pub(crate) drops_cr: bool,
    pub(crate) encoding: Encoding,
    pub(crate) time_zone: Option<String>,
    /// The column index of each value, as ranges of consecutive indexes: `[0..2, 3..5]` omits
    /// column 2.
    pub(crate) columns: Vec<Range<usize>>,
}

impl Format {
    pub(crate) fn quoting(&self) -> Quoting {
        Quoting { backslash: self.backslash, drops_cr: self.drops_cr }
    }

    pub(crate) fn column_indexes(&self) -> impl Iterator<Item = usize> {
        self.columns.iter().cloned().flatten()
    }

    pub(crate) fn time_zone_rules(&self) -> Option<TimeZone> {
        dm_config::timezone::TimeZone::parse(self.time_zone.as_deref()?).ok()?.rules()
    }
}

/// Resolves a column list, which may omit only generated columns. An empty list means all columns.
pub(crate) fn column_runs(
    table: &Table,
    names: &[String],
) -> Result<Vec<Range<usize>>, FileDefect> {
    let mut is_listed = vec![names.is_empty(); table.columns.len()];
    let mut runs: Vec<_> = names.is_empty().then_some(0..table.columns.len()).into_iter().collect();
    for name in names {
        let found = table.column(name).filter(|(idx, _)| !is_listed[*idx]);
        let (idx, _) = found.ok_or(FileDefect::Expected("a list of the table's column names"))?;
        is_listed[idx] = true;
        match runs.last_mut().filter(|run| run.end == idx) {
            Some(run) => run.end += 1,
            None => runs.push(idx..idx + 1),
        }
    }

    let missing = table
        .columns
        .iter()
        .zip(is_listed)
        .find(|(column, is_listed)| !is_listed && column.generated.is_none());

    missing.map_or(Ok(runs), |(column, _)| Err(FileDefect::MissingColumn(column.name.clone())))
}

/// Converts the rows of one table in one [`Format`].
pub(crate) struct Decoder {
    columns: Vec<ColumnDecoder>,
}

struct ColumnDecoder {
    name: String,
    kind: Kind,
    charset: Charset,
    encoding: Encoding,
}

enum Kind {
    Number,
    Bit,
    /// Dates, times, UUIDs and IP addresses.
    Formatted,
    /// A TIMESTAMP in a time zone other than UTC, or in an unknown one.
    LocalTimestamp(Option<TimeZone>),
    Utf8Text,
    /// Text in a column whose charset is not UTF-8.
    OtherText,
    Binary,
    /// Members with their zero-based indexes.
    Enum(BTreeMap<String, u32>),
    Set(BTreeMap<String, u32>),
}

impl Decoder {
    pub(crate) fn new(table: &Table, format: &Format) -> Self {
        let column = |column: &Column| ColumnDecoder {
            name: column.name.clone(),
            kind: Kind::of(table, column, format),
            charset: match Charset::of_column(table, column, Dialect::MySql) {
                charset if charset == Charset::Binary || column.data_type == DataType::Json => {
                    Charset::Utf8
                }
                charset => charset,
            },
            encoding: format.encoding,
        };

        Self {
            columns: format
                .column_indexes()
                .map_while(|idx| table.columns.get(idx))
                .map(column)
                .collect(),
        }
    }

    /// Converts the row in place.
    pub(crate) fn decode(&self, row: &mut Row) -> Result<(), FileDefect> {
        if row.values.len() != self.columns.len() {
            return Err(FileDefect::ValueCount {
                n_values: row.values.len(),
                n_columns: self.columns.len(),
            });
        }

        for (column, (literal, range)) in self.columns.iter().zip(&mut row.values) {
            if let Some(converted) = column.convert(*literal, &row.bytes[range.clone()])? {
                *range = row.bytes.len()..row.bytes.len() + converted.len();
                row.bytes.extend(converted);
            }
        }

        Ok(())
    }
}

impl Kind {
    fn of(table: &Table, column: &Column, format: &Format) -> Self {
        use DataType as T;

        // Of two equal members, the server selects the first.
        let indexes = |members: &[String]| {
            members.iter().cloned().zip(0..u32::from(u16::MAX)).rev().collect()
        };

        match &column.data_type {
            T::TinyInt | T::SmallInt | T::MediumInt | T::Int | T::BigInt => Self::Number,
            T::Float | T::Double | T::Decimal { .. } | T::Year => Self::Number,
            T::Bit { .. } => Self::Bit,
            T::Timestamp { .. } if format.time_zone.as_deref() == Some("+00:00") => Self::Formatted,
            T::Timestamp { .. } => Self::LocalTimestamp(format.time_zone_rules()),
            T::Date | T::Time { .. } | T::DateTime { .. } | T::Uuid | T::Inet4 | T::Inet6 => {
                Self::Formatted
            }
            T::Json => Self::Utf8Text,
            T::Char { .. }
            | T::VarChar { .. }
            | T::TinyText
            | T::Text
            | T::MediumText
            | T::LongText => match name_of(table, column).map(str::to_ascii_lowercase).as_deref() {
                Some("binary") => Self::Binary,
                Some("utf8" | "utf8mb3" | "utf8mb4") | None => Self::Utf8Text,
                Some(_) => Self::OtherText,
            },
            T::Binary { .. }
            | T::VarBinary { .. }
            | T::TinyBlob
            | T::Blob
            | T::MediumBlob
            | T::LongBlob => Self::Binary,
            T::Geometry { .. } | T::Vector { .. } | T::Other { .. } => Self::Binary,
            T::Enum { members } => Self::Enum(indexes(members)),
            T::Set { members } => Self::Set(indexes(members)),
        }
    }
}

impl ColumnDecoder {
    /// Returns `None` if the value already has the right form.
    fn convert(&self, literal: Literal, bytes: &[u8]) -> Result<Option<Vec<u8>>, FileDefect> {
        let invalid = || FileDefect::Value(self.name.clone());
        let keep_if = |is_valid: bool| if is_valid { Ok(None) } else { Err(invalid()) };
        let digits = |number: Option<u64>| {
            number.map(|integer| Some(integer.to_string().into_bytes())).ok_or_else(invalid)
        };

        match (&self.kind, literal) {
            (_, Literal::Null) => Ok(None),
            (Kind::Number, _) => keep_if(literal != Literal::Bytes && is_number(bytes)),
            (Kind::Bit, Literal::Number) => {
                Ok(Some(parse::<u64>(bytes).ok_or_else(invalid)?.to_be_bytes().to_vec()))
            }
            (Kind::Enum(_) | Kind::Set(_), Literal::Number) => digits(parse(bytes)),
            (_, Literal::Number) => Err(invalid()),
            (Kind::Bit, _) => keep_if(bytes.len() <= 8),
            (Kind::Binary, _) => Ok(None),
            (Kind::Formatted, _) => keep_if(is_formatted(bytes)),
            (Kind::LocalTimestamp(_), _) if bytes.starts_with(b"0000-00-00") => {
                keep_if(is_formatted(bytes))
            }
            (Kind::LocalTimestamp(None), _) => Err(FileDefect::TimeZone(self.name.clone())),
            (Kind::LocalTimestamp(Some(zone)), _) => {
                to_utc(bytes, zone).map(Some).ok_or_else(invalid)
            }
            (Kind::OtherText, _) if self.file_charset(literal).is_none() => {
                // The bytes are in the column's charset, and the mark lets them pass unconverted.
                Ok(Some([&[RAW_MARK], bytes].concat()))
            }
            (Kind::Utf8Text | Kind::OtherText, _) => Ok(match self.text(literal, bytes)? {
                Cow::Borrowed(_) => None,
                Cow::Owned(text) => Some(text.into_bytes()),
            }),
            (Kind::Enum(members), _) => {
                let member =
                    members.get(&*self.text(literal, bytes)?).map(|idx| u64::from(*idx) + 1);
                // Without strict mode, an invalid value is stored as index 0, which reads as the
                // empty string.
                digits(member.or(bytes.is_empty().then_some(0)))
            }
            (Kind::Set(_), _) if bytes.is_empty() => digits(Some(0)),
            (Kind::Set(members), _) => {
                let add =
                    |bits: u64, name: &str| Some(bits | 1_u64.checked_shl(*members.get(name)?)?);
                digits(self.text(literal, bytes)?.split(',').try_fold(0, add))
            }
        }
    }

    /// `None` if the literal has the character set of its column.
    fn file_charset(&self, literal: Literal) -> Option<Charset> {
        match (self.encoding, literal) {
            (_, Literal::Bytes)
            | (Encoding::Binary, _)
            | (Encoding::ByQuote, Literal::DoubleQuoted) => None,
            (Encoding::Latin1, _) => Some(Charset::Latin1),
            (Encoding::Utf8mb4 | Encoding::Utf8mb3 | Encoding::ByQuote, _) => Some(Charset::Utf8),
        }
    }

    fn text<'a>(&self, literal: Literal, bytes: &'a [u8]) -> Result<Cow<'a, str>, FileDefect> {
        let charset = self.file_charset(literal).unwrap_or(self.charset);
        charset.decode(bytes).ok_or_else(|| FileDefect::Encoding(self.name.clone()))
    }
}

/// Numbers are sent unquoted, so an expression such as `1-1` must not pass.
fn is_number(bytes: &[u8]) -> bool {
    bytes.iter().all(|byte| is_in_number(*byte)) && parse::<f64>(bytes).is_some()
}

fn is_formatted(bytes: &[u8]) -> bool {
    !bytes.is_empty()
        && bytes
            .iter()
            .all(|byte| byte.is_ascii_hexdigit() || matches!(byte, b'-' | b':' | b'.' | b' '))
}

fn parse<T: std::str::FromStr>(bytes: &[u8]) -> Option<T> {
    std::str::from_utf8(bytes).ok()?.parse().ok()
}

/// A time that occurs twice at the end of daylight saving time means its first occurrence, as in
/// MySQL. See `TIME_to_gmt_sec` in its `sql/tztime.cc`.
fn to_utc(bytes: &[u8], zone: &TimeZone) -> Option<Vec<u8>> {
    let (seconds, fraction) = bytes.split_at_checked("2000-01-01 00:00:00".len())?;
    if !is_formatted(bytes) {
        return None;
    }

    let utc = TimeZone::UTC.to_datetime(zone.to_timestamp(parse::<DateTime>(seconds)?).ok()?);
    Some([format!("{} {}", utc.date(), utc.time()).as_bytes(), fraction].concat())
}
