//! Batches follow what their cascades affect, and what the target accepts.

use dm_row::sqlgen::WriteMode;

use super::*;
use crate::apply::{
    batch::{Batch, CascadeCount},
    fallback::Strategy,
};

const TREE: &str =
    "CREATE TABLE t (id INT KEY, v INT, FOREIGN KEY (v) REFERENCES t (id) ON UPDATE SET NULL)";

/// The committed batches of a backlog of 40 transactions, each of which changes one parent row with
/// `fan_out` children. The target accepts `capacity` of them at once.
fn batches(mode: WriteMode, combines: bool, fan_out: usize, capacity: usize) -> Vec<Batch> {
    let mut binlog = Binlog::new(Shape::MariaDb);
    for id in 1..=40 {
        binlog.begin();
        binlog.table_map(1, &t(), 2);
        binlog.update(1, &[(vec![Some(id), None], vec![Some(-id), None])]);
        binlog.commit();
    }

    let mut config = Config { cascades: true, mode, ..config(Shape::MariaDb) };
    config.limits.batch_rows = 100;

    let mut start = Start { children: vec![t()], ..start(Shape::MariaDb, &config) };
    start.role.combines = combines;

    let mut script = Script::new(config, start, TREE);
    script.held_batches = Some(Vec::new());
    script.run(&binlog).unwrap();

    let mut committed = Vec::new();
    while let Some((applier, batch)) = script.held_batches.as_mut().unwrap().pop() {
        let n_parents = batch.n_rows;
        if n_parents > capacity {
            let split = Input::Split { applier, batch: Box::new(batch) };
            script.input(split.clone()).unwrap();
            script.input(split).unwrap();
            continue;
        }

        let count = CascadeCount { n_parents, n_children: n_parents * fan_out };
        script.input(Input::Cascaded([(t(), count)].into())).unwrap();
        script.input(Input::Ack { applier, batch: batch.id }).unwrap();
        committed.push(batch);
    }

    let changes = committed.iter().flat_map(Batch::changes);
    assert!(changes.map(|change| change.transaction).eq(1..=40));
    assert!(script.log.ends_with("drained\n"), "{}", script.log);

    committed
}

fn sizes(fan_out: usize, capacity: usize) -> Vec<usize> {
    batches(WriteMode::NORMAL, false, fan_out, capacity).iter().map(|batch| batch.n_rows).collect()
}

#[test]
fn large_cascades_make_later_batches_smaller_before_any_is_refused() {
    assert_eq!(sizes(10, usize::MAX), [1, 39]);
    assert_eq!(sizes(4_999, usize::MAX), [1, 10, 10, 10, 9]);
    assert_eq!(sizes(1_000_000, usize::MAX), [1; 40]);
}

#[test]
fn a_split_batch_commits_each_transaction_once_and_in_order() {
    assert_eq!(sizes(10, 20), [1, 19, 20]);
    assert_eq!(sizes(10, 1), [1; 40]);
}

#[test]
fn row_by_row_keeps_the_batches_and_gives_each_change_its_statements() {
    let batch = batches(WriteMode::SINGLE, false, 10, usize::MAX).pop().unwrap();
    let written = batch.statements(Strategy::Shared);

    let origins = written.iter().map(|dml| dml.origin().only_change().unwrap().transaction);
    assert!(origins.eq((2..=40).flat_map(|number| [number; 2])));
}

#[test]
fn the_retry_of_a_moving_row_stays_one_compacted_batch() {
    let [batch] = batches(WriteMode::SINGLE, true, 1_000_000, usize::MAX).try_into().unwrap();
    assert_eq!(batch.runs[0].mode, WriteMode::NORMAL);
}
