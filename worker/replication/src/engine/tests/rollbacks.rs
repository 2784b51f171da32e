//! Rows that the source has logged and rolled back never reach the target, wherever slices are cut.

use std::sync::Arc;

use dm_fence::SequenceNumber;

use super::*;
use crate::engine::RollbackSearch;

#[derive(Debug, Clone, Copy)]
enum Step {
    Insert,
    Savepoint(&'static str),
    RollbackTo(&'static str),
}

const STEPS: [Step; 5] = [
    Step::Insert,
    Step::Savepoint("a"),
    Step::Savepoint("b"),
    Step::RollbackTo("a"),
    Step::RollbackTo("b"),
];

/// A transaction with a row before and after the steps, and the ids of the rows that remain.
fn transaction(shape: Shape, steps: &[Step], commits: bool) -> (Binlog, Vec<i32>) {
    let mut binlog = Binlog::new(shape);
    let mut ids = Vec::new();
    let mut savepoints = Vec::new();
    binlog.begin();

    for (id, step) in (1..).zip([Step::Insert].iter().chain(steps).chain(&[Step::Insert])) {
        match *step {
            Step::Insert => {
                binlog.table_map(1, &t(), 2);
                binlog.insert(1, &[vec![Some(id), None]]);
                ids.push(id);
            }
            Step::Savepoint(name) => {
                binlog.query("s", &format!("SAVEPOINT `{name}`"));
                savepoints.retain(|(known, _)| *known != name);
                savepoints.push((name, ids.len()));
            }
            Step::RollbackTo(name) => {
                binlog.query("s", &format!("ROLLBACK TO `{name}`"));
                savepoints.truncate(
                    savepoints.iter().position(|(known, _)| *known == name).map_or(0, |at| at + 1),
                );
                ids.truncate(savepoints.last().map_or(0, |(_, n_ids)| *n_ids));
            }
        }
    }

    if commits {
        binlog.commit();
    } else {
        binlog.query("s", "ROLLBACK");
        ids.clear();
    }

    (binlog, ids)
}

/// `committed`: a slice that a former owner has committed.
fn replicate(
    binlog: &Binlog,
    slice_rows: u32,
    committed: Option<u64>,
    create: &str,
) -> Result<Vec<i32>, u32> {
    let mut config = config(binlog.shape);
    config.slicing.slice_rows = slice_rows;

    let mut start = start(binlog.shape, &config);
    if let Some(number) = committed {
        start.resume.committed_above.insert(SequenceNumber(number));
    }

    let begin = start.resume.location.position.clone();
    let mut search = RollbackSearch::new(Arc::new(config.clone()));
    let found = binlog.stream(&begin).iter().find_map(|raw| search.read(raw).unwrap()).unwrap();
    let mut script = Script::new(config, start, create);
    script.rollbacks = found;
    script.run(binlog).map_err(|stop| stop.report.code)?;

    let mut ids: Vec<i32> = script
        .log
        .split("+[\"")
        .skip(1)
        .map(|it| it.split('"').next().unwrap().parse().unwrap())
        .collect();
    ids.sort_unstable();

    Ok(ids)
}

#[test]
fn only_rows_that_remain_are_written_however_the_transaction_is_cut() {
    for number in 0..STEPS.len().pow(4) {
        let steps: Vec<Step> =
            (0..4).map(|at| STEPS[number / STEPS.len().pow(at) % STEPS.len()]).collect();
        let shape = if number % 2 == 0 { Shape::MariaDb } else { Shape::MySqlPlain };

        for (commits, slice_rows) in [(true, 1), (true, 2), (false, 1)] {
            let (binlog, ids) = transaction(shape, &steps, commits);
            assert_eq!(
                replicate(&binlog, slice_rows, None, CREATE),
                Ok(ids),
                "{steps:?} {commits} {slice_rows}"
            );
        }
    }
}

#[test]
fn a_successor_leaves_out_the_same_rows() {
    let steps =
        [Step::Insert, Step::Savepoint("a"), Step::Insert, Step::Insert, Step::RollbackTo("a")];
    let (binlog, ids) = transaction(Shape::MariaDb, &steps, true);
    assert_eq!(ids, [1, 2, 7]);
    assert_eq!(replicate(&binlog, 1, Some(1), CREATE), Ok(vec![2, 7]));
    assert_eq!(replicate(&binlog, 1, Some(3), CREATE), Ok(ids));
}

#[test]
fn rows_that_a_rollback_leaves_in_the_source_stop_the_run() {
    let (binlog, _) = transaction(Shape::MariaDb, &[Step::Insert], false);
    assert_eq!(replicate(&binlog, 1, None, &format!("{CREATE} ENGINE=MyISAM")), Err(60028));
}
