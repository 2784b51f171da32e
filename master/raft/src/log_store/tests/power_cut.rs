//! Generated damage at the end of a real write-ahead log. A torn last write is dropped and nothing
//! else. The loss of an earlier write is refused.

use std::{fs, ops::Range, path::PathBuf};

use dm_model::error::Coded;
use rand::{Rng, SeedableRng, rngs::StdRng};

use super::{
    damage::{copy, files},
    *,
};
use crate::log_store::wal::{Tail, inspect};

/// Opening a store costs far more than [`inspect`], so only every so many cases get both.
const OPEN_EVERY: usize = 47;
/// Sectors and pages.
const UNITS: [usize; 2] = [512, 4096];

/// The store after one synced write.
struct Step {
    wal_bytes: usize,
    mark: Vec<u8>,
    n_entries: usize,
    vote: Option<Vote>,
}

/// The writes into one WAL.
struct History {
    /// The store before the first of them.
    base: tempfile::TempDir,
    wal_path: PathBuf,
    wal: Vec<u8>,
    steps: Vec<Step>,
    entries: Vec<LogEntry>,
    /// What a part of the file has if it was not written: zeros, random bytes, or the deleted WAL.
    fillings: [Vec<u8>; 3],
}

impl History {
    async fn write() -> Self {
        let mut random = StdRng::seed_from_u64(105);
        let dir = tempfile::tempdir().unwrap();
        let wal_of = |dir: &Path| files(dir, "log").pop().unwrap();

        let store = LogStore::open(dir.path()).unwrap();
        for n in 0..150 {
            store.put_meta(keys::PROBE.to_vec(), vec![7; 900 + n].into()).await.unwrap();
        }
        store.close();
        let deleted = fs::read(wal_of(dir.path())).unwrap();

        let mut store = LogStore::open(dir.path()).unwrap();
        store.save_vote(&Vote::new(1, 1)).await.unwrap();
        let base = tempfile::tempdir().unwrap();
        copy(dir.path(), base.path());

        let path = wal_of(dir.path());
        let mut entries = Vec::new();
        let mut steps = Vec::new();
        for n in 0..60 {
            steps.push(Step {
                wal_bytes: usize::try_from(fs::metadata(&path).unwrap().len()).unwrap(),
                mark: fs::read(dir.path().join("acked")).unwrap(),
                n_entries: entries.len(),
                vote: store.read_vote().await.unwrap(),
            });

            let size_bytes = match n {
                _ if n % 7 == 3 => {
                    store.save_vote(&Vote::new(n, 1)).await.unwrap();
                    continue;
                }
                20 | 30 | 40 => 9_000,
                55 => 70_000,
                _ => 20 + 17 * usize::try_from(n).unwrap(),
            };

            let mut payload = vec![0; size_bytes];
            random.fill_bytes(&mut payload);
            let payload = EntryPayload::Normal(Proposal(payload.into()));
            entries.push(LogEntry { log_id: id(entries.len() as u64), payload });
            store.blocking_append(entries.last().cloned()).await.unwrap();
        }
        store.close();

        let wal = fs::read(&path).unwrap();
        let mut garbage = vec![0; wal.len()];
        random.fill_bytes(&mut garbage);
        let fillings = [vec![0; wal.len()], garbage, deleted];
        let wal_path = path.strip_prefix(dir.path()).unwrap().to_owned();

        Self { base, wal_path, wal, steps, entries, fillings }
    }

    /// The WAL after `step`, in which `lost` has the bytes of `filling`.
    fn damaged(&self, step: &Step, lost: &Range<usize>, filling: &[u8]) -> Option<Vec<u8>> {
        let mut wal = self.wal[..step.wal_bytes].to_vec();
        wal[lost.clone()].copy_from_slice(&filling[lost.clone()]);
        (!self.wal.starts_with(&wal)).then_some(wal)
    }

    fn store_with(&self, wal: &[u8], mark: &[u8]) -> tempfile::TempDir {
        let dir = tempfile::tempdir().unwrap();
        copy(self.base.path(), dir.path());
        fs::write(dir.path().join(&self.wal_path), wal).unwrap();
        fs::write(dir.path().join("acked"), mark).unwrap();
        dir
    }

    /// A refusal also holds for the next start.
    fn assert_refused(&self, wal: &[u8], mark: &[u8], what: &str) {
        let dir = self.store_with(wal, mark);
        for _ in 0..2 {
            let error = LogStore::open(dir.path()).err().expect(what);
            assert!(matches!(error.code().number, 60101 | 60102), "{what}: {error}");
        }
    }
}

/// Up to about four boundaries of `unit` within `range`, and its start.
fn boundaries(range: &Range<usize>, unit: usize) -> Vec<usize> {
    let inner = ((range.start + 1).next_multiple_of(unit)..range.end).step_by(unit);
    let blocks = (range.start.next_multiple_of(32 << 10)..range.end).step_by(32 << 10);
    let stride = inner.len() / 4 + 1;

    [range.start].into_iter().chain(inner.step_by(stride)).chain(blocks).collect()
}

/// The parts of one write that may be missing: its end, its beginning, or a hole.
fn missing_parts(write: &Range<usize>) -> Vec<Range<usize>> {
    let mut parts = Vec::new();
    for unit in UNITS {
        for at in boundaries(write, unit) {
            let next = (at + 1).next_multiple_of(unit).min(write.end);
            parts.extend([at..write.end, write.start..next, at..next]);
        }
    }

    parts.sort_by_key(|part| (part.start, part.end));
    parts.dedup();
    parts
}

