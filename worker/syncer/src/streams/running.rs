//! The stream tasks of a subtask: their handles, the events that they send, and how they ended.
//!
//! A stream is *drained* when it has stopped without an error.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use dm_fence::{SequenceNumber, StreamId};
use dm_model::Location;
use dm_replication::{coordinator::Coordinator, engine::Input, table_stream::TableStream};
use dm_subtask::{end::Stop, ownership::Ownership};
use futures::future::join_all;
use tokio::{sync::mpsc, time::timeout};

use crate::driver::{Driver, Handle, Setup, StreamEnd, StreamEvent};

/// A stream that has to end gets this long to finish what it has sent.
const GRACE: Duration = Duration::from_millis(300);

/// A stream stays in here after its task has ended, until it is removed. Dropping it kills all
/// streams.
pub(super) struct RunningStreams {
    handles: BTreeMap<StreamId, Handle>,
    /// Reported, but not handled yet.
    ended: BTreeMap<StreamId, StreamEnd>,
    drained: BTreeSet<StreamId>,
    events_tx: mpsc::UnboundedSender<(StreamId, StreamEvent)>,
    events: mpsc::UnboundedReceiver<(StreamId, StreamEvent)>,
}

impl RunningStreams {
    pub(super) fn new() -> Self {
        let (events_tx, events) = mpsc::unbounded_channel();
        Self {
            handles: BTreeMap::new(),
            ended: BTreeMap::new(),
            drained: BTreeSet::new(),
            events_tx,
            events,
        }
    }

    pub(super) fn spawn(&mut self, ownership: Arc<Ownership>, setup: Setup, stop: &Stop) {
        let stream = setup.start.role.stream;
        self.handles.insert(stream, Driver::spawn(ownership, setup, stop, self.events_tx.clone()));
    }

    pub(super) fn main(&self) -> Option<&Handle> {
        self.get(StreamId::MAIN)
    }

    pub(super) fn get(&self, stream: StreamId) -> Option<&Handle> {
        self.handles.get(&stream)
    }

    pub(super) fn get_mut(&mut self, stream: StreamId) -> Option<&mut Handle> {
        self.handles.get_mut(&stream)
    }

    pub(super) fn ids(&self) -> Vec<StreamId> {
        self.handles.keys().copied().collect()
    }

    pub(super) fn handles(&self) -> impl Iterator<Item = &Handle> {
        self.handles.values()
    }

    pub(super) fn feed_all(&self, input: &Input) {
        self.handles().for_each(|handle| handle.feed(input.clone()));
    }

    pub(super) fn feed_main(&self, input: Input) {
        if let Some(main) = self.main() {
            main.feed(input);
        }
    }

    /// Cancel safe.
    pub(super) async fn next_event(&mut self) -> Option<(StreamId, StreamEvent)> {
        self.events.recv().await
    }

    pub(super) fn try_next_event(&mut self) -> Option<(StreamId, StreamEvent)> {
        self.events.try_recv().ok()
    }

    pub(super) fn record_end(&mut self, stream: StreamId, end: StreamEnd) {
        self.ended.insert(stream, end);
    }

    /// Takes an end that has not been handled. A stream that ended without an error counts as
    /// drained from now on.
    pub(super) fn take_end(&mut self) -> Option<(StreamId, StreamEnd)> {
        let (stream, end) = self.ended.pop_first()?;
        if end.outcome.is_ok() {
            self.drained.insert(stream);
        }
        Some((stream, end))
    }

    pub(super) fn has_reported_end(&self, stream: StreamId) -> bool {
        self.ended.contains_key(&stream) || self.drained.contains(&stream)
    }

    pub(super) fn are_drained(&self) -> bool {
        self.handles.keys().all(|stream| self.drained.contains(stream))
    }

    /// The streams whose tasks have exited.
    pub(super) fn finished(&self) -> Vec<StreamId> {
        self.handles
            .iter()
            .filter(|(_, handle)| handle.is_finished())
            .map(|(stream, _)| *stream)
            .collect()
    }

    /// Stops the stream's task, and kills it after [`GRACE`]. Its events stay queued.
    pub(super) async fn close(&mut self, stream: StreamId) {
        if let Some(handle) = self.handles.get_mut(&stream)
            && timeout(GRACE, handle.close()).await.is_err()
        {
            handle.kill();
            handle.close().await;
        }
    }

    /// Waits until all appliers have finished their current jobs.
    pub(super) async fn close_all(&mut self) {
        join_all(self.handles.values_mut().map(Handle::close)).await;
    }

    /// Also discards the stream's error: its next run meets the same one again.
    pub(super) fn remove(&mut self, stream: StreamId) {
        self.handles.remove(&stream);
        self.ended.remove(&stream);
    }

    /// The oldest position from which the binlog is read again for a table that is detached.
    pub(super) fn oldest_detached<'a>(
        &'a self,
        core: &'a Coordinator,
    ) -> Option<(SequenceNumber, &'a Location)> {
        core.rows()
            .filter(|row| row.is_detached())
            .map(|row| self.restart_point(row))
            .min_by_key(|(number, _)| *number)
    }

    /// Where reading would restart for this table.
    pub(super) fn restart_point<'a>(
        &'a self,
        row: &'a TableStream,
    ) -> (SequenceNumber, &'a Location) {
        let start = &row.progress.start;
        match row.stream().and_then(|stream| self.get(stream)).map(|handle| &handle.status.reached)
        {
            // Even if that is before the table's own start: a stream restarts at its watermark.
            Some(reached) => (reached.low_watermark, &reached.location),
            None => (start.number, &start.location),
        }
    }
}
