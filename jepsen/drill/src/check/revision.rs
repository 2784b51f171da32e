//! Checker 2: answers agree with the log's own numbers.
//!
//! It is linear in the length of a history, so it checks everything. Every answer contains the
//! revision that was written or read. No two writes have the same revision; a read at a revision
//! returns what was written there; and an operation that ended before another began has no larger
//! revision.

use std::collections::{BTreeMap, BTreeSet};

use super::Finding;
use crate::history::{Asked, Completion, Operation};

const NAME: &str = "2 revisions";

/// An answer for one register.
struct Answer {
    invoked: u64,
    completed: u64,
    revision: u64,
    /// It is a write, which created this revision.
    is_write: bool,
}

/// Checks every register of a history.
pub fn check(history: &[Operation]) -> Finding {
    let mut violations = Vec::new();
    let mut answers: BTreeMap<u64, Vec<Answer>> = BTreeMap::new();
    let mut written: BTreeMap<u64, (u64, u64)> = BTreeMap::new();
    let mut open: BTreeSet<(u64, u64)> = BTreeSet::new();
    let mut reads = Vec::new();
    let mut n_seen = 0;

    for operation in history {
        let (key, write, read) = match &operation.asked {
            Asked::Read { key } => (*key, None, true),
            Asked::Write { key, value } | Asked::Cas { key, value, .. } => {
                (*key, Some(*value), false)
            }
            Asked::Append { .. } | Asked::Transfer { .. } => continue,
        };

        let (revision, is_write) = match (&operation.completion, write) {
            (Completion::Ok { revision: Some(revision), .. }, Some(value)) => {
                if let Some((other, _)) = written.insert(*revision, (key, value)) {
                    violations.push(format!(
                        "revision {revision} was given to writes of registers {other} and {key}"
                    ));
                }
                (*revision, true)
            }
            (Completion::Ok { revision: Some(revision), read: seen }, None) if read => {
                reads.push((key, *revision, *seen));
                (*revision, false)
            }
            (Completion::Differs { revision: Some(revision) }, _) => (*revision, false),
            (Completion::Info { .. }, Some(value)) => {
                open.insert((key, value));
                continue;
            }
            _ => continue,
        };

        n_seen += 1;
        let invoked = operation.invoked;
        let completed = operation.completed;
        answers.entry(key).or_default().push(Answer { invoked, completed, revision, is_write });
    }

    for (key, revision, seen) in &reads {
        match (written.get(revision), seen) {
            (Some((of, value)), Some(seen)) if of == key && value == seen => {}
            (None, Some(seen)) if open.contains(&(*key, *seen)) => {}
            (None, None) if *revision == 0 => {}
            (found, _) => violations.push(format!(
                "a read of register {key} at revision {revision} saw {seen:?}; \
                 written there was {found:?}"
            )),
        }
    }

    for (key, answers) in &mut answers {
        violations.extend(backwards(*key, answers));
    }

    let looked_at = format!("{n_seen} answers with a revision, {} of them writes", written.len());
    Finding::new(NAME, n_seen, looked_at, violations)
}

/// Finds answers with a lower revision than an answer that was complete before they were requested.
fn backwards(key: u64, answers: &mut [Answer]) -> Vec<String> {
    let mut by_completion: Vec<(u64, u64)> =
        answers.iter().map(|answer| (answer.completed, answer.revision)).collect();
    by_completion.sort_unstable();
    answers.sort_by_key(|answer| answer.invoked);

    let mut done = by_completion.into_iter().peekable();
    let mut newest: Option<u64> = None;
    let mut found = Vec::new();

    for answer in answers {
        while let Some((_, revision)) = done.next_if(|(completed, _)| *completed < answer.invoked) {
            newest = newest.max(Some(revision));
        }

        let is_behind = newest.is_some_and(|newest| {
            answer.revision < newest || (answer.is_write && answer.revision == newest)
        });

        if is_behind {
            found.push(format!(
                "register {key}: an answer asked at {} ns has revision {}, \
                 though {} was complete before",
                answer.invoked,
                answer.revision,
                newest.unwrap_or_default()
            ));
        }
    }

    found
}

#[cfg(test)]
mod tests {
    use super::super::CheckOutcome;
    use super::*;

    fn write(value: u64, revision: u64, invoked: u64) -> Operation {
        let completion = Completion::Ok { read: None, revision: Some(revision) };
        Operation {
            process: 0,
            asked: Asked::Write { key: 1, value },
            invoked,
            completion,
            completed: invoked + 5,
        }
    }

    fn read(seen: Option<u64>, revision: u64, invoked: u64) -> Operation {
        let completion = Completion::Ok { read: seen, revision: Some(revision) };
        Operation {
            process: 1,
            asked: Asked::Read { key: 1 },
            invoked,
            completion,
            completed: invoked + 5,
        }
    }

    fn verdict(history: &[Operation]) -> CheckOutcome {
        check(history).verdict
    }

    #[test]
    fn numbers_in_the_order_of_time_pass() {
        assert_eq!(
            verdict(&[read(None, 0, 0), write(1, 3, 10), write(2, 4, 12), read(Some(2), 4, 20)]),
            CheckOutcome::Pass
        );
    }

    #[test]
    fn a_number_that_goes_back_is_found() {
        assert_eq!(
            verdict(&[write(1, 3, 0), write(2, 4, 10), read(Some(1), 3, 20)]),
            CheckOutcome::Fail
        );
        assert_eq!(verdict(&[write(1, 4, 0), write(2, 3, 10)]), CheckOutcome::Fail);
    }

    #[test]
    fn a_number_given_twice_is_found() {
        assert_eq!(verdict(&[write(1, 3, 0), write(2, 3, 1)]), CheckOutcome::Fail);
    }

    #[test]
    fn a_value_nobody_wrote_is_found() {
        assert_eq!(verdict(&[write(1, 3, 0), read(Some(9), 3, 10)]), CheckOutcome::Fail);
        assert_eq!(verdict(&[write(1, 3, 0), read(Some(9), 4, 10)]), CheckOutcome::Fail);

        let asked = Asked::Write { key: 1, value: 9 };
        let open = Operation {
            process: 2,
            asked,
            invoked: 1,
            completion: Completion::Info { error: String::new() },
            completed: 2,
        };
        assert_eq!(verdict(&[write(1, 3, 0), open, read(Some(9), 4, 10)]), CheckOutcome::Pass);
    }

    #[test]
    fn nothing_seen_is_no_pass() {
        assert_eq!(verdict(&[]), CheckOutcome::Unknown);
    }
}
