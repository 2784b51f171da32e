//! Checker 8, rows without a key: each row that was inserted is in the target exactly once.
//!
//! It only uses the writers' history, so that it would also notice if a source lost a row. If the
//! writer does not know whether an insert succeeded, the row may exist once or not at all. Rows
//! that nobody inserted are violations.

use std::collections::BTreeMap;

use super::Finding;
use crate::history::{Asked, Completion, Operation};

const NAME: &str = "8 appended rows exactly once";

/// Source, writer, number.
pub type Row = (u64, u64, u64);

/// Compares a history with the rows of the target. Several of them may be equal.
pub fn check(history: &[Operation], target: impl IntoIterator<Item = Row>) -> Finding {
    let mut counts: BTreeMap<Row, u64> = BTreeMap::new();
    let mut n_target = 0;
    for row in target {
        *counts.entry(row).or_default() += 1;
        n_target += 1;
    }

    let mut violations = Vec::new();
    let mut n_certain = 0;
    let mut n_open = 0;

    for operation in history {
        let Asked::Append { source, writer, n } = operation.asked else { continue };
        let row = (source, writer, n);
        let found = counts.remove(&row).unwrap_or(0);
        match operation.completion {
            Completion::Ok { .. } | Completion::Differs { .. } => {
                n_certain += 1;
                if found != 1 {
                    violations.push(format!("row {row:?} was appended and is there {found} times"));
                }
            }
            Completion::Info { .. } => {
                n_open += 1;
                if found > 1 {
                    violations.push(format!(
                        "row {row:?} was perhaps appended and is there {found} times"
                    ));
                }
            }
            Completion::Fail { .. } => {
                if found > 0 {
                    violations.push(format!("row {row:?} was refused and is there {found} times"));
                }
            }
        }
    }

    violations.extend(
        counts.iter().map(|(row, found)| {
            format!("row {row:?} was never appended and is there {found} times")
        }),
    );

    let looked_at =
        format!("{n_certain} rows appended, {n_open} perhaps, {n_target} in the target");
    Finding::new(NAME, n_certain, looked_at, violations)
}

#[cfg(test)]
mod tests {
    use super::super::CheckOutcome;
    use super::*;

    fn append(n: u64, completion: Completion) -> Operation {
        Operation {
            process: 0,
            asked: Asked::Append { source: 1, writer: 0, n },
            invoked: n,
            completion,
            completed: n,
        }
    }

    fn ok() -> Completion {
        Completion::Ok { read: None, revision: None }
    }

    fn open() -> Completion {
        Completion::Info { error: "connection lost".to_owned() }
    }

    #[test]
    fn once_is_right_and_nothing_else() {
        let history = [append(1, ok()), append(2, open()), append(3, ok())];
        let verdict = |rows: &[u64]| check(&history, rows.iter().map(|n| (1, 0, *n))).verdict;
        assert_eq!(verdict(&[1, 3]), CheckOutcome::Pass);
        assert_eq!(verdict(&[1, 2, 3]), CheckOutcome::Pass);
        assert_eq!(verdict(&[1]), CheckOutcome::Fail);
        assert_eq!(verdict(&[1, 3, 3]), CheckOutcome::Fail);
        assert_eq!(verdict(&[1, 2, 2, 3]), CheckOutcome::Fail);
        assert_eq!(verdict(&[1, 3, 4]), CheckOutcome::Fail);
        assert_eq!(check(&[], []).verdict, CheckOutcome::Unknown);
    }
}
