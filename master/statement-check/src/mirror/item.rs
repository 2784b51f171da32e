//! The checklist's item Mirror. It goes into the Raft log and to viewers, so it has causes and
//! counts, and no statement.
//!
//! A refused statement blocks the cutover. A slower query only warns, because only the
//! application's owner knows what is fast enough.
//!
//! A new mirror inherits the refusals of the previous one until it has disproved them, so that a
//! short mirror cannot make the checklist pass.

use std::collections::BTreeSet;

use dm_cutover_machine::checklist::{Finding, Item, Severity, Topic};
use dm_model::{
    TaskName, UnixMillis, command,
    error::{Class, Code, Coded, Level, Scope},
    human::{self, plural},
};
use dm_proto::{
    pb,
    statements::{StatementCheckState, StatementEffect},
};

use super::Mirror;
use crate::message::Detail;

/// `dmctl mirror` lists all gaps.
const MAX_GAPS: usize = 3;
/// Only the most severe findings are stored, so that a verdict fits into one value of the
/// replicated key-value space.
const MAX_STORED_FINDINGS: usize = 64;
/// The IDs of so many failed digests fit into the same value. If more have failed, a later mirror
/// needs to try only the stored ones.
const MAX_FAILED_DIGESTS: usize = 256;

const NOT_RETRIED: &str = "The errors of an earlier mirror still count, \
                           because this one has not tried all their statements. \
                           Run those during a mirror. If the application no longer sends them, \
                           mirror at least as many calls as before.";

/// What a mirror means for a cutover. Unlike its report, it has no values, so it can be stored and
/// outlive the leader.
#[derive(Debug, PartialEq, Eq)]
pub struct Verdict {
    began_at: UnixMillis,
    item: Item,
    basis: Basis,
}

/// What a later mirror must do to disprove the refusals of a verdict: try all of `failed_digests`,
/// or at least `n_tried_calls` calls.
#[derive(Debug, PartialEq, Eq)]
struct Basis {
    /// The IDs of the digests that had an error in the target.
    failed_digests: BTreeSet<String>,
    n_tried_calls: u64,
}

#[derive(Debug, thiserror::Error)]
enum MirrorProblem {
    #[error("{0}")]
    Refused(String),
    #[error("{0}")]
    Slower(String),
    #[error("{0}")]
    NotTried(String),
}

impl Coded for MirrorProblem {
    fn code(&self) -> Code {
        let (number, workaround) = match self {
            Self::Refused(_) => {
                (63500, "Apply the fix that `dmctl mirror TASK --stop` prints, and mirror again.")
            }
            Self::Slower(_) => (
                63501,
                "`dmctl mirror TASK --stop` prints the queries, and their plans on both servers.",
            ),
            Self::NotTried(_) => {
                (63502, "Repeat `dmctl mirror TASK` while the application uses dm-proxy.")
            }
        };

        Code::new(number, Class::DmMaster, Scope::NotSet, Level::Medium, workaround)
    }
}

impl Mirror {
    /// A refused statement blocks, and a slower query is a warning. A running mirror gives its
    /// results so far. The refusals of `earlier` still count until this mirror has ended, and has
    /// tried their digests or as many calls.
    pub fn verdict(&self, task: &TaskName, earlier: Option<&Verdict>) -> Verdict {
        Verdict::of(self.to_message(Detail::Causes), task, earlier)
    }

    /// The [verdict](Self::verdict), if it must replace `stored`: it is final, or it has a further
    /// refusal.
    pub fn verdict_to_store(&self, task: &TaskName, stored: Option<&Verdict>) -> Option<Verdict> {
        let report = self.to_message(Detail::Causes);
        let is_final = report.state() != Some(StatementCheckState::Running);
        let mut verdict = Verdict::of(report, task, stored);
        verdict.item.findings.truncate(MAX_STORED_FINDINGS);

        let is_new = |refusal: &Finding| {
            !stored.is_some_and(|stored| has_id_of(&stored.item.findings, refusal))
        };
        let has_new_refusal = verdict.refusals().any(is_new);

        (is_final || has_new_refusal).then_some(verdict)
    }
}

impl Verdict {
    /// The checklist's item, whose summary begins with the mirror's age.
    pub fn into_item(self, now: UnixMillis) -> Item {
        let age = human::seconds(now.0.saturating_sub(self.began_at.0).max(0) / 1000);
        Item { summary: format!("The mirror began {age} ago. {}", self.item.summary), ..self.item }
    }

    /// What remains of it for a later task of the same name. That may migrate other tables, so
    /// nothing has passed for it, but the target has still refused the application's statements.
    pub fn into_refusals(self) -> Option<Self> {
        let refusals: Vec<_> = self.refusals().cloned().collect();
        if refusals.is_empty() {
            return None;
        }

        let summary = "It belongs to an earlier task of this name, so only its errors count.";
        Some(Self { item: Item::new(Topic::Mirror, summary, refusals), ..self })
    }

    /// The stored form. `target` is the address of the server that was tried.
    pub fn encode(&self, target: &str) -> Vec<u8> {
        let stored = (
            target,
            self.began_at,
            &self.item,
            &self.basis.failed_digests,
            self.basis.n_tried_calls,
        );
        serde_json::to_vec(&stored).expect("invariant: a verdict has only JSON's types")
    }

