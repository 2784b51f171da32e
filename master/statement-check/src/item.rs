//! The checklist's item Statements. It goes into the Raft log and to viewers, so it has causes and
//! counts, and no statement.
//!
//! Before a cutover, this runs a short check of the application's statements against the target. A
//! *cause* is one reason why statements fail or behave differently there. A `Job` is an earlier
//! `dmctl check-statements`.

use std::time::{Duration, Instant};

use dm_cutover::{Inventory, Migration, checklist::Recorded, proof::TaskStatus};
use dm_cutover_machine::checklist::{Finding, Item, Severity, Topic};
use dm_model::{
    command,
    error::{Class, Code, Coded, Level, Scope},
    human::plural,
};
use dm_statement::verdict::{Count, Effect, Report};

use crate::{Job, Proxied, Request, Throttles, message::coverage};

/// The limit is short, because a person waits for the cutover's dry run. The statements with the
/// most calls are checked first.
const TIME_LIMIT: Duration = Duration::from_secs(15);
/// `check-statements` lists all gaps.
const MAX_GAPS: usize = 3;

#[derive(Debug, thiserror::Error)]
enum StatementProblem {
    #[error("{0}")]
    Found(String),
    #[error("{0}")]
    NotChecked(String),
}

impl Coded for StatementProblem {
    fn code(&self) -> Code {
        let (number, workaround) = match self {
            Self::Found(_) => (
                61700,
                "`dmctl check-statements TASK` shows the statements, and the fix for each cause.",
            ),
            Self::NotChecked(_) => {
                (61701, "Run `dmctl check-statements TASK --log FILE` with a log of the source.")
            }
        };
        Code::new(number, Class::DmMaster, Scope::NotSet, Level::Medium, workaround)
    }
}

/// Checks the statements now, with the log of the task's `last` job if it had one. If this check
/// fails, runs out of time, or compares less than that job did, the findings of that job still
/// count.
///
/// Also returns the report, which is evidence for the items Settings and Objects.
pub async fn checklist_item(
    migration: &Migration,
    inventory: &Inventory,
    status: &impl TaskStatus,
    throttles: Throttles,
    proxied: Proxied,
    last: Option<&Job>,
) -> (Item, Report) {
    let request = Request {
        workload: last.and_then(|job| job.log.as_deref()),
        proxied,
        time_limit: TIME_LIMIT,
        throttles,
    };

    let began = Instant::now();
    let (mut report, errors) =
        match Box::pin(crate::check(migration, inventory, status, request)).await {
            Ok(report) => (report, Vec::new()),
            Err(failure) => (Report::default(), failure.0),
        };
    if let Some(Ok((earlier, _))) = last.and_then(|job| job.outcome.get())
        && (began.elapsed() >= TIME_LIMIT
            || !errors.is_empty()
            || report.compared.n_kinds < earlier.compared.n_kinds)
    {
        inherit(&mut report, earlier);
    }

    let found = report.findings.iter().map(|reported| {
        let severity = match reported.cause.effect {
            Effect::Refused | Effect::DifferentAnswer | Effect::Schema => Severity::Blocks,
            Effect::Guess => migration.options.difference_severity(),
            Effect::FullScan | Effect::Restart => Severity::Warning,
        };
        let finding = Finding::new(
            severity,
            &StatementProblem::Found(with_calls(&reported.cause.text, reported.count)),
        );

        // `about` derives the finding's id from the cause alone, so that an operator's acceptance
        // still holds when the number of calls changes.
        Finding { fix: reported.cause.fix.clone(), ..finding }
            .about([&reported.cause.text])
            .with_command(migration.target_address().script(reported.cause.commands.clone()))
    });

    let command = command!("dmctl check-statements {}", migration.task).to_string();
    let gaps = report.gaps.iter().take(MAX_GAPS).map(|gap| Finding {
        fix: gap.remedy.replace("with --log", &format!("with `{command} --log FILE`")),
        ..Finding::new(
            Severity::NotChecked,
            &StatementProblem::NotChecked(with_calls(&gap.reason, gap.count)),
        )
    });

    let errors = errors.into_iter().map(|it| Finding { severity: Severity::NotChecked, ..it });
    let findings: Vec<_> = found.chain(gaps).chain(errors).collect();
    let mut summary = coverage(&report);
    if !findings.is_empty() && report.total.n_kinds > 0 {
        summary += &format!(" `{command}` shows examples.");
    }

    let mut item = Item::new(Topic::Statements, summary, findings);
    if report.checked.n_kinds > 0 {
        let calls = plural(report.total.n_calls, "recorded call");
        item = item.with_evidence(format!("{}% of {calls}", report.checked_percent()));
    }

    (item, report)
}

/// The application's statements in `report`, as evidence for other items of the checklist.
pub fn recorded(report: &Report) -> Recorded<'_> {
    Recorded {
        statements: report.samples.iter().map(|sample| sample.sql.reveal()).collect(),
        digests: report.samples.iter().map(dm_workload::Sample::pattern).collect(),
        is_complete: report.has_all_statements(),
        is_checked: report.checked.n_kinds > 0,
        own_variables: report.own_variables.unwrap_or_default().names(),
        charsets: report.samples.iter().map(|sample| sample.settings.charset()).collect(),
    }
}

/// Adds the findings of `earlier` that an incomplete check has not reached.
fn inherit(report: &mut Report, earlier: &Report) {
    for mut finding in earlier.findings.iter().cloned() {
        if report.findings.iter().all(|it| it.cause.text != finding.cause.text) {
            finding.cause.fix += " This finding is from the last `dmctl check-statements`; \
                                  repeat that after the fix.";
            report.findings.push(finding);
        }
    }
}

fn with_calls(text: &str, count: Count) -> String {
    if count.n_calls == 0 {
        text.to_owned()
    } else {
        format!("{text}; {}", plural(count.n_calls, "call"))
    }
}
