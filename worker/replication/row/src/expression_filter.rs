//! Drops row changes whose values match a SQL expression of the task, such as `c % 2 = 0` (expression-filter.md).
//!
//! Expressions are recompiled when a table definition changes. As in the original DM, a filter drops nothing while the
//! table lacks a column that it names.

use std::{collections::BTreeMap, sync::Arc};

use dm_binlog::RowsKind;
use dm_ddl::table::{Column, DataType, Table};
use dm_expression::{
    DateTime, Decimal, Expression, FOLDED_COLLATIONS, Filter, FilteredChange, Predicate, SqlValue, TimeZone,
};
use dm_model::{Flavor, TableName};

use crate::{
    keys::collation::{Fold, fold_of_collation, push_folded},
    literal::{Dialect, charset::Charset},
};

#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("the filter `{name}` does not fit the table's definition")]
    Compile {
        name: String,
        #[source]
        source: dm_expression::Error,
    },
    #[error("a value of column `{column}` is not valid for its type or its charset")]
    Value { column: String },
}

/// The expression filters of a subtask.
#[derive(Debug, Clone, Default)]
pub struct ExpressionFilters {
    pub filters: Vec<Filter>,
    /// The time zone in which TIMESTAMP columns are evaluated.
    pub zone: Option<TimeZone>,
}

/// The filters of one table, compiled for one definition.
#[derive(Debug)]
pub struct RowFilter {
    table_def: Table,
    /// Each filter's kind of change, with its predicates for the before and the after image.
    filters: Vec<(FilteredChange, [Option<Predicate>; 2])>,
    /// For each supported collation, the normalization that maps strings that are equal in it to the same bytes.
    folds: [Fold; FOLDED_COLLATIONS.len()],
}

/// Compiled filters by table, with the version of the definitions for which they were compiled.
pub type RowFilters = BTreeMap<TableName, (u64, Arc<RowFilter>)>;

