//! Workers that are cut off from servers. All sources need both servers, and the first is on worker
//! 0.

use std::collections::BTreeMap;

use dm_state::scheduler::{
    Millis,
    reach::{Fitness, Outcome, Probe, Reach, Server, Standby},
};

use super::*;

const SOURCE: Server = Server(0);
const TARGET: Server = Server(1);

struct World {
    cluster: Cluster,
    reach: Reach,
    now_ms: u64,
    /// How long each worker's outcomes take to arrive.
    delays_ms: Vec<u64>,
    in_flight: Vec<(u64, SessionId, Probe, Outcome)>,
    /// A restart of a server ends the connections of its witnesses.
    n_restarts: BTreeMap<Server, u64>,
}

impl World {
    fn new(n_workers: usize, n_sources: usize) -> Self {
        let mut cluster = Cluster::new(n_workers, n_sources);
        cluster.settle(Balance::Never);
        let mut reach = Reach::default();
        reach.set_needs((0..n_sources).map(|n| (source(n), [SOURCE, TARGET].into())).collect());

        Self {
            cluster,
            reach,
            now_ms: 0,
            delays_ms: vec![0; n_workers],
            in_flight: Vec::new(),
            n_restarts: BTreeMap::new(),
        }
    }

    /// Returns the number of placements.
    fn run(&mut self, seconds: u64, log_in: impl FnMut(usize, Server) -> Outcome) -> usize {
        self.beat(seconds * 2, log_in)
    }

    /// The same for a number of heartbeats.
    fn beat(&mut self, n_beats: u64, mut log_in: impl FnMut(usize, Server) -> Outcome) -> usize {
        let mut n_placed = 0;
        for _ in 0..n_beats {
            self.now_ms += 500;
            let now = Millis(self.now_ms);
            for (_, session, probe, outcome) in
                self.in_flight.extract_if(.., |sent| sent.0 <= now.0)
            {
                self.reach.on_outcome(session, probe.server, probe.number, outcome, now);
            }

            for (n, delay_ms) in self.delays_ms.iter().enumerate() {
                let Some(session) = self.cluster.state.session_of(&worker(n)) else { continue };
                for probe in self.reach.take_probes(session.id, now) {
                    let mut outcome = log_in(n, probe.server);
                    if probe.is_witness && outcome == Outcome::Reached {
                        outcome =
                            Outcome::Witnessed(*self.n_restarts.entry(probe.server).or_default());
                    }
                    self.in_flight.push((now.0 + delay_ms, session.id, probe, outcome));
                }
            }

            let cluster = &mut self.cluster;
            cluster.facts.reach = self.reach.review(&cluster.state, &cluster.facts, now);
            let plan = cluster.plan(Balance::AtGap(2));
            n_placed += plan.moves.iter().flat_map(|step| step.placed()).count();
            cluster.carry_out(&plan, usize::MAX);
            cluster.workers_drain();
        }

        n_placed
    }
}

fn cut(links: &[(usize, Server)]) -> impl Fn(usize, Server) -> Outcome {
    move |n, server| {
        if links.contains(&(n, server)) {
            Outcome::Unreachable("no route".into())
        } else {
            Outcome::Reached
        }
    }
}

#[test]
fn a_source_goes_to_the_only_worker_that_reaches_both_servers_and_stays() {
    let mut world = World::new(3, 1);
    world.run(20, cut(&[]));
    assert_eq!(world.reach.findings().standbys[&source(0)], Standby::Usable);

    let fault = cut(&[(0, TARGET), (1, SOURCE)]);
    assert_eq!((world.run(12, &fault), world.run(600, &fault)), (1, 0));
    assert_eq!(world.cluster.loads(), [0, 0, 1]);

    let findings = world.reach.findings();
    assert_eq!(findings.worker(&worker(1)), Fitness::Unhealthy("no route".into()));
    assert_eq!(findings.worker(&worker(2)), Fitness::Healthy);
    assert_eq!(findings.standbys[&source(0)], Standby::Missing);
}

#[test]
fn nothing_moves_if_no_worker_is_better_off() {
    assert_eq!(World::new(2, 1).run(300, cut(&[(0, TARGET), (1, SOURCE)])), 0);

    let at_limit = |n, _| if n == 0 { Outcome::Inconclusive } else { Outcome::Reached };
    assert_eq!(World::new(2, 1).run(300, at_limit), 0);
}

#[test]
fn an_outage_of_a_server_moves_nothing_however_late_the_outcomes_are() {
    for delays_ms in [[0, 0], [0, 9_000], [9_000, 0], [4_000, 2_500]] {
        for (start, length) in (30..46).flat_map(|start| (1..25).map(move |length| (start, length)))
        {
            let mut world = World { delays_ms: delays_ms.into(), ..World::new(2, 1) };
            let n_moves = world.run(start, cut(&[]))
                + world.run(length, cut(&[(0, TARGET), (1, TARGET)]))
                + world.run(40, cut(&[]));
            assert_eq!(n_moves, 0, "{delays_ms:?}, {length} s from {start}");
        }
    }
}

