use dm_model::{BinlogPosition, Flavor, GtidSet};

use super::{super::from_bounds, *};

fn table() -> TableName {
    TableName::new("shop", "t")
}

fn key(value: i128) -> Vec<u8> {
    Bound::of_integer(value).encode()
}

fn at(offset: u64) -> Option<Location> {
    Some(Location::new(BinlogPosition::new("b.000001", offset), None))
}

fn oldest(timeline: Result<Timeline, Unordered>) -> Option<Location> {
    timeline.unwrap().oldest().map(|snapshot_position| snapshot_position.location.clone())
}

/// `(..10] (10..20] (20..)`, as a plan.
fn plan() -> Ledger {
    Ledger::new(planned(&table(), &from_bounds(vec![Bound::of_integer(10), Bound::of_integer(20)])))
}

fn set(ledger: &mut Ledger, chunk: u32, state: ChunkState, last: Option<i128>, offset: u64) {
    let row = ledger.chunks(&table()).find(|row| row.chunk == chunk).expect("a chunk").clone();
    ledger.put(ChunkRow { state, last_key: last.map(key), snapshot: at(offset), n_rows: 5, ..row });
}

/// Copies what is left, at 200, and returns for each chunk its end and the number of its snapshot position.
fn complete(ledger: &mut Ledger) -> Vec<(Option<Vec<u8>>, usize)> {
    for job in ledger.jobs(&table()).unwrap() {
        job.split_from.into_iter().for_each(|row| ledger.put(row));
        ledger.put(ChunkRow { state: ChunkState::Done, snapshot: at(200), ..job.row });
    }
    assert!(ledger.is_complete());
    let chunks = ledger.copied(&table(), &ledger.timeline().unwrap()).unwrap();
    chunks.iter().map(|(upper, rank)| (upper.as_ref().map(Bound::encode), rank.0)).collect()
}

#[test]
fn a_fresh_plan_is_all_work() {
    let ledger = plan();
    let jobs = ledger.jobs(&table()).unwrap();
    assert_eq!(jobs.iter().map(|job| job.row.chunk).collect::<Vec<_>>(), [0, 1, 2]);
    assert!(!ledger.has_copied_rows() && !ledger.is_complete() && oldest(ledger.timeline()).is_none());
}

#[test]
fn a_half_copied_chunk_is_split_behind_its_last_key() {
    let mut ledger = plan();
    set(&mut ledger, 0, ChunkState::Done, None, 100);
    set(&mut ledger, 1, ChunkState::Copying, Some(14), 100);
    let jobs = ledger.jobs(&table()).unwrap();
    let split = jobs.iter().find(|job| job.split_from.is_some()).expect("a split");
    assert_eq!(split.row.chunk, 3, "a number that is not taken");
    assert_eq!((&split.row.lower_key, &split.row.upper_key), (&Some(key(14)), &Some(key(20))));
    assert_eq!((split.row.state, split.row.n_rows, &split.row.snapshot), (ChunkState::Planned, 0, &None));
    let done = split.split_from.as_ref().expect("checked above");
    assert_eq!((done.chunk, done.state, done.n_rows), (1, ChunkState::Done, 5));
    assert_eq!((&done.lower_key, &done.upper_key, &done.snapshot), (&Some(key(10)), &Some(key(14)), &at(100)));
}

#[test]
fn every_key_is_in_one_chunk_after_a_split() {
    let mut ledger = plan();
    set(&mut ledger, 0, ChunkState::Done, None, 100);
    set(&mut ledger, 1, ChunkState::Copying, Some(14), 100);
    assert_eq!(complete(&mut ledger), [(Some(key(10)), 0), (Some(key(14)), 0), (Some(key(20)), 1), (None, 1)]);
    assert_eq!((ledger.counts().n_chunks, ledger.counts().n_chunks_done), (3, 3), "the two parts are one chunk");
    let timeline = ledger.timeline().unwrap();
    assert_eq!(timeline.oldest().map(|snapshot_position| snapshot_position.location.clone()), at(100));
    assert_eq!(timeline.newest().map(|snapshot_position| snapshot_position.location.clone()), at(200));
}

