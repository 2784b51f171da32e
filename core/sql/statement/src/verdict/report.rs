//! The result of a check. Only an [`Example`] and the samples have values of the application.

use std::collections::BTreeSet;

use dm_workload::{Form, Sample, Variables};

/// What a check found, and how much of the workload it covers.
#[derive(Debug, Clone, Default)]
pub struct Report {
    /// Where the workload came from: "performance_schema of source s1", "the log".
    pub origins: Vec<String>,
    /// The application's statements on the task's tables.
    pub total: Count,
    /// Those with a verdict: compared, or refused or accepted where no more can be known (writes,
    /// `RAND()`).
    pub checked: Count,
    /// Those of `checked` that ran on both servers.
    pub compared: Count,
    /// The most calls first.
    pub findings: Vec<Finding>,
    /// What was not checked, the most calls first. A gap of unknown size has a count of 0.
    pub gaps: Vec<CoverageGap>,
    /// The variables that every session had set by itself when it used the task's tables. `None`
    /// without such a session.
    pub own_variables: Option<Variables>,
    /// All samples that concern the task, whether or not they were checked.
    pub samples: Vec<Sample>,
    /// Some statements of the application were not recorded.
    pub(super) has_unknown_statements: bool,
    /// The words of the unchecked statements that may write, in lower case.
    pub(super) untried_words: BTreeSet<String>,
}

/// An amount of workload. A kind is a statement without its values.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Count {
    pub n_kinds: u64,
    pub n_calls: u64,
}

/// The digests that have one cause in common.
#[derive(Debug, Clone)]
pub struct Finding {
    pub cause: Cause,
    /// 0 for [`Effect::Schema`] and [`Effect::Guess`].
    pub count: Count,
    /// The five kinds with the most calls.
    pub statements: Vec<Statement>,
}

/// Why statements behave differently in the target. It has no values.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Cause {
    pub effect: Effect,
    /// A sentence without its full stop.
    pub text: String,
    /// What to do, in sentences.
    pub fix: String,
    /// SQL for the target that carries out `fix`. Empty if the application must change.
    pub commands: Vec<String>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Effect {
    Refused,
    DifferentAnswer,
    FullScan,
    /// The table definitions predict a failure that the source's workload cannot show.
    Schema,
    /// As `Schema`, but only a column's type suggests that the application is affected.
    Guess,
    /// The target refuses a query of a driver, which sends another after a restart.
    Restart,
}

/// One digest: a statement without its values.
#[derive(Debug, Clone, Default)]
pub struct Statement {
    pub database: String,
    /// With `?` for each value.
    pub text: String,
    pub n_calls: u64,
    pub example: Example,
}

/// A statement with values of the application. It must not reach a user with the viewer role, a log
/// or a Raft entry, so `Debug` hides it.
#[derive(Clone, Default)]
pub struct Example {
    pub sql: String,
    /// The target's error message, or how the answers or plans differ.
    pub observation: String,
}

/// Statements that were not checked for one reason.
#[derive(Debug, Clone)]
pub struct CoverageGap {
    /// A sentence without its full stop, and without values.
    pub reason: String,
    /// How to have them checked, in sentences.
    pub remedy: String,
    pub count: Count,
    /// The five kinds with the most calls.
    pub statements: Vec<Statement>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Verdict {
    /// There are statements, each was checked, and none has a finding.
    Ok,
    Findings,
    /// No finding, but the workload is empty or has gaps.
    NotChecked,
}

impl Report {
    pub fn verdict(&self) -> Verdict {
        if !self.findings.is_empty() {
            Verdict::Findings
        } else if self.gaps.is_empty() && self.checked.n_kinds > 0 {
            Verdict::Ok
        } else {
            Verdict::NotChecked
        }
    }

    /// Whether the application was recorded, and `samples` has the whole text of all its digests.
    pub fn has_all_statements(&self) -> bool {
        self.own_variables.is_some()
            && !self.has_unknown_statements
            && self.samples.iter().all(|sample| sample.form != Form::Truncated)
    }

    /// Whether the report would have a finding if the target refused the application's writes to
    /// the table or view with this unqualified name: the application's statements were recorded,
    /// and no unchecked write mentions the name.
    pub fn covers_writes_to(&self, name: &str) -> bool {
        let is_mentioned =
            words(&name.to_lowercase()).all(|word| self.untried_words.contains(word));
        self.checked.n_kinds > 0 && !self.has_unknown_statements && !is_mentioned
    }

    /// The share of the calls that was checked, rounded down. 0 for an empty workload.
    pub fn checked_percent(&self) -> u32 {
        (u128::from(self.checked.n_calls) * 100).checked_div(self.total.n_calls.into()).unwrap_or(0)
            as u32
    }
}

impl Cause {
    pub(crate) fn new(effect: Effect, text: impl Into<String>, fix: impl Into<String>) -> Self {
        Self { effect, text: text.into(), fix: fix.into(), commands: Vec::new() }
    }
}

impl Count {
    pub(crate) fn add(&mut self, n_kinds: u64, n_calls: u64) {
        *self =
            Self { n_kinds: self.n_kinds + n_kinds, n_calls: self.n_calls.saturating_add(n_calls) };
    }
}

impl std::fmt::Debug for Example {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Example(..)")
    }
}

/// The identifiers and keywords of a [`Statement`]'s text.
pub(super) fn words(text: &str) -> impl Iterator<Item = &str> {
    text.split(|it: char| !it.is_alphanumeric() && it != '_' && it != '$')
        .filter(|it| !it.is_empty())
}
