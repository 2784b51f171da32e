//! Terms, and the conversions between types.
//!
//! Row filter expressions are built from these terms. Types are checked once, at compile time: a `to_*` method returns
//! either a closure that cannot fail, or the reason for rejecting the expression (`Checked`).

use std::{fmt, sync::Arc};

use crate::{
    collation::{Collation, Folding},
    date_time::DateTime,
    decimal::Decimal,
    error::Checked,
};

#[derive(Debug, Clone)]
pub enum SqlValue {
    /// Integers, DECIMAL, BIT and YEAR.
    Exact(Decimal),
    Double(f64),
    /// Text in UTF-8, or the bytes of a binary string.
    String(Vec<u8>),
    DateTime(DateTime),
    /// A TIMESTAMP, in microseconds since 1970.
    Timestamp(i64),
    /// A TIME, in microseconds.
    Time(i64),
    /// Of another type: it is only known not to be NULL.
    Other,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Type {
    Null,
    Integer,
    /// Integers with a meaning of their own as strings: BIT, ZEROFILL, `b'1'`.
    Bits,
    Year,
    Decimal,
    Double,
    String(Collation),
    /// ENUM and SET: strings with a meaning of their own as numbers.
    Members(Collation),
    DateTime,
    Time,
    /// A number of months, or else of seconds.
    Interval {
        in_months: bool,
    },
    /// Only `IS NULL` may be asked, for this reason.
    Other(&'static str),
}

pub(crate) struct Row<'a> {
    /// `None` is NULL, here and in every result.
    pub(crate) values: &'a [Option<SqlValue>],
    /// Maps a string to its comparison key in a case-insensitive collation.
    pub(crate) fold: Folding<'a>,
}

/// Computes a value from a row.
pub(crate) type Getter<T> = Arc<dyn Fn(&Row<'_>) -> Option<T> + Send + Sync>;

/// A compiled part of an expression: its SQL type, and a function from a row to its value, with `None` for NULL.
#[derive(Clone)]
pub(crate) struct Term {
    pub(crate) of_type: Type,
    pub(crate) get: Getter<SqlValue>,
    /// The value, if it is written in the expression.
    pub(crate) constant: Option<SqlValue>,
}

impl fmt::Debug for Term {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.of_type.fmt(f)
    }
}

impl Type {
    pub(crate) fn is_integer(self) -> bool {
        matches!(self, Self::Null | Self::Integer | Self::Bits | Self::Year)
    }

    pub(crate) fn is_exact(self) -> bool {
        self.is_integer() || self == Self::Decimal
    }

