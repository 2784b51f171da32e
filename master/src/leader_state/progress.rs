//! Collects the progress that workers report, and writes it in one command, at most once a second.
//! A new stage or an end is written at once, or in a large cluster within a second. What is too
//! large for one command is written in several.
//!
//! The command goes to the Raft log. It is only a copy: the progress from which a subtask resumes
//! is in the target database.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use dm_model::{SubtaskId, error::Chain};
use dm_raft::ProposeError;
use dm_state::{
    Command, State,
    command::{ProgressReport, ReportProgress},
    record::Subtask,
};
use parking_lot::Mutex;
use tokio::{sync::Notify, time::sleep};
use tracing::warn;

use super::LeaderState;
use crate::error::Error;

/// Each write is a synced write on a majority of the masters. Once a second is enough for a copy.
const PERIOD: Duration = Duration::from_secs(1);
/// After a write, even an urgent one waits this long for each subtask of the cluster. Every write
/// makes each master copy its index of subtasks, and the leader plan again. One for each change of
/// a stage would cost quadratic time in a failover.
const PAUSE_PER_SUBTASK: Duration = Duration::from_micros(250);

#[derive(Debug, Default)]
pub struct ProgressQueue {
    waiting: Mutex<Waiting>,
    urgent: Notify,
}

#[derive(Debug, Default)]
struct Waiting {
    reports: BTreeMap<SubtaskId, ProgressReport>,
    /// What was proposed last, so that a subtask without changes costs nothing.
    sent: BTreeMap<SubtaskId, ProgressReport>,
}

impl ProgressQueue {
    /// Takes a report. Only the newest one of a subtask counts.
    pub fn put(&self, report: ProgressReport) {
        let mut waiting = self.waiting.lock();
        let sent = waiting.sent.get(&report.subtask);
        if sent == Some(&report) {
            waiting.reports.remove(&report.subtask);
            return;
        }

        let is_urgent = sent.is_none_or(|sent| is_urgent(sent, &report));
        waiting.reports.insert(report.subtask.clone(), report);
        drop(waiting);

        if is_urgent {
            self.urgent.notify_one();
        }
    }

    /// Counts the progress in `state` as written. Otherwise a new leader would write that of every
    /// subtask again, as soon as the workers report to it. Must be called before anything is
    /// drained.
    pub(crate) fn inherit(&self, state: &State) {
        let mut sent = BTreeMap::new();
        for subtask in state.subtasks() {
            sent.extend(written(subtask).map(|report| (subtask.id.clone(), report)));
        }
        self.waiting.lock().sent = sent;
    }

    pub(crate) fn drain(&self) -> Vec<ProgressReport> {
        let mut waiting = self.waiting.lock();
        let reports = std::mem::take(&mut waiting.reports);
        waiting.sent.extend(reports.clone());
        reports.into_values().collect()
    }

    /// The proposal has failed. What is not newer by now has to be written again.
    fn put_back(&self, reports: Vec<ProgressReport>) {
        let mut waiting = self.waiting.lock();
        for report in reports {
            waiting.sent.remove(&report.subtask);
            waiting.reports.entry(report.subtask.clone()).or_insert(report);
        }
    }
}

/// The report that would change nothing in `subtask`, and so need not be written. `None` while a
/// takeover is pending: the new owner's report completes the takeover in the replicated state, so
/// it must be written even if it has the former owner's watermark.
fn written(subtask: &Subtask) -> Option<ProgressReport> {
    if subtask.unfenced.is_some() || subtask.take_over {
        return None;
    }

    let progress = subtask.progress.as_ref()?;
    Some(ProgressReport {
        subtask: subtask.id.clone(),
        epoch: progress.epoch,
        stage: progress.stage,
        unit: progress.unit,
        low_watermark: progress.low_watermark.clone(),
        chunks: progress.chunks,
        finished: subtask.finished,
    })
}

fn is_urgent(sent: &ProgressReport, new: &ProgressReport) -> bool {
    sent.epoch != new.epoch
        || sent.stage != new.stage
        || sent.unit != new.unit
        || sent.finished != new.finished
}

pub(crate) async fn run(leading: Arc<LeaderState>) {
    leading.progress.inherit(&leading.cluster.local());
    // The last failure that was logged, so that a repeated one is logged only once.
    let mut complaint = None;
    loop {
        tokio::select! {
            biased;
            () = leading.cancel.cancelled() => return,
            () = leading.progress.urgent.notified() => {}
            () = sleep(PERIOD) => {}
        }

        let reports = leading.progress.drain();
        if reports.is_empty() {
            continue;
        }

        let propose =
            |reports| leading.propose(Command::ReportProgress(ReportProgress { reports }));
        let Err(LostReports { reports, reason }) = write(reports, propose).await else {
            complaint = None;
            let n_subtasks = leading.cluster.local().subtasks().len() as u32;
            leading
                .cancel
                .run_until_cancelled(sleep(PERIOD.min(PAUSE_PER_SUBTASK * n_subtasks)))
                .await;
            continue;
        };

        if complaint.as_ref() != Some(&reason) {
            warn!(%reason, n_subtasks = reports.len(), "cannot write progress, trying again");
            complaint = Some(reason);
        }
        leading.progress.put_back(reports);

        // This pause ignores `urgent`. After `put_back`, every report counts as the first of its
        // subtask, and so as urgent, which would cause retries without a pause.
        tokio::select! {
            () = leading.cancel.cancelled() => return,
            () = sleep(PERIOD) => {}
        }
    }
}

