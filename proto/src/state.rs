//! Typed access to [`pb::TaskState`], which the master decides for all clients (ADR 73).

pub use dm_insight::source_delay::CAUGHT_UP_SECONDS;

use crate::{
    error_text,
    pb::{self, DetachedState, sub_task_status::Status},
};

/// Workers report twice a second, so one without a report for this long may hang.
pub const SILENCE_MS: i64 = 3_000;

/// A *phase*, which is what a subtask is doing, or a *condition*, which may also be a problem. The
/// most urgent comes first, and callers rely on that order.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum State {
    /// Paused by an error until an operator acts.
    Error,
    NoWorker,
    /// The worker has not reported for [`SILENCE_MS`].
    Silent,
    /// Paused by an error, after which the worker will resume by itself.
    Retrying,
    /// The source may purge a binlog that the subtask still needs.
    BinlogAtRisk,
    Differences,
    /// A table is suspended or needs a new copy, while the subtask runs.
    TableStopped,
    /// The target lacks a column since a skipped DDL, so its values are omitted.
    ColumnMissing,
    ValidationFailing,
    /// The source is a replica that is behind its primary, or does not replicate.
    SourceBehind,
    ShardDdl,
    /// Somebody has to remove a bottleneck.
    Slow,
    /// The master that answers has no report, usually because it is not the leader.
    Unknown,
    Stopped,
    Paused,
    CheckingDump,
    Copying,
    Indexing,
    Starting,
    CatchingUp,
    /// Replicating, and caught up.
    Replicating,
    Finished,
}

impl State {
    const NAMES: [(Self, &str); 22] = [
        (Self::Error, "error"),
        (Self::NoWorker, "no-worker"),
        (Self::Silent, "silent"),
        (Self::Retrying, "retrying"),
        (Self::BinlogAtRisk, "binlog-at-risk"),
        (Self::Differences, "differences"),
        (Self::TableStopped, "table-suspended"),
        (Self::ColumnMissing, "column-missing"),
        (Self::ValidationFailing, "validation-failing"),
        (Self::SourceBehind, "source-behind"),
        (Self::ShardDdl, "shard-ddl"),
        (Self::Slow, "slow"),
        (Self::Unknown, "unknown"),
        (Self::Stopped, "stopped"),
        (Self::Paused, "paused"),
        (Self::CheckingDump, "checking-dump"),
        (Self::Copying, "copying"),
        (Self::Indexing, "indexing"),
        (Self::Starting, "starting"),
        (Self::CatchingUp, "catching-up"),
        (Self::Replicating, "replicating"),
        (Self::Finished, "finished"),
    ];

    /// The name in the API.
    pub fn as_str(self) -> &'static str {
        Self::NAMES.iter().find(|(state, _)| *state == self).map_or("", |(_, name)| name)
    }

    /// Whether this is a problem rather than a step of a migration.
    pub fn needs_attention(self) -> bool {
        self <= Self::Slow
    }

    fn parse(text: &str) -> Self {
        Self::NAMES
            .iter()
            .find(|(_, name)| *name == text)
            .map_or(Self::Unknown, |(state, _)| *state)
    }
}

impl pb::SubTaskStatus {
    /// What the subtask is doing.
    pub fn phase(&self) -> State {
        self.state.as_ref().map_or(State::Unknown, |it| State::parse(&it.phase))
    }

    /// The phase, or a more urgent problem.
    pub fn condition(&self) -> State {
        self.state.as_ref().map_or(State::Unknown, |it| State::parse(&it.condition))
    }

    /// The lag of the table that is furthest behind, or the source's delay if that is higher; -1
    /// if it is not known.
    pub fn lag_seconds(&self) -> i64 {
        self.state.as_ref().map_or(-1, |it| it.lag_seconds)
    }

    /// Whether every table is being replicated with a negligible lag.
    pub fn is_caught_up(&self) -> bool {
        self.state.as_ref().is_some_and(|it| it.caught_up)
    }

    /// The delay of a source that is a replica, if it keeps the subtask from being caught up.
    pub fn lagging_source(&self) -> Option<&pb::SourceDelay> {
        self.source_delay.as_ref().filter(|it| it.lagging)
    }

    /// Who must act; empty if nobody has to.
    pub fn actor(&self) -> &str {
        self.state.as_ref().map_or("", |it| &it.actor)
    }

    /// `None` unless the subtask has reported on its replication, and its full copy is complete.
    pub fn sync(&self) -> Option<&pb::SyncStatus> {
        if let Some(Status::Sync(sync)) = &self.status { Some(sync) } else { None }
    }

    /// As [`sync`](Self::sync), but also during the full copy, once its first round has ended.
    pub fn replication(&self) -> Option<&pb::SyncStatus> {
        if let Some(Status::Load(load)) = &self.status {
            load.replication.as_ref()
        } else {
            self.sync()
        }
    }

    /// For the fields of [`replication`](Self::replication) that the master fills in.
    pub fn replication_mut(&mut self) -> Option<&mut pb::SyncStatus> {
        match self.status.as_mut()? {
            Status::Sync(sync) => Some(sync),
            Status::Load(load) => load.replication.as_mut(),
            Status::Msg(_) | Status::Check(_) | Status::Dump(_) => None,
        }
    }

    /// One error for each table whose target lacks columns since a skipped DDL.
    pub fn missing_columns(&self) -> &[pb::ProcessError] {
        self.replication().map_or(&[], |sync| &sync.missing_columns)
    }

    /// The tables that an error has stopped, which is in their `reason`. The subtask itself may be
    /// running.
    pub fn failed_tables(&self) -> impl Iterator<Item = &pb::DetachedTable> {
        self.replication().into_iter().flat_map(|sync| &sync.detached_tables).filter(|table| {
            table.state() == DetachedState::NeedsCopy
                || table.state() == DetachedState::Suspended
                    && error_text::parse(&table.reason).is_some()
        })
    }
}
