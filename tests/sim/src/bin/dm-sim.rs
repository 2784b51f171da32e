//! Runs seeds: `dm-sim --seeds 2000 [--first 0] [--mutant NAME] [--keep-going]`, or one of them
//! with its events: `dm-sim --seed 17 [--mutant NAME]`. Ends with 1 when an invariant broke.

use std::process::ExitCode;

use dm_sim::{
    campaign::{self, Campaign},
    mutants::Mutant,
};

fn main() -> ExitCode {
    let mut campaign = Campaign::default();
    let mut args = std::env::args().skip(1);
    while let Some(arg) = args.next() {
        let mut number = || args.next().and_then(|value| value.parse::<u64>().ok());
        let known = match arg.as_str() {
            "--seeds" => number().map(|n| campaign.n_seeds = n).is_some(),
            "--first" => number().map(|n| campaign.first = n).is_some(),
            "--seed" => number().map(|n| (campaign.first, campaign.n_seeds) = (n, 1)).is_some(),
            "--threads" => number().map(|n| campaign.n_threads = n.max(1)).is_some(),
            "--mutant" => args
                .next()
                .and_then(|name| Mutant::parse(&name))
                .map(|it| campaign.mutant = Some(it))
                .is_some(),
            "--keep-going" => {
                campaign.keeps_going = true;
                true
            }
            _ => false,
        };

        if !known {
            eprintln!(
                "dm-sim: `{arg}` is not understood; see the top of tests/sim/src/bin/dm-sim.rs"
            );
            return ExitCode::from(2);
        }
    }

    let result = campaign::run(&campaign);
    println!("{result}");
    if result.failures.is_empty() { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}
