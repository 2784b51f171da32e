//! Creates a plan from a profile, a number and a seed. The same three give the same plan on every machine.

use super::{Fault, Group, Plan, Profile, Role, Step};
use crate::random::Random;

/// What the machine permits.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Ground {
    /// Each node has a network namespace of its own.
    Namespaces,
    /// All nodes use the loopback interface, so connections cannot be cut.
    Loopback,
}

/// The number of steps in one run of a soak.
const N_SOAK_STEPS: usize = 12;

/// The plan of run number `n` of a profile.
pub fn generate(profile: Profile, n: u64, seed: u64, ground: Ground) -> Plan {
    let mut random = Random::derive(seed, "plan");
    let mut faults = profile.faults(n);
    random.shuffle(&mut faults);
    if profile == Profile::Soak {
        faults.truncate(N_SOAK_STEPS);
    }
    faults.retain(|fault| ground == Ground::Namespaces || !matches!(fault, Fault::Partition { .. }));
    let is_short = profile == Profile::Smoke;
    let keepalive_ttl_s = 2;
    let steps = faults
        .into_iter()
        .map(|fault| Step {
            // Faults follow each other. Only in a soak, the groups run at the same time, and each has an order of its
            // own.
            group: if profile == Profile::Soak { group(&fault) } else { Group::Sequence },
            after_ms: if is_short { random.between(300, 1000) } else { random.between(500, 2500) },
            hold_ms: hold_ms(&fault, keepalive_ttl_s, is_short, &mut random),
            fault,
        })
        .collect();
    Plan {
        version: Plan::VERSION,
        profile: profile.as_str().to_owned(),
        seed,
        n_masters: 3,
        n_workers: 2,
        keepalive_ttl_s,
        tx_per_second: if is_short { 30 } else { 60 },
        n_clients: 5,
        move_every_ms: 4000,
        calm_ms: if is_short { 2000 } else { 4000 },
        steps,
    }
}

/// How long a fault lasts. A worker is paused for about as long as its lease, because this is where errors with leases
/// appear.
fn hold_ms(fault: &Fault, keepalive_ttl_s: u64, is_short: bool, random: &mut Random) -> u64 {
    let ttl_ms = keepalive_ttl_s * 1000;
    match fault {
        Fault::Pause { who: Role::FirstOwner | Role::SecondOwner | Role::AllWorkers } => {
            if is_short {
                random.between(ttl_ms + 500, ttl_ms + 1500)
            } else {
                random.between(ttl_ms - 500, 2 * ttl_ms)
            }
        }
        Fault::Partition { .. } if is_short => random.between(3000, 4000),
        Fault::Partition { .. } => random.between(3000, 7000),
        Fault::Kill { .. } | Fault::KillDatabase { .. } => random.between(500, 3000),
        Fault::Pause { .. } | Fault::PauseDatabase { .. } => random.between(1500, 4000),
        Fault::Clock { .. } => random.between(3000, 4000),
        Fault::TransferStorm { .. } if is_short => random.between(3000, 4000),
        Fault::TransferStorm { .. } => random.between(4000, 8000),
        Fault::ReplaceMaster | Fault::GrowAndShrink | Fault::KillSessions => random.between(500, 1500),
        // It lasts until that number of COMMITs was lost.
        Fault::LoseCommits { .. } => 0,
    }
}

/// The group that a fault belongs to.
fn group(fault: &Fault) -> Group {
    match fault {
        Fault::Kill { who } | Fault::Pause { who } | Fault::Clock { who, .. } => match who {
            Role::Leader | Role::Follower | Role::AllMasters => Group::Masters,
            Role::FirstOwner | Role::SecondOwner | Role::AllWorkers => Group::Workers,
        },
        Fault::Partition { cut } => match cut {
            super::Cut::LeaderFromMasters
            | super::Cut::LeaderFromAll
            | super::Cut::FollowerFromMasters
            | super::Cut::NoMajority
            | super::Cut::Bridge
            | super::Cut::LeaderDeaf
            | super::Cut::LeaderMute => Group::Masters,
            super::Cut::OwnerFromMasters
            | super::Cut::OwnerDeaf
            | super::Cut::OwnerMute
            | super::Cut::OwnerFromTarget
            | super::Cut::OwnerFromSource => Group::Workers,
        },
        Fault::TransferStorm { .. } | Fault::ReplaceMaster | Fault::GrowAndShrink => Group::Masters,
        Fault::LoseCommits { .. } | Fault::KillDatabase { .. } | Fault::PauseDatabase { .. } | Fault::KillSessions => {
            Group::Databases
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn profile_number_and_seed_decide_the_plan() {
        for profile in Profile::ALL {
            let plan = |n, seed| generate(profile, n, seed, Ground::Namespaces);
            assert_eq!(plan(0, 1), plan(0, 1));
            assert_ne!(plan(0, 1), plan(0, 2));
            assert!(!plan(0, 1).steps.is_empty());
        }
    }

    #[test]
    fn a_plan_is_the_same_after_its_file_was_read() {
        for seed in 0..20 {
            let plan = generate(Profile::Soak, 0, seed, Ground::Namespaces);
            assert_eq!(Plan::from_json(&plan.to_json()).unwrap(), plan);
        }
        assert!(Plan::from_json("{}").is_err());
        let older = generate(Profile::Smoke, 0, 1, Ground::Namespaces).to_json().replacen(
            "  \"move_every_ms\": 4000,\n",
            "",
            1,
        );
        assert_eq!(Plan::from_json(&older).unwrap().move_every_ms, 0, "sources stayed where they were");
        let newer = generate(Profile::Smoke, 0, 1, Ground::Namespaces).to_json().replacen(
            "\"version\": 1",
            "\"version\": 2",
            1,
        );
        assert!(Plan::from_json(&newer).unwrap_err().to_string().contains("version 2"));
    }

    #[test]
    fn the_four_ci_runs_have_every_family() {
        let faults: Vec<Fault> =
            (0..4).flat_map(|n| generate(Profile::Ci, n, n, Ground::Namespaces).steps).map(|step| step.fault).collect();
        assert!(faults.iter().any(|fault| matches!(fault, Fault::Clock { .. })));
        assert!(faults.iter().any(|fault| matches!(fault, Fault::ReplaceMaster)));
        assert!(faults.iter().any(|fault| matches!(fault, Fault::KillDatabase { .. })));
        assert_eq!(faults.iter().filter(|fault| matches!(fault, Fault::Partition { .. })).count(), 12);
    }

    #[test]
    fn the_smoke_run_has_every_family_but_changes_of_members() {
        let steps = generate(Profile::Smoke, 0, 1, Ground::Namespaces).steps;
        let has = |wanted: fn(&Fault) -> bool| steps.iter().any(|step| wanted(&step.fault));
        assert!(has(|fault| matches!(fault, Fault::Partition { .. })));
        assert!(has(|fault| matches!(fault, Fault::Kill { .. })));
        assert!(has(|fault| matches!(fault, Fault::Pause { .. })));
        assert!(has(|fault| matches!(fault, Fault::Clock { .. })));
        assert!(has(|fault| matches!(fault, Fault::TransferStorm { .. })));
        assert!(has(|fault| matches!(fault, Fault::LoseCommits { .. })));
        assert!(has(|fault| matches!(fault, Fault::KillDatabase { .. })));
    }

    #[test]
    fn without_namespaces_nothing_is_cut() {
        let plan = generate(Profile::Smoke, 0, 1, Ground::Loopback);
        assert!(!plan.steps.iter().any(|step| matches!(step.fault, Fault::Partition { .. })));
        assert!(plan.steps.len() >= 4);
    }
}
