//! The line of `migrate` with the result of validation. Its label is `Validated` only if the target
//! equals the source as it is now. If the source is a replica that lags behind its primary, the
//! line says so, but does not wait: a delayed replica may never catch up.

use anyhow::{Result, ensure};
use dm_proto::{
    pb::{
        GetValidationStatusRequest, QueryStatusListResponse, ValidationReportRequest,
        ValidationStatus,
    },
    validation::{SOURCE_BEHIND, ShownVerdict},
};

use super::screen::labelled;
use crate::{
    app::Globals,
    args::migrate::CopyFinding,
    commands::ask_idempotent,
    out,
    view::{self, validation::summary},
};

/// Remembers the last result, so that only a change is printed.
#[derive(Default)]
pub(super) struct Validated {
    label: &'static str,
}

impl Validated {
    /// A label and its text. `report` is the command that shows the details.
    pub(super) fn news(
        &mut self,
        status: &QueryStatusListResponse,
        report: &str,
    ) -> Option<(&'static str, String)> {
        let subtasks = status.subtasks();
        let validators = subtasks.map(|it| it.validation.clone()).collect::<Option<Vec<_>>>()?;
        let mut comparisons = validators.iter().flat_map(|it| &it.comparison);
        let details = || format!("{}\n{report}", summary(&validators));
        let (label, text) = if is_valid(&validators) {
            ("Validated", summary(&validators))
        } else if validators.iter().all(equals_source) {
            ("Validated", format!("{}, but {SOURCE_BEHIND}", summary(&validators)))
        } else if validators.iter().any(|it| it.verdict() == Some(ShownVerdict::Different)) {
            ("Different", details())
        } else if comparisons.all(|comparison| {
            comparison.finished_round > 0
                && comparison.pending_tables == 0
                && (comparison.verdict() != Some(ShownVerdict::Stale)
                    || comparison.stale_reason == SOURCE_BEHIND)
        }) {
            ("Incomplete", details())
        } else {
            return None;
        };

        (std::mem::replace(&mut self.label, label) != label).then_some((label, text))
    }
}

/// The last line of a migration that only copies. Any problem comes with the report, because the
/// cluster is about to stop.
///
/// # Errors
/// The target differs from the source, a table is not confirmed and that is not `accepted`, or the
/// result cannot be read.
pub(super) async fn of_copy(
    globals: &Globals,
    task: &str,
    accepted: &[CopyFinding],
) -> Result<String> {
    let request = GetValidationStatusRequest { task_name: task.to_owned(), ..Default::default() };
    let status = ask_idempotent(globals, request, async |master, request| {
        master.get_validation_status(request).await
    })
    .await?;
    ensure!(status.result, "{}", view::error::render(&status.msg));

    let text = summary(&status.validators);
    if is_valid(&status.validators) {
        return Ok(labelled("Validated", &text));
    }

    let request = ValidationReportRequest { task_name: task.to_owned() };
    let report = ask_idempotent(globals, request, async |master, request| {
        master.validation_report(request).await
    })
    .await?;

    out::line(&view::report::text(&report));
    ensure!(
        report.verdict() != Some(ShownVerdict::Different),
        "the copy is complete, but differs from the source"
    );
    ensure!(
        report.verdict() != Some(ShownVerdict::Incomplete)
            || accepted.contains(&CopyFinding::Incomplete),
        "the copy is complete, but validation cannot confirm the tables above\n\
         To accept that, run the same command with --accept incomplete"
    );

    Ok(labelled("Incomplete", &text))
}

/// Whether the target equals the source, even if that source lags behind its own primary.
fn equals_source(validator: &ValidationStatus) -> bool {
    validator.verdict() == Some(ShownVerdict::Valid)
        || validator.stale_reason() == Some(SOURCE_BEHIND)
}

fn is_valid(validators: &[ValidationStatus]) -> bool {
    validators.iter().all(|it| it.verdict() == Some(ShownVerdict::Valid))
}
