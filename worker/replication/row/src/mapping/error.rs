//! Errors in converting a source row for its target table, such as a column that the target lacks,
//! with the error codes and workarounds that operators see.

use dm_model::{
    TableName,
    error::{Class, Code, Coded, Level, Scope},
};

use crate::literal;

/// Most variants mean that the source definition does not match the logged rows or the target
/// table.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("a row of {table} has {n_values} values, its known definition has {n_columns} columns")]
    ColumnCount { table: TableName, n_values: usize, n_columns: usize },
    #[error(
        "column `{column}` of {source_table} does not exist in {target} (Error 1054: \
         Unknown column)"
    )]
    ColumnMissing { column: String, source_table: TableName, target: TableName },
    #[error("column `{column}`, which the route fills, does not exist in {target} or is generated")]
    ExtractedMissing { column: String, target: TableName },
    #[error("no column of {source_table} can be written to {target}")]
    NothingToWrite { source_table: TableName, target: TableName },
    #[error("{source_table} and {target} share no unique key without NULL")]
    NoKey { source_table: TableName, target: TableName },
    #[error("cannot render column `{column}` of {table}")]
    Value {
        table: TableName,
        column: String,
        #[source]
        cause: literal::Error,
    },
    #[error("a change of {table} has neither an old nor a new row")]
    NoImage { table: TableName },
    #[error("{table} is system-versioned, and such tables cannot be migrated")]
    SystemVersioned { table: TableName },
    #[error(transparent)]
    IgnoredColumns(#[from] dm_projection::Error),
}

const NOT_MATCH: Code = Code::new(
    36027,
    Class::SyncUnit,
    Scope::Internal,
    Level::High,
    "compare the definitions of the source and the target table; \
     set the right one with `binlog-schema update` (`--from-source`, `--from-target` or a file), \
     or add the missing column in the target, then resume the task",
);

const SYSTEM_VERSIONED: Code = Code::new(
    60057,
    Class::SyncUnit,
    Scope::Upstream,
    Level::High,
    "leave the table out with `ignore-tables` of `block-allow-list`, then resume the task",
);

/// The workaround for a source timestamp that is out of range for the target's TIMESTAMP.
pub const USE_DATETIME: &str = "give the target's column the type DATETIME, \
                                which holds it (ALTER TABLE … MODIFY …), then resume the task";

impl Coded for Error {
    fn code(&self) -> Code {
        match self {
            Self::Value { cause: literal::Error::Timestamp, .. } => {
                Code { workaround: USE_DATETIME, ..NOT_MATCH }
            }
            Self::IgnoredColumns(error) => error.code(),
            Self::SystemVersioned { .. } => SYSTEM_VERSIONED,
            Self::ColumnCount { .. }
            | Self::ColumnMissing { .. }
            | Self::ExtractedMissing { .. }
            | Self::NothingToWrite { .. }
            | Self::NoKey { .. }
            | Self::Value { .. }
            | Self::NoImage { .. } => NOT_MATCH,
        }
    }
}
