//! The applier tasks of one stream. The engine decides when one is opened and which job it gets.
//!
//! A job is a batch or another order for one applier.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use dm_fence::{ProgressRow, StreamId};
use dm_insight::cascade::RunningCascade;
use dm_runtime::Tasks;
use dm_store::fence::Applier;
use dm_subtask::ownership::Ownership;
use tokio::{sync::mpsc, time::Instant};
use tracing::{info, warn};

use super::meter::Meter;
use crate::{
    applier::{ApplierJob, ApplierTask, FromApplier, Shared},
    running_ddls::DdlStatuses,
};

/// Capacity of the channel from the appliers to the driver. Each applier has only a few answers
/// pending.
const ANSWER_QUEUE: usize = 256;
/// Capacity of an applier's job channel. The engine sends one job at a time.
const JOB_QUEUE: usize = 2;

/// When it is dropped, each applier finishes its current job and closes its connection.
#[derive(Debug)]
pub(super) struct ApplierPool {
    stream: StreamId,
    shared: Arc<Shared>,
    /// The progress rows as of the stream's start.
    rows: BTreeMap<u16, ProgressRow>,
    jobs: BTreeMap<u16, mpsc::Sender<ApplierJob>>,
    /// When each batch in flight was dispatched.
    batches: BTreeMap<u16, Instant>,
    answers_tx: mpsc::Sender<FromApplier>,
    answers: mpsc::Receiver<FromApplier>,
}

impl ApplierPool {
    pub(super) fn new(stream: StreamId, rows: &[ProgressRow], shared: Arc<Shared>) -> Self {
        let (answers_tx, answers) = mpsc::channel(ANSWER_QUEUE);
        let rows = rows.iter().map(|row| (row.applier, row.clone())).collect();

        Self {
            stream,
            shared,
            rows,
            jobs: BTreeMap::new(),
            batches: BTreeMap::new(),
            answers_tx,
            answers,
        }
    }

    pub(super) fn open(&mut self, number: u16, ownership: &Ownership, tasks: &Tasks) {
        let resume = &ownership.takeover.taken.resume;
        let row = self.rows.get(&number).cloned().unwrap_or_else(|| {
            let target = &ownership.target;
            ProgressRow::first(
                self.stream,
                number,
                target.cluster_id.clone(),
                target.epoch,
                resume.slicing,
            )
        });

        let applier =
            Applier::new(Arc::clone(&self.shared.target), row.stream, number, &ownership.takeover);
        let (jobs_tx, jobs) = mpsc::channel(JOB_QUEUE);
        let task =
            ApplierTask::new(applier, row, Arc::clone(&self.shared), self.answers_tx.clone());
        tasks.spawn("applier", task.run(jobs));
        self.jobs.insert(number, jobs_tx);
    }

    pub(super) fn give(&mut self, applier: u16, job: ApplierJob, meter: &mut Meter) {
        let Some(jobs) = self.jobs.get(&applier) else {
            warn!(applier, "the engine gave work to an applier that is not open");
            return;
        };

        meter.given(applier, &job);
        if matches!(job, ApplierJob::Run(_)) {
            self.batches.insert(applier, Instant::now());
        }

        // an applier that has ended has reported why, and that ends the run
        if jobs.try_send(job).is_err() {
            info!(applier, "an applier takes no more work");
        }
    }

    /// The next answer of any applier. Cancel safe.
    pub(super) async fn next(&mut self) -> Option<FromApplier> {
        let from = self.answers.recv().await?;
        self.batches.remove(&from.applier);
        Some(from)
    }

    pub(super) fn running_ddls(&self) -> &DdlStatuses {
        &self.shared.running_ddls
    }

    pub(super) fn running_cascade(&self) -> Option<RunningCascade> {
        self.shared.running_cascades.largest()
    }

    pub(super) fn has_batch_older_than(&self, age: Duration) -> bool {
        self.batches.values().any(|since| since.elapsed() >= age)
    }
}
