//! Detects that the lock knows reports which the target has lost, because it has gone back in time
//! (docs/internals/shard-lock.md).
//!
//! A worker commits the id of each report to the target before it sends the report. So a target
//! that has the id also has everything that the report describes. An answer lists the reports that
//! it is based on, and a worker obeys it only if the target has all of them.
//!
//! For example, the target is restored from a backup to just before a RENAME COLUMN that the lock
//! considers done. A worker that obeyed the verdict `Skip` would write a column that the table
//! lacks.

use std::collections::BTreeMap;

use dm_model::SourceId;
use serde::{Deserialize, Serialize};

/// How many earlier runs a report history keeps. If a subtask starts this often without reaching
/// the leader, the last report that the lock knows drops out of the history. The masters then take
/// it for lost, and needlessly learn the locks again.
const MAX_RUNS: usize = 32;

/// Identifies a report. A counter alone would not, because a restored target repeats its values.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReportId {
    /// Differs for each takeover of the target.
    run: u64,
    /// Counts the reports of the run.
    number: u64,
}

/// One report of each source.
pub type ReportIds = BTreeMap<SourceId, ReportId>;

/// The reports of one source that a target has: the last one of each run, oldest first.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(rename = "Lineage")]
pub struct ReportHistory(Vec<ReportId>);

/// Relates a report to the history of the target.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Provenance {
    /// Ends with this report.
    #[serde(rename = "lineage")]
    pub report_history: ReportHistory,
    /// The reports that the last answer was based on, and that the target does not have.
    pub(crate) lost: ReportIds,
}

/// The worker's side, for one takeover of the target.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Reporter {
    source: SourceId,
    last: ReportId,
    earlier_runs: Vec<ReportId>,
    lost: ReportIds,
    #[serde(rename = "owes_report")]
    needs_report: bool,
}

impl ReportHistory {
    pub(crate) fn newest(&self) -> Option<ReportId> {
        self.0.last().copied()
    }

    fn contains(&self, id: ReportId) -> bool {
        self.0.iter().any(|last| last.run == id.run && last.number >= id.number)
    }
}

impl Provenance {
    /// Whether this report of `source` shows that the target has lost one of the `known` reports.
    pub(crate) fn contradicts(&self, source: &SourceId, known: &ReportIds) -> bool {
        known.get(source).is_some_and(|own| !self.report_history.contains(*own))
            || self.lost.iter().any(|(other, id)| known.get(other) == Some(id))
    }
}

impl Reporter {
    /// `run` must differ from that of every earlier takeover. `stored` are the target's report
    /// histories, by source id.
    pub fn new(source: SourceId, run: u64, stored: &BTreeMap<String, ReportHistory>) -> Self {
        let runs = stored.get(source.as_str()).map_or(&[][..], |report_history| &report_history.0);

        Self {
            source,
            last: ReportId { run, number: 0 },
            earlier_runs: runs[runs.len().saturating_sub(MAX_RUNS)..].to_vec(),
            lost: ReportIds::new(),
            needs_report: true,
        }
    }

    /// Whether the leader needs a new report, even if no shard has changed.
    pub fn needs_report(&self) -> bool {
        self.needs_report
    }

    /// Identifies a new report. The caller must commit the report history under the fence before it
    /// sends the report.
    pub fn next_report(&mut self) -> Provenance {
        self.last.number += 1;
        self.needs_report = false;

        let runs = self.earlier_runs.iter().copied().chain([self.last]);
        Provenance {
            report_history: ReportHistory(runs.collect()),
            lost: std::mem::take(&mut self.lost),
        }
    }

    /// Whether an answer with this `basis` may be obeyed. If not, the worker must send a new
    /// report.
    ///
    /// The caller must make a fenced commit after it has received the answer, and read `stored`
    /// after that. A target that loses one of the reports later then loses this commit too, so the
    /// fence refuses whatever the answer demands.
    pub fn confirm(&mut self, basis: &ReportIds, stored: &BTreeMap<String, ReportHistory>) -> bool {
        self.lost.clone_from(basis);
        self.lost.retain(|source, id| {
            !stored.get(source.as_str()).is_some_and(|report_history| report_history.contains(*id))
        });

        // A basis without this source means that the masters have forgotten its report. An empty
        // one does not, because masters below cluster version 9 send no basis at all.
        let is_forgotten = !basis.is_empty() && !basis.contains_key(&self.source);
        self.needs_report = is_forgotten || !self.lost.is_empty();

        !self.needs_report
    }
}
