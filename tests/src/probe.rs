//! Measures how long a cluster accepts no writes. It sends small linearizable writes every few
//! milliseconds to all members in turn, without waiting for earlier answers.
//!
//! The result is the longest time between two acknowledgements, so it is never shorter than what a
//! client experiences. A write that fails is not repeated, because the next one follows soon.

use std::{
    future::Future,
    sync::{Arc, Mutex},
    time::{Duration, Instant},
};

use crate::wait;
use anyhow::{Context, Result};
use dm_proto::meta::{PutRequest, meta_client::MetaClient};
use dm_runtime::token::Bearer;
use tokio::{
    sync::{Semaphore, watch},
    task::JoinHandle,
    time::MissedTickBehavior,
};
use tonic::{
    Request,
    transport::{Channel, Endpoint},
};

const PACE: Duration = Duration::from_millis(5);
const PUT_LIMIT: Duration = Duration::from_secs(2);
/// Writes on their way at most.
const MAX_IN_FLIGHT: usize = 1024;

/// One member of a cluster that takes writes for all of it.
pub trait Member: Clone + Send + Sync + 'static {
    /// Writes a value and waits for its acknowledgement.
    fn put(&mut self, key: String, value: String) -> impl Future<Output = Result<()>> + Send;
}

/// A master of ours.
#[derive(Debug, Clone)]
pub struct Master(MetaClient<Channel>, Bearer);

/// Clients of masters; each connects when it is first asked.
///
/// # Errors
/// An address is none.
pub fn masters(addrs: &[String]) -> Result<Vec<Master>> {
    addrs
        .iter()
        .map(|addr| Ok(Master(MetaClient::new(channel(addr)?), Bearer::default())))
        .collect()
}

/// A connection that is made when it is first used.
///
/// # Errors
/// The address is none.
pub fn channel(addr: &str) -> Result<Channel> {
    let endpoint = Endpoint::from_shared(format!("http://{addr}")).context("read an address")?;
    Ok(endpoint.connect_timeout(PUT_LIMIT).tcp_nodelay(true).connect_lazy())
}

impl Master {
    /// Sends `token` with the prober's writes.
    pub fn with_token(self, token: &str) -> Self {
        Self(self.0, Bearer::new(token))
    }

    pub fn client(&self) -> MetaClient<Channel> {
        self.0.clone()
    }
}

impl Member for Master {
    async fn put(&mut self, key: String, value: String) -> Result<()> {
        let request = Request::new(PutRequest { key, value, client: String::new(), seq: 0 });
        self.0.put(self.1.authorize(request)).await?;
        Ok(())
    }
}

#[derive(Debug)]
pub struct Prober {
    acks: Arc<Mutex<Vec<Instant>>>,
    stop: watch::Sender<bool>,
    task: JoinHandle<()>,
}

impl Prober {
    /// Starts to write. Members that do not answer are tried again and again.
    pub fn start<M: Member>(members: Vec<M>) -> Self {
        let acks = Arc::new(Mutex::new(Vec::new()));
        let (stop, stopped) = watch::channel(false);
        let task = tokio::spawn(probe(members, Arc::clone(&acks), stopped));
        Self { acks, stop, task }
    }

    /// Acknowledged writes so far.
    pub fn n_acks(&self) -> usize {
        self.acks.lock().map_or(0, |acks| acks.len())
    }

    /// Waits until `n` more writes are acknowledged.
    ///
    /// # Errors
    /// They are not within `limit`.
    pub async fn wait_acks(&self, n: usize, limit: Duration) -> Result<()> {
        let before = self.n_acks();
        wait::until("acknowledged writes", limit, || async {
            Ok((self.n_acks() >= before + n).then_some(()))
        })
        .await
    }

    /// The longest time without an acknowledged write since `from`, counted from the last one
    /// before.
    pub fn longest_gap(&self, from: Instant) -> Duration {
        self.acks.lock().map_or(Duration::ZERO, |acks| longest_gap(&acks, from, Instant::now()))
    }

    /// Ends it and gives the number of acknowledged writes.
    pub async fn stop(self) -> usize {
        let _ended_already = self.stop.send(true);
        let _result = self.task.await;
        self.acks.lock().map_or(0, |acks| acks.len())
    }
}

/// The longest time without a write between two moments.
pub fn longest_gap(acks: &[Instant], from: Instant, to: Instant) -> Duration {
    let mut last = acks.iter().rev().find(|ack| **ack <= from).copied().unwrap_or(from);
    let mut longest = Duration::ZERO;
    for ack in acks.iter().filter(|ack| **ack > from).chain([&to]) {
        longest = longest.max(ack.saturating_duration_since(last));
        last = *ack;
    }

    longest
}

async fn probe<M: Member>(
    members: Vec<M>,
    acks: Arc<Mutex<Vec<Instant>>>,
    stopped: watch::Receiver<bool>,
) {
    let in_flight = Arc::new(Semaphore::new(MAX_IN_FLIGHT));
    let mut pace = tokio::time::interval(PACE);
    pace.set_missed_tick_behavior(MissedTickBehavior::Delay);

    for (n, member) in members.iter().cycle().enumerate() {
        pace.tick().await;
        if *stopped.borrow() {
            return;
        }
        let Ok(permit) = Arc::clone(&in_flight).try_acquire_owned() else { continue };

        let mut member = member.clone();
        let acks = Arc::clone(&acks);
        tokio::spawn(async move {
            let _permit = permit;
            let put = member.put(format!("demo/probe/{}", n % 8), n.to_string());
            if let Ok(Ok(())) = tokio::time::timeout(PUT_LIMIT, put).await
                && let Ok(mut acks) = acks.lock()
            {
                acks.push(Instant::now());
            }
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_gap_counts_from_the_last_write_before_the_fault() {
        let start = Instant::now();
        let at = |ms| start + Duration::from_millis(ms);
        let acks = [at(0), at(5), at(10), at(210), at(215)];
        assert_eq!(longest_gap(&acks, at(12), at(216)), Duration::from_millis(200));
        assert_eq!(longest_gap(&acks, at(212), at(220)), Duration::from_millis(5));
    }

    #[test]
    fn no_write_since_is_a_gap_until_now() {
        let start = Instant::now();
        let at = |ms| start + Duration::from_millis(ms);
        assert_eq!(longest_gap(&[at(0)], at(10), at(500)), Duration::from_millis(500));
        assert_eq!(longest_gap(&[], at(10), at(500)), Duration::from_millis(490));
    }
}
