//! Carries the probes of [`Reach`] in heartbeats and their answers, as
//! `dm_master::leader_state::logins` does. Each source needs its own server and the target.

use std::collections::BTreeSet;

use dm_model::SessionId;
use dm_proto::session::{self as wire, probe_result};
use dm_state::scheduler::reach::{Outcome, Reach, Server};

use super::now;
use crate::{
    network::Addr,
    operator::{self, SOURCES},
};

const N_SERVERS: u64 = SOURCES + 1;

/// As in production, each leadership identifies the servers differently, so that it ignores the
/// results of its predecessor's probes.
pub(super) fn reach(term: u64) -> Reach {
    let server = |number| Server(term * N_SERVERS + number);
    let needs = |number| (operator::source(number), BTreeSet::from([server(0), server(number)]));

    let mut reach = Reach::default();
    reach.set_needs((1..=SOURCES).map(needs).collect());
    reach
}

/// The database server that a probe is for.
pub(crate) fn address(probe: &wire::Probe) -> Addr {
    match probe.server % N_SERVERS {
        0 => Addr::Target,
        number => Addr::Source(number),
    }
}

/// Takes the results in a heartbeat, and returns the probes for its answer.
pub(super) fn exchange(
    reach: &mut Reach,
    session: SessionId,
    results: Vec<wire::ProbeResult>,
) -> Vec<wire::Probe> {
    for result in results {
        let is_reached = result.outcome() == probe_result::Outcome::Reached;
        let outcome = match (is_reached, result.connection) {
            (true, 0) => Outcome::Reached,
            (true, id) => Outcome::Witnessed(id),
            (false, _) => Outcome::Unreachable(result.reason),
        };
        reach.on_outcome(session, Server(result.server), result.number, outcome, now());
    }

    let probes = reach.take_probes(session, now()).into_iter().map(|probe| wire::Probe {
        server: probe.server.0,
        number: probe.number,
        witness: probe.is_witness,
        ..wire::Probe::default()
    });
    probes.collect()
}
