//! How a running stream is steered, and what it tells.

use std::sync::{
    Arc,
    atomic::{AtomicU64, Ordering},
};

use dm_fence::SequenceNumber;
use dm_model::TableName;
use dm_replication::{
    apply::batch::Metadata,
    coordinator::RefusalKind,
    engine::{Input, LongDdl, ReaderPause, Status},
};
use tokio::{
    sync::{mpsc, oneshot},
    task::JoinHandle,
};
use tokio_util::sync::CancellationToken;

use crate::unit::end::{EarlyEnd, UnitEnd};

#[derive(Debug)]
pub(super) enum Request {
    Input(Box<Input>),
    ReadUntil { limit: SequenceNumber, held: oneshot::Sender<ReaderPause> },
}

/// What a stream tells, in the order in which it has happened.
#[derive(Debug)]
pub(crate) enum StreamEvent {
    Committed(Metadata),
    Status { status: Box<Status>, waits: TargetWaits },
    Ended(Box<StreamEnd>),
}

/// What a stream's appliers wait for in the target.
#[derive(Debug, Default)]
pub(crate) struct TargetWaits {
    /// As users see them.
    pub(crate) running_ddls: Vec<String>,
    pub(crate) long_ddls: Vec<LongDdl>,
    /// A batch takes as long as a long DDL.
    pub(crate) has_slow_batch: bool,
}

#[derive(Debug)]
pub(crate) struct StreamEnd {
    pub(crate) outcome: Result<UnitEnd, EarlyEnd>,
    /// The tables that have caused the error.
    pub(crate) refused: Option<(Vec<TableName>, RefusalKind)>,
}

/// Dropping it kills the stream.
#[derive(Debug)]
pub(crate) struct Handle {
    requests: Option<mpsc::UnboundedSender<Request>>,
    task: Option<JoinHandle<()>>,
    kill: CancellationToken,
    last_read: Arc<AtomicU64>,
    /// The last one that the stream has told.
    pub(crate) status: Status,
    pub(crate) waits: TargetWaits,
}

impl Handle {
    pub(super) fn new(
        requests: mpsc::UnboundedSender<Request>,
        task: JoinHandle<()>,
        kill: CancellationToken,
        last_read: Arc<AtomicU64>,
        status: Status,
    ) -> Self {
        Self { requests: Some(requests), task: Some(task), kill, last_read, status, waits: TargetWaits::default() }
    }

    /// A stream that has ended ignores it.
    pub(crate) fn feed(&self, input: Input) {
        self.send(Request::Input(Box::new(input)));
    }

    /// The answer comes when the stream stands after `limit`, or at the next end of a transaction if it is further.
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

    /// Its appliers drop their connections, or are left behind in a DDL. A DDL that has begun goes on in the target.
    pub(crate) fn kill(&self) {
        self.kill.cancel();
    }

    /// Ends the stream, and waits until its appliers have finished their present work. Cancel safe.
    pub(crate) async fn close(&mut self) {
        self.requests = None;
        if let Some(task) = &mut self.task {
            // a panic is in the log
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
