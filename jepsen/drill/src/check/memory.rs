//! Checker 15: the memory of no master or worker grows during the second half of a soak.
//!
//! The period is cut into six windows, of which the first is warm-up. The median of the last window
//! may exceed that of the second only by a fixed allowance, so a longer soak finds a slower leak.

use std::{collections::BTreeMap, ops::Range};

use serde::{Deserialize, Serialize};

use super::Finding;

const NAME: &str = "15 memory does not grow";
/// A shorter period cannot tell a leak from warm-up.
pub const MIN_PERIOD_MS: u64 = 600_000;
const N_WINDOWS: u64 = 6;
/// The allocator takes and returns memory in steps of several MiB.
const ALLOWANCE_KIB: u64 = 8 * 1024;
/// The write buffer of a master's Raft log fills and empties in a cycle that is longer than a
/// window.
const WRITE_BUFFER_KIB: u64 = 8 * 1024;

/// The anonymous memory of a process at one time.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Sample {
    pub at_ms: u64,
    pub pid: u32,
    pub size_kib: u64,
}

/// The samples of each node, oldest first.
pub type Samples = BTreeMap<String, Vec<Sample>>;

/// Checks all nodes that ran after the warm-up. A restart would hide a leak, so it makes the result
/// unknown.
pub fn check(samples: &Samples, period: &Range<u64>) -> Finding {
    let window_ms = (period.end - period.start) / N_WINDOWS;
    let window = |n| period.start + n * window_ms..period.start + (n + 1) * window_ms;
    let mut lines = Vec::new();
    let mut violations = Vec::new();

    for (node, samples) in samples {
        let Some(Sample { pid, .. }) =
            samples.iter().find(|sample| sample.at_ms >= window(1).start)
        else {
            continue;
        };

        let medians: Option<Vec<u64>> =
            (1..N_WINDOWS).map(|n| median(samples, *pid, &window(n))).collect();
        let Some(medians @ [first, .., last]) = medians.as_deref() else {
            return Finding::unknown(NAME, format!("{node} did not run for the whole period"));
        };

        let allowance_kib =
            ALLOWANCE_KIB + if node.starts_with("master") { WRITE_BUFFER_KIB } else { 0 };
        if *last > first + allowance_kib {
            violations.push(format!("{node} grew from {} to {} MiB", mib(*first), mib(*last)));
        }

        lines.push(format!(
            "{node} {}",
            medians.iter().copied().map(mib).collect::<Vec<_>>().join(" ")
        ));
    }

    Finding::new(
        NAME,
        lines.len(),
        format!("median MiB per {} s: {}", window_ms / 1000, lines.join("; ")),
        violations,
    )
}

fn median(samples: &[Sample], pid: u32, window: &Range<u64>) -> Option<u64> {
    let within =
        samples.iter().filter(|sample| sample.pid == pid && window.contains(&sample.at_ms));
    let mut sizes: Vec<u64> = within.map(|sample| sample.size_kib).collect();
    sizes.sort_unstable();
    sizes.get(sizes.len() / 2).copied()
}

fn mib(size_kib: u64) -> String {
    format!("{:.1}", size_kib as f64 / 1024.0)
}

#[cfg(test)]
mod tests {
    use super::{super::CheckOutcome, *};

    /// `at` gives the process ID and the KiB for each second of half an hour.
    fn verdict(node: &str, at: fn(u64) -> (u32, u64)) -> CheckOutcome {
        let samples =
            (0..1800).map(|s| Sample { at_ms: s * 1000, pid: at(s).0, size_kib: at(s).1 });
        check(&[(node.to_owned(), samples.collect())].into(), &(0..1_800_000)).verdict
    }

    #[test]
    fn a_leak_fails() {
        assert_eq!(verdict("worker1", |s| (1, 50_000 + 7 * s)), CheckOutcome::Fail);
        assert_eq!(verdict("master1", |s| (1, 50_000 + 14 * s)), CheckOutcome::Fail);
    }

    #[test]
    fn warm_up_and_peaks_pass() {
        assert_eq!(verdict("worker1", |s| (1, 200 * s.min(300))), CheckOutcome::Pass);
        assert_eq!(
            verdict("worker1", |s| (1, if s > 1700 { 500_000 } else { 50_000 })),
            CheckOutcome::Pass
        );
    }

    #[test]
    fn a_restart_cannot_hide_a_leak() {
        assert_eq!(
            verdict("worker1", |s| (u32::from(s >= 1200), 50 * (s % 1200))),
            CheckOutcome::Unknown
        );
        assert_eq!(check(&Samples::new(), &(0..1_800_000)).verdict, CheckOutcome::Unknown);
    }
}
