//! The tidb-servers that may have sessions of the application.
//!
//! TiDB drops a server from its list when the server shuts down, and also when its lease in PD
//! expires. In the second case it may only be frozen, and then keeps its sessions. So a server is
//! forgotten only if it has left the list sooner after its last answer than a lease can expire. The
//! test is `a_comparison_outlasts_a_freeze_and_a_kill_on_several_tidb_servers` in
//! `tests/cases/rollback/tidb_servers.rs`.
//!
//! A server is named by its advertised address, so one that is started again replaces itself.
//!
//! A rollback must end the application's sessions on all of them. A probe here asks every listed
//! server. A server is *silent* if it is listed and does not answer, and *gone* if it has left the
//! list without a known shutdown.

use std::collections::BTreeSet;

use dm_model::{UnixMillis, human};

/// A tidb-server renews its lease of 90 s every 30 s, so it stays listed for at least 60 s after it
/// has frozen.
const SHUTDOWN_MS: i64 = 50_000;
/// Servers that die and get another address, as pods do, would otherwise accumulate.
const MAX_GONE: usize = 100;

/// The result of asking every listed server.
#[derive(Debug, Clone, Default)]
pub struct ProbeResult {
    pub began_at: UnixMillis,
    pub ended_at: UnixMillis,
    pub answering: BTreeSet<String>,
    pub silent: BTreeSet<String>,
}

/// The servers that were seen at or since a cutover, and that are not known to have shut down.
#[derive(Debug, Clone, Default)]
pub struct KnownServers {
    /// In the order in which they were first seen. The last answer is not stored, so a new leader
    /// keeps a server that has left while there was none.
    servers: Vec<(String, Option<UnixMillis>)>,
    n_evicted: usize,
}

/// The servers whose sessions a rollback cannot end.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Absent {
    silent: BTreeSet<String>,
    gone: BTreeSet<String>,
    n_evicted: usize,
}

impl ProbeResult {
    fn has(&self, name: &str) -> bool {
        self.answering.contains(name) || self.silent.contains(name)
    }
}

impl KnownServers {
    /// `None` unless `encoded` is a result of [`encode`](Self::encode).
    pub fn decode(encoded: &str) -> Option<Self> {
        let (names, n_evicted): (Vec<String>, usize) = serde_json::from_str(encoded).ok()?;
        Some(Self { servers: names.into_iter().map(|name| (name, None)).collect(), n_evicted })
    }

    /// The text changes only when a server is added or forgotten.
    pub fn encode(&self) -> String {
        let names: Vec<&String> = self.servers.iter().map(|(name, _)| name).collect();
        serde_json::json!([names, self.n_evicted]).to_string()
    }

    /// The servers that [`observe`](Self::observe) would forget. One that still accepts clients has
    /// only lost its connection to PD, and the caller must add it to the silent ones.
    pub fn leaving(&self, probe: &ProbeResult) -> Vec<String> {
        let is_recent = |at: UnixMillis| (0..SHUTDOWN_MS).contains(&(probe.ended_at.0 - at.0));

        self.servers
            .iter()
            .filter(|(name, answered_at)| !probe.has(name) && answered_at.is_some_and(is_recent))
            .map(|(name, _)| name.clone())
            .collect()
    }

    /// Adds the new servers of `probe`, and forgets those that have shut down.
    pub fn observe(&mut self, probe: &ProbeResult) -> Absent {
        let leaving = self.leaving(probe);
        self.servers.retain(|(name, _)| !leaving.contains(name));

        for name in probe.answering.union(&probe.silent) {
            if self.servers.iter().all(|(known, _)| known != name) {
                self.servers.push((name.clone(), None));
            }
        }
        for (name, answered_at) in &mut self.servers {
            if probe.answering.contains(name) {
                *answered_at = Some(probe.began_at);
            }
        }

        let mut gone: Vec<String> = self.names().filter(|name| !probe.has(name)).collect();
        let evicted: Vec<String> = gone.drain(..gone.len().saturating_sub(MAX_GONE)).collect();
        self.servers.retain(|(name, _)| !evicted.contains(name));
        self.n_evicted += evicted.len();

        Absent {
            silent: probe.silent.clone(),
            gone: gone.into_iter().collect(),
            n_evicted: self.n_evicted,
        }
    }

    /// The result for a cluster of which no server answers.
    pub fn all_silent(&self) -> Absent {
        Absent { silent: self.names().collect(), gone: BTreeSet::new(), n_evicted: self.n_evicted }
    }

    fn names(&self) -> impl Iterator<Item = String> {
        self.servers.iter().map(|(name, _)| name.clone())
    }
}

impl Absent {
    pub fn names(&self) -> BTreeSet<String> {
        &self.silent | &self.gone
    }

    /// Each server with its state. `None` if no server is absent.
    pub fn describe(&self) -> Option<String> {
        let silent = self.silent.iter().map(|name| format!("{name} (does not answer)"));
        let gone = self.gone.iter().map(|name| format!("{name} (has left TiDB's list)"));
        let mut parts: Vec<String> = silent.chain(gone).collect();
        if self.n_evicted > 0 {
            let evicted = human::plural(self.n_evicted, "older server");
            parts.push(format!("and {evicted} that DM no longer watches"));
        }

        (!parts.is_empty()).then(|| parts.join(", "))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn probe(second: i64, answering: &str, silent: &str) -> ProbeResult {
        let names = |text: &str| text.split_whitespace().map(str::to_owned).collect();
        ProbeResult {
            began_at: UnixMillis(second * 1000),
            ended_at: UnixMillis((second + 3) * 1000),
            answering: names(answering),
            silent: names(silent),
        }
    }

    #[test]
    fn a_frozen_server_is_named_whichever_probes_and_leaders_are_lost() {
        for taken in 0..1 << 10 {
            for (expiry, election) in (6..10).flat_map(|expiry| (0..11).map(move |at| (expiry, at)))
            {
                let mut known = KnownServers::default();
                known.observe(&probe(0, "a b", ""));

                for tick in (0..10).filter(|tick| taken & (1 << tick) != 0) {
                    if tick == election {
                        known = KnownServers::decode(&known.encode()).unwrap();
                    }

                    let silent = if tick < expiry { "b" } else { "" };
                    let absent = known.observe(&probe(tick * 10, "a", silent));
                    assert_eq!(absent.names(), BTreeSet::from(["b".to_owned()]));
                }

                assert_eq!(known.observe(&probe(100, "a b", "")).describe(), None);
            }
        }
    }

    #[test]
    fn rolling_restarts_leave_nothing_behind() {
        let mut known = KnownServers::default();
        for pod_idx in 0..500 {
            let pod = format!("pod{pod_idx}");
            assert_eq!(known.observe(&probe(pod_idx * 30, &pod, "")).describe(), None);

            // It has closed its ports, and waits for its clients.
            known.observe(&probe(pod_idx * 30 + 15, "", &pod));
        }

        assert_eq!(known.encode(), r#"[["pod499"],0]"#);
    }

    #[test]
    fn the_oldest_of_too_many_dead_servers_are_only_counted() {
        let mut known = KnownServers::default();
        for pod_idx in 0..103 {
            known.observe(&probe(pod_idx * 100, &format!("a pod{pod_idx}"), ""));
        }

        let absent =
            KnownServers::decode(&known.encode()).unwrap().observe(&probe(20_000, "a", ""));
        assert_eq!(absent.names(), (3..103).map(|idx| format!("pod{idx}")).collect());
        assert!(absent.describe().unwrap().contains("and 3 older servers"));
    }
}
