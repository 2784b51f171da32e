//! Continuously measures how long a small durable write takes: measurements that were taken while
//! it is slow depend on the disk more than on us.

use std::{
    fs::File,
    io::{Seek, Write},
    path::Path,
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, Ordering},
    },
    thread::JoinHandle,
    time::{Duration, Instant},
};

use anyhow::{Context, Result};

const PACE: Duration = Duration::from_millis(20);
const BYTES: usize = 4096;
/// With a slower disk than this, latencies are not judged.
pub const SLOW: Duration = Duration::from_millis(20);

/// Ends its thread when dropped.
#[derive(Debug)]
pub struct Disk {
    seen: Arc<Mutex<Vec<(Instant, Duration)>>>,
    is_over: Arc<AtomicBool>,
    thread: Option<JoinHandle<()>>,
}

impl Disk {
    /// Writes and syncs a block in `folder` fifty times a second.
    ///
    /// # Errors
    /// The folder cannot be written.
    pub fn watch(folder: &Path) -> Result<Self> {
        let mut file = File::create(folder.join("fdatasync")).context("make a file to sync")?;
        let seen = Arc::new(Mutex::new(Vec::new()));
        let is_over = Arc::new(AtomicBool::new(false));
        let list = Arc::clone(&seen);
        let end = Arc::clone(&is_over);
        let thread = std::thread::spawn(move || {
            while !end.load(Ordering::Relaxed) {
                let begun = Instant::now();
                let done = file
                    .rewind()
                    .and_then(|()| file.write_all(&[7; BYTES]))
                    .and_then(|()| file.sync_data());
                if done.is_err() {
                    return;
                }

                if let Ok(mut list) = list.lock() {
                    list.push((begun, begun.elapsed()));
                }
                std::thread::sleep(PACE);
            }
        });

        Ok(Self { seen, is_over, thread: Some(thread) })
    }

    /// The 99th percentile of all since `from`.
    pub fn p99(&self, from: Instant) -> Duration {
        let mut times: Vec<Duration> = self.seen.lock().map_or(Vec::new(), |seen| {
            seen.iter().rev().take_while(|(at, _)| *at >= from).map(|(_, took)| *took).collect()
        });
        times.sort_unstable();
        let at = (times.len() * 99).div_ceil(100).saturating_sub(1);
        times.get(at).copied().unwrap_or_default()
    }
}

impl Drop for Disk {
    fn drop(&mut self) {
        self.is_over.store(true, Ordering::Relaxed);
        if let Some(thread) = self.thread.take() {
            // it ends within a sync and a pause
            let _ = thread.join();
        }
    }
}
