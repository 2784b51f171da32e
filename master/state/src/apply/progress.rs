//! The progress of subtasks, as their owners report it.

use dm_model::{Epoch, Stage, SubtaskId, UnitKind};
use serde::{Deserialize, Serialize};

use super::{StateUpdate, Transition};
use crate::{
    Reply,
    record::{Chunks, ReportedProgress, WatermarkRecord},
};

/// Progress that the leader has collected from workers. Reports of old epochs are ignored. A lower
/// watermark never replaces a higher one of the same incarnation. If it is repeated, only the time
/// changes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReportProgress {
    pub reports: Vec<ProgressReport>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ProgressReport {
    pub subtask: SubtaskId,
    pub epoch: Epoch,
    pub stage: Stage,
    pub unit: UnitKind,
    /// `None`: nothing new.
    pub low_watermark: Option<WatermarkRecord>,
    pub chunks: Chunks,
    /// The task is of mode `full` and its copy is complete.
    pub finished: bool,
}

impl Transition for ReportProgress {
    fn subject(&self) -> String {
        format!("of {} subtasks", self.reports.len())
    }

    fn apply(self, change: &mut StateUpdate<'_>) -> Result<Reply, crate::Rejection> {
        let mut n_taken = 0;
        let mut n_ignored = 0;
        for report in self.reports {
            if change.check_epoch(&report.subtask, report.epoch).is_err() {
                n_ignored += 1;
                continue;
            }
            n_taken += 1;
            change.take_report(report);
        }

        Ok(Reply::ProgressTaken { n_taken, n_ignored })
    }
}

impl StateUpdate<'_> {
    fn take_report(&mut self, report: ProgressReport) {
        let reported_at = self.metadata.time;
        let Some(subtask) = self.state.subtasks.get_mut(&report.subtask) else { return };
        let known = subtask.progress.take();

        // after a restore the target decides how far the subtask is, so the watermark of an older
        // incarnation does not count
        let bound = known
            .filter(|known| known.epoch.incarnation() == report.epoch.incarnation())
            .and_then(|known| known.low_watermark);

        let holds_target =
            report.low_watermark.is_some() || report.chunks.total > 0 || report.finished;
        let low = match (bound, report.low_watermark) {
            (Some(bound), Some(low)) if low.sequence_number < bound.sequence_number => Some(bound),
            (bound, low) => low.or(bound),
        };
        subtask.progress = Some(ReportedProgress {
            epoch: report.epoch,
            stage: report.stage,
            unit: report.unit,
            low_watermark: low,
            chunks: report.chunks,
            reported_at,
        });

        // this owner has read the target, so it has taken it over: no earlier one can write any
        // more
        if holds_target {
            subtask.unfenced = None;
            subtask.take_over = false;
        }

        if report.finished && !subtask.finished {
            subtask.finished = true;
            self.touched.workers.extend(
                self.state.worker_of(&report.subtask.source).map(|worker| worker.name.clone()),
            );
        }

        self.touched.tasks.insert(report.subtask.task.clone());
        self.touched.subtasks.insert(report.subtask);
    }
}
