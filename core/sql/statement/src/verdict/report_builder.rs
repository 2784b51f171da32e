//! Groups the outcomes of statements by cause, and counts the share that was checked.
//!
//! This builds the report of `dmctl check-statements`.

use std::{cmp::Reverse, collections::BTreeMap};

use dm_workload::{Sample, Variables};

use crate::verdict::{
    Cause, Count, CoverageGap, Effect, Example, Finding, Report, Statement, Unchecked,
    report::words,
};

/// The number of digests that a finding or a gap lists.
const N_SHOWN: usize = 5;

/// What the check of one sample has shown.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Outcome {
    /// The target accepts it, and it has no answer that could be compared.
    Accepted,
    /// Both servers gave the same answer.
    Equal,
    Found(Cause),
    /// The target is known to accept the statement without acting on all of it. No answer was
    /// compared.
    Ignored(Cause),
    Unchecked(Unchecked),
}

/// A [`Report`] in progress.
#[derive(Debug, Default)]
pub struct ReportBuilder {
    report: Report,
    findings: BTreeMap<Cause, Group>,
    gaps: BTreeMap<Unchecked, Group>,
}

#[derive(Debug, Default)]
struct Group {
    count: Count,
    statements: Vec<Statement>,
}

impl From<Unchecked> for Outcome {
    fn from(reason: Unchecked) -> Self {
        Self::Unchecked(reason)
    }
}

impl ReportBuilder {
    /// Adds a kind with the outcomes of its samples. It counts once for each cause. Without a
    /// finding, one unchecked sample makes it a gap. Without outcomes it is no part of the
    /// workload.
    pub fn add(&mut self, statement: &Statement, outcomes: Vec<(Outcome, Example)>) {
        if outcomes.is_empty() {
            return;
        }

        let mut causes = BTreeMap::new();
        let mut gap = None;
        let mut is_compared = false;

        for (outcome, example) in outcomes {
            match outcome {
                Outcome::Accepted => {}
                Outcome::Equal => is_compared = true,
                Outcome::Found(cause) => {
                    is_compared |= cause.effect == Effect::DifferentAnswer;
                    causes.entry(cause).or_insert(example);
                }
                Outcome::Ignored(cause) => {
                    causes.entry(cause).or_insert(example);
                }
                Outcome::Unchecked(reason) => gap = gap.or(Some((reason, example))),
            }
        }

        self.report.total.add(1, statement.n_calls);

        // A full scan is found from the plan alone, which says nothing about the answer. So a kind
        // with only such findings is still a gap.
        if let Some((reason, example)) = gap
            && causes.keys().all(|cause| cause.effect == Effect::FullScan)
        {
            self.gaps.entry(reason).or_default().add(statement, example);
            let text = statement.text.to_lowercase();
            // The statement may write, so remember its names for `Report::covers_writes_to`.
            if words(&text).next() != Some("select") {
                self.report.untried_words.extend(words(&text).map(str::to_owned));
            }
        } else {
            self.report.checked.add(1, statement.n_calls);
            if is_compared {
                self.report.compared.add(1, statement.n_calls);
            }
        }

        for (cause, example) in causes {
            self.findings.entry(cause).or_default().add(statement, example);
        }
    }

    /// Adds calls whose statements are not known. `n_calls` is 0 if their number is not known
    /// either.
    pub fn add_coverage_gap(&mut self, reason: Unchecked, n_calls: u64) {
        self.report.total.add(0, n_calls);
        self.report.has_unknown_statements = true;
        self.gaps.entry(reason).or_default().count.add(0, n_calls);
    }

    /// Adds sessions that used the task's tables, and had set the variables `own` by themselves.
    pub fn add_sessions(&mut self, own: Variables) {
        self.report.own_variables =
            Some(self.report.own_variables.map_or(own, |others| others.intersection(own)));
    }

    /// See [`Report::samples`].
    pub fn add_sample(&mut self, sample: Sample) {
        self.report.samples.push(sample);
    }

    /// Adds a finding without statements.
    pub fn add_cause(&mut self, cause: Cause) {
        self.findings.entry(cause).or_default();
    }

