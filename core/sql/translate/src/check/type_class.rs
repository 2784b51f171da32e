//! Groups column types by the rules with which an ALTER converts their values.

use dm_ddl::table::{Column, DataType};

use crate::mapping::is_bytes;

/// Types whose values are converted by the same rules. The numbers are the fractional seconds
/// precision.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum TypeClass {
    Integer,
    Decimal,
    Float,
    Bit,
    Year,
    Date,
    DateTime(u8),
    Time(u8),
    Text,
    Bytes,
    Enum,
    Set,
    Json,
    Other,
}

impl TypeClass {
    pub(crate) fn of(column: &Column) -> Self {
        use DataType as T;

        match column.data_type {
            T::TinyInt | T::SmallInt | T::MediumInt | T::Int | T::BigInt => Self::Integer,
            T::Decimal { .. } => Self::Decimal,
            T::Float | T::Double => Self::Float,
            T::Bit { .. } => Self::Bit,
            T::Year => Self::Year,
            T::Date => Self::Date,
            T::DateTime { fsp } | T::Timestamp { fsp } => Self::DateTime(fsp),
            T::Time { fsp } => Self::Time(fsp),
            T::Enum { .. } => Self::Enum,
            T::Set { .. } => Self::Set,
            T::Json => Self::Json,
            _ if is_bytes(column) => Self::Bytes,
            _ if column.data_type.has_charset() => Self::Text,
            _ => Self::Other,
        }
    }
}
