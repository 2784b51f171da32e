//! What the leader keeps of `dmctl mirror`: the [`Measurements`] of the proxies, and the verdict on
//! them.
//!
//! The proxies try the statements (ADR 119), and the master asks them. Nothing here does I/O.
//! Statements, the target's messages and plans contain values of the application, so they stay out
//! of the checklist and of a viewer's report.
//!
//! A *viewer* is a caller with the role of that name.

mod item;
mod measurements;
mod report;
#[cfg(test)]
mod tests;

use std::time::Duration;

use dm_model::{UnixMillis, human};
use dm_proto::{pb, statements::StatementCheckState};
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

pub use self::{item::Verdict, measurements::Measurements};
use crate::message::Detail;

/// One mirror of a task, while it runs and afterwards.
pub struct Mirror {
    /// Identifies the mirror among those of all leaders.
    pub id: u64,
    pub duration: Duration,
    /// Ends the mirror early, with a report.
    pub stop: CancellationToken,
    /// Abandons the mirror. The proxies end it by themselves, or replace it with its successor.
    pub cancel: CancellationToken,
    began_at: UnixMillis,
    report: watch::Sender<pb::MirrorReport>,
}

impl Mirror {
    /// A mirror that runs, and has no measurements yet.
    pub fn new(
        id: u64,
        began_at: UnixMillis,
        duration: Duration,
        cancel: CancellationToken,
    ) -> Self {
        let report = brief(StatementCheckState::Running, "Reading the list of tables.".to_owned());
        Self {
            id,
            duration,
            stop: CancellationToken::new(),
            cancel,
            began_at,
            report: watch::Sender::new(report),
        }
    }

    /// Publishes the results so far.
    pub fn update(&self, measurements: &Measurements, elapsed: Duration) {
        let report = report::judge(measurements);
        let [elapsed, duration] =
            [elapsed, self.duration].map(|time| human::seconds(time.as_secs()));
        let summary = format!("{elapsed} of {duration}. {}", report::coverage(&report));
        self.report.send_replace(pb::MirrorReport {
            state: StatementCheckState::Running.into(),
            summary,
            ..report
        });
    }

    /// Publishes the verdict.
    pub fn finish(&self, measurements: &Measurements) {
        self.report.send_replace(report::judge(measurements));
    }

    /// Ends the mirror without a result. `error` has no value of the application.
    pub fn fail(&self, error: String) {
        self.report.send_replace(brief(StatementCheckState::Failed, error));
    }

    /// The progress, the error or the report.
    pub fn to_message(&self, detail: Detail) -> pb::MirrorReport {
        // The verdict is published before the mirror cancels itself, so this must be read first.
        let has_ended = self.cancel.is_cancelled();
        let mut report = self.report.borrow().clone();
        if has_ended && report.state() == Some(StatementCheckState::Running) {
            report = brief(
                StatementCheckState::Failed,
                "the mirror was abandoned before it had a result".to_owned(),
            );
        }

        if detail == Detail::Causes {
            remove_values(&mut report);
        }

        let for_ms = self.duration.as_millis().try_into().unwrap_or(u64::MAX);
        pb::MirrorReport { id: self.id, began_at: self.began_at.0, for_ms, ..report }
    }
}

impl AsRef<CancellationToken> for Mirror {
    fn as_ref(&self) -> &CancellationToken {
        &self.cancel
    }
}

fn brief(state: StatementCheckState, summary: String) -> pb::MirrorReport {
    pb::MirrorReport { state: state.into(), summary, ..Default::default() }
}

fn remove_values(report: &mut pb::MirrorReport) {
    for group in report.findings.iter_mut().chain(&mut report.gaps) {
        group.statements.clear();
    }
    for digest in &mut report.digests {
        digest.database.clear();
        digest.text.clear();
        for side in digest.source.iter_mut().chain(&mut digest.target) {
            side.plan.clear();
        }
    }
}