    pub fn into_report(mut self, origins: Vec<String>) -> Report {
        if self.report.total.n_kinds == 0 && self.gaps.is_empty() {
            self.add_coverage_gap(Unchecked::EmptyWorkload, 0);
        }

        let mut report = Report { origins, ..self.report };
        for (cause, Group { count, statements }) in self.findings {
            report.findings.push(Finding { cause, count, statements });
        }

        for (reason, Group { count, statements }) in self.gaps {
            let (reason, remedy) = reason.describe();
            report.gaps.push(CoverageGap { reason, remedy, count, statements });
        }

        report.findings.sort_by_key(|it| Reverse(it.count.n_calls));
        report.gaps.sort_by_key(|it| Reverse(it.count.n_calls));
        report
    }
}

impl Group {
    fn add(&mut self, statement: &Statement, example: Example) {
        self.count.add(1, statement.n_calls);
        self.statements.push(Statement { example, ..statement.clone() });
        self.statements.sort_by_key(|it| Reverse(it.n_calls));
        self.statements.truncate(N_SHOWN);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::verdict::Verdict;

    #[test]
    fn a_full_scan_does_not_hide_that_no_answer_was_compared() {
        let outcomes =
            [Outcome::Found(Cause::new(Effect::FullScan, "", "")), Unchecked::OverLimit.into()];
        let mut builder = ReportBuilder::default();
        builder.add(&Statement::default(), outcomes.map(|it| (it, Example::default())).into());
        let report = builder.into_report(Vec::new());
        assert_eq!((report.findings.len(), report.gaps.len(), report.checked.n_kinds), (1, 1, 0));
    }

    #[test]
    fn writes_are_covered_unless_statements_are_unknown_or_an_unchecked_write_has_the_name() {
        let recorded = || {
            let mut builder = ReportBuilder::default();
            for (text, outcome) in [
                ("INSERT INTO orders VALUES (?)", Outcome::Accepted),
                ("SELECT * FROM paid", Unchecked::NoValues.into()),
                ("UPDATE `Open orders` SET n = (SELECT ?)", Unchecked::EvaluatedByTiDb.into()),
            ] {
                let statement = Statement { text: text.to_owned(), ..Statement::default() };
                builder.add(&statement, vec![(outcome, Example::default())]);
            }

            builder
        };

        let report = recorded().into_report(Vec::new());
        assert!(report.covers_writes_to("paid"));
        assert!(!report.covers_writes_to("open Orders"));

        let mut incomplete = recorded();
        incomplete.add_coverage_gap(Unchecked::PreparedStatements, 1);
        assert!(!incomplete.into_report(Vec::new()).covers_writes_to("paid"));
        assert!(!Report::default().covers_writes_to("paid"));
    }

    #[test]
    fn kinds_count_once_for_each_cause_and_the_most_calls_come_first() {
        let found = |text: &str| Outcome::Found(Cause::new(Effect::Refused, text, ""));
        let mut builder = ReportBuilder::default();
        for (n_calls, outcomes) in [
            (5, vec![found("a"), found("a"), Unchecked::Unstable.into()]),
            (3, vec![found("b")]),
            (4, vec![Outcome::Accepted, found("b")]),
            (8, vec![Outcome::Equal, Unchecked::Unstable.into()]),
            (99, vec![]),
        ] {
            let outcomes = outcomes.into_iter().map(|it| (it, Example::default())).collect();
            builder.add(&Statement { n_calls, ..Statement::default() }, outcomes);
        }

        let report = builder.into_report(Vec::new());
        let findings = report
            .findings
            .iter()
            .map(|it| (&*it.cause.text, it.count.n_calls, it.statements[0].n_calls));
        assert_eq!(findings.into_iter().collect::<Vec<_>>(), [("b", 7, 4), ("a", 5, 5)]);
        assert_eq!((report.checked_percent(), report.gaps.len()), (60, 1));
        assert_eq!(ReportBuilder::default().into_report(Vec::new()).verdict(), Verdict::NotChecked);
    }
}
