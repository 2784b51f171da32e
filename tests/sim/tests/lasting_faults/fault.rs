//! Faults that never heal, and their random choice outside a healthy core.

use dm_sim::{
    disk::Defect,
    history::{self, Event},
    network::{self, Addr},
    operator::{SOURCES, WORKERS},
    runtime,
    world::{self, Power},
};

/// How a client is cut off from a server.
#[derive(Debug, Clone, Copy)]
pub(super) enum Cut {
    Refusal,
    Silence,
    /// The server still executes the client's requests.
    LostReplies,
}

impl Cut {
    pub(super) fn impose(self, client: Addr, server: Addr) {
        match self {
            Self::Refusal => network::reject(client, server, true),
            Self::LostReplies => network::cut(server, client, true),
            Self::Silence => {
                network::cut(client, server, true);
                network::cut(server, client, true);
            }
        }
    }
}

#[derive(Debug, Clone, Copy)]
pub(super) enum Fault {
    SlowDisk {
        master: u64,
        sync_ms: u64,
    },
    Disk(u64, Defect),
    KilledMaster(u64),
    KilledWorker(u64),
    /// Cut off from all other masters. Such a worker keeps writing to the target.
    Isolated(Addr),
    CutOff {
        worker: u64,
        server: Addr,
        cut: Cut,
    },
}

impl Fault {
    pub(super) fn impose(self) {
        history::record(Event::Fault(format!("{self:?}")));

        match self {
            Self::SlowDisk { master, sync_ms } => {
                world::master_disk(master).unwrap().set_latency(sync_ms * 1000, sync_ms * 1100);
            }
            Self::Disk(master, defect) => world::master_disk(master).unwrap().set_defect(defect),
            Self::KilledMaster(master) => world::stop_master(master, Power::Stays),
            Self::KilledWorker(worker) => world::stop_worker(worker),
            Self::Isolated(node) => {
                for master in world::masters().into_iter().map(Addr::Master) {
                    network::cut(node, master, true);
                    network::cut(master, node, true);
                }
            }
            Self::CutOff { worker, server, cut } => cut.impose(Addr::Worker(worker), server),
        }
    }

    /// Whether `node` must not remain the leader.
    pub(super) fn disables_master(self, node: u64) -> bool {
        match self {
            Self::SlowDisk { master, .. } | Self::Disk(master, _) | Self::KilledMaster(master) => {
                master == node
            }
            Self::Isolated(isolated) => isolated == Addr::Master(node),
            Self::KilledWorker(_) | Self::CutOff { .. } => false,
        }
    }

    /// Whether `owner` must not keep `source`.
    pub(super) fn disables_worker(self, owner: u64, source: u64) -> bool {
        match self {
            Self::CutOff { worker, server, .. } => {
                worker == owner && [Addr::Target, Addr::Source(source)].contains(&server)
            }
            Self::KilledWorker(worker) => worker == owner,
            Self::Isolated(isolated) => isolated == Addr::Worker(owner),
            Self::SlowDisk { .. } | Self::Disk(..) | Self::KilledMaster(_) => false,
        }
    }
}

/// One fault for each node outside a random core: a bare majority of the masters, and one worker.
pub(super) fn outside_a_core(leader: u64) -> Vec<Fault> {
    let mut masters = world::masters();
    runtime::draw(|rng| rng.shuffle(&mut masters));

    // The leader's faults are the harder ones.
    if pick(&[true, false]) {
        masters.sort_by_key(|master| *master != leader);
    }
    masters.truncate(masters.len() / 2);

    let healthy = runtime::draw(|rng| rng.u64(1..=WORKERS));
    let workers = (1..=WORKERS).filter(|worker| *worker != healthy);

    let mut faults: Vec<_> =
        masters.into_iter().map(of_master).chain(workers.map(of_worker)).collect();
    runtime::draw(|rng| rng.shuffle(&mut faults));
    faults
}

fn of_master(master: u64) -> Fault {
    pick(&[
        Fault::SlowDisk { master, sync_ms: pick(&[400, 2000]) },
        Fault::Disk(master, Defect::Hanging),
        Fault::Disk(master, Defect::Failing),
        Fault::Disk(master, Defect::Full),
        Fault::KilledMaster(master),
        Fault::Isolated(Addr::Master(master)),
    ])
}

fn of_worker(worker: u64) -> Fault {
    let source = runtime::draw(|rng| rng.u64(1..=SOURCES));
    let server = pick(&[Addr::Target, Addr::Source(source)]);

    pick(&[
        Fault::CutOff { worker, server, cut: Cut::Refusal },
        Fault::CutOff { worker, server, cut: Cut::Silence },
        Fault::CutOff { worker, server, cut: Cut::LostReplies },
        Fault::KilledWorker(worker),
        Fault::Isolated(Addr::Worker(worker)),
    ])
}

pub(super) fn pick<T: Copy>(choices: &[T]) -> T {
    choices[runtime::draw(|rng| rng.usize(..choices.len()))]
}
