//! A validator's status in DM's form, for `query-status` and `validation status`.

use dm_model::{Location, Stage, SubtaskId};
use dm_validation::record::{ChangeCounts, DifferenceCounts, Mode, Status, Verdict};

use crate::{convert::position_text, pb};

/// The verdict if all tables were compared and no difference is open.
pub const VALID: &str = "valid";
/// The verdict if a row or a table differs.
pub const DIFFERENT: &str = "different";
/// The verdict if nothing is known to differ, but some tables were not compared.
pub const INCOMPLETE: &str = "incomplete";
/// The verdict instead of `valid` if the source may have changes that the comparison does not cover.
pub const STALE: &str = "stale";

impl pb::ValidationStatus {
    /// Turns the verdict `valid` into `stale`. Other verdicts stay.
    pub fn mark_stale(&mut self, reason: &str) {
        if let Some(comparison) = self.comparison.as_mut().filter(|it| it.verdict == VALID) {
            (comparison.verdict, comparison.stale_reason) = (STALE.to_owned(), reason.to_owned());
        }
    }

    /// Why the verdict is `stale`; `None` for other verdicts.
    pub fn stale_reason(&self) -> Option<&str> {
        self.comparison.as_ref().filter(|it| it.verdict == STALE).map(|it| it.stale_reason.as_str())
    }
}

/// The value of a `verdict` field.
pub fn verdict_text(verdict: Verdict) -> &'static str {
    match verdict {
        Verdict::Valid => VALID,
        Verdict::Incomplete(_) => INCOMPLETE,
        Verdict::Different => DIFFERENT,
    }
}

/// The status of the validator of a subtask that is in `subtask_stage`.
pub fn status(id: &SubtaskId, status: &Status, subtask_stage: Stage) -> pb::ValidationStatus {
    let is_ahead = |cutover: &&Location| !status.validated.as_ref().is_some_and(|it| it.has_reached(cutover));
    let (validator_binlog, validator_binlog_gtid) = texts(status.validated.as_ref());
    let (cutover_binlog_pos, cutover_binlog_gtid) = texts(status.cutover.as_ref().filter(is_ahead));
    let DifferenceCounts { n_open, n_ignored, n_resolved, n_repaired } = status.differences;
    pb::ValidationStatus {
        task: id.task.to_string(),
        source: id.source.to_string(),
        mode: status.mode.as_str().to_owned(),
        stage: stage(status, subtask_stage).into(),
        validator_binlog,
        validator_binlog_gtid,
        result: status.error.as_ref().map(|error| pb::ProcessResult::failed([error])),
        processed_rows_status: changes(status.processed),
        pending_rows_status: changes(status.pending),
        error_rows_status: format!("new/ignored/resolved: {n_open}/{n_ignored}/{}", n_resolved + n_repaired),
        cutover_binlog_pos,
        cutover_binlog_gtid,
        comparison: Some(comparison(status)),
    }
}

fn stage(status: &Status, subtask_stage: Stage) -> pb::Stage {
    if status.is_stopped || status.mode == Mode::None {
        pb::Stage::Stopped
    } else if status.mode == Mode::Once && status.tables.is_some_and(|tables| tables.n_pending == 0) {
        pb::Stage::Finished
    } else {
        subtask_stage.into()
    }
}

fn comparison(status: &Status) -> pb::ValidationComparison {
    let tables = status.tables.unwrap_or_default();
    pb::ValidationComparison {
        verdict: verdict_text(status.verdict(None)).to_owned(),
        round: status.round,
        finished_round: status.finished_round,
        rows: status.n_round_rows,
        estimate_total_rows: status.n_estimated_rows,
        total_tables: tables.n_pending + tables.n_compared + tables.n_different + tables.n_not_compared,
        pending_tables: tables.n_pending,
        different_tables: tables.n_different,
        not_compared_tables: tables.n_not_compared,
        open_differences: status.differences.n_open,
        ignored_differences: status.differences.n_ignored,
        budget_percent: status.budget.percent(),
        stale_reason: String::new(),
        waiting: status.waiting.clone().unwrap_or_default(),
    }
}

fn changes(ChangeCounts { n_inserts, n_updates, n_deletes }: ChangeCounts) -> String {
    format!("insert/update/delete: {n_inserts}/{n_updates}/{n_deletes}")
}

/// The position and the GTID set.
fn texts(location: Option<&Location>) -> (String, String) {
    let Some(location) = location else { return Default::default() };
    (position_text(&location.position), location.gtid.as_ref().map(ToString::to_string).unwrap_or_default())
}
