//! Tables move between streams in every possible order without a lost or doubled change, unless a
//! rule is broken.

use dm_model_check::{
    explore::{Outcome, explore},
    streams::{Mutant, SCENARIOS, Streams},
};

const BOUND: usize = 2_000_000;

#[test]
fn every_change_takes_effect_once_and_every_table_can_return() {
    let outcomes = SCENARIOS.map(|scenario| {
        let report = explore(&Streams::new(scenario, None), BOUND, true);
        println!("{}: {report} {}", scenario.name, report.trace());
        report.outcome == Outcome::Holds && report.kinds.contains_key("return")
    });
    assert!(!outcomes.contains(&false));
}

#[test]
fn every_mutant_is_caught() {
    let is_caught = |mutant: Mutant| {
        SCENARIOS.iter().any(|scenario| {
            let report = explore(&Streams::new(*scenario, Some(mutant)), BOUND, true);
            let is_caught =
                matches!(report.outcome, Outcome::Broken { .. } | Outcome::Stuck { .. });
            if is_caught {
                println!("{mutant:?} in {}: {report}", scenario.name);
            }
            is_caught
        })
    };

    let missed: Vec<Mutant> =
        Mutant::ALL.iter().copied().filter(|mutant| !is_caught(*mutant)).collect();
    assert_eq!(missed, []);
}
