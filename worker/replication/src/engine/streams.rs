//! The part of the engine's interface with which the coordinator moves tables between streams.
//!
//! Each stream has its own engine. A table returns from a catch-up stream to the main stream while
//! both are paused at the same transaction boundary.
//!
//! The coordinator pauses a reader with the input `ReadUntil`, and the reader is held once it has
//! stopped there.

use dm_copy_plan::position::SnapshotPosition;
use dm_fence::{CommittedAbove, ReadPoint, SequenceNumber, StreamId};
use dm_schema::StoredTableDef;

use super::{Blocked, Ending, Engine, LongDdl};
use crate::apply::batch::Metadata;

/// The state of an engine that is paused between two transactions.
#[derive(Debug, Clone)]
pub struct ReaderPause {
    /// Where the reader has stopped.
    pub point: ReadPoint,
    /// What earlier runs have committed above their watermark. Some of it may be after `point`.
    pub resumed: CommittedAbove,
    /// The tables of a catch-up stream, as of `point`.
    pub table_defs: Vec<StoredTableDef>,
    /// Its next statement is a DDL that needs a newer
    /// [`Input::MainWatermark`](super::Input::MainWatermark).
    pub waits_for_main: bool,
}

impl Engine {
    /// The last source transaction that was read to its end.
    pub fn last_read(&self) -> SequenceNumber {
        self.reader.cursor.last_read()
    }

    /// The reader's state, if it is held: it has reached the limit of `ReadUntil`, or waits for the
    /// main stream at a DDL. A catch-up stream counts as held only when it has also committed all
    /// that it has read.
    pub fn held(&mut self) -> Option<ReaderPause> {
        let waits_for_main = matches!(self.reader.blocked_on(), Some(Blocked::SchemaDdl(_)));
        let is_held = (self.is_at_limit() || waits_for_main)
            && self.ending == Ending::Running
            && (self.reader.detached.stream() == StreamId::MAIN
                || self.committer.n_transactions() == 0);
        is_held.then(|| self.pause(waits_for_main))
    }

    /// `Some`, once for each `StopAt`, when the reader has stopped at or after its position and a
    /// progress row says that everything read is committed.
    pub fn take_stopped(&mut self) -> Option<(SnapshotPosition, ReaderPause)> {
        if self.is_stop_reported
            || !self.is_at_stop()
            || self.ending != Ending::Running
            || !self.committer.is_settled()
        {
            return None;
        }

        self.is_stop_reported = true;
        let mut pause = self.pause(false);

        // After a failover, the position is the former server's until the new one has sent a
        // transaction.
        pause.point.source_uuid = self.reader.stream().server_of_read().to_owned();
        Some((self.stop_at.clone()?, pause))
    }

    /// Whether the reader is between transactions and has reached the position of `StopAt`.
    pub(super) fn is_at_stop(&self) -> bool {
        let stream = self.reader.stream();
        self.stop_at.as_ref().is_some_and(|position| {
            self.reader.cursor.is_between_transactions()
                && position.is_reached(stream.server_of_read(), stream.read())
        })
    }

    fn pause(&mut self, waits_for_main: bool) -> ReaderPause {
        ReaderPause {
            point: self.reader.cursor.read_point(),
            resumed: self.reader.cursor.numbering.committed().committed_above,
            table_defs: self.reader.own_table_defs(),
            waits_for_main,
        }
    }

    /// Describes what the DDLs on these appliers block. The caller has determined that they are
    /// long-running.
    pub fn long_ddls(&self, appliers: &[u16]) -> Vec<LongDdl> {
        self.committer.long_ddls(
            appliers,
            self.blocked_on().as_ref(),
            self.reader.counters().n_bytes,
        )
    }

    /// The source table definitions and table suspensions that were committed since the last call.
    /// Transactions that skip these tables' rows no longer have to wait for the suspension to be
    /// saved.
    pub fn take_committed(&mut self) -> Metadata {
        let committed = self.committer.take_committed();
        committed.suspended.iter().for_each(|row| self.reader.detached.saved(&row.table));
        committed
    }

    /// Whether the reader is between transactions and has reached the limit of `ReadUntil`. A
    /// stream that prepares a table copy also stops at the binlog position of the copy's snapshot.
    pub(super) fn is_at_limit(&self) -> bool {
        self.limit.is_some_and(|limit| {
            self.last_read() >= limit
                || self.reader.detached.has_reached_snapshot(&self.reader.cursor)
        }) && self.reader.cursor.is_between_transactions()
    }
}
