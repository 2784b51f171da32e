//! Checks every invariant with many seeds. `DM_SIM_SEEDS` sets how many, and `DM_SEED` the first.

use dm_sim::campaign::{self, Campaign};

#[test]
fn no_seed_breaks_an_invariant() {
    let asked = std::env::var("DM_SIM_SEEDS").ok().and_then(|n| n.parse().ok());
    let n_seeds = asked.unwrap_or(200);
    let first = std::env::var("DM_SEED").ok().and_then(|n| n.parse().ok()).unwrap_or(0);

    // whoever asks for many wants to know all that fail
    let results = campaign::run(&Campaign {
        first,
        n_seeds,
        keeps_going: asked.is_some(),
        ..Campaign::default()
    });
    println!("{results}");
    assert!(results.failures.is_empty(), "{} of {n_seeds} seeds failed", results.failures.len());
}
