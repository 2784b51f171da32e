//! The handle that controls a running stream, and the events that the stream reports.
//!
//! The stream runs in its own task, around its engine. The loop that runs the coordinator holds the
//! handle.

use std::sync::{
    Arc,
    atomic::{AtomicU64, Ordering},
};

use dm_copy_plan::position::SnapshotPosition;
use dm_fence::SequenceNumber;
use dm_insight::{cascade::RunningCascade, profile::QueueSample};
use dm_model::TableName;
use dm_replication::{
    apply::batch::Metadata,
    coordinator::RefusalKind,
    engine::{Input, LongDdl, ReaderPause, Status},
    source::missing_rows::MissingRows,
    table_stream::AutoCopy,
};
use dm_subtask::end::{EarlyEnd, UnitEnd};
use tokio::{
    sync::{mpsc, oneshot},
    task::JoinHandle,
};
use tokio_util::sync::CancellationToken;

#[derive(Debug)]
pub(super) enum Request {
    Input(Box<Input>),
    /// `held` gets the position at which the reader has paused.
    ReadUntil {
        limit: SequenceNumber,
        held: oneshot::Sender<ReaderPause>,
    },
}

/// An event that a stream reports. Events arrive in order. `Committed` carries the source table
/// definitions and table suspensions that are now stored in the target.
#[derive(Debug)]
pub(crate) enum StreamEvent {
    Committed(Metadata),
    /// A committed batch has skipped cascades into these tables.
    TablesToCheck(dm_replication::table_check::TablesToCheck),
    /// The stream has read the CREATE TABLE of a candidate, or something that gives it rows.
    Candidate {
        table: dm_model::TableName,
        is_empty: bool,
    },
    Status {
        status: Box<Status>,
        waits: TargetWaits,
    },
    /// The stream has stopped at or after the position of [`Input::StopAt`], and has committed all
    /// that it has read.
    Reached(Box<(SnapshotPosition, ReaderPause)>),
    Ended(Box<StreamEnd>),
}

/// What a stream's appliers wait for in the target.
#[derive(Debug, Default)]
pub(crate) struct TargetWaits {
    /// Descriptions for `query-status`.
    pub(crate) running_ddls: Vec<String>,
    pub(crate) long_ddls: Vec<LongDdl>,
    pub(crate) cascade: Option<Box<RunningCascade>>,
    /// Whether a batch has been in flight for at least `LONG_DDL`.
    pub(crate) has_slow_batch: bool,
    /// A sample of the stream's state, for the profile of its waits. Only the status of a timer
    /// tick has one: the others follow a commit, and would bias the profile.
    pub(crate) queue_sample: Option<Box<QueueSample>>,
}

#[derive(Debug)]
pub(crate) struct StreamEnd {
    pub outcome: Result<UnitEnd, EarlyEnd>,
    /// The tables that have caused the error.
    pub refused: Option<(Vec<TableName>, RefusalKind)>,
    /// The refused DDL's text, and the automatic table copy that may replace it.
    pub ddl: Option<(String, AutoCopy)>,
    /// Set if the error is about an event that lacks its rows.
    pub missing_rows: Option<MissingRows>,
}

/// Dropping it kills the stream.
#[derive(Debug)]
pub(crate) struct Handle {
    requests: Option<mpsc::UnboundedSender<Request>>,
    task: Option<JoinHandle<()>>,
    kill: CancellationToken,
    last_read: Arc<AtomicU64>,
    /// The last status that the stream has reported.
    pub status: Status,
    pub waits: TargetWaits,
}

impl Handle {
    pub(super) fn new(
        requests: mpsc::UnboundedSender<Request>,
        task: JoinHandle<()>,
        kill: CancellationToken,
        last_read: Arc<AtomicU64>,
        status: Status,
    ) -> Self {
        Self {
            requests: Some(requests),
            task: Some(task),
            kill,
            last_read,
            status,
            waits: TargetWaits::default(),
        }
    }

    /// Sends an input to the engine. Ignored if the stream has exited.
    pub(crate) fn feed(&self, input: Input) {
        self.send(Request::Input(Box::new(input)));
    }

    /// Pauses the reader after transaction `limit`, or at the next transaction boundary if it is
    /// already past it. The receiver resolves once the reader has paused.
    pub(crate) fn read_until(&self, limit: SequenceNumber) -> oneshot::Receiver<ReaderPause> {
        let (held, answer) = oneshot::channel();
        self.send(Request::ReadUntil { limit, held });
        answer
    }

    pub(crate) fn last_read(&self) -> SequenceNumber {
        SequenceNumber(self.last_read.load(Ordering::Relaxed))
    }

    pub(crate) fn is_finished(&self) -> bool {
        self.task.as_ref().is_none_or(JoinHandle::is_finished)
    }

    /// Kills the stream. Its appliers drop their connections, except those that wait for a DDL. A
    /// running DDL continues in the target.
    pub(crate) fn kill(&self) {
        self.kill.cancel();
    }

    /// Stops the stream, and waits until its appliers have finished their current jobs. Cancel
    /// safe.
    pub(crate) async fn close(&mut self) {
        self.requests = None;
        if let Some(task) = &mut self.task {
            // a panic has already been logged
            let _ = task.await;
        }
        self.task = None;
    }

    fn send(&self, request: Request) {
        if let Some(requests) = &self.requests {
            let _ = requests.send(request);
        }
    }
}

impl Drop for Handle {
    fn drop(&mut self) {
        self.kill();
    }
}
