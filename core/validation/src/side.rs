//! One of the tables of a comparison, and how its columns are read without loss.

use dm_ddl::table::{Column, DataType, Table};
use dm_model::{
    TableName,
    quoting::{self, quote_identifier},
};
use dm_projection::Projection;

use crate::normal_form::NormalForm;

/// A table in a source or in the target.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ComparisonSide {
    pub name: TableName,
    pub table_def: Table,
    /// The columns that the route of a source table fills in the target, with their values.
    pub extracted: Vec<(String, String)>,
    /// The ignored columns of a source table. They keep their positions in `table_def`, but are
    /// never read.
    pub projection: Projection,
    pub is_tidb: bool,
}

impl ComparisonSide {
    pub(crate) fn column(&self, name: &str) -> Option<&Column> {
        if self.projection.ignores(name) {
            return None;
        }

        self.table_def.column(name).map(|(_, column)| column)
    }

    pub(crate) fn extracted_value(&self, name: &str) -> Option<&str> {
        self.extracted
            .iter()
            .find(|(column, _)| column.eq_ignore_ascii_case(name))
            .map(|(_, value)| value.as_str())
    }

    pub(crate) fn column_names(&self) -> impl Iterator<Item = &str> {
        let own = self.table_def.columns.iter().map(|column| column.name.as_str());
        own.chain(self.extracted.iter().map(|(name, _)| name.as_str()))
    }

    pub(crate) fn has(&self, name: &str) -> bool {
        self.column(name).is_some() || self.extracted_value(name).is_some()
    }

    pub(crate) fn is_virtual(&self, name: &str) -> bool {
        let generated = self.column(name).and_then(|column| column.generated.as_ref());
        generated.is_some_and(|generated| !generated.stored)
    }

    /// Whether the table has the column, and it is not generated. An extracted column counts.
    pub(crate) fn stores(&self, name: &str) -> bool {
        self.column(name).is_some_and(|column| column.generated.is_none())
            || self.extracted_value(name).is_some()
    }

    /// The expression that reads a column without loss, and the form of its result. `in_target` is
    /// the column's type in the target.
    pub(crate) fn field(&self, name: &str, in_target: &DataType) -> Option<(String, NormalForm)> {
        if let Some(value) = self.extracted_value(name) {
            return Some((quoting::literal(value), NormalForm::of(in_target)));
        }

        let (at, column) = self.table_def.column(name)?;
        let name = quote_identifier(&column.name);
        let expression = match (&column.data_type, self.table_def.column_charset(at)) {
            // The text of a FLOAT has only six digits.
            (DataType::Float | DataType::Double, _) => format!("{name} + 0e0"),
            (DataType::Vector { .. }, _) if self.is_tidb => {
                return Some((name, NormalForm::VectorText));
            }
            // These types are printed as text, but the target has their bytes.
            (DataType::Uuid | DataType::Inet4 | DataType::Inet6, _)
                if matches!(in_target, DataType::Binary { .. } | DataType::VarBinary { .. }) =>
            {
                format!("UNHEX(HEX({name}))")
            }
            // A byte without a Unicode character would arrive as `?`. Such text is read as its own
            // bytes.
            (_, Some(charset)) if !self.is_tidb && !is_part_of_unicode(charset) => {
                let utf8 = format!("CONVERT({name} USING utf8mb4)");
                let own = format!("CAST({name} AS BINARY)");
                let is_exact = format!("CAST(CONVERT({utf8} USING {charset}) AS BINARY) = {own}");
                format!("IF({is_exact}, CAST({utf8} AS BINARY), CONCAT(x'ff', {own}))")
            }
            _ => name,
        };

        let form = match (&column.data_type, column.float_digits.scale()) {
            (DataType::Double, Some(scale)) => NormalForm::Fixed { scale: scale.into() },
            (data_type, _) => NormalForm::of(data_type),
        };

        Some((expression, form))
    }
}

/// Whether the server can send every value of the charset without loss.
fn is_part_of_unicode(charset: &str) -> bool {
    charset.starts_with("utf") || matches!(charset, "latin1" | "ucs2" | "binary")
}
