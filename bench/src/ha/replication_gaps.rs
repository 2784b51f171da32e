//! When changes of each source arrive in the target, according to its progress rows. The longest
//! time without one shows how long a fault interrupts the migration.

use std::{
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, Ordering},
    },
    time::{Duration, Instant},
};

use anyhow::{Context, Result};
use tokio::task::JoinHandle;

use super::deployment::{Deployment, SOURCES, TASK};
use dm_tests::{probe::longest_gap, progress_rows};

const LOOK: Duration = Duration::from_millis(5);

/// When rows of one source arrived.
type Arrivals = Arc<Mutex<Vec<Instant>>>;

/// Looks at the target until it is stopped.
#[derive(Debug)]
pub struct Flow {
    is_over: Arc<AtomicBool>,
    sources: Vec<(Arrivals, JoinHandle<Result<()>>)>,
}

impl Flow {
    /// # Errors
    /// The target does not answer.
    pub async fn watch(env: &Deployment) -> Result<Self> {
        let is_over = Arc::new(AtomicBool::new(false));
        let mut sources = Vec::new();
        for source in SOURCES {
            let changes = Arc::new(Mutex::new(Vec::new()));
            let mut conn = env.target().await?;
            let is_over = Arc::clone(&is_over);
            let seen = Arc::clone(&changes);
            let looking = tokio::spawn(async move {
                let mut low = 0;
                while !is_over.load(Ordering::Relaxed) {
                    let now = progress_rows::read(&mut conn, TASK, source)
                        .await?
                        .map_or(0, |appliers| appliers.low_watermark);
                    if now > low
                        && let Ok(mut seen) = seen.lock()
                    {
                        seen.push(Instant::now());
                    }

                    low = low.max(now);
                    tokio::time::sleep(LOOK).await;
                }

                conn.disconnect().await?;
                anyhow::Ok(())
            });

            sources.push((changes, looking));
        }

        Ok(Self { is_over, sources })
    }

    /// The longest time without a change between the two, for each source.
    pub fn stalls(&self, from: Instant, to: Instant) -> Vec<Duration> {
        let stall = |changes: &Mutex<Vec<Instant>>| {
            changes.lock().map_or(Duration::ZERO, |changes| {
                let until = changes.partition_point(|at| *at <= to);
                longest_gap(&changes[..until], from, to)
            })
        };
        self.sources.iter().map(|(changes, _)| stall(changes)).collect()
    }

    /// # Errors
    /// The target did not answer meanwhile.
    pub async fn stop(self) -> Result<()> {
        self.is_over.store(true, Ordering::Relaxed);
        for (_, looking) in self.sources {
            looking.await.context("end a watch")??;
        }
        Ok(())
    }
}
