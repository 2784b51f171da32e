//! Why an operator's command is refused.

use dm_model::error::{Class, Code, Coded, Level, Scope};
use dm_model::{SourceId, TableName};

use crate::operator::Shard;

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    #[error("table {0} has no shard-DDL lock")]
    NoLock(TableName),
    #[error("the task has no source `{0}`")]
    UnknownSource(SourceId),
    #[error("{0} is no shard of this table")]
    UnknownShard(Shard),
    #[error("{0} does not wait at a DDL")]
    NotWaiting(Shard),
    #[error("source `{0}` has not reported its shards")]
    NotReported(SourceId),
    #[error("source `{0}` is changing the table")]
    Executing(SourceId),
    #[error("no source is left that could change table {0}")]
    NoSource(TableName),
    #[error("the unlock would make the target drop a column or rows: {statement}")]
    DropsData { statement: String },
    #[error(
        "the DDL of {0} at this position already waits in a shard-DDL lock, \
         so the command would have no effect"
    )]
    InLock(Shard),
    #[error("this statement cannot replace the DDL of a waiting shard: {statement}")]
    Replacement { statement: String },
}

impl Coded for Error {
    fn code(&self) -> Code {
        const LIST: &str = "`dmctl shard-ddl-lock` lists the locks and their shards.";
        const WAIT: &str = "Wait for the source, or resume the task on it. If it will not return, \
                            declare it gone.";

        let (number, workaround) = match self {
            Self::NoLock(_) => (60600, LIST),
            Self::UnknownSource(_) | Self::UnknownShard(_) => (60601, LIST),
            Self::NotWaiting(_) => (60602, LIST),
            Self::NotReported(_) => (60603, WAIT),
            Self::Executing(_) => (60604, WAIT),
            Self::NoSource(_) => {
                (60605, "Start the task on a source that has a shard of this table.")
            }
            Self::DropsData { .. } => (
                60830,
                "If that is intended, add `--drop-data`. To keep the data, \
                 detach the shard that waits with `--gone -s SOURCE -d DB -t TABLE`, \
                 or use `--action skip` if its rows fit the target as it is.",
            ),
            Self::InLock(_) => (
                60831,
                "If `query-status` shows an error for this DDL, use the source and the position of \
                 that error. Otherwise use `shard-ddl-lock unlock`.",
            ),
            Self::Replacement { .. } => (
                60835,
                "Give an ALTER TABLE of the shard that names no other table, \
                 and drops no column and no rows. For anything else, change the target manually, \
                 and run `binlog skip`.",
            ),
        };

        Code::new(number, Class::DmMaster, Scope::Internal, Level::Medium, workaround)
    }
}
