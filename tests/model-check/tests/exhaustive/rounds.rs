//! A copy in rounds keeps exactly the covered rows in the target, unless a rule is broken.

use dm_model_check::{
    explore::{Outcome, explore},
    rounds::{Mutant, Rounds, SCENARIOS},
};

const BOUND: usize = 2_000_000;

#[test]
fn the_target_has_the_covered_rows_and_the_copy_can_finish() {
    let outcomes = SCENARIOS.map(|scenario| {
        let report = explore(&Rounds { scenario, mutant: None }, BOUND, !scenario.is_table_copy());
        println!("{}: {report} {}", scenario.name, report.trace());
        report.outcome == Outcome::Holds
            && report.n_ends > 0
            && report.kinds.contains_key("later round")
    });
    assert!(!outcomes.contains(&false));
}

#[test]
fn every_mutant_is_caught() {
    let is_missed = |(mutant, name): &&(Mutant, &str)| {
        let scenario = SCENARIOS.into_iter().find(|scenario| scenario.name == *name).unwrap();
        let report = explore(&Rounds { scenario, mutant: Some(*mutant) }, BOUND, false);
        println!("{mutant:?} in {name}: {report}");
        !matches!(report.outcome, Outcome::Broken { .. })
    };
    let missed: Vec<_> = Mutant::ALL.iter().filter(is_missed).collect();
    assert!(missed.is_empty(), "{missed:?}");
}
