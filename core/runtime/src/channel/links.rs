//! Tests whether this process can open a new connection to each master, as it must after the next
//! election. Such an attempt is called a probe here. An open connection proves nothing, because it
//! survives a new firewall rule and the expiry of a certificate.
//!
//! For the same reason, the last connection that worked is kept. The results are reported over it,
//! so they reach the masters even when new connections fail.

use std::{
    collections::{BTreeMap, BTreeSet},
    error::Error,
    iter,
    time::Duration,
};

use futures::future::join_all;
use tokio::time::{Instant, timeout};
use tonic::{Code, Status, transport::Channel};
use tracing::{info, warn};

use super::{ChannelLimits, Dialer};
use crate::tls::Tls;

/// The pause between two reports, and before a failed attempt is repeated.
pub const REPORT_PERIOD: Duration = Duration::from_secs(1);
/// The pause after a success. Each attempt costs the master a TLS handshake.
const PROBE_PERIOD: Duration = Duration::from_secs(5);
/// Long enough for TCP to retransmit a lost SYN.
const PROBE_LIMIT: Duration = Duration::from_secs(3);
const REPORT_LIMIT: Duration = Duration::from_secs(1);
/// A kept connection may be irreplaceable, so a master's short stall must not close it.
const KEEPALIVE: Duration = Duration::from_secs(30);
/// A master that restarts sooner causes no warning.
const N_FAILURES_TO_WARN: u32 = 4;

/// The links from this process to the masters, by their client addresses.
#[derive(Debug)]
pub struct Prober {
    dialer: Dialer,
    links: BTreeMap<String, Link>,
}

#[derive(Debug, Default)]
struct Link {
    kept: Option<Channel>,
    succeeded: Option<Instant>,
    /// Empty after a success.
    error: String,
    n_failures: u32,
    /// The errors that were logged since the last success.
    logged: BTreeSet<String>,
}

impl Prober {
    pub fn new(tls: Option<Tls>) -> Self {
        let limits = ChannelLimits { connect: PROBE_LIMIT * 2, keepalive: KEEPALIVE };
        Self { dialer: Dialer::new(limits, tls), links: BTreeMap::new() }
    }

    /// Runs `call` on a new connection to each of `addrs` that is due. Returns every address with
    /// the error of its last attempt, which is empty after a success.
    pub async fn probe<F: Future<Output = Result<(), Status>>>(
        &mut self,
        addrs: Vec<String>,
        call: impl Fn(String, Channel) -> F,
    ) -> Vec<(String, String)> {
        self.links.retain(|addr, _| addrs.contains(addr));
        for addr in addrs {
            self.links.entry(addr).or_default();
        }

        let mut attempts = Vec::new();
        for (addr, link) in &mut self.links {
            if link.succeeded.is_some_and(|at| at.elapsed() < PROBE_PERIOD) {
                continue;
            }

            match self.dialer.lazy(addr) {
                Ok(channel) => {
                    attempts.push(link.attempt(addr, channel.clone(), call(addr.clone(), channel)));
                }
                Err(error) => link.on_failure(addr, error.to_string()),
            }
        }
        join_all(attempts).await;

        self.links.iter().map(|(addr, link)| (addr.clone(), link.error.clone())).collect()
    }

    /// Runs `call` on the kept connection to each master, and returns the timely answers.
    pub async fn report<T, F: Future<Output = Result<T, Status>>>(
        &self,
        call: impl Fn(Channel) -> F,
    ) -> Vec<T> {
        let channels = self.links.values().filter_map(|link| link.kept.clone());
        let calls: Vec<_> = channels.map(|channel| timeout(REPORT_LIMIT, call(channel))).collect();

        join_all(calls).await.into_iter().flatten().flatten().collect()
    }
}

impl Link {
    async fn attempt(
        &mut self,
        addr: &str,
        channel: Channel,
        call: impl Future<Output = Result<(), Status>>,
    ) {
        self.kept.get_or_insert_with(|| channel.clone());

        match timeout(PROBE_LIMIT, call).await {
            Err(_) => self.on_failure(addr, "no answer".to_owned()),
            // A master of an earlier release does not know the method, but it has answered.
            Ok(Err(status)) if status.code() != Code::Unimplemented => {
                self.on_failure(addr, cause(&status));
            }
            Ok(_) => {
                if !self.logged.is_empty() {
                    info!(addr, "new connections to a dm-master succeed again");
                }

                let succeeded = Some(Instant::now());
                *self = Self { kept: Some(channel), succeeded, ..Self::default() };
            }
        }
    }

    fn on_failure(&mut self, addr: &str, error: String) {
        self.n_failures = self.n_failures.saturating_add(1);

        // Digits are ignored, because a certificate error can contain the current time.
        if self.n_failures >= N_FAILURES_TO_WARN
            && self.logged.insert(error.replace(char::is_numeric, ""))
        {
            warn!(addr, %error, "cannot open a new connection to a dm-master");
        }

        self.error = error;
    }
}

/// The innermost cause of a failed call, which is never empty. The outer ones only name layers of
/// the transport.
pub fn cause(status: &Status) -> String {
    match iter::successors(status.source(), |error| (*error).source()).last() {
        Some(innermost) => innermost.to_string(),
        None if status.message().is_empty() => status.code().to_string(),
        None => status.message().to_owned(),
    }
}
