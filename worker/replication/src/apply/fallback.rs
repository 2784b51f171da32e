//! Decides how an applier continues after an attempt to commit a batch has failed.
//!
//! A batch may fail where the source's own transactions would not: it is larger, and its shared
//! statements change the rows in another order. So a batch that is too large or too slow is split
//! between its transactions, and a refusal counts only if it also occurs row by row.
//!
//! Each decision assumes that the attempt is certainly not committed (exactly-once.md rule 3).
//!
//! The applier begins with [`Attempt::first`], and calls [`Attempt::after`] at each failure. A scan
//! is a group of statements with which several rows of a table without a usable key are changed at
//! once. internals/batches.md, "When a batch fails", lists the decisions.

use std::time::Duration;

/// A transient error after the target has worked for this long counts as a timeout. A proxy's idle
/// limit, a query killer and an unanswered COMMIT have no error number that says so.
const MIN_TIMEOUT: Duration = Duration::from_secs(1);

/// How a batch's changes become statements, from the fastest way to the most literal one.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Strategy {
    /// Rows share statements, and parents share their cascades.
    Shared,
    /// The same, but no row takes a key before the cascade that may free it (ADR 157).
    CascadesFirst,
    /// One statement for each change. Rows without a usable key still share their table scans.
    RowByRow,
    /// One statement for each change, even if each of them scans its table.
    WithoutScans,
}

/// Why an attempt was not committed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Cause {
    DuplicateKey,
    /// Any other error that is about a statement or its rows.
    Refused,
    /// A statement or the transaction exceeds a limit of size or memory.
    TooLarge,
    /// The server has reported that a time limit is exceeded.
    TimedOut,
    /// A deadlock, a lock wait timeout or a write conflict.
    Conflict,
    /// Any other transient error, `after` the target has worked on the attempt for so long.
    Interrupted {
        after: Duration,
    },
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Failure {
    pub cause: Cause,
    /// The server has refused a statement that the rows of a scan share.
    pub is_in_scan: bool,
}

/// The properties of a batch that determine its fallbacks.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Contents {
    /// It has more than one source transaction or slice.
    pub is_divisible: bool,
    /// False if the task's settings already demand one statement for each change.
    pub shares_statements: bool,
    pub has_cascades: bool,
    /// It may insert and delete again a row whose key another shard holds
    /// (internals/shard-merge.md).
    pub may_have_transient_rows: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SplitCause {
    TooLarge,
    Timeout,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Decision {
    /// Repeat the same statements after a backoff. The caller limits the number of retries.
    Retry,
    /// Try other statements at once.
    FallBack(Attempt),
    /// Return the transactions to the engine, which forms smaller batches.
    Split(SplitCause),
    /// Report the error.
    Stop,
}

/// Determines the statements of one attempt.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Attempt {
    pub strategy: Strategy,
    /// Leaves out the rows that the batch inserts and deletes again, because another shard may have
    /// their keys.
    pub omits_transient_rows: bool,
}

impl Attempt {
    pub fn first(batch: Contents) -> Self {
        let strategy =
            if batch.shares_statements { Strategy::Shared } else { Strategy::WithoutScans };
        Self { strategy, omits_transient_rows: false }
    }

    /// Decides what follows this attempt's failure. Each fallback is greater than `self` in the
    /// derived order, so a batch cannot fall back for ever.
    pub fn after(self, failure: Failure, batch: Contents) -> Decision {
        let simpler = self.simpler(failure, batch).map(Decision::FallBack);

        match failure.cause {
            Cause::Conflict => Decision::Retry,
            Cause::Interrupted { after } if after < MIN_TIMEOUT => Decision::Retry,
            Cause::TimedOut | Cause::Interrupted { .. } if batch.is_divisible => {
                Decision::Split(SplitCause::Timeout)
            }
            Cause::TooLarge if batch.is_divisible => Decision::Split(SplitCause::TooLarge),
            // Many limits apply to each statement, so smaller statements may still succeed.
            Cause::TimedOut | Cause::Interrupted { .. } => simpler.unwrap_or(Decision::Retry),
            Cause::TooLarge | Cause::DuplicateKey | Cause::Refused => {
                simpler.unwrap_or(Decision::Stop)
            }
        }
    }

    /// The next attempt with other statements, if any could avoid the failure.
    fn simpler(self, failure: Failure, batch: Contents) -> Option<Self> {
        // Shared cascades may move an INSERT before the cascade that deletes the former row with
        // its key. The target then reports a duplicate key (1062). An upsert that checks which row
        // it has matched raises another error instead, which counts as `Refused`.
        let may_reuse_key =
            batch.has_cascades && matches!(failure.cause, Cause::DuplicateKey | Cause::Refused);
        let strategy = match self.strategy {
            Strategy::Shared if may_reuse_key => Strategy::CascadesFirst,
            Strategy::Shared | Strategy::CascadesFirst => Strategy::RowByRow,
            Strategy::RowByRow if failure.is_in_scan => Strategy::WithoutScans,
            Strategy::RowByRow | Strategy::WithoutScans => self.strategy,
        };

        // Transient rows are omitted only together with the row-by-row strategies, which have the
        // order of the source.
        let may_be_transient_row = batch.may_have_transient_rows
            && failure.cause == Cause::DuplicateKey
            && strategy >= Strategy::RowByRow;
        let omits_transient_rows = self.omits_transient_rows || may_be_transient_row;

        let next = Self { strategy, omits_transient_rows };
        (next != self).then_some(next)
    }
}