/// Reports that were not written, and the last reason.
#[derive(Debug)]
struct LostReports {
    reports: Vec<ProgressReport>,
    reason: String,
}

/// Proposes the reports in as few commands as possible, and returns those that were not written.
/// GTID sets of old sources have kilobytes, so many subtasks may be too much for one command.
async fn write<F, T>(
    reports: Vec<ProgressReport>,
    propose: impl Fn(Vec<ProgressReport>) -> F,
) -> Result<(), LostReports>
where
    F: Future<Output = Result<T, Error>>,
{
    let mut batches = vec![reports];
    let mut lost: Option<LostReports> = None;
    while let Some(mut batch) = batches.pop() {
        let Err(error) = propose(batch.clone()).await else { continue };
        let is_too_large = matches!(error, Error::Propose(ProposeError::TooLarge { .. }));
        if is_too_large && batch.len() > 1 {
            let rest = batch.split_off(batch.len() / 2);
            batches.extend([rest, batch]);
            continue;
        }

        if !is_too_large {
            // the others would fail, too
            batch.extend(batches.drain(..).flatten());
        }

        batch.extend(lost.into_iter().flat_map(|lost| lost.reports));
        lost = Some(LostReports { reports: batch, reason: Chain(&error).to_string() });
    }

    lost.map_or(Ok(()), Err)
}

#[cfg(test)]
mod tests {
    use std::{cell::RefCell, future::ready};

    use dm_model::{Epoch, SourceId, Stage, TaskName, UnitKind};
    use dm_state::record::Chunks;

    use super::*;

    /// Writes ten subtasks. A command holds three at most, and one subtask is too large by itself.
    /// Returns what was written, and what was not.
    async fn write_ten(has_quorum: bool) -> (Vec<u64>, Vec<u64>) {
        let epochs = |reports: &[ProgressReport]| {
            reports.iter().map(|report| report.epoch.0).collect::<Vec<u64>>()
        };
        let log = RefCell::new(Vec::new());
        let propose = |reports: Vec<ProgressReport>| {
            ready(if reports.len() > 3 || reports.iter().any(|report| report.epoch == Epoch(5)) {
                Err(Error::from(ProposeError::TooLarge { n_bytes: 2 << 20 }))
            } else if has_quorum {
                log.borrow_mut().extend(epochs(&reports));
                Ok(())
            } else {
                Err(Error::from(ProposeError::NoQuorum))
            })
        };

        let lost = write((0..10).map(|epoch| report(epoch, Stage::Running)).collect(), propose)
            .await
            .unwrap_err();

        (log.take(), epochs(&lost.reports))
    }

    #[tokio::test]
    async fn what_is_too_much_for_one_command_goes_in_several() {
        assert_eq!(write_ten(true).await, (vec![0, 1, 2, 3, 4, 6, 7, 8, 9], vec![5]));
        let (written, lost) = write_ten(false).await;
        assert_eq!((written.len(), lost.len()), (0, 10), "everything is said again later");
    }

    fn report(epoch: u64, stage: Stage) -> ProgressReport {
        ProgressReport {
            subtask: SubtaskId::new(TaskName::parse("t").unwrap(), SourceId::parse("s").unwrap()),
            epoch: Epoch(epoch),
            stage,
            unit: UnitKind::Sync,
            low_watermark: None,
            chunks: Chunks::default(),
            finished: false,
        }
    }

    #[test]
    fn what_was_said_is_not_said_again_and_what_was_lost_is() {
        let progress = ProgressQueue::default();
        progress.put(report(1, Stage::Running));
        let sent = progress.drain();
        assert_eq!(sent.len(), 1);

        progress.put(report(1, Stage::Running));
        assert!(progress.drain().is_empty());

        progress.put_back(sent);
        assert_eq!(progress.drain().len(), 1);
    }

    #[test]
    fn a_new_stage_is_urgent_and_a_new_counter_is_not() {
        let counted =
            ProgressReport { chunks: Chunks { done: 1, total: 2 }, ..report(1, Stage::Running) };
        assert!(!is_urgent(&report(1, Stage::Running), &counted));
        assert!(is_urgent(&report(1, Stage::Running), &report(1, Stage::Paused)));
        assert!(is_urgent(&report(1, Stage::Running), &report(2, Stage::Running)));
    }
}
