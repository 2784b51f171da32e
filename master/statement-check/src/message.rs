//! A [`Job`] as dmctl and the console get it.
//!
//! The job is a check of the application's statements against the target. A digest is *compared* if
//! its query ran on both servers and their results were compared.

use dm_cutover::Address;
use dm_model::human::plural;
use dm_proto::{
    pb,
    statements::{StatementCheckState, StatementEffect},
};
use dm_statement::verdict::{Count, Effect, Report, Statement, Verdict};

use crate::Job;

/// How much of a report a caller may see.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Detail {
    /// Only the causes of findings, and counts. Even digest texts, whose values are replaced by
    /// `?`, are left out, because an application can put data into an alias.
    Causes,
    /// Also the statements, with examples that contain values.
    Statements,
}

impl Job {
    /// The progress, the error or the report.
    pub fn to_message(&self, detail: Detail) -> pb::StatementCheck {
        let brief = |state: StatementCheckState, summary| pb::StatementCheck {
            state: state.into(),
            summary,
            ..Default::default()
        };

        // A job sets its outcome before it cancels itself, so this must be read first.
        let has_ended = self.cancel.is_cancelled();
        let message = match self.outcome.get() {
            Some(Ok((report, target))) => of_report(report, target, detail),
            Some(Err(error)) => brief(StatementCheckState::Failed, error.clone()),
            None if has_ended => brief(
                StatementCheckState::Failed,
                "the check was stopped before it had a result".into(),
            ),
            None => brief(StatementCheckState::Running, self.progress.borrow().clone()),
        };

        pb::StatementCheck { id: self.id, began_at: self.began_at.0, ..message }
    }
}

/// The evidence of a report in one sentence.
pub(crate) fn coverage(report: &Report) -> String {
    if report.total.n_kinds == 0 {
        return "No statement of the application was checked.".to_owned();
    }
    format!(
        "Checked {}% of {} from {}; compared the answers of {} of {}.",
        report.checked_percent(),
        plural(report.total.n_calls, "call"),
        report.origins.join(" and "),
        report.compared.n_kinds,
        plural(report.total.n_kinds, "digest"),
    )
}

fn of_report(report: &Report, target: &Address, detail: Detail) -> pb::StatementCheck {
    let shown = |statements: &[Statement]| match detail {
        Detail::Causes => Vec::new(),
        Detail::Statements => statements.iter().map(kind).collect(),
    };
    let findings = report.findings.iter().map(|finding| pb::StatementGroup {
        effect: effect(finding.cause.effect).into(),
        msg: finding.cause.text.clone(),
        fix: finding.cause.fix.clone(),
        sql: finding.cause.commands.clone(),
        command: target.script(finding.cause.commands.clone()),
        count: Some(count(finding.count)),
        statements: shown(&finding.statements),
    });

    let gaps = report.gaps.iter().map(|gap| pb::StatementGroup {
        effect: StatementEffect::NotChecked.into(),
        msg: gap.reason.clone(),
        fix: gap.remedy.clone(),
        count: Some(count(gap.count)),
        statements: shown(&gap.statements),
        ..Default::default()
    });

    let (state, verdict) = match report.verdict() {
        Verdict::Ok => (StatementCheckState::Ok, "No findings.".to_owned()),
        Verdict::Findings => {
            (StatementCheckState::Findings, plural(report.findings.len(), "finding") + ".")
        }
        Verdict::NotChecked if report.checked.n_kinds == 0 => {
            (StatementCheckState::NotChecked, "No verdict.".to_owned())
        }
        Verdict::NotChecked => {
            (StatementCheckState::NotChecked, "No findings, but a part was not checked.".to_owned())
        }
    };

    pb::StatementCheck {
        state: state.into(),
        summary: format!("{verdict} {}", coverage(report)),
        origins: report.origins.clone(),
        total: Some(count(report.total)),
        checked: Some(count(report.checked)),
        compared: Some(count(report.compared)),
        checked_percent: report.checked_percent(),
        findings: findings.collect(),
        gaps: gaps.collect(),
        ..Default::default()
    }
}

pub(crate) fn effect(effect: Effect) -> StatementEffect {
    match effect {
        Effect::Refused => StatementEffect::Refused,
        Effect::DifferentAnswer => StatementEffect::DifferentAnswer,
        Effect::FullScan => StatementEffect::FullScan,
        Effect::Restart => StatementEffect::Restart,
        Effect::Schema | Effect::Guess => StatementEffect::Schema,
    }
}

fn count(Count { n_kinds, n_calls }: Count) -> pb::StatementCount {
    pb::StatementCount { kinds: n_kinds, calls: n_calls }
}

fn kind(statement: &Statement) -> pb::StatementKind {
    let Statement { database, text, n_calls, example } = statement.clone();
    pb::StatementKind {
        database,
        text,
        calls: n_calls,
        example: example.sql,
        observation: example.observation,
    }
}
