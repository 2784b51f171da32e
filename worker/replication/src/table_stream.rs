//! A table that is detached from the main stream: one row of `dm_table_stream` (internals/shard-merge.md, "Streams").
//!
//! A schema can be detached, too. Its row has an empty table name, and says which stream executes its DDLs.

use std::sync::Arc;

use dm_ddl::table::Table;
use dm_fence::{SequenceNumber, StreamId, TableProgress};
use dm_model::{BinlogPosition, Location, TableName, UnixMillis, error::Report};
use dm_schema::is_schema;
use serde::{Deserialize, Serialize};

use crate::source::ddl_session::DdlSession;

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TableStream {
    /// The source table.
    pub table: TableName,
    pub progress: TableProgress,
    pub reason: DetachReason,
}

/// Why a table is detached, and what it waits for.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct DetachReason {
    pub state: TableState,
    /// An operator has suspended it. It gets no stream, whatever its state is.
    pub is_paused: bool,
    /// Tables that have to be in the same stream, because a foreign key or a DDL connects them with it.
    pub partners: Vec<TableName>,
    pub since: UnixMillis,
    pub rows: TargetRows,
}

/// What the target has of a table.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum TargetRows {
    /// The rows that its progress says.
    Replicated,
    /// The keys that its progress says. Other columns may have any value.
    Keys,
    /// As `Keys`, and the progress rows of the copy's stream count, too.
    Replaying,
    None,
    /// Those that the batches in `dm_table_copy` name.
    Inserted,
    /// A copy has begun to replace them.
    Partial,
    /// Its progress does not tell: some of its changes were never applied.
    Unknown,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum TableState {
    /// This stream applies it. With the main stream, the table has returned and its row is removed soon.
    Applied(StreamId),
    /// It gets a catch-up stream when its partners are ready, too.
    Ready,
    /// As `Ready`. Its next DDL also names its partners, which were in other streams.
    AtMultiTableDdl,
    /// It waits for the verdict of the shard-DDL lock.
    AtShardDdl(Arc<ShardDdl>),
    /// Another shard has a key that it inserts. The row may have moved between the shards, so it is tried again.
    DuplicateKey(Box<Report>),
    /// It waits for an operator.
    Refused(Box<Report>),
    /// It cannot continue from where it is. Only a new copy brings it back.
    NeedsCopy(String),
    /// It has to be copied.
    Copy {
        /// The copy has not begun, and the table could also go on without it.
        can_resume: bool,
        /// Nobody has asked to delete rows that its target table may have.
        is_added: bool,
        /// Nobody has asked for the copy: the table's [check](crate::table_check) has found a difference. Rows may only
        /// be replaced by key.
        #[serde(default)]
        is_repair: bool,
    },
}

/// A DDL of a merged table. The table's progress and its stored definition include it already.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ShardDdl {
    pub number: SequenceNumber,
    /// With the name of the target table. Empty for a new shard.
    pub statements: Vec<String>,
    pub session: DdlSession,
    /// `None` for a new shard.
    pub before: Option<Table>,
    pub after: Table,
    /// Where its event starts and ends in the binlog.
    #[serde(default)]
    pub start: Location,
    #[serde(default)]
    pub end: Location,
    #[serde(default)]
    pub transaction_start: BinlogPosition,
}

/// Who applies a table's changes in one transaction, as one stream sees it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Owner {
    This,
    /// They are committed already.
    Nobody,
    /// Another stream, now or later.
    Other,
}

/// The name under which a schema moves between streams.
pub fn schema_name(schema: &str) -> TableName {
    TableName::new(schema, "")
}

impl TableStream {
    pub fn new(table: TableName, progress: TableProgress, state: TableState, since: UnixMillis) -> Self {
        Self {
            table,
            progress,
            reason: DetachReason { state, is_paused: false, partners: Vec::new(), since, rows: TargetRows::Replicated },
        }
    }

    /// `None` while it is suspended.
    pub fn stream(&self) -> Option<StreamId> {
        if let TableState::Applied(stream) = self.reason.state { Some(stream) } else { None }
    }

    pub fn is_detached(&self) -> bool {
        self.stream() != Some(StreamId::MAIN)
    }

    pub fn is_schema_detached(&self) -> bool {
        is_schema(&self.table) && self.is_detached()
    }

    /// A stream applies it, or it only waits for one.
    pub(crate) fn is_on_its_way(&self) -> bool {
        matches!(self.reason.state, TableState::Applied(_) | TableState::Ready | TableState::AtMultiTableDdl)
    }

    /// Where a table that is detached goes on, at the earliest. `None` for one that only a copy brings back, and for a
    /// schema.
    pub(crate) fn next_transaction(&self) -> Option<SequenceNumber> {
        let goes_on = !matches!(self.reason.state, TableState::NeedsCopy(_) | TableState::Copy { .. });
        (self.is_detached() && goes_on && !is_schema(&self.table)).then_some(self.progress.since)
    }

    pub fn is_to_copy(&self) -> bool {
        matches!(self.reason.state, TableState::Copy { .. })
    }

    pub(crate) fn is_to_repair(&self) -> bool {
        matches!(self.reason.state, TableState::Copy { is_repair: true, .. })
    }

    /// False if it waits for an operator, or for a lock that may need one.
    pub(crate) fn goes_on_by_itself(&self) -> bool {
        !self.reason.is_paused
            && match self.reason.state {
                TableState::AtShardDdl(_) | TableState::Refused(_) | TableState::NeedsCopy(_) => false,
                TableState::Applied(_)
                | TableState::Ready
                | TableState::AtMultiTableDdl
                | TableState::DuplicateKey(_)
                | TableState::Copy { .. } => true,
            }
    }

    #[must_use]
    pub(crate) fn with_state(mut self, state: TableState) -> Self {
        self.reason.state = state;
        self
    }
}

impl Owner {
    /// The one rule of streams. `row` is the table's row, if it has one.
    pub fn of(row: Option<&TableStream>, stream: StreamId, transaction: SequenceNumber) -> Self {
        if row.is_some_and(|row| row.progress.contains(transaction)) {
            Self::Nobody
        } else if row.map_or(Some(StreamId::MAIN), TableStream::stream) == Some(stream) {
            Self::This
        } else {
            Self::Other
        }
    }
}
