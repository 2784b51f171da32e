//! The history of each subtask's lag and rates, which the leader records in the replicated state. A
//! large frame is stored in several parts.
//!
//! Frames never expire. When they exceed their budget, neighbours are merged, so that older ones
//! cover more time.

use std::collections::BTreeMap;

use dm_model::{Epoch, Revision, SubtaskId, UnitKind};

use crate::text::stable_hash;

/// The budget of all frames together, because every Raft snapshot contains them.
const MAX_FRAMES: usize = 1_440;
const MAX_TOTAL_BYTES: usize = 1_500_000;
/// The series ID, then lag, rows and bytes as 32-bit integers; little-endian.
const SAMPLE_BYTES: usize = 20;
/// Keeps a part of a frame below 64 KiB.
const MAX_FRAME_SAMPLES: usize = 3_000;
const UNKNOWN_LAG: u32 = u32::MAX;

/// Identifies a subtask in a frame.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct SeriesId(u64);

/// One subtask over one interval.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Sample {
    /// The maximum within the interval.
    pub lag_seconds: Option<u32>,
    pub rows_per_second: u32,
    pub bytes_per_second: u32,
}

/// A stored frame.
#[derive(Debug, Clone)]
pub struct Frame<'a> {
    /// Unix time.
    pub end_ms: i64,
    /// Each begins with the frame's span in milliseconds, as a 64-bit integer.
    pub parts: Vec<&'a [u8]>,
}

/// A subtask's counters. They are comparable only within one `run`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Throughput {
    pub run: (Epoch, UnitKind),
    pub n_rows: u64,
    pub n_bytes: u64,
}

/// Condenses frequent readings into frames.
#[derive(Debug, Default)]
pub struct Sampler {
    started_ms: Option<u64>,
    counters: BTreeMap<SeriesId, Throughput>,
    sums: BTreeMap<SeriesId, Sums>,
}

#[derive(Debug, Default)]
struct Sums {
    max_lag_seconds: Option<u64>,
    n_rows: u64,
    n_bytes: u64,
}

/// The time between two frames: 5 s for every 50 subtasks.
pub fn interval_ms(n_subtasks: usize) -> u64 {
    5_000 * n_subtasks.div_ceil(50).max(1) as u64
}

/// If `frames`, oldest first, exceed their budget: the two neighbours that cover the least time for
/// their age.
pub fn next_merge<'a, 'b>(frames: &'a [Frame<'b>]) -> Option<[&'a Frame<'b>; 2]> {
    let n_bytes: usize = frames.iter().flat_map(|it| &it.parts).map(|it| it.len()).sum();
    if frames.len() <= MAX_FRAMES && n_bytes <= MAX_TOTAL_BYTES {
        return None;
    }

    let now_ms = frames.last()?.end_ms;

    // The key is the pair's span divided by the age of its start, as a fixed-point number. So two
    // frames of a minute from yesterday are merged before two frames of five seconds from just now.
    frames.windows(2).map(|pair| [&pair[0], &pair[1]]).min_by_key(|[older, newer]| {
        let until = |end_ms: i64| u128::from(end_ms.abs_diff(older.start_ms()));
        (until(newer.end_ms) << 32) / until(now_ms).max(1)
    })
}

