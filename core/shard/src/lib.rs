//! The shard-DDL lock: decides when a DDL of one shard changes the table into which all shards are
//! merged (docs/internals/shard-lock.md).
//!
//! There is no I/O and no clock here. Workers send a [`ShardReport`] to [`Locks`], and get a
//! [`LockAnswer`].

mod alter;
mod cohort;
mod column;
mod ddl;
mod ddl_log;
mod draft;
mod element;
mod error;
mod group;
mod history;
mod join;
mod lineage;
mod locks;
mod operator;
mod protocol;
mod rollout;
#[cfg(test)]
mod tests;

pub use self::error::Error;
pub use self::history::History;
pub use self::join::{Conflict, Misfit, join};
pub use self::lineage::{Lineage, Provenance, ReportId, ReportIds, Reporter};
pub use self::locks::Locks;
pub use self::operator::{DdlKind, DdlProgress, Grid, LockView, Mode, Shard, Unlock};
pub use self::protocol::{
    Announcement, Execution, Inspection, LockAnswer, Member, MemberState, MergedTable, PendingCopy,
    PresentDefinition, Reconciliation, Record, ShardReport, Standing, Survey, SurveyRequest,
    SurveyedShard, TableDefId, Verdict,
};