#[test]
fn a_chunk_that_lacks_only_its_checkpoint_is_whole() {
    let mut ledger = plan();
    set(&mut ledger, 0, ChunkState::Copying, Some(10), 100);
    set(&mut ledger, 1, ChunkState::Copying, Some(20), 100);
    assert_eq!(complete(&mut ledger), [(Some(key(10)), 0), (Some(key(20)), 0), (None, 1)]);
}

#[test]
fn a_chunk_without_a_sub_position_makes_the_table_begin_again() {
    let mut ledger = plan();
    set(&mut ledger, 0, ChunkState::Copying, None, 100);
    assert!(ledger.must_begin_again(&table()));
    assert!(!plan().must_begin_again(&table()));
}

#[test]
fn a_hole_in_the_plan_is_no_plan() {
    let mut ledger = plan();
    (0..3).for_each(|chunk| set(&mut ledger, chunk, ChunkState::Done, None, 100));
    let mut rows: Vec<ChunkRow> = ledger.chunks(&table()).cloned().collect();
    rows.remove(1);
    assert!(Ledger::new(rows).copied(&table(), &ledger.timeline().unwrap()).is_err());
}

#[test]
fn the_oldest_position_is_that_of_the_tables_meant() {
    let other = TableName::new("shop", "u");
    let mut ledger = plan();
    planned(&other, &from_bounds(Vec::new())).into_iter().for_each(|row| ledger.put(row));
    assert_eq!(oldest(ledger.timeline()), None, "nothing is read yet");
    set(&mut ledger, 0, ChunkState::Done, None, 100);
    let row = ledger.chunks(&other).next().expect("a chunk").clone();
    ledger.put(ChunkRow { state: ChunkState::Done, snapshot: at(200), ..row });
    assert_eq!(oldest(ledger.timeline()), at(100));
    assert_eq!(oldest(ledger.timeline_of(|table| *table == other)), at(200));
}

/// The copy began on a server that is gone and continued on its replica, whose positions are lower.
#[test]
fn snapshot_positions_of_two_servers_are_in_the_order_of_their_gtids() {
    let at = |offset, last: u64| {
        let set = GtidSet::parse(Flavor::MariaDb, &format!("0-1-{last}")).unwrap();
        Some(Location::new(BinlogPosition::new("b.000001", offset), Some(set)))
    };
    let mut ledger = plan();
    let rows: Vec<ChunkRow> = ledger.chunks(&table()).cloned().collect();
    for (row, (server, snapshot)) in
        rows.into_iter().zip([("new", at(300, 9)), ("old", at(700, 5)), ("old", at(700, 5))])
    {
        ledger.put(ChunkRow { state: ChunkState::Done, snapshot, server: server.to_owned(), ..row });
    }
    let timeline = ledger.timeline().unwrap();
    let oldest = timeline.oldest().unwrap();
    assert_eq!((oldest.server.as_str(), Some(&oldest.location)), ("old", at(700, 5).as_ref()));
    let chunks = ledger.copied(&table(), &timeline).unwrap();
    assert_eq!(chunks.into_iter().map(|(_, rank)| rank.0).collect::<Vec<_>>(), [1, 0, 0]);
}

#[test]
fn a_shared_scan_is_kept_only_if_all_its_shares_are_done() {
    let states = [ChunkState::Planned, ChunkState::Copying, ChunkState::Done];
    for (first, second) in states.into_iter().flat_map(|first| states.map(|second| (first, second))) {
        let mut ledger = Ledger::new(planned(&table(), &[Chunk::ALL, Chunk::ALL]));
        set(&mut ledger, 0, first, None, 100);
        set(&mut ledger, 1, second, None, 100);
        let is_kept = first == second && first != ChunkState::Copying;
        assert_eq!(ledger.must_begin_again(&table()), !is_kept, "{first:?}, {second:?}");
        if is_kept {
            assert_eq!(complete(&mut ledger).len(), 1);
        }
    }
}