/// The parts of one frame that ends with `newer` and replaces both, with the highest lag and the
/// mean rates of each series that `exists`.
pub fn merge([older, newer]: [&Frame<'_>; 2], exists: impl Fn(SeriesId) -> bool) -> Vec<Vec<u8>> {
    let old_ms = older.span_ms() as f64;
    let new_ms = newer.span_ms() as f64;
    let mean = |old: u32, new: u32| {
        ((f64::from(old) * old_ms + f64::from(new) * new_ms) / (old_ms + new_ms)).round() as u32
    };
    let mut merged: BTreeMap<SeriesId, Sample> = older.samples().collect();

    for (id, new) in newer.samples() {
        let old = merged.entry(id).or_insert(new);
        *old = Sample {
            lag_seconds: old.lag_seconds.max(new.lag_seconds),
            rows_per_second: mean(old.rows_per_second, new.rows_per_second),
            bytes_per_second: mean(old.bytes_per_second, new.bytes_per_second),
        };
    }

    encode(
        newer.end_ms.abs_diff(older.start_ms()),
        merged.into_iter().filter(|(id, _)| exists(*id)),
    )
}

fn encode(span_ms: u64, samples: impl Iterator<Item = (SeriesId, Sample)>) -> Vec<Vec<u8>> {
    let mut bytes = Vec::new();
    for (id, it) in samples {
        bytes.extend(id.0.to_le_bytes());
        for value in
            [it.lag_seconds.unwrap_or(UNKNOWN_LAG), it.rows_per_second, it.bytes_per_second]
        {
            bytes.extend(value.to_le_bytes());
        }
    }

    bytes
        .chunks(SAMPLE_BYTES * MAX_FRAME_SAMPLES)
        .map(|part| [span_ms.to_le_bytes().as_slice(), part].concat())
        .collect()
}

/// Trailing bytes are ignored.
fn decode(part: &[u8]) -> impl Iterator<Item = (SeriesId, Sample)> {
    let (samples, _) = part.get(size_of::<u64>()..).unwrap_or_default().as_chunks::<SAMPLE_BYTES>();
    samples.iter().filter_map(|bytes| {
        let (id, values) = bytes.split_first_chunk()?;
        let [lag, rows, bytes] = *values.as_chunks::<4>().0 else { return None };
        let sample = Sample {
            lag_seconds: Some(u32::from_le_bytes(lag)).filter(|lag| *lag != UNKNOWN_LAG),
            rows_per_second: u32::from_le_bytes(rows),
            bytes_per_second: u32::from_le_bytes(bytes),
        };

        Some((SeriesId(u64::from_le_bytes(*id)), sample))
    })
}

impl Frame<'_> {
    /// The time before its end that the frame covers; positive.
    pub fn span_ms(&self) -> i64 {
        self.parts
            .first()
            .and_then(|it| it.first_chunk::<8>())
            .map_or(1, |it| i64::from_le_bytes(*it).max(1))
    }

    /// One for each subtask that was observed in that time.
    pub fn samples(&self) -> impl Iterator<Item = (SeriesId, Sample)> {
        self.parts.iter().flat_map(|part| decode(part))
    }

    fn start_ms(&self) -> i64 {
        self.end_ms.saturating_sub(self.span_ms())
    }
}

impl SeriesId {
    /// `created` distinguishes the subtask from an earlier one of the same name.
    pub fn new(id: &SubtaskId, created: Revision) -> Self {
        Self(stable_hash(&format!("{}/{}/{}", created.0, id.source, id.task)))
    }
}

impl Sampler {
    /// Adds a reading to the current interval.
    pub fn record(
        &mut self,
        id: SeriesId,
        lag_seconds: Option<u64>,
        throughput: Option<Throughput>,
    ) {
        let sums = self.sums.entry(id).or_default();
        sums.max_lag_seconds = sums.max_lag_seconds.max(lag_seconds);
        let Some(now) = throughput else { return };

        if let Some(before) = self.counters.insert(id, now).filter(|before| before.run == now.run) {
            sums.n_rows += now.n_rows.saturating_sub(before.n_rows);
            sums.n_bytes += now.n_bytes.saturating_sub(before.n_bytes);
        }
    }

