//! The profiles: which faults a run has, and how many runs there are.
//!
//! These are only tables. The profile says which faults a run must have. The seed decides their
//! order, their duration and the details.

use super::{Cut, Database, Fault, LostPart, Moment, Role, Strike};

/// A kind of run.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Profile {
    /// One run for CI. It has a fault of each kind except floods and changes of members, which
    /// would take another minute.
    Smoke,
    /// Every fault once, in a few runs.
    Ci,
    /// Round trips through two proxies, as in the last three runs of [`Self::Ci`].
    Proxies,
    /// One cluster under random faults, several at a time, until the time is over.
    Soak,
}

impl Profile {
    pub const ALL: [Self; 4] = [Self::Smoke, Self::Ci, Self::Proxies, Self::Soak];

    pub fn as_str(self) -> &'static str {
        match self {
            Self::Smoke => "smoke",
            Self::Ci => "ci",
            Self::Proxies => "proxies",
            Self::Soak => "soak",
        }
    }

    pub fn parse(text: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|profile| profile.as_str() == text)
    }

    /// The number of runs.
    pub fn n_runs(self) -> u64 {
        match self {
            Self::Smoke | Self::Proxies | Self::Soak => 1,
            Self::Ci => 7,
        }
    }

    /// Whether run number `n` has proxies.
    pub fn has_proxies(self, n: u64) -> bool {
        self == Self::Proxies || (self == Self::Ci && n >= 4)
    }

    /// The faults that run number `n` must have. The seed does not change them.
    pub fn faults(self, n: u64) -> Vec<Fault> {
        match self {
            Self::Smoke => smoke(),
            Self::Ci => match n {
                0 => elections(),
                1 => owners(),
                2 => members_and_clocks(),
                3 => databases(),
                _ => Vec::new(),
            },
            Self::Proxies => Vec::new(),
            Self::Soak => everything(),
        }
    }

    /// The faults that hit the cutovers of the merged task in run number `n`.
    pub fn cutover_faults(self, n: u64) -> Vec<Fault> {
        if self.has_proxies(n) {
            return Vec::new();
        }

        let all = [
            Fault::Kill { who: Role::AllWorkers },
            Fault::Kill { who: Role::AllMasters },
            partition(Cut::LeaderFromMasters),
            Fault::KillDatabase { which: Database::Target },
        ];

        (0..)
            .zip(all)
            .filter(|(idx, _)| self == Self::Soak || *idx == n % 4)
            .map(|(_, fault)| fault)
            .collect()
    }

    /// The faults that hit the cutovers of the task that has reverse replication in run number `n`.
    pub fn round_trips(self, n: u64, seed: u64) -> Vec<Strike> {
        use Moment::{AfterCommit, BeforeCommit};

        if self.has_proxies(n) {
            return through_proxies(seed);
        }

        let kill = |who| Fault::Kill { who };
        let kills = [
            (kill(Role::Leader), AfterCommit),
            (kill(Role::AllMasters), BeforeCommit),
            (kill(Role::AllWorkers), BeforeCommit),
            (kill(Role::AllMasters), AfterCommit),
            (kill(Role::AllWorkers), AfterCommit),
        ];

        let others = [
            kill(Role::Leader),
            Fault::Pause { who: Role::Leader },
            partition(Cut::LeaderFromMasters),
            Fault::KillSessions,
        ];

        let others = (0..)
            .zip(others)
            .filter(|(idx, _)| self == Self::Soak || (self == Self::Ci && *idx == n % 4));
        let others =
            others.flat_map(|(_, fault)| [(fault.clone(), BeforeCommit), (fault, AfterCommit)]);
        kills.into_iter().chain(others).map(|(fault, moment)| Strike { fault, moment }).collect()
    }
}

/// A Latin square: each victim is hit in each way and at each moment. Three consecutive seeds have
/// all combinations.
fn through_proxies(seed: u64) -> Vec<Strike> {
    let mut moments = [Moment::Holding, Moment::BeforeCommit, Moment::AfterCommit];
    moments.rotate_left((seed % 3) as usize);

    let victims = [
        (Role::FirstProxy, Cut::ProxyFromMasters),
        (Role::Leader, Cut::LeaderFromMasters),
        (Role::AllWorkers, Cut::WorkersFromMasters),
    ];
    let strikes = victims.into_iter().flat_map(|(who, cut)| {
        moments.rotate_left(1);
        [Fault::Kill { who }, Fault::Pause { who }, partition(cut)].into_iter().zip(moments)
    });

    strikes.map(|(fault, moment)| Strike { fault, moment }).collect()
}

fn partition(cut: Cut) -> Fault {
    Fault::Partition { cut }
}

fn smoke() -> Vec<Fault> {
    vec![
        partition(Cut::LeaderFromMasters),
        Fault::Kill { who: Role::Leader },
        Fault::Kill { who: Role::FirstOwner },
        Fault::Pause { who: Role::SecondOwner },
        partition(Cut::OwnerDeaf),
        Fault::LoseCommits { n: 3, part: LostPart::Answer },
        Fault::KillSessions,
        Fault::Clock { who: Role::Leader, offset_s: 3600 },
        Fault::TransferStorm { pause_ms: 300 },
        Fault::KillDatabase { which: Database::Target },
    ]
}

fn elections() -> Vec<Fault> {
    vec![
        partition(Cut::LeaderFromMasters),
        partition(Cut::LeaderFromAll),
        partition(Cut::FollowerFromMasters),
        partition(Cut::NoMajority),
        partition(Cut::Bridge),
        partition(Cut::LeaderDeaf),
        partition(Cut::LeaderMute),
        Fault::Kill { who: Role::Leader },
        Fault::Kill { who: Role::AllMasters },
        Fault::Pause { who: Role::Leader },
        Fault::TransferStorm { pause_ms: 500 },
        Fault::Flood,
    ]
}

fn owners() -> Vec<Fault> {
    vec![
        partition(Cut::OwnerFromMasters),
        partition(Cut::OwnerDeaf),
        partition(Cut::OwnerMute),
        partition(Cut::OwnerFromTarget),
        partition(Cut::OwnerFromSource),
        Fault::Kill { who: Role::FirstOwner },
        Fault::Kill { who: Role::AllWorkers },
        Fault::Pause { who: Role::FirstOwner },
        Fault::Pause { who: Role::SecondOwner },
        Fault::Pause { who: Role::SecondOwner },
    ]
}

fn members_and_clocks() -> Vec<Fault> {
    vec![
        Fault::ReplaceMaster,
        Fault::GrowAndShrink,
        Fault::Clock { who: Role::Leader, offset_s: 3600 },
        Fault::Clock { who: Role::Leader, offset_s: -3600 },
        Fault::Clock { who: Role::FirstOwner, offset_s: -600 },
        Fault::Clock { who: Role::AllMasters, offset_s: 86_400 },
        Fault::TransferStorm { pause_ms: 200 },
        Fault::Pause { who: Role::Follower },
    ]
}

fn databases() -> Vec<Fault> {
    vec![
        Fault::LoseCommits { n: 3, part: LostPart::Answer },
        Fault::LoseCommits { n: 3, part: LostPart::Statement },
        Fault::KillDatabase { which: Database::FirstSource },
        Fault::KillDatabase { which: Database::Target },
        Fault::PauseDatabase { which: Database::Target },
        Fault::KillSessions,
        Fault::Kill { who: Role::FirstOwner },
    ]
}

fn everything() -> Vec<Fault> {
    [
        elections(),
        owners(),
        members_and_clocks(),
        databases(),
        vec![Fault::Kill { who: Role::Minority }],
    ]
    .concat()
}