impl Strategy {
    /// The name in logs and metrics.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Shared => "shared",
            Self::CascadesFirst => "cascades-first",
            Self::RowByRow => "row-by-row",
            Self::WithoutScans => "without-scans",
        }
    }
}

impl SplitCause {
    /// The name in logs and metrics.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::TooLarge => "too-large",
            Self::Timeout => "timeout",
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const BRIEF: Cause = Cause::Interrupted { after: Duration::from_millis(10) };
    const SILENT: Cause = Cause::Interrupted { after: Duration::from_secs(300) };
    const PERMANENT: [Cause; 3] = [Cause::DuplicateKey, Cause::Refused, Cause::TooLarge];
    const TRANSIENT: [Cause; 4] = [Cause::TimedOut, Cause::Conflict, BRIEF, SILENT];

    #[derive(Debug, Clone, Copy)]
    struct Step {
        batch: Contents,
        attempt: Attempt,
        failure: Failure,
        decision: Decision,
    }

    /// Every decision that any series of failures reaches, for every kind of batch.
    fn all_steps() -> Vec<Step> {
        let batches = (0..16).map(|bits| Contents {
            is_divisible: bits & 1 != 0,
            shares_statements: bits & 2 != 0,
            has_cascades: bits & 4 != 0,
            may_have_transient_rows: bits & 8 != 0,
        });
        let mut open: Vec<_> = batches.map(|batch| (batch, Attempt::first(batch))).collect();
        let mut steps = Vec::new();

        while let Some((batch, attempt)) = open.pop() {
            for cause in PERMANENT.into_iter().chain(TRANSIENT) {
                for is_in_scan in [false, true] {
                    let failure = Failure { cause, is_in_scan };
                    let decision = attempt.after(failure, batch);
                    steps.push(Step { batch, attempt, failure, decision });

                    if let Decision::FallBack(next) = decision {
                        assert!(next > attempt, "the fallbacks may never end: {:?}", steps.last());
                        open.push((batch, next));
                    }
                }
            }
        }

        steps
    }

    #[test]
    fn only_an_error_that_batching_cannot_have_caused_stops_the_task() {
        for step @ Step { batch, attempt, failure, decision } in all_steps() {
            let is_literal = attempt.strategy == Strategy::WithoutScans
                || (attempt.strategy == Strategy::RowByRow && !failure.is_in_scan);
            let is_final = match failure.cause {
                Cause::Refused => true,
                Cause::TooLarge => !batch.is_divisible,
                Cause::DuplicateKey => {
                    attempt.omits_transient_rows || !batch.may_have_transient_rows
                }
                Cause::TimedOut | Cause::Conflict | Cause::Interrupted { .. } => false,
            };

            assert_eq!(decision == Decision::Stop, is_literal && is_final, "{step:?}");
        }
    }

    #[test]
    fn several_transactions_are_split_for_size_and_time_and_one_never_is() {
        for step @ Step { batch, failure, decision, .. } in all_steps() {
            let is_limit = [Cause::TooLarge, Cause::TimedOut, SILENT].contains(&failure.cause);
            let is_split = matches!(decision, Decision::Split(_));
            assert_eq!(is_split, is_limit && batch.is_divisible, "{step:?}");
        }
    }

    #[test]
    fn conflicts_and_brief_outages_are_retried_and_refusals_are_not() {
        for step @ Step { failure, decision, .. } in all_steps() {
            if [Cause::Conflict, BRIEF].contains(&failure.cause) {
                assert_eq!(decision, Decision::Retry, "{step:?}");
            }
            if PERMANENT.contains(&failure.cause) {
                assert_ne!(decision, Decision::Retry, "{step:?}");
            }
        }
    }

    #[test]
    fn rows_are_omitted_and_scans_given_up_only_for_their_own_errors() {
        for step @ Step { batch, attempt, failure, decision } in all_steps() {
            let Decision::FallBack(next) = decision else { continue };

            if next.omits_transient_rows != attempt.omits_transient_rows {
                assert!(next.omits_transient_rows && batch.may_have_transient_rows, "{step:?}");
                assert_eq!(failure.cause, Cause::DuplicateKey, "{step:?}");
            }
            if next.strategy == Strategy::WithoutScans && attempt.strategy != next.strategy {
                assert!(failure.is_in_scan, "{step:?}");
            }
        }
    }
}
