//! Maintains the trailing copy, from which the original DM could resume the task. It is unrelated
//! to the full copy. It is written every `checkpoint-flush-interval`, at the end, and at the start
//! unless that follows a crash.
//!
//! That checkpoint has a location before which every change is in the target. After a clean stop it
//! also has an exit point.
//!
//! Replication does not depend on the trailing copy, so a failed write is only a warning. But
//! replication stops if the original DM also writes to that table.

use std::{sync::Arc, time::Duration};

use dm_model::error::{Chain, Report, Retry};
use dm_mysql::{Purpose, connector::background};
use dm_original_checkpoint::{
    first_write::{FirstWrite, Start, denies_further_rows},
    plan::ImportRefusal,
};
use dm_schema::tool_table::ToolTable;
use dm_store::{
    fence::FenceTarget,
    original_checkpoint::{
        tables::read_global,
        trailing_copy,
        trailing_copy::{ApplierActivity, TrailingCopyOutcome},
    },
};
use dm_subtask::{
    end::{EarlyEnd, Stop, UnitEnd},
    ownership::Ownership,
    start_queue::StartQueue,
};
use tokio::time::{sleep, timeout};
use tracing::warn;

/// The end of a subtask waits this long for the last write.
const LAST_WRITE: Duration = Duration::from_secs(5);

#[derive(Debug)]
pub(super) struct TrailingCopy {
    target: Arc<FenceTarget>,
    interval: Duration,
    starts: StartQueue,
}

/// Finds out when this start must write the trailing copy for the first time.
pub(super) async fn first_write(ownership: &Ownership) -> FirstWrite {
    let Ownership { takeover, context, copy, target, .. } = ownership;
    let start = Start {
        has_progress: !takeover.taken.resume.location.is_empty(),
        has_start_time: context.assignment.start_time.is_some(),
        follows_copy: copy.as_ref().is_some_and(|copy| copy.is_fresh || copy.is_running),
    };

    // After an error, the write meets it again and reports it.
    trailing_copy::first_write(target, start).await.unwrap_or(FirstWrite::BeforeFirstRow)
}

impl TrailingCopy {
    /// Writes the trailing copy for the first time. That must succeed before the first row is
    /// written if the checkpoint has an exit point, which the row would make untrue, or if the
    /// original DM was its last writer.
    pub(super) async fn begin(ownership: &Ownership, first: FirstWrite) -> Result<Self, EarlyEnd> {
        let interval = ownership.config.sync.checkpoint_flush_interval;
        let starts = ownership.context.start_slot.queue().clone();
        let copy = Self { target: Arc::clone(&ownership.target), interval, starts };
        if first == FirstWrite::AfterInterval {
            return Ok(copy);
        }

        match copy.write(ApplierActivity::Running).await {
            Ok(TrailingCopyOutcome::Written | TrailingCopyOutcome::Skipped) => Ok(copy),
            Ok(TrailingCopyOutcome::DmRuns) => Err(dm_runs().into()),
            Err(error) => {
                let mut conn =
                    copy.target.connector().for_purpose(Purpose::Check).connect().await?;
                let global = read_global(&mut conn, &copy.target).await;
                let _closed = conn.disconnect().await;

                let must_be_written = global?.as_ref().is_some_and(denies_further_rows);
                if must_be_written { Err(error.into()) } else { Ok(copy) }
            }
        }
    }

    /// Keeps the copy up to date. Returns only when DM has written it. Cancel safe.
    pub(super) async fn follow(&self) -> Report {
        loop {
            sleep(self.interval).await;
            self.starts.yield_to_starts().await;

            let written = background::run(self.write(ApplierActivity::Running)).await;
            if matches!(written, Ok(TrailingCopyOutcome::DmRuns)) {
                return dm_runs();
            }
        }
    }

    /// Writes the final position after a pause, a stop or a permanent error, so that DM can resume
    /// exactly there.
    pub(super) async fn end(&self, ended: &Result<UnitEnd, EarlyEnd>, stop: &Stop) {
        let stays_stopped = match ended {
            Ok(UnitEnd::Drained) => true,
            Err(EarlyEnd::End(UnitEnd::Failed(failure))) => failure.report.retry == Retry::Never,
            Ok(_) | Err(_) => false,
        };

        // Write no exit point if the subtask restarts by itself, or if a write with an unknown
        // outcome may still take effect (the target is not *settled*).
        if !stays_stopped || !self.target.is_settled() {
            return;
        }

        tokio::select! {
            biased;
            () = stop.kill.cancelled() => {}
            written = timeout(LAST_WRITE, background::run(self.write(ApplierActivity::Closed))) => {
                if written.is_err() {
                    warn!(
                        "the target is too slow: the copy of the progress in DM's format \
                         stays behind"
                    );
                }
            }
        }
    }

    async fn write(&self, appliers: ApplierActivity) -> dm_mysql::Result<TrailingCopyOutcome> {
        let written =
            Box::pin(trailing_copy::write(&self.target, appliers, ToolTable::is_stored_ghost))
                .await;
        written.inspect_err(|error| {
            warn!(error = %Chain(error), "cannot write the copy of the progress in DM's format")
        })
    }
}

fn dm_runs() -> Report {
    Report::of(&ImportRefusal::DmRuns, Retry::Never)
}
