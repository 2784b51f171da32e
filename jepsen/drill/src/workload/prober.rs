//! Measures how long the masters accept no writes. It sends a small write ten times a second, to
//! all masters in turn, without waiting for earlier answers.
//!
//! It records when writes were acknowledged. The measured interruption is never shorter than what a
//! client notices, and at most one interval longer.

use std::{sync::Arc, time::Duration};

use anyhow::Result;
use dm_proto::meta::PutRequest;
use parking_lot::Mutex;
use tokio::{task::JoinHandle, time::MissedTickBehavior};

use super::{Record, register};

const PACE: Duration = Duration::from_millis(100);
/// On slow disks, a write waits for several syncs.
const LIMIT: Duration = Duration::from_secs(5);

/// Times of acknowledged writes, in nanoseconds since the run began, in order.
#[derive(Debug, Clone, Default)]
pub struct Acks(Arc<Mutex<Vec<u64>>>);

impl Acks {
    pub fn times(&self) -> Vec<u64> {
        self.0.lock().clone()
    }

    /// The number of writes that were acknowledged after this time.
    pub fn n_since(&self, from_ns: u64) -> usize {
        let times = self.0.lock();
        times.len() - times.partition_point(|time| *time < from_ns)
    }
}

/// Sends writes until the record is stopped.
///
/// # Errors
/// An address is not valid.
pub fn start(record: &Record, addrs: &[String]) -> Result<(Acks, JoinHandle<()>)> {
    let clients = register::clients(addrs)?;
    let acks = Acks::default();
    let record = record.clone();
    let shared = acks.clone();
    let task = tokio::spawn(async move {
        let mut pace = tokio::time::interval(record.pace(PACE));
        pace.set_missed_tick_behavior(MissedTickBehavior::Delay);

        for (n, client) in clients.iter().cycle().enumerate() {
            pace.tick().await;
            if record.is_stopped() {
                return;
            }

            let mut client = client.clone();
            let record = record.clone();
            let shared = shared.clone();
            tokio::spawn(async move {
                let key = format!("probe/{}", n % 8);
                let request =
                    PutRequest { key, value: n.to_string(), client: String::new(), seq: 0 };
                if let Ok(Ok(_)) = tokio::time::timeout(LIMIT, client.put(request)).await {
                    let mut times = shared.0.lock();
                    // The lock is held here, so that the times stay in order.
                    times.push(record.now());
                }
            });
        }
    });

    Ok((acks, task))
}
