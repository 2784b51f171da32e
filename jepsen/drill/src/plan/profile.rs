//! The profiles: which faults a run has, and how many runs there are.
//!
//! These are only tables. The profile says which faults a run must have. The seed decides their order, their duration
//! and the details.

use super::{Cut, Database, Fault, LostPart, Moment, Role, Strike};

/// A kind of run.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Profile {
    /// One run for CI. It has a fault of each kind except changes of members, which would take another minute.
    Smoke,
    /// Every fault once, in a few runs.
    Ci,
    /// One cluster under random faults, several at a time, until the time is over.
    Soak,
}

impl Profile {
    pub const ALL: [Self; 3] = [Self::Smoke, Self::Ci, Self::Soak];

    pub fn as_str(self) -> &'static str {
        match self {
            Self::Smoke => "smoke",
            Self::Ci => "ci",
            Self::Soak => "soak",
        }
    }

    pub fn parse(text: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|profile| profile.as_str() == text)
    }

    /// The number of runs.
    pub fn n_runs(self) -> u64 {
        match self {
            Self::Smoke | Self::Soak => 1,
            Self::Ci => 4,
        }
    }

    /// The faults that run number `n` must have. The seed does not change them.
    pub fn faults(self, n: u64) -> Vec<Fault> {
        match self {
            Self::Smoke => smoke(),
            Self::Ci => match n % 4 {
                0 => elections(),
                1 => owners(),
                2 => members_and_clocks(),
                _ => databases(),
            },
            Self::Soak => everything(),
        }
    }

    /// The faults that hit the cutovers of the merged task in run number `n`.
    pub fn cutover_faults(self, n: u64) -> Vec<Fault> {
        let all = [
            Fault::Kill { who: Role::AllWorkers },
            Fault::Kill { who: Role::AllMasters },
            partition(Cut::LeaderFromMasters),
            Fault::KillDatabase { which: Database::Target },
        ];
        (0..).zip(all).filter(|(idx, _)| self == Self::Soak || *idx == n % 4).map(|(_, fault)| fault).collect()
    }

    /// The faults that hit the cutovers of the task with a way back in run number `n`.
    pub fn round_trips(self, n: u64) -> Vec<Strike> {
        use Moment::{AfterCommit, BeforeCommit};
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
        let others = (0..).zip(others).filter(|(idx, _)| self == Self::Soak || (self == Self::Ci && *idx == n % 4));
        let others = others.flat_map(|(_, fault)| [(fault.clone(), BeforeCommit), (fault, AfterCommit)]);
        kills.into_iter().chain(others).map(|(fault, moment)| Strike { fault, moment }).collect()
    }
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
    [elections(), owners(), members_and_clocks(), databases(), vec![Fault::Kill { who: Role::Minority }]].concat()
}