    /// Ends the interval if it is over, and returns the parts of its frame. `now_ms` is from a
    /// monotonic clock.
    pub fn take_frames(&mut self, now_ms: u64, interval_ms: u64) -> Vec<Vec<u8>> {
        let started_ms = *self.started_ms.get_or_insert(now_ms);
        // Intervals end at multiples of `interval_ms`.
        if now_ms / interval_ms <= started_ms / interval_ms {
            return Vec::new();
        }

        self.started_ms = Some(now_ms);
        self.counters.retain(|id, _| self.sums.contains_key(id));

        let narrow = |value: u64| u32::try_from(value).unwrap_or(u32::MAX);
        let rate = |n: u64| narrow(n.saturating_mul(1_000).div_ceil(now_ms - started_ms));
        let samples = std::mem::take(&mut self.sums).into_iter().map(|(id, sums)| {
            let lag_seconds = sums.max_lag_seconds.map(narrow);
            (
                id,
                Sample {
                    lag_seconds,
                    rows_per_second: rate(sums.n_rows),
                    bytes_per_second: rate(sums.n_bytes),
                },
            )
        });

        encode(now_ms - started_ms, samples)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_sample_has_the_highest_lag_and_a_failover_is_no_spike() {
        let mut sampler = Sampler::default();
        for (now_ms, epoch, n_rows, lag) in
            [(0, 1, 100, 0), (1_000, 1, 130, 9), (2_000, 2, 9_000, 1), (3_000, 2, 9_020, 0)]
        {
            let throughput =
                Throughput { run: (Epoch(epoch), UnitKind::Sync), n_rows, n_bytes: n_rows * 7 };
            sampler.record(SeriesId(1), Some(lag), Some(throughput));
            sampler.record(SeriesId(2), None, None);
            assert!(sampler.take_frames(now_ms, 5_000).is_empty());
        }

        let frames = sampler.take_frames(5_000, 5_000);
        let samples = decode(&frames[0])
            .map(|(id, it)| (id.0, it.lag_seconds, it.rows_per_second, it.bytes_per_second));
        assert_eq!(
            samples.into_iter().collect::<Vec<_>>(),
            [(1, Some(9), 10, 70), (2, None, 0, 0)]
        );
        assert!(sampler.take_frames(10_000, 5_000).is_empty());
    }

    #[test]
    fn a_merge_keeps_the_peak_and_the_number_of_rows_and_drops_removed_subtasks() {
        let stored =
            Stored::from([(3_000, parts(3_000, 3_002, 10)), (4_000, parts(1_000, 3_002, 50))]);
        let both = frames(&stored);
        assert!(next_merge(&both).is_none());

        let stored = Stored::from([(4_000, merge([&both[0], &both[1]], |id| id.0 != 7))]);
        let merged = frames(&stored).remove(0);
        assert_eq!(
            (merged.span_ms(), merged.parts.len(), merged.samples().count()),
            (4_000, 2, 3_001)
        );
        assert!(
            merged.samples().all(|(_, it)| (it.lag_seconds, it.rows_per_second) == (Some(50), 20))
        );
    }

    #[test]
    fn the_history_keeps_its_start_and_its_recent_detail_within_the_budget() {
        for (n_subtasks, n_frames) in [(1, 2_000), (1_000, 300)] {
            let mut stored = Stored::new();
            let step_ms = interval_ms(n_subtasks).cast_signed();
            for n in 1..=n_frames {
                stored.insert(n * step_ms, parts(step_ms.unsigned_abs(), n_subtasks as u64, 1));
                let next = next_merge(&frames(&stored))
                    .map(|pair| (pair.map(|frame| frame.end_ms), merge(pair, |_| true)));
                if let Some(([older_ms, newer_ms], merged)) = next {
                    stored.remove(&older_ms);
                    stored.insert(newer_ms, merged);
                }
            }

            let kept = frames(&stored);
            assert!(
                kept.len() <= MAX_FRAMES
                    && stored.values().flatten().map(Vec::len).sum::<usize>() <= MAX_TOTAL_BYTES
            );
            assert_eq!(
                (kept[0].start_ms(), kept.iter().map(Frame::span_ms).sum::<i64>()),
                (0, n_frames * step_ms)
            );

            assert!(
                kept.iter().all(
                    |it| it.span_ms() <= step_ms.max((n_frames * step_ms - it.start_ms()) / 10)
                )
            );
        }
    }

    type Stored = BTreeMap<i64, Vec<Vec<u8>>>;

    fn frames(stored: &Stored) -> Vec<Frame<'_>> {
        stored
            .iter()
            .map(|(&end_ms, parts)| Frame {
                end_ms,
                parts: parts.iter().map(Vec::as_slice).collect(),
            })
            .collect()
    }

    fn parts(span_ms: u64, n_subtasks: u64, value: u32) -> Vec<Vec<u8>> {
        let sample =
            Sample { lag_seconds: Some(value), rows_per_second: value, bytes_per_second: value };
        encode(span_ms, (0..n_subtasks).map(|id| (SeriesId(id), sample)))
    }
}
