use std::collections::BTreeSet;

use proptest::prelude::*;

use super::*;

fn committed(transactions: &[u64]) -> CommittedAbove {
    let mut committed = CommittedAbove::new();
    for &transaction in transactions {
        committed.insert(SequenceNumber(transaction));
    }
    committed
}

fn numbers(committed: &CommittedAbove) -> BTreeSet<u64> {
    committed.iter().map(|transaction| transaction.0).collect()
}

#[test]
fn ten_million_transactions_above_one_that_waits_take_a_few_bytes() {
    let low_watermark = SequenceNumber(100);
    let mut committed = CommittedAbove::new();
    committed.insert_run(SequenceNumber(102), SequenceNumber(10_000_102));
    assert_eq!(committed.len(), 10_000_001);
    assert_eq!(committed.encode(low_watermark).len(), 6);
    assert!(CommittedAbove::max_bytes(8_000, 10_000_000) < CommittedAbove::MAX_BYTES as u64);
}

#[test]
fn bytes_that_are_no_set_are_refused() {
    use CorruptCommittedAbove::{Format, Overflow, Touching, Truncated};

    let decode = |bytes: &[u8]| CommittedAbove::decode(bytes, SequenceNumber(7));
    assert_eq!(decode(&[]), Ok(CommittedAbove::new()));
    assert_eq!(decode(&[1, 1]), Err(Format { format: 1 }));
    assert_eq!(decode(&[2, 1]), Err(Truncated));
    assert_eq!(decode(&[2, 1, 0x80]), Err(Truncated));
    assert_eq!(decode(&[2, 0, 0, 0, 0]), Err(Touching));

    let low_watermark = SequenceNumber(u64::MAX - 2);
    assert_eq!(CommittedAbove::decode(&[2, 0, 2], low_watermark), Err(Overflow { low_watermark }));
}

#[test]
fn the_format_is_pinned_because_rows_outlive_programs() {
    assert_eq!(committed(&[6, 8, 9, 300]).encode(SequenceNumber(5)), [2, 0, 0, 1, 1, 0xa2, 2, 0]);
}

#[test]
fn display_shows_ranges() {
    assert_eq!(committed(&[5, 6, 7, 9, 64, 65]).to_string(), "5-7,9,64-65");
    assert_eq!(CommittedAbove::new().to_string(), "");
}

proptest! {
    #[test]
    fn it_is_a_set(
        low_watermark in 0..1000_u64, transactions in prop::collection::btree_set(
            1..900_u64,
            0..80
        ),
                             more in prop::collection::btree_set(
                                 1..900_u64,
                                 0..80
                             ), cut in 0..2000_u64
    ) {
                             let above: Vec<u64> = transactions
                                 .iter()
                                 .map(|transaction| low_watermark + transaction)
                                 .collect();

                             let other: Vec<u64> = more
                                 .iter()
                                 .map(|transaction| low_watermark + transaction)
                                 .collect();
                             let a = committed(&above);
                             let b = committed(&other);
                             let model: BTreeSet<u64> = above.iter().copied().collect();

                             prop_assert_eq!(numbers(&a), model.clone());
                             prop_assert_eq!(a.len(), model.len() as u64);
                             prop_assert_eq!(
                                 a.last().map(|transaction| transaction.0),
                                 model.last().copied()
                             );
                             prop_assert_eq!(
                                 CommittedAbove::decode(
                                     &a.encode(SequenceNumber(low_watermark)),
                                     SequenceNumber(low_watermark)
                                 ),
                                 Ok(a.clone())
                             );

                             let n_waiting =
                                 above.last().map_or(0, |last| last - low_watermark) - a.len();
                             let n_bytes = a.encode(SequenceNumber(low_watermark)).len() as u64;
                             prop_assert!(
                                 n_bytes
                                     <= CommittedAbove::max_bytes(
                                         n_waiting,
                                         above.last().map_or(0, |last| last - low_watermark)
                                     )
                             );

                             prop_assert_eq!(
                                 numbers(&a.minus(&b)),
                                 model.difference(&numbers(&b)).copied().collect::<BTreeSet<_>>()
                             );

                             let mut both = a.clone();
                             both.union(&b);
                             prop_assert_eq!(
                                 numbers(&both),
                                 numbers(&a).union(&numbers(&b)).copied().collect::<BTreeSet<_>>()
                             );

                             let mut kept = a.clone();
                             kept.drop_up_to(SequenceNumber(cut));
                             prop_assert_eq!(
                                 numbers(&kept),
                                 model
                                     .iter()
                                     .copied()
                                     .filter(|transaction| *transaction > cut)
                                     .collect::<BTreeSet<_>>()
                             );

                             prop_assert!(
                                 (0..2000)
                                     .all(|transaction| a.contains(SequenceNumber(transaction))
                                         == model.contains(&transaction))
                             );
                         }

    #[test]
    fn writing_relative_to_a_higher_watermark_keeps_what_is_above_it(
        transactions in prop::collection::btree_set(1..900_u64, 0..80), low_watermark in 0..900_u64
    ) {
        let all = committed(&transactions.iter().copied().collect::<Vec<_>>());
        let mut above = all.clone();
        above.drop_up_to(SequenceNumber(low_watermark));
        prop_assert_eq!(
            CommittedAbove::decode(
                &all.encode(SequenceNumber(low_watermark)),
                SequenceNumber(low_watermark)
            ),
            Ok(above)
        );
    }
}
