//! Each rule that is broken on purpose must be detected. The tests state by which checker, and
//! within how many seeds.

use dm_sim::{
    campaign::{self, Campaign},
    mutants::Mutant,
};

#[test]
fn every_mutant_is_caught_within_its_seeds() {
    for mutant in Mutant::ALL {
        let campaign =
            Campaign { n_seeds: mutant.within(), mutant: Some(*mutant), ..Campaign::default() };
        let results = campaign::run(&campaign);
        let Some(caught) = results.failures.first() else {
            panic!("{mutant:?} was not caught within {} seeds", mutant.within());
        };

        let message = caught.report.lines().rev().nth(1).unwrap_or_default();
        println!("{mutant:?}: {} after {} seeds; {message}", caught.invariant, results.n_run);
    }
}