#[tokio::test]
async fn a_torn_last_write_is_dropped_and_all_earlier_ones_are_kept() {
    let history = History::write().await;
    assert_eq!(inspect(&history.wal), Tail::Intact);

    let mut n_cases = 0;
    for (before, step) in history.steps.iter().zip(&history.steps[1..]) {
        for lost in missing_parts(&(before.wal_bytes..step.wal_bytes)) {
            for (filling_idx, filling) in history.fillings.iter().enumerate() {
                let Some(wal) = history.damaged(step, &lost, filling) else { continue };
                let what = format!("{lost:?} of {}, filling {filling_idx}", step.wal_bytes);
                assert_eq!(inspect(&wal), Tail::Torn { offset: before.wal_bytes }, "{what}");

                n_cases += 1;
                if n_cases % OPEN_EVERY != 0 {
                    continue;
                }

                let dir = history.store_with(&wal, &before.mark);
                let mut store = LogStore::open(dir.path()).expect(&what);
                let kept = store.try_get_log_entries(..).await.unwrap();
                assert!(kept == history.entries[..before.n_entries], "{what}");
                assert_eq!(store.read_vote().await.unwrap(), before.vote, "{what}");

                store.blocking_append(history.entries[kept.len()..].to_vec()).await.unwrap();
                store.close();
                let mut store = LogStore::open(dir.path()).expect(&what);
                assert!(store.try_get_log_entries(..).await.unwrap() == history.entries, "{what}");
            }
        }
    }

    assert!(n_cases > 500, "{n_cases}");
}

/// The WAL alone cannot show that its last write was acknowledged.
#[tokio::test]
async fn the_same_damage_is_refused_if_the_write_was_acknowledged() {
    let history = History::write().await;

    // The mark cannot tell an empty log from one that has only the entry 0.
    let cases = history.steps[1..].iter().zip(&history.steps[2..]).flat_map(|(before, step)| {
        let parts = missing_parts(&(before.wal_bytes..step.wal_bytes));
        parts.into_iter().flat_map(move |lost| (0..3).map(move |idx| (step, lost.clone(), idx)))
    });

    for (step, lost, filling_idx) in cases.step_by(OPEN_EVERY) {
        if let Some(wal) = history.damaged(step, &lost, &history.fillings[filling_idx]) {
            history.assert_refused(&wal, &step.mark, &format!("{lost:?}, filling {filling_idx}"));
        }
    }
}

/// After a power cut the mark may lag, because it is not synced with every write.
#[tokio::test]
async fn damage_of_an_earlier_write_is_refused_although_the_mark_lags() {
    let history = History::write().await;

    let mut n_cases = 0;
    for steps in history.steps.windows(3) {
        let [before, step, later] = steps else { unreachable!() };
        let write = before.wal_bytes..step.wal_bytes;
        let mut parts = missing_parts(&write);

        // The later write is lost too, but the file has its length. This needs a length
        // field that is in one sector with the record's type.
        let is_one_fragment = write.start >> 15 == write.end >> 15;
        if is_one_fragment && !matches!(write.start % 512, 506 | 507) {
            let after_header =
                boundaries(&write, 512).into_iter().filter(|at| *at > write.start + 6);
            parts.extend(after_header.map(|at| at..later.wal_bytes));
        }

        for lost in parts {
            for (filling_idx, filling) in history.fillings.iter().enumerate() {
                let Some(wal) = history.damaged(later, &lost, filling) else { continue };
                let what = format!("{lost:?} of {}, filling {filling_idx}", later.wal_bytes);
                assert_eq!(inspect(&wal), Tail::Damaged { offset: write.start }, "{what}");

                n_cases += 1;
                if n_cases % OPEN_EVERY == 0 {
                    history.assert_refused(&wal, &history.steps[0].mark, &what);
                }
            }
        }
    }

    assert!(n_cases > 500, "{n_cases}");
}

/// Headers and padding at every position relative to the end of a sector and of a block.
#[tokio::test]
async fn a_write_may_begin_anywhere_near_a_boundary() {
    for gap in 0..20 {
        let dir = tempfile::tempdir().unwrap();
        let store = LogStore::open(dir.path()).unwrap();
        let path = files(dir.path(), "log").pop().unwrap();
        let write = async |size_bytes| {
            store.put_meta(keys::PROBE.to_vec(), vec![7; size_bytes].into()).await.unwrap();
            fs::read(&path).unwrap()
        };

        let first = write(200).await.len();
        let overhead = write(200).await.len() - first - 200;
        let block = 32 << 10;
        let offset = write(20_000).await.len();
        let offset = write(block - gap - offset - overhead).await.len();
        assert_eq!(offset, block - gap);

        let wal = write(300).await;
        assert_eq!(inspect(&wal), Tail::Intact, "{gap}");

        for lost in [offset..block, block..wal.len(), offset..wal.len()] {
            let mut torn = wal.clone();
            torn[lost.clone()].fill(0);
            let expected = if torn == wal { Tail::Intact } else { Tail::Torn { offset } };
            assert_eq!(inspect(&torn), expected, "{gap}: {lost:?}");
        }
    }
}

#[test]
fn a_wal_in_the_format_for_recycled_files_is_not_taken_for_a_torn_one() {
    let dir = tempfile::tempdir().unwrap();
    let mut options = rocksdb::Options::default();
    options.create_if_missing(true);
    options.set_recycle_log_file_num(1);

    let database = rocksdb::DB::open(&options, dir.path().join("db")).unwrap();
    database.put("key", "value").unwrap();
    let wal = fs::read(files(dir.path(), "log").pop().unwrap()).unwrap();
    assert_eq!(inspect(&wal), Tail::Foreign);
}
