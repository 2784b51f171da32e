use super::*;
use crate::{
    progress_row::{Consistency, Slicing},
    stream::StreamId,
};

fn row(epoch: u64, row_version: u64, batch_crc: Option<u32>) -> ProgressRow {
    let slicing = Slicing { consistency: Consistency::Transaction, slice_rows: 1 };
    ProgressRow {
        row_version,
        batch_crc,
        ..ProgressRow::first(StreamId::MAIN, 0, ClusterId("ours".to_owned()), Epoch(epoch), slicing)
    }
}

fn attempt(row_version: u64, batch_crc: u32) -> Attempt {
    Attempt {
        applier: 0,
        cluster_id: ClusterId("ours".to_owned()),
        epoch: Epoch(7),
        row_version,
        batch_crc,
    }
}

#[test]
fn only_one_affected_row_holds_the_fence() {
    let attempt = attempt(4, 1);
    assert_eq!(classify_update(&attempt, 1, None), FenceVerdict::Held);
    assert_eq!(classify_update(&attempt, 0, None), FenceVerdict::RowMissing);
    assert_eq!(
        classify_update(&attempt, 0, Some(&row(9, 5, None))),
        FenceVerdict::Fenced { owner: Epoch(9) }
    );

    assert_eq!(
        classify_update(&attempt, 0, Some(&row(7, 5, None))),
        FenceVerdict::RowVersionMismatch { expected: 4, found: 5 }
    );
    assert_eq!(
        classify_update(&attempt, 0, Some(&row(6, 4, None))),
        FenceVerdict::Broken(Breach::EpochRegressed { found: Epoch(6) })
    );
    assert_eq!(
        classify_update(&attempt, 2, Some(&row(7, 4, None))),
        FenceVerdict::Broken(Breach::Affected { affected: 2 })
    );

    let foreign = ProgressRow { cluster_id: ClusterId("theirs".to_owned()), ..row(9, 4, None) };
    assert_eq!(
        classify_update(&attempt, 0, Some(&foreign)),
        FenceVerdict::Broken(Breach::ForeignCluster { owner: ClusterId("theirs".to_owned()) })
    );
}

/// The batch is in the target or not; every fencing write's COMMIT may be lost, executed or not,
/// any number of times; between them a new owner may take over. Whatever is concluded must be true.
#[test]
fn a_lost_commit_is_judged_truly_however_many_fencing_writes_are_lost_too() {
    const BATCH: u32 = 77;

    let mut n_evaluated = 0;
    for batch_committed in [false, true] {
        for before in [None, Some(5), Some(BATCH)] {
            let start = if batch_committed { row(7, 11, Some(BATCH)) } else { row(7, 10, before) };
            n_evaluated += explore(&start, 0, batch_committed);
        }
    }

    assert!(n_evaluated > 100, "the enumeration must not be empty: {n_evaluated}");
}

fn explore(row: &ProgressRow, n_lost_writes: u64, batch_committed: bool) -> usize {
    if n_lost_writes > 5 {
        return 0;
    }

    let verdict = classify_unknown_commit(&attempt(10, 77), n_lost_writes, Some(row));
    let after_write = match verdict {
        CommitVerdict::Committed { row_version } => {
            assert!(batch_committed, "{row:?} after {n_lost_writes} lost fencing writes");
            assert_eq!(row_version, row.row_version);
            ProgressRow { row_version: row_version + 1, ..row.clone() }
        }
        CommitVerdict::NotCommitted { row_version } => {
            assert!(!batch_committed, "{row:?} after {n_lost_writes} lost fencing writes");
            assert_eq!(row_version, row.row_version);
            ProgressRow { row_version: row_version + 1, batch_crc: None, ..row.clone() }
        }
        CommitVerdict::Fenced { .. } | CommitVerdict::Broken(_) => {
            panic!("{verdict:?} for {row:?}")
        }
    };

    // The fencing write is acknowledged (the verdict stands), or lost before or after it took
    // effect.
    let superseded = ProgressRow {
        epoch: Epoch(8),
        row_version: row.row_version + 1,
        batch_crc: None,
        ..row.clone()
    };
    assert_eq!(
        classify_unknown_commit(&attempt(10, 77), n_lost_writes, Some(&superseded)),
        CommitVerdict::Fenced { owner: Epoch(8) }
    );

    1 + explore(row, n_lost_writes + 1, batch_committed)
        + explore(&after_write, n_lost_writes + 1, batch_committed)
}

#[test]
fn what_our_history_cannot_explain_ends_the_ownership() {
    let attempt = attempt(10, 77);
    let evaluate = |lost, row: ProgressRow| classify_unknown_commit(&attempt, lost, Some(&row));
    assert_eq!(
        classify_unknown_commit(&attempt, 0, None),
        CommitVerdict::Broken(Breach::RowMissing)
    );

    let row_version = |found| CommitVerdict::Broken(Breach::RowVersion { expected: 10, found });
    assert_eq!(evaluate(0, row(7, 9, None)), row_version(9));
    assert_eq!(evaluate(0, row(7, 12, Some(77))), row_version(12));
    assert_eq!(evaluate(0, row(7, 11, None)), row_version(11));
    assert_eq!(
        evaluate(0, row(7, 11, Some(78))),
        CommitVerdict::Broken(Breach::ForeignTransaction)
    );
    assert_eq!(
        evaluate(0, row(6, 10, None)),
        CommitVerdict::Broken(Breach::EpochRegressed { found: Epoch(6) })
    );
}