    /// `None` if `bytes` are about another server than `target`.
    pub fn decode(bytes: &[u8], target: &str) -> Option<Self> {
        let (tried, began_at, item, failed_digests, n_tried_calls): (
            String,
            UnixMillis,
            Item,
            BTreeSet<String>,
            u64,
        ) = serde_json::from_slice(bytes).ok()?;

        (tried == target).then_some(Self {
            began_at,
            item,
            basis: Basis { failed_digests, n_tried_calls },
        })
    }

    fn of(report: pb::MirrorReport, task: &TaskName, earlier: Option<&Self>) -> Self {
        let command = command!("dmctl mirror {}", task).to_string();
        let mut findings: Vec<_> =
            report.findings.iter().map(|group| finding(group, &command)).collect();

        let earlier = earlier.filter(|earlier| earlier.outlasts(&report));
        let basis = Basis::of(&report, earlier.map(|earlier| &earlier.basis));
        let refusals = earlier.into_iter().flat_map(Self::refusals);
        let inherited: Vec<_> =
            refusals.filter(|refusal| !has_id_of(&findings, refusal)).cloned().collect();

        let mut summary = super::report::coverage(&report);
        if !inherited.is_empty() && report.state() != Some(StatementCheckState::Running) {
            summary = format!("{summary} {NOT_RETRIED}");
        }

        findings.extend(inherited);
        findings.extend(report.gaps.iter().take(MAX_GAPS).map(|group| Finding {
            fix: group.fix.clone(),
            ..Finding::new(Severity::NotChecked, &MirrorProblem::NotTried(with_calls(group)))
        }));

        let began_at = UnixMillis(report.began_at);
        if report.tried_calls == 0 {
            findings
                .push(Finding::new(Severity::NotChecked, &MirrorProblem::NotTried(report.summary)));
            return Self {
                began_at,
                item: Item::new(Topic::Mirror, "It has tried nothing.", findings),
                basis,
            };
        }

        let evidence =
            format!("{}% of {}", report.tried_percent, plural(report.calls, "mirrored call"));
        let item = Item::new(Topic::Mirror, summary, findings).with_evidence(evidence);

        Self { began_at, item, basis }
    }

    /// Whether it has refusals that the `later` mirror does not disprove. An application that was
    /// fixed no longer sends the digests that failed, so a mirror of as many calls disproves them,
    /// too.
    fn outlasts(&self, later: &pb::MirrorReport) -> bool {
        let has_result =
            later.state() != Some(StatementCheckState::Running) && later.tried_calls > 0;
        let is_as_thorough = later.tried_calls >= self.basis.n_tried_calls
            || self.basis.untried_by(later).is_empty();
        self.refusals().next().is_some() && !(has_result && is_as_thorough)
    }

    fn refusals(&self) -> impl Iterator<Item = &Finding> {
        self.item.findings.iter().filter(|finding| finding.severity == Severity::Blocks)
    }
}

impl Basis {
    /// The basis of `report`, plus the failed digests of `earlier` that `report` has not tried.
    fn of(report: &pb::MirrorReport, earlier: Option<&Self>) -> Self {
        let mut failed_digests =
            earlier.map(|earlier| earlier.untried_by(report)).unwrap_or_default();
        let failed = report.digests.iter().filter(|digest| digest.errors > 0);
        let n_free = MAX_FAILED_DIGESTS.saturating_sub(failed_digests.len());
        failed_digests.extend(failed.map(|digest| digest.id.clone()).take(n_free));

        Self {
            failed_digests,
            n_tried_calls: report
                .tried_calls
                .max(earlier.map_or(0, |earlier| earlier.n_tried_calls)),
        }
    }

    /// The failed digests that `report` lacks.
    fn untried_by(&self, report: &pb::MirrorReport) -> BTreeSet<String> {
        let mut untried = self.failed_digests.clone();
        for digest in &report.digests {
            untried.remove(&digest.id);
        }
        untried
    }
}

fn has_id_of(findings: &[Finding], refusal: &Finding) -> bool {
    findings.iter().any(|finding| finding.id == refusal.id)
}

fn finding(group: &pb::StatementGroup, command: &str) -> Finding {
    if group.effect() == Some(StatementEffect::Restart) {
        let finding = Finding::new(Severity::Warning, &MirrorProblem::Refused(with_calls(group)));
        return Finding { fix: group.fix.clone(), ..finding };
    }

    let finding = if group.effect() == Some(StatementEffect::Slower) {
        Finding::new(Severity::Warning, &MirrorProblem::Slower(with_calls(group)))
    } else {
        Finding::new(Severity::Blocks, &MirrorProblem::Refused(with_calls(group)))
            .about([&group.msg])
    };

    let fix = format!(
        "{} `{command} --stop` prints the details. After the fix, repeat `{command}`.",
        group.fix
    );
    Finding { fix, ..finding }
}

fn with_calls(group: &pb::StatementGroup) -> String {
    match group.count.unwrap_or_default().calls {
        0 => group.msg.clone(),
        n_calls => format!("{}; {}", group.msg, plural(n_calls, "call")),
    }
}