proptest::proptest! {
    #![proptest_config(proptest::test_runner::Config::with_cases(128))]

    /// `periods` repeat. They count the heartbeats for which the server is down, and then up.
    #[test]
    fn a_crash_loop_moves_and_blames_nothing_but_a_lost_route_afterwards_does(
        periods in proptest::collection::vec((1..24_u64, 1..12_u64), 1..4),
        delays_ms in proptest::collection::vec(
            proptest::prop_oneof![0..1_500_u64, 0..9_000_u64],
            2..4,
        ),
        phase in 0..64_u64,
        server in proptest::sample::select(vec![SOURCE, TARGET]),
    ) {
        let n_workers = delays_ms.len();
        let mut world = World { delays_ms, ..World::new(n_workers, 1) };
        world.beat(phase, cut(&[]));

        let everybody: Vec<_> = (0..n_workers).map(|n| (n, server)).collect();
        for (n_down, n_up) in periods.into_iter().cycle().take(20) {
            *world.n_restarts.entry(server).or_default() += 1;
            for beat in 0..n_down + n_up {
                assert_eq!(world.beat(1, cut(if beat < n_down { &everybody } else { &[] })), 0);

                let findings = world.reach.findings();
                let is_blamed = |n| matches!(findings.worker(&worker(n)), Fitness::Unhealthy(_));
                assert!(!(0..n_workers).any(is_blamed), "{findings:?}");
            }
        }

        assert_eq!(world.run(90, cut(&[(0, server)])), 1);
    }
}

/// The control of the test above: the same logins do move a source if no connection ends.
#[test]
fn only_the_connection_of_the_witness_tells_a_crash_loop_from_a_lost_route() {
    let n_moves = |n_restarts_per_outage: u64| {
        let mut n_moves = 0;
        for (phase, n_down) in (0..8).flat_map(|phase| (2..10).map(move |n| (phase, n))) {
            let mut world = World { delays_ms: vec![0, 1_000], ..World::new(2, 1) };
            world.beat(phase, cut(&[]));

            for _ in 0..20 {
                *world.n_restarts.entry(TARGET).or_default() += n_restarts_per_outage;
                n_moves += world.beat(n_down, cut(&[(0, TARGET), (1, TARGET)]));
                n_moves += world.beat(3, cut(&[]));
            }
        }
        n_moves
    };

    assert_eq!(n_moves(1), 0);
    assert!(n_moves(0) > 0);
}

#[test]
fn a_worker_without_the_target_loses_a_source_that_is_in_a_crash_loop() {
    let mut world = World::new(2, 1);
    for _ in 0..10 {
        *world.n_restarts.entry(SOURCE).or_default() += 1;
        world.beat(8, cut(&[(0, TARGET), (0, SOURCE), (1, SOURCE)]));
        world.beat(3, cut(&[(0, TARGET)]));
    }

    assert_eq!(world.cluster.loads(), [0, 1]);
}

#[test]
fn a_fault_that_follows_the_source_moves_it_ever_more_rarely() {
    let mut world = World::new(2, 1);
    let mut n_moves = 0;
    for _ in 0..1_200 {
        n_moves += world.run(1, cut(&[(n_moves % 2, TARGET)]));
    }

    // The waits are 5, 10, 20, 40, 80, 160, 320 and 320 s.
    assert_eq!(n_moves, 9);
}

#[test]
fn balancing_and_draining_avoid_a_cut_off_worker_but_a_failover_has_no_choice() {
    let mut world = World::new(2, 4);
    let fault = cut(&[(0, TARGET)]);
    assert_eq!(world.run(300, &fault), 2);

    world.cluster.set(1, Health::Draining, None);
    assert_eq!(world.run(60, &fault), 0);
    world.cluster.set(1, Health::Lost, None);
    assert_eq!(world.run(1, &fault), 4);
}

#[test]
fn balancing_returns_sources_only_after_a_probation() {
    let mut world = World::new(2, 4);
    assert_eq!(world.run(12, cut(&[(0, TARGET)])), 2);
    assert_eq!((world.run(45, cut(&[])), world.run(30, cut(&[]))), (0, 2));
}

#[test]
fn standbys_do_not_try_a_password_that_the_owner_had_refused() {
    World::new(3, 1).run(300, |n, _| {
        assert_eq!(n, 0);
        Outcome::Denied("access denied".into())
    });
}

#[test]
fn a_stalled_source_lets_its_standbys_send_a_refused_password_once() {
    let mut world = World::new(4, 1);
    world.reach.set_stalled([source(0)].into());

    let mut standbys = Vec::new();
    world.run(300, |n, server| {
        if server == TARGET {
            return Outcome::Reached;
        }

        standbys.extend((n > 0).then_some(n));
        if n == 1 { Outcome::Unreachable("no route".into()) } else { Outcome::Denied("no".into()) }
    });
    assert_eq!(standbys, [1, 2]);
}

#[test]
fn the_number_of_probes_does_not_depend_on_the_number_of_sources() {
    let n_probes = |n_sources| {
        let mut n_probes = 0;
        World::new(2, n_sources).run(60, |_, _| {
            n_probes += 1;
            Outcome::Reached
        });
        n_probes
    };
    assert_eq!(n_probes(100), n_probes(2));
}