impl RowFilter {
    pub fn compile<'a>(
        of_table: impl Iterator<Item = &'a Filter>,
        table_def: &Table,
        zone: Option<&TimeZone>,
        source: Flavor,
    ) -> Result<Self, Error> {
        let compile = |side: &Option<Expression>| side.as_ref().map(|it| it.compile(table_def, zone)).transpose();
        let mut filters = Vec::new();
        for filter in of_table {
            match compile(&filter.old).and_then(|old| Ok([old, compile(&filter.new)?])) {
                Ok(predicates) => filters.push((filter.change, predicates)),
                Err(dm_expression::Error::UnknownColumn { .. }) => {}
                Err(source) => return Err(Error::Compile { name: filter.name.clone(), source }),
            }
        }
        let dialect = if source == Flavor::MariaDb { Dialect::MariaDb } else { Dialect::MySql };
        let folds = FOLDED_COLLATIONS.map(|name| fold_of_collation(name, None, dialect));
        Ok(Self { table_def: table_def.clone(), filters, folds })
    }

    /// Whether a filter for this kind of change needs the value of the column with this index.
    pub fn reads(&self, kind: RowsKind, column: usize) -> bool {
        self.of(kind).flatten().flatten().any(|predicate| predicate.columns.contains(&column))
    }

    /// Whether a filter drops the change. `images`: the before and the after image.
    pub fn drops(&self, kind: RowsKind, images: [&[dm_binlog::Value<'_>]; 2]) -> Result<bool, Error> {
        for [old, new] in self.of(kind) {
            if self.holds(old.as_ref(), images[0])? && self.holds(new.as_ref(), images[1])? {
                return Ok(true);
            }
        }
        Ok(false)
    }

    fn of(&self, kind: RowsKind) -> impl Iterator<Item = &[Option<Predicate>; 2]> {
        let wanted = match kind {
            RowsKind::Insert => FilteredChange::Insert,
            RowsKind::Update => FilteredChange::Update,
            RowsKind::Delete => FilteredChange::Delete,
        };
        self.filters.iter().filter(move |(change, _)| *change == wanted).map(|(_, predicates)| predicates)
    }

    /// Whether the predicate is true for the row. An absent predicate is true.
    fn holds(&self, predicate: Option<&Predicate>, row: &[dm_binlog::Value<'_>]) -> Result<bool, Error> {
        let Some(predicate) = predicate else { return Ok(true) };
        let value = |idx: &usize| {
            let column = &self.table_def.columns[*idx];
            let invalid = || Error::Value { column: column.name.clone() };
            match row.get(*idx).ok_or_else(invalid)? {
                dm_binlog::Value::Null => Ok(None),
                value => convert(&self.table_def, column, value).map(Some).ok_or_else(invalid),
            }
        };
        let values = predicate.columns.iter().map(value).collect::<Result<Vec<_>, _>>()?;
        Ok(predicate.holds(&values, &|collation, text| {
            let mut folded = Vec::new();
            push_folded(self.folds[collation], text, &mut folded);
            folded
        }))
    }
}

/// `None` for a value that the column cannot have.
fn convert(table: &Table, column: &Column, value: &dm_binlog::Value<'_>) -> Option<SqlValue> {
    use dm_binlog::Value as Logged;
    let exact = |number: i128| SqlValue::Exact(number.into());
    let members = match &column.data_type {
        DataType::Enum { members } | DataType::Set { members } => members.as_slice(),
        _ => &[],
    };
    Some(match *value {
        Logged::Int { value, width } if column.unsigned || column.zerofill => {
            exact(i128::from(value) & ((1 << (8 * width)) - 1))
        }
        Logged::Int { value, .. } => exact(value.into()),
        Logged::Bit(bytes) => exact(bytes.iter().fold(0, |number, byte| (number << 8) | i128::from(*byte))),
        Logged::Year(year) => exact(year.into()),
        Logged::Decimal(text) => SqlValue::Exact(Decimal::parse(text.as_str())?),
        Logged::Float(number) => SqlValue::Double(number.into()),
        Logged::Double(number) => SqlValue::Double(number),
        Logged::Date { year, month, day } => SqlValue::DateTime(DateTime { year, month, day, ..DateTime::default() }),
        Logged::DateTime { year, month, day, hour, minute, second, micros, .. } => {
            SqlValue::DateTime(DateTime { year, month, day, hour, minute, second, micros })
        }
        Logged::Timestamp { seconds, micros, .. } => {
            SqlValue::Timestamp(i64::from(seconds) * 1_000_000 + i64::from(micros))
        }
        Logged::Time { negative, hours, minutes, seconds, micros, .. } => {
            let seconds = i64::from(hours) * 3600 + i64::from(minutes) * 60 + i64::from(seconds);
            SqlValue::Time((seconds * 1_000_000 + i64::from(micros)) * if negative { -1 } else { 1 })
        }
        Logged::Enum(0) => SqlValue::String(Vec::new()),
        Logged::Enum(number) => SqlValue::String(members.get(usize::from(number) - 1)?.clone().into_bytes()),
        Logged::Set(bits) => {
            let chosen =
                (0..64).zip(members).filter(|(bit, _)| (bits >> bit) & 1 == 1).map(|(_, member)| member.as_str());
            SqlValue::String(chosen.collect::<Vec<_>>().join(",").into_bytes())
        }
        Logged::Bytes(bytes) => SqlValue::String(string(table, column, bytes)?),
        Logged::OwnedBytes(ref bytes) => SqlValue::String(string(table, column, bytes)?),
        Logged::Json(_) | Logged::OwnedJsonText(_) | Logged::Geometry(_) | Logged::Vector(_) => SqlValue::Other,
        Logged::Null => return None,
    })
}

fn string(table: &Table, column: &Column, bytes: &[u8]) -> Option<Vec<u8>> {
    let charset = Charset::of_column(table, column, Dialect::TiDb);
    if column.data_type.has_charset() && charset != Charset::Binary {
        return Some(charset.decode(bytes)?.into_owned().into_bytes());
    }
    let mut bytes = bytes.to_vec();
    // The binlog omits the trailing zero bytes of a BINARY value.
    if let DataType::Binary { n_bytes } = column.data_type {
        bytes.resize(bytes.len().max(n_bytes as usize), 0);
    }
    Some(bytes)
}
