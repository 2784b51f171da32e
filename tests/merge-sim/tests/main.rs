//! The lives that every run of the tests lives, and the mutants that they must catch.
//!
//! `DM_MERGE_LIVES` is the number of lives, and `DM_SEED` the first seed. With one life, the test
//! prints its story.

use dm_fence::Mutant;
use dm_merge_sim::{AT_LIMIT, Coverage, Plot, live, story};

/// A life spends a third of its time in the allocator of glibc.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

const N_LIVES: u64 = 840;
/// A mutant that survives so many lives of its plot is not caught.
const MAX_LIVES_OF_MUTANT: usize = 500;

fn setting(name: &str) -> Option<u64> {
    std::env::var(name).ok().map(|text| text.parse().expect("a number"))
}

#[test]
fn every_life_ends_with_the_union_of_its_shards() {
    let first = setting("DM_SEED").unwrap_or(0);
    let n_lives = setting("DM_MERGE_LIVES").unwrap_or(N_LIVES);
    if n_lives == 1 {
        println!("{}", story(first));
    }

    let mut coverage = Coverage::default();
    let mut failures = Vec::new();
    let mut n_at_limit = 0;
    for seed in first..first + n_lives {
        match live(seed) {
            Ok(reached) => coverage.add(reached),
            Err(violation) if violation.starts_with(AT_LIMIT) => {
                println!("DM_SEED={seed} {violation}");
                n_at_limit += 1;
            }
            Err(violation) => {
                failures.push(format!("DM_SEED={seed} {:?} {violation}", Plot::of(seed)))
            }
        }
    }

    let missing = coverage.missing();
    println!("{n_lives} lives have not reached {missing:?}; {n_at_limit} have met a limit");
    assert!(failures.is_empty(), "{} lives have failed:\n{}", failures.len(), failures.join("\n"));
    assert!(missing.is_empty() || n_lives < N_LIVES);
}

/// Their rules are in the lock or in the order of candidates, and have no mutant.
#[test]
fn lives_that_have_found_a_fault_end() {
    for (seed, story) in [
        (1_439, "a column is renamed to a name that the target has"),
        (1_874, "a converging lock admits its copies, and no report changes"),
        (5_009, "a former member and a new shard join a table that was dropped"),
        (11_805, "a stranger writes to a table just before its DROP"),
        (27_302, "the origin deletes a parent while its own child is a candidate"),
        (27_692, "the first candidate needs a returning one to join before it"),
    ] {
        assert_eq!(live(seed).err(), None, "{story}");
    }
}

#[test]
fn a_seed_repeats_its_life() {
    for seed in 0..5 {
        assert_eq!(story(seed), story(seed));
    }
}

#[test]
fn every_mutant_is_caught() {
    let mut survivors = Vec::new();
    // The search begins at a seed that has caught the mutant, unless the lives have changed since.
    for (mutant, plot, kind, first) in [
        (Mutant::KeepsRowsAtAnExtraRow, Plot::Countries, "wrong", 100),
        (Mutant::NeverReviewsAnExtraRow, Plot::Countries, "stalled", 100),
        (Mutant::CountsAnOrphanAsForeign, Plot::Countries, "stalled", 100),
        (Mutant::BusySweepIgnoresNewDepartures, Plot::BusyRow, "stalled", 0),
        (Mutant::NewShardAwaitsADelayedSweep, Plot::BusyRow, "stalled", 0),
        (Mutant::WritesASweptMark, Plot::Ordinary, "lost", 307),
        (Mutant::ForgetsAFormerDefinition, Plot::Canary, "stalled", 0),
        (Mutant::TakesUnreadableForGone, Plot::Operator, "wrong", 610),
        (Mutant::MemberAwaitsALeftoverKey, Plot::Moves, "stalled", 37),
        (Mutant::ChildAwaitsItsOwnOrphan, Plot::Countries, "stalled", 44),
        (Mutant::RetriesAKeyBeforeADdl, Plot::Moves, "stalled", 1563),
        (Mutant::KeepsAVanishedShard, Plot::Ordinary, "stalled", 0),
        (Mutant::KeepsTheTableOfAFormerPlan, Plot::Vacancy, AT_LIMIT, 0),
        (Mutant::AwaitsASecondDrop, Plot::Vacancy, "stalled", 0),
        (Mutant::JoinsATableThatIsNotCreated, Plot::Canary, AT_LIMIT, 98),
        (Mutant::ChildAwaitsAReportedRow, Plot::Countries, "stalled", 1066),
        (Mutant::StopsAShardThatIsGone, Plot::Ordinary, "stalled", 1271),
        (Mutant::RejectsADefinitionForGood, Plot::Operator, "stalled", 6252),
        (Mutant::AwaitsACopyBehindAKey, Plot::Ordinary, "stalled", 23280),
        (Mutant::LoneShardOwnsItsTarget, Plot::Archive, "lost", 60),
        (Mutant::TrustsTheLastScan, Plot::Stranger, "lost", 31),
        (Mutant::IgnoresAKeptDeparture, Plot::Archive, "lost", 186),
        (Mutant::ForgetsAFormerFilter, Plot::Filter, "lost", 243),
        (Mutant::IgnoresASkippedDdl, Plot::SkippedDdl, "lost", 0),
    ] {
        let fails = |seed: &u64| {
            mutant.during(|| live(*seed)).is_err_and(|violation| violation.starts_with(kind))
                && live(*seed).is_ok()
        };
        let seeds = (first..).filter(|seed| Plot::of(*seed) == plot);

        match seeds.take(MAX_LIVES_OF_MUTANT).enumerate().find(|(_, seed)| fails(seed)) {
            Some((n_lives, seed)) => println!("{mutant:?}: seed {seed}, after {n_lives} lives"),
            None => survivors.push(mutant),
        }
    }

    assert_eq!(survivors, []);
}
