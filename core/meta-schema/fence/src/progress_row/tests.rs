use dm_model::BinlogPosition;
use proptest::prelude::*;

use super::*;

const SLICING: Slicing = Slicing { consistency: Consistency::Transaction, slice_rows: 10_000 };

fn row(applier: u16) -> ProgressRow {
    ProgressRow::first(StreamId::MAIN, applier, ClusterId("c".to_owned()), Epoch(7), SLICING)
}

fn at(offset: u64) -> Location {
    Location::new(BinlogPosition::new("mysql-bin.000001", offset), None)
}

fn progress(low_watermark: u64, transactions: &[u64]) -> Progress {
    Progress {
        transactions: transactions.iter().copied().map(SequenceNumber).collect(),
        low_watermark: SequenceNumber(low_watermark),
        low_watermark_location: at(low_watermark * 100),
        committed_above: CommittedAbove::new(),
        committed_above_gtid: None,
        source_uuid: "s".to_owned(),
        src_ts: None,
    }
}

fn commit(row: &mut ProgressRow, low_watermark: u64, transactions: &[u64]) {
    let update = row.advance(progress(low_watermark, transactions)).unwrap();
    row.apply(&update, Some(1));
}

#[test]
fn an_inherited_set_stays_until_a_watermark_written_with_it_covers_it() {
    let mut inherited = row(0);
    commit(&mut inherited, 0, &[3, 5]);
    inherited.epoch = Epoch(9);

    let update = inherited.advance(progress(1, &[6])).unwrap();
    assert_eq!(update.committed_above.to_string(), "3,5-6");
    let update = inherited.advance(progress(3, &[6])).unwrap();
    assert_eq!(
        (update.low_watermark, update.committed_above.to_string()),
        (SequenceNumber(3), "5-6".to_owned())
    );
}

#[test]
fn a_row_refuses_what_would_double_or_lose_transactions() {
    let mut applier = row(0);
    commit(&mut applier, 2, &[4]);
    assert_eq!(
        applier.advance(progress(1, &[])),
        Err(AdvanceError::WatermarkRegressed {
            held: SequenceNumber(2),
            wanted: SequenceNumber(1)
        })
    );

    assert_eq!(
        applier.advance(progress(2, &[4])),
        Err(AdvanceError::AlreadyDone { transaction: SequenceNumber(4) })
    );
    assert_eq!(
        applier.advance(progress(2, &[1])),
        Err(AdvanceError::AlreadyDone { transaction: SequenceNumber(1) })
    );
}

#[test]
fn a_row_lists_what_others_have_committed_and_refuses_to_commit_it_again() {
    let mut applier = row(0);
    let mut others = progress(2, &[5]);
    others.committed_above.insert_run(SequenceNumber(4), SequenceNumber(4));
    others.committed_above.insert_run(SequenceNumber(6), SequenceNumber(9));
    let update = applier.advance(others).unwrap();
    assert_eq!(update.committed_above.to_string(), "4-9");

    applier.apply(&update, Some(1));
    assert_eq!(
        applier.advance(progress(2, &[7])),
        Err(AdvanceError::AlreadyDone { transaction: SequenceNumber(7) })
    );
}

#[test]
fn a_set_that_the_column_cannot_hold_is_refused_before_it_is_sent() {
    let mut gaps = progress(0, &[]);
    (1..40_000).for_each(|n| gaps.committed_above.insert(SequenceNumber(2 * n)));
    assert!(matches!(row(0).advance(gaps), Err(AdvanceError::TooLarge { .. })));
}

#[test]
fn resume_starts_after_the_largest_watermark_of_any_row_and_skips_what_is_committed_above_it() {
    let mut a = row(0);
    let mut b = row(1);
    let mut unused = row(2);
    commit(&mut unused, 0, &[2, 9]);
    commit(&mut a, 0, &[1, 4]);
    commit(&mut b, 2, &[3, 6]);

    let resume = resume(&[a, b, unused], StreamId::MAIN).unwrap();
    assert_eq!((resume.low_watermark, resume.location.clone()), (SequenceNumber(2), at(200)));
    assert_eq!(resume.committed_above.to_string(), "3-4,6,9");
    assert!(
        resume.skips(SequenceNumber(2))
            && resume.skips(SequenceNumber(9))
            && !resume.skips(SequenceNumber(5))
    );
}

#[test]
fn resume_of_no_rows_is_nothing_and_of_untouched_rows_is_fresh() {
    assert_eq!(resume(&[], StreamId::MAIN), None);
    assert!(resume(&[row(0), row(1)], StreamId::MAIN).unwrap().is_fresh());
}

#[test]
fn of_equal_watermarks_the_later_location_wins() {
    let mut a = row(0);
    let mut b = row(1);
    commit(&mut a, 0, &[]);

    let mut idle = progress(0, &[]);
    idle.low_watermark_location = at(900);

    let update = b.advance(idle).unwrap();
    b.apply(&update, Some(1));
    assert_eq!(resume(&[b.clone(), a.clone()], StreamId::MAIN).unwrap().location, at(900));
    assert_eq!(resume(&[a, b], StreamId::MAIN).unwrap().location, at(900));
}

proptest! {
    /// Any interleaving of appliers, with a new owner at any moment and appliers that come and go:
    /// what resume says is committed is exactly what was committed.
    #[test]
    fn rows_say_exactly_what_is_committed(
        steps in prop::collection::vec((0..3_usize, 1..4_usize, 0..5_u32), 1..60)
    ) {
        let mut rows = vec![row(0), row(1), row(2)];
        let mut committed: std::collections::BTreeSet<u64> = std::collections::BTreeSet::new();
        for (applier, n_transactions, kind) in steps {
            if kind == 4 {
                for row in &mut rows {
                    row.epoch = Epoch(row.epoch.0 + 1);
                    row.row_version += 1;
                }
                continue;
            }

            // The acknowledged watermark, and every other transaction left open so that
            // committed-above sets have holes.
            let low_watermark =
                (1..).take_while(|transaction| committed.contains(transaction)).last().unwrap_or(0);
            let low_watermark = low_watermark.max(rows[applier].low_watermark.0);
            let open: Vec<u64> = (low_watermark + 1..)
                .filter(|transaction| !committed.contains(transaction))
                .step_by(1 + kind as usize % 2)
                .take(n_transactions)
                .collect();
            let update = rows[applier].advance(progress(low_watermark, &open)).unwrap();
            prop_assert_eq!(update.row_version, rows[applier].row_version);

            rows[applier].apply(&update, Some(1));
            committed.extend(open);

            let resume = resume(&rows, StreamId::MAIN).unwrap();
            for transaction in 1..committed.last().unwrap() + 5 {
                prop_assert_eq!(
                    resume.skips(SequenceNumber(transaction)),
                    committed.contains(&transaction),
                    "transaction {}",
                    transaction
                );
            }
        }
    }
}
