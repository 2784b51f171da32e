//! Children follow their parents in every small history, and do not when a rule is broken.

use dm_model_check::cascades::{Mutant, explore, merged};

#[test]
fn the_target_ends_with_the_rows_of_the_source() {
    println!("{} runs", explore(None).unwrap());
}

#[test]
fn every_mutant_is_caught() {
    for mutant in Mutant::ALL {
        let Err(found) = explore(Some(mutant)) else { panic!("{mutant:?} is not noticed") };
        println!("{mutant:?}: {found}");
    }
}

#[test]
fn a_cascade_into_a_merged_table_spares_other_shards() {
    println!("{} states", merged::explore(None).unwrap());
}

#[test]
fn every_mutant_of_a_merged_cascade_is_caught() {
    for mutant in merged::Mutant::ALL {
        let Err(found) = merged::explore(Some(mutant)) else { panic!("{mutant:?} is not noticed") };
        println!("{mutant:?}: {found}");
    }
}
