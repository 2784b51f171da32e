//! Lag and rate samples. A *frame* has one sample of each subtask, in a fixed binary layout.

use std::collections::BTreeMap;

use dm_model::{Epoch, Revision, SubtaskId, UnitKind};

use crate::text::stable_hash;

/// How long frames are kept.
pub const RETENTION_MS: i64 = 2 * 3_600_000;
/// The series ID, then lag, rows and bytes as 32-bit integers; little-endian.
const SAMPLE_BYTES: usize = 20;
/// Keeps a frame below 64 KiB.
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

/// The time between two frames: 5 s for every 50 subtasks, which limits all frames together to 1.5 MB.
pub fn interval_ms(n_subtasks: usize) -> u64 {
    5_000 * n_subtasks.div_ceil(50).max(1) as u64
}

/// The samples of a frame. Trailing bytes are ignored.
pub fn decode(frame: &[u8]) -> impl Iterator<Item = (SeriesId, Sample)> {
    frame.chunks_exact(SAMPLE_BYTES).filter_map(|bytes| {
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

impl SeriesId {
    /// `created` distinguishes the subtask from an earlier one of the same name.
    pub fn new(id: &SubtaskId, created: Revision) -> Self {
        Self(stable_hash(&format!("{}/{}/{}", created.0, id.source, id.task)))
    }
}

impl Sampler {
    /// Adds a reading to the current interval.
    pub fn record(&mut self, id: SeriesId, lag_seconds: Option<u64>, throughput: Option<Throughput>) {
        let sums = self.sums.entry(id).or_default();
        sums.max_lag_seconds = sums.max_lag_seconds.max(lag_seconds);
        let Some(now) = throughput else { return };
        if let Some(before) = self.counters.insert(id, now).filter(|before| before.run == now.run) {
            sums.n_rows += now.n_rows.saturating_sub(before.n_rows);
            sums.n_bytes += now.n_bytes.saturating_sub(before.n_bytes);
        }
    }

    /// Ends the interval if it is over, and returns its frames. `now_ms` is from a monotonic clock.
    pub fn take_frames(&mut self, now_ms: u64, interval_ms: u64) -> Vec<Vec<u8>> {
        let started_ms = *self.started_ms.get_or_insert(now_ms);
        if now_ms / interval_ms <= started_ms / interval_ms {
            return Vec::new();
        }
        self.started_ms = Some(now_ms);
        self.counters.retain(|id, _| self.sums.contains_key(id));
        let rate = |n: u64| n.saturating_mul(1_000).div_ceil(now_ms - started_ms);
        let mut bytes = Vec::new();
        for (id, sums) in std::mem::take(&mut self.sums) {
            bytes.extend(id.0.to_le_bytes());
            for value in [sums.max_lag_seconds.unwrap_or(UNKNOWN_LAG.into()), rate(sums.n_rows), rate(sums.n_bytes)] {
                bytes.extend(u32::try_from(value).unwrap_or(u32::MAX).to_le_bytes());
            }
        }
        bytes.chunks(SAMPLE_BYTES * MAX_FRAME_SAMPLES).map(<[u8]>::to_vec).collect()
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
            let throughput = Throughput { run: (Epoch(epoch), UnitKind::Sync), n_rows, n_bytes: n_rows * 7 };
            sampler.record(SeriesId(1), Some(lag), Some(throughput));
            sampler.record(SeriesId(2), None, None);
            assert!(sampler.take_frames(now_ms, 5_000).is_empty());
        }
        let frames = sampler.take_frames(5_000, 5_000);
        let samples =
            decode(&frames[0]).map(|(id, it)| (id.0, it.lag_seconds, it.rows_per_second, it.bytes_per_second));
        assert_eq!(Vec::from_iter(samples), [(1, Some(9), 10, 70), (2, None, 0, 0)]);
        assert!(sampler.take_frames(10_000, 5_000).is_empty());
    }

    #[test]
    fn the_total_size_does_not_grow_with_the_cluster() {
        for n_subtasks in [1, 50, 51, 1_000, 10_000] {
            let n_frames = RETENTION_MS as usize / interval_ms(n_subtasks) as usize;
            assert!(n_frames * n_subtasks * SAMPLE_BYTES < 1_500_000);
        }
    }
}
