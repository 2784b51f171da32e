//! What the kernel says about processes: CPU time and peak memory, read from /proc.
//!
//! A process that is gone reads as zero.

use std::{collections::BTreeMap, fs, path::PathBuf, time::Duration};

use anyhow::{Context, Result, ensure};
use nix::sys::resource::{UsageWho, getrusage};

/// User and system CPU seconds of all threads of a process.
pub fn cpu_seconds(pid: u32) -> f64 {
    let stat = fs::read_to_string(format!("/proc/{pid}/stat")).unwrap_or_default();
    // the name in parentheses may hold anything
    let fields: Vec<&str> =
        stat.rsplit(')').next().unwrap_or_default().split_whitespace().collect();
    let ticks = |at: usize| fields.get(at).and_then(|text| text.parse::<f64>().ok()).unwrap_or(0.0);

    // the kernel reports in USER_HZ, which is 100 on Linux
    (ticks(11) + ticks(12)) / 100.0
}

/// Runs `work`, and also returns the CPU seconds that each process has used meanwhile, with
/// nanosecond resolution.
///
/// A thread that exits loses up to its last second. Tokio's blocking threads are idle for longer
/// before they exit.
///
/// # Errors
/// `work` fails, or the kernel has no scheduler statistics of a process.
pub async fn cpu_seconds_during<T, const N: usize>(
    pids: [u32; N],
    mut work: impl Future<Output = Result<T>> + Unpin,
) -> Result<(T, [f64; N])> {
    let mut threads = pids.map(thread_nanos);
    let total = |threads: &BTreeMap<PathBuf, u64>| threads.values().sum::<u64>();
    let before = threads.each_ref().map(total);
    ensure!(!before.contains(&0), "cannot read the schedstat files of the processes {pids:?}");

    loop {
        let ended = tokio::time::timeout(Duration::from_secs(1), &mut work).await;
        for (known, pid) in threads.iter_mut().zip(pids) {
            known.extend(thread_nanos(pid));
        }

        if let Ok(output) = ended {
            let seconds =
                |idx: usize| total(&threads[idx]).saturating_sub(before[idx]) as f64 / 1e9;
            return Ok((output?, std::array::from_fn(seconds)));
        }
    }
}

/// The CPU nanoseconds of each thread.
fn thread_nanos(pid: u32) -> BTreeMap<PathBuf, u64> {
    let read = |thread: fs::DirEntry| {
        let stat = fs::read_to_string(thread.path().join("schedstat")).ok()?;
        let nanos = stat.split(' ').next()?.parse::<u64>().ok()?;
        Some((thread.path(), nanos))
    };
    fs::read_dir(format!("/proc/{pid}/task"))
        .into_iter()
        .flatten()
        .flatten()
        .filter_map(read)
        .collect()
}

/// The largest resident size so far, in MB.
pub fn peak_mb(pid: u32) -> f64 {
    let status = fs::read_to_string(format!("/proc/{pid}/status")).unwrap_or_default();
    let line = status.lines().find_map(|line| line.strip_prefix("VmHWM:"));
    let kb = line.and_then(|rest| rest.split_whitespace().next()?.parse::<f64>().ok());
    kb.unwrap_or(0.0) / 1024.0
}

/// Makes the current size the peak.
pub fn forget_peak(pid: u32) {
    // only a figure is lost when this is not allowed
    let _ = fs::write(format!("/proc/{pid}/clear_refs"), "5");
}

/// CPU seconds of all ended and waited-for children of this process.
///
/// # Errors
/// The kernel does not say.
pub fn children_cpu_seconds() -> Result<f64> {
    usage(UsageWho::RUSAGE_CHILDREN)
}

/// CPU seconds of the calling thread.
///
/// # Errors
/// The kernel does not say.
pub fn thread_cpu_seconds() -> Result<f64> {
    usage(UsageWho::RUSAGE_THREAD)
}

fn usage(who: UsageWho) -> Result<f64> {
    let usage = getrusage(who).context("ask for resource usage")?;
    let times = [usage.user_time(), usage.system_time()];
    Ok(times.iter().map(|time| time.tv_sec() as f64 + time.tv_usec() as f64 / 1e6).sum())
}

/// Busy and all CPU seconds of the machine since it started.
pub fn machine_cpu_seconds() -> (f64, f64) {
    let stat = fs::read_to_string("/proc/stat").unwrap_or_default();
    let first = stat.lines().next().unwrap_or_default();
    let ticks: Vec<f64> =
        first.split_whitespace().skip(1).take(8).filter_map(|text| text.parse().ok()).collect();
    let all: f64 = ticks.iter().sum();
    let idle: f64 = ticks.iter().skip(3).take(2).sum();
    ((all - idle) / 100.0, all / 100.0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn this_process_has_used_memory_and_some_time() {
        let own = std::process::id();
        assert!(peak_mb(own) > 0.5);
        assert!(cpu_seconds(own) >= 0.0);
        let (busy, all) = machine_cpu_seconds();
        assert!(busy > 0.0 && all >= busy);
        assert_eq!(cpu_seconds(u32::MAX), 0.0);
    }
}
