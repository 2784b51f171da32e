//! Why `ignore-columns` cannot be honoured. Messages name tables and columns, never values.

use dm_model::{
    TableName,
    error::{Class, Code, Coded, Level, Scope},
};

/// A rule, a table or a DDL statement is refused. Retrying does not help.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("the `ignore-columns` rule for {rule} is invalid: {reason}")]
    Rule { rule: String, reason: String },
    #[error("the `ignore-columns` rule for {rule} matches no migrated table")]
    NoTable { rule: String },
    #[error("{table} has no column `{column}`, which `ignore-columns` lists")]
    NoColumn { table: TableName, column: String },
    #[error("{table} has ignored columns, and was dropped or renamed during the full copy")]
    TableGone { table: TableName },
    #[error("column `{column}` of {table} cannot be ignored: {reason}")]
    Needed { table: TableName, column: String, reason: String },
    #[error("column `{derived}` of {table} is computed from the ignored column `{column}`")]
    Derived { table: TableName, column: String, derived: String },
    #[error("column `{column}` of {table} is ignored, but no rule covers it as {new_name}")]
    Exposed { table: TableName, column: String, new_name: String },
    #[error("cannot leave the ignored columns of {table} out of the statement: {reason}")]
    Statement { table: TableName, reason: String },
    #[error("column `{column}` of {rule} was removed from `ignore-columns`")]
    Removed { rule: String, column: String },
}

impl Coded for Error {
    fn code(&self) -> Code {
        let code = |number, workaround| {
            Code::new(number, Class::Config, Scope::Internal, Level::High, workaround)
        };

        match self {
            Self::Rule { .. } => code(61400, "Correct `ignore-columns` in the task file."),
            Self::NoTable { .. } | Self::NoColumn { .. } | Self::TableGone { .. } => code(
                61401,
                "Check the spelling in `ignore-columns`. After a rename, add the new name. \
                 Move names that need not exist from `columns` to `optional-columns`.",
            ),
            Self::Needed { .. } => code(
                61402,
                "Exclude the table in `block-allow-list` and move its columns to \
                 `optional-columns`, or start a new task that migrates the column.",
            ),
            Self::Derived { .. } => code(
                61403,
                "Add the computed column to `ignore-columns`. For an existing task, \
                 run `config task update` and `resume-task`.",
            ),
            Self::Exposed { .. } => code(
                61404,
                "Add the new name to `ignore-columns`, and move names that no longer exist \
                 to `optional-columns`. For an existing task, run `config task update` and \
                 `resume-task`.",
            ),
            Self::Statement { .. } => code(
                61405,
                "Use `binlog replace` with statements that give the target table the same rows \
                 without the ignored columns.",
            ),
            Self::Removed { .. } => code(
                61406,
                "Keep the column under the same patterns, in `columns` or `optional-columns`. \
                 To migrate it after all, stop the task, drop its target tables and run \
                 `start-task --remove-meta`.",
            ),
        }
    }
}
