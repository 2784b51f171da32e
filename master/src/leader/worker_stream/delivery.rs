//! What one stream has sent to its worker, so that it sends no file or certificate twice.
//!
//! A worker of an earlier release gets complete assignments and logins instead. The messages of a
//! large change wait here, so that the stream reads and answers heartbeats between them.

use std::collections::VecDeque;

use dm_config::db::{CaBundle, DbConfig};
use dm_model::SessionId;
use dm_proto::{
    MAX_MESSAGE_BYTES,
    session::{self as wire, leader_message::Body},
    workload::{Encoder, Workload},
};
use dm_state::State;

use crate::{
    leader::assignments::{self, RelayLogs},
    leader_state::LeaderState,
};

/// One stream's memory of its worker.
pub(super) struct Delivery {
    /// `None` for a worker of an earlier release.
    encoder: Option<Encoder>,
    relay_logs: RelayLogs,
    /// The newest workload whose messages were sent, or are in `queue`.
    last: Option<Workload>,
    queue: VecDeque<Body>,
    /// The worker knows each by its index plus 1.
    bundles: Vec<CaBundle>,
}

/// The worker is of an earlier release, and its assignments do not fit into one message.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct TooLarge;

impl Delivery {
    pub(super) fn new(hello: &wire::Hello) -> Self {
        Self {
            encoder: hello.takes_changes.then(Encoder::default),
            relay_logs: RelayLogs::default(),
            last: None,
            queue: VecDeque::new(),
            bundles: Vec::new(),
        }
    }

    /// Queues the messages that bring the worker up to `state`.
    pub(super) fn update(
        &mut self,
        leading: &LeaderState,
        state: &State,
        session: SessionId,
    ) -> Result<(), TooLarge> {
        let mut workload = assignments::for_session(state, session);
        assignments::report_lag(&mut workload, &leading.statuses);
        workload.relays = self.relay_logs.of(state, session);
        leading.cluster.node().group_id().clone_into(&mut workload.raft_group);
        leading.sessions.mark_notified(state, session, workload.revision);

        self.enqueue(workload)
    }

    /// A new revision is sent even if nothing else is new: it shows what the worker has seen.
    fn enqueue(&mut self, workload: Workload) -> Result<(), TooLarge> {
        if self.last.as_ref() == Some(&workload) {
            return Ok(());
        }

        match &mut self.encoder {
            Some(encoder) => {
                self.queue.extend(encoder.encode(&workload).into_iter().map(Body::Changes));
            }
            None => {
                let message = Body::Assignments(workload.to_message());
                if message.encoded_len() > MAX_MESSAGE_BYTES {
                    return Err(TooLarge);
                }
                self.queue.push_back(message);
            }
        }
        self.last = Some(workload);

        Ok(())
    }

    pub(super) fn is_sending(&self) -> bool {
        !self.queue.is_empty()
    }

    /// The next queued message, which the caller must send.
    pub(super) fn pop(&mut self) -> Option<Body> {
        self.queue.pop_front()
    }

    /// `probe` with its login. The caller must send it.
    pub(super) fn probe(&mut self, mut probe: wire::Probe, mut login: DbConfig) -> wire::Probe {
        if self.encoder.is_some()
            && let Some(bundle) = login.tls.as_mut().and_then(|tls| tls.ca_pem.take())
        {
            let idx = self.bundles.iter().position(|it| *it == bundle).unwrap_or_else(|| {
                probe.ca = bundle.to_vec().into();
                self.bundles.push(bundle);
                self.bundles.len() - 1
            });
            probe.ca_number = idx as u32 + 1;
        }

        probe.login = serde_json::to_string(&login).expect("invariant: all keys are strings");
        probe
    }
}

#[cfg(test)]
mod tests {
    use dm_config::db::TlsConfig;

    use super::*;

    fn new_and_old() -> [Delivery; 2] {
        [true, false]
            .map(|it| Delivery::new(&wire::Hello { takes_changes: it, ..Default::default() }))
    }

    #[test]
    fn a_bundle_travels_with_the_first_probe_only_unless_the_worker_is_old() {
        let login = |byte| DbConfig {
            tls: Some(TlsConfig { ca_pem: Some(vec![byte; 170_000].into()), ..Default::default() }),
            ..DbConfig::default()
        };
        let [mut new, mut old] = new_and_old();

        let probes = [1, 2, 1].map(|it| new.probe(wire::Probe::default(), login(it)));
        assert!(probes.iter().all(|probe| probe.login.len() < 1_000));
        assert_eq!(
            probes.map(|it| (it.ca_number, it.ca.len())),
            [(1, 170_000), (2, 170_000), (1, 0)]
        );

        let probe = old.probe(wire::Probe::default(), login(1));
        assert_eq!(serde_json::from_str::<DbConfig>(&probe.login).unwrap(), login(1));
    }

    #[test]
    fn only_an_old_worker_has_a_limit() {
        let peers = |n_peers| Workload {
            peers: (0..n_peers).map(|idx| format!("{idx}{}", "x".repeat(227_000)).into()).collect(),
            ..Workload::default()
        };
        let [mut new, mut old] = new_and_old();

        assert_eq!(new.enqueue(peers(150)), Ok(()));
        assert!(matches!(new.pop(), Some(Body::Changes(_))));

        assert_eq!([old.enqueue(peers(2)), old.enqueue(peers(2))], [Ok(()), Ok(())]);
        assert!(matches!([old.pop(), old.pop()], [Some(Body::Assignments(_)), None]));
        assert_eq!(old.enqueue(peers(150)), Err(TooLarge));
    }
}
