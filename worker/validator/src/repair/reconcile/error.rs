//! Why a former source could not be compared or repaired. No message contains a row value.

use dm_model::{
    TableName,
    error::{Class, Code, Coded, Level, Scope},
};

pub(super) type Result<T> = std::result::Result<T, Error>;

#[derive(Debug, thiserror::Error)]
pub(super) enum Error {
    #[error(transparent)]
    Read(#[from] crate::error::Error),
    #[error(transparent)]
    Write(Box<dm_mysql::Error>),
    #[error("the leader has ended this repair")]
    Revoked,
    #[error("a side lacks the table, or DM cannot match its two definitions")]
    Definition,
    #[error("{table} has a trigger, which the repair would fire")]
    Trigger { table: TableName },
    #[error("the target has a value that DM cannot write")]
    Value(#[source] Box<dm_copy_plan::Error>),
    #[error("the former source stores or computes a different value than the target has")]
    ValueNotKept,
    #[error("several rows of the target have the same value of a unique key in the former source")]
    Duplicate,
    #[error(
        "rows have exchanged unique values, and DM cannot rewrite them without losing their \
         ignored columns"
    )]
    Exchange,
    #[error("a row has disappeared during the comparison, although writes were blocked")]
    Vanished,
}

impl From<dm_mysql::Error> for Error {
    fn from(error: dm_mysql::Error) -> Self {
        Self::Write(Box::new(error))
    }
}

impl From<dm_copy_plan::Error> for Error {
    fn from(error: dm_copy_plan::Error) -> Self {
        Self::Value(Box::new(error))
    }
}

impl Coded for Error {
    fn code(&self) -> Code {
        let (number, workaround) = match self {
            Self::Read(_) | Self::Revoked | Self::Definition | Self::Trigger { .. } => {
                (62660, "Remove the cause, and repeat the rollback.")
            }
            Self::Write(_) | Self::Value(_) | Self::ValueNotKept => (
                62661,
                "If a value does not fit, `dmctl rollback TASK --dry-run` names its row and \
                 column. Change it in the target, and repeat the rollback.",
            ),
            Self::Duplicate => (
                62662,
                "Change these rows in the target, or give the key's columns in the former source \
                 the collation that they have in the target. Then repeat the rollback.",
            ),
            Self::Exchange => (
                62663,
                "Drop the table's secondary unique keys in the former source, roll back, \
                 and add them again.",
            ),
            Self::Vanished => {
                (62664, "Stop the client that still writes, and repeat the rollback.")
            }
        };

        Code::new(number, Class::Validator, Scope::Internal, Level::High, workaround)
    }
}