    pub(crate) fn is_string(self) -> bool {
        matches!(self, Self::String(_) | Self::Members(_))
    }
}

impl Term {
    pub(crate) fn new(of_type: Type, get: impl Fn(&Row<'_>) -> Option<SqlValue> + Send + Sync + 'static) -> Self {
        Self { of_type, get: Arc::new(get), constant: None }
    }

    pub(crate) fn constant(of_type: Type, value: SqlValue) -> Self {
        Self { constant: Some(value.clone()), ..Self::new(of_type, move |_| Some(value.clone())) }
    }

    /// Also for conditions: they are 1, 0 or NULL.
    pub(crate) fn integer<T: Into<i128>>(get: impl Fn(&Row<'_>) -> Option<T> + Send + Sync + 'static) -> Self {
        Self::new(Type::Integer, move |row| Some(SqlValue::Exact(get(row)?.into().into())))
    }

    pub(crate) fn string(
        collation: Collation,
        get: impl Fn(&Row<'_>) -> Option<Vec<u8>> + Send + Sync + 'static,
    ) -> Self {
        Self::new(Type::String(collation), move |row| get(row).map(SqlValue::String))
    }

    pub(crate) fn constant_text(&self) -> Option<&str> {
        if let Some(SqlValue::String(text)) = &self.constant { str::from_utf8(text).ok() } else { None }
    }

    pub(crate) fn to_exact(&self) -> Checked<Getter<Decimal>> {
        self.convert(self.of_type.is_exact(), "expected an integer or a DECIMAL", |value| match value {
            SqlValue::Exact(number) => Some(number),
            _ => None,
        })
    }

    pub(crate) fn to_integer(&self) -> Checked<Getter<i128>> {
        self.convert(self.of_type.is_integer(), "expected an integer", |value| match value {
            SqlValue::Exact(number) => number.whole().try_into().ok(),
            _ => None,
        })
    }

    pub(crate) fn to_double(&self) -> Checked<Getter<f64>> {
        let is_possible = self.of_type.is_exact() || matches!(self.of_type, Type::Double | Type::String(_));
        self.convert(is_possible, "a date, a time, an ENUM or a SET cannot be used as a number", |value| match value {
            SqlValue::Exact(number) => Some(number.to_f64()),
            SqlValue::Double(number) => Some(number),
            SqlValue::String(text) => Some(leading_number(&text)),
            _ => None,
        })
    }

    pub(crate) fn to_truth(&self) -> Checked<Getter<bool>> {
        if let Ok(exact) = self.to_exact() {
            return Ok(Arc::new(move |row| Some(!exact(row)?.is_zero())));
        }
        let double = self.to_double()?;
        Ok(Arc::new(move |row| Some(double(row)? != 0.0)))
    }

    pub(crate) fn to_text(&self) -> Checked<Getter<Vec<u8>>> {
        let is_possible = self.of_type.is_string() || matches!(self.of_type, Type::Integer | Type::Null);
        self.convert(is_possible, "expected a string or an integer", |value| match value {
            SqlValue::String(text) => Some(text),
            SqlValue::Exact(number) => Some(number.whole().to_string().into_bytes()),
            _ => None,
        })
    }

    pub(crate) fn collation(&self) -> Collation {
        if let Type::String(collation) | Type::Members(collation) = self.of_type {
            collation
        } else {
            Collation::CONSTANT
        }
    }

    pub(crate) fn to_date_time(&self) -> Checked<Getter<DateTime>> {
        if let Some(time) = self.constant_text().and_then(DateTime::parse) {
            return Ok(Arc::new(move |_| Some(time)));
        }
        let reason = "expected a date column, or a date such as '2024-01-31' or '2024-01-31 23:59:59'";
        self.convert(matches!(self.of_type, Type::DateTime | Type::Null), reason, |value| match value {
            SqlValue::DateTime(time) => Some(time),
            _ => None,
        })
    }

    pub(crate) fn to_time(&self) -> Checked<Getter<i64>> {
        let text = self.constant_text().filter(|text| text.contains(':'));
        if let Some(time) = text.and_then(|text| DateTime::parse(&format!("2000-01-01 {text}"))) {
            let seconds =
                [time.hour, time.minute, time.second].into_iter().fold(0, |sum, part| sum * 60 + i64::from(part));
            return Ok(Arc::new(move |_| Some(seconds * 1_000_000 + i64::from(time.micros))));
        }
        let reason = "expected a TIME column, or a time such as '23:59:59'";
        self.convert(matches!(self.of_type, Type::Time | Type::Null), reason, |value| match value {
            SqlValue::Time(micros) => Some(micros),
            _ => None,
        })
    }

    fn convert<T: 'static>(
        &self,
        is_possible: bool,
        reason: &'static str,
        convert: fn(SqlValue) -> Option<T>,
    ) -> Checked<Getter<T>> {
        let get = Arc::clone(&self.get);
        match self.of_type {
            Type::Other(reason) => Err(reason),
            _ if is_possible => Ok(Arc::new(move |row| convert(get(row)?))),
            _ => Err(reason),
        }
    }
}

/// The collation of an operation on all of them.
pub(crate) fn common_collation(terms: &[Term]) -> Checked<Collation> {
    terms.iter().try_fold(Collation::CONSTANT, |all, term| all.with(term.collation()))
}

/// The number with which a string begins; 0 if there is none.
fn leading_number(text: &[u8]) -> f64 {
    let skip = |from: usize, limit: usize, bytes: &[u8]| {
        from + text.iter().skip(from).take(limit).take_while(|byte| bytes.contains(byte)).count()
    };
    let digits = |from| skip(from, usize::MAX, b"0123456789");
    let start = skip(0, usize::MAX, b" \t");
    let mantissa = digits(skip(digits(skip(start, 1, b"+-")), 1, b"."));
    let exponent = digits(skip(skip(mantissa, 1, b"eE"), 1, b"+-"));
    let parse = |end: usize| str::from_utf8(&text[start..end]).ok()?.parse::<f64>().ok();
    parse(exponent).or_else(|| parse(mantissa)).unwrap_or(0.0).clamp(f64::MIN, f64::MAX)
}
