//! Executes random histories until the time is over. A history that fails is made as small as possible.

use std::{ops::Range, time::Instant};

use anyhow::{Context as _, Result, bail, ensure};
use dm_tests::{Pair, ServerOptions, Version};

use super::{
    history::{History, Step},
    play::{Outcome, play},
    switches::{Switches, may_refuse},
    world::Servers,
};

/// How many histories each pair of servers plays in `make test`. It is no time, so that every machine plays the same.
const N_HISTORIES: u64 = 6;
/// How many histories a pair plays in `make soak` before the next pair has its turn.
const N_SOAK_HISTORIES: u64 = 21;
/// For how many seconds a failing history is made smaller.
const SHRINK_SECONDS: u64 = 60;

/// These variables change the run:
///
/// - `DM_HISTORIES=N`: how many histories each pair plays.
/// - `DM_HISTORY_SEED=N`: the first seed (1). It also chooses the pairs.
/// - `DM_PAIR='mysql-8.0 to mysql-9.7'`: the servers; the target may be `tidb`.
/// - `DM_SOAK=SECONDS`: uses all pairs of servers in turn.
/// - `DM_SHRINK=SECONDS`: how long a failing history is made smaller.
/// - `DM_HISTORY=FILE`: executes a script.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn source_and_target_hold_the_same_after_random_histories() -> Result<()> {
    if let Ok(file) = std::env::var("DM_HISTORY") {
        return replay(&std::fs::read_to_string(&file).with_context(|| format!("read {file}"))?).await;
    }
    let (first, soak_s) = (number("DM_HISTORY_SEED").unwrap_or(1), number("DM_SOAK"));
    let n_histories = number("DM_HISTORIES").unwrap_or(if soak_s.is_some() { N_SOAK_HISTORIES } else { N_HISTORIES });
    let switches = Switches::from_env()?;
    let pairs = match std::env::var("DM_PAIR") {
        Ok(pair) => vec![History::parse(&format!("-- {pair}"))?.servers],
        Err(_) => pairs(first),
    };
    let (begun, mut failures) = (Instant::now(), Vec::new());
    for (n, servers) in (0..).zip(pairs.iter().cycle()) {
        if soak_s.map_or(n == pairs.len().isqrt() as u64, |limit| begun.elapsed().as_secs() >= limit) {
            break;
        }
        let found = campaign(*servers, first + n * n_histories..first + (n + 1) * n_histories, &switches).await?;
        failures.extend(found.into_iter().map(|seed| format!("{} to {}, {seed}", servers.source, servers.target)));
    }
    ensure!(failures.is_empty(), "pairs and seeds that end otherwise: {failures:#?}");
    Ok(())
}

fn number(variable: &str) -> Option<u64> {
    std::env::var(variable).ok()?.parse().ok()
}

/// Executes the histories of these seeds. Returns what failed.
async fn campaign(servers: Servers, seeds: Range<u64>, switches: &Switches) -> Result<Vec<String>> {
    println!("seeds {seeds:?}, {} to {}", servers.source, servers.target);
    let mut pair = start(servers).await?;
    let begun = Instant::now();
    let (mut failures, mut seen): (Vec<String>, Vec<Outcome>) = (Vec::new(), Vec::new());
    let (mut n_equal, n_histories) = (0, seeds.end - seeds.start);
    for seed in seeds {
        let history = History::new(seed, servers, switches);
        let outcome = play(&mut pair, &history).await.with_context(|| format!("seed {seed}"))?;
        n_equal += u64::from(outcome == Outcome::Same);
        if is_fine(&outcome, &history) {
            continue;
        }
        failures.push(seed.to_string());
        println!("seed {seed}: {outcome:#?}");
        if !seen.iter().any(|other| outcome.is_certainly_like(other)) {
            let history = shrink(&mut pair, history, &outcome).await?;
            println!("seed {seed}, made smaller; play it with DM_HISTORY=FILE:\n{history}");
            seen.push(outcome);
        }
    }
    println!("{n_equal} histories ended equal in {:.0} s", begun.elapsed().as_secs_f64());
    // A task that refuses everything must not pass. The share says nothing of a few histories, or of chosen kinds of DDL.
    if failures.is_empty() && n_histories >= N_HISTORIES && switches.has_all_kinds() && n_equal * 2 < n_histories {
        failures.push(format!("only {n_equal} of {n_histories} histories ended equal, and the others were refused"));
    }
    Ok(failures)
}

fn is_fine(outcome: &Outcome, history: &History) -> bool {
    match outcome {
        Outcome::Same => true,
        Outcome::Refused { error, .. } => may_refuse(error, history).is_some(),
        Outcome::Differs(_) | Outcome::Stuck(_) => false,
    }
}

/// Executes a script, and makes it smaller if it fails.
async fn replay(text: &str) -> Result<()> {
    let history = History::parse(text)?;
    let mut pair = start(history.servers).await?;
    match play(&mut pair, &history).await? {
        Outcome::Same => Ok(()),
        outcome => {
            println!("made smaller:\n{}", shrink(&mut pair, history, &outcome).await?);
            bail!("{outcome:#?}")
        }
    }
}

pub(super) async fn start(servers: Servers) -> Result<Pair> {
    let options = ServerOptions::default();
    Pair::start_both((servers.source, options.clone()), (servers.target, options)).await
}

/// All pairs of the n versions that this machine can have. In the first n pairs each version is a source once and a
/// target once; the seed chooses their partners. Prints the versions that are missing.
fn pairs(seed: u64) -> Vec<Servers> {
    let mut there = Vec::new();
    for version in Version::ALL {
        match version.get() {
            Ok(_) => there.push(version),
            Err(error) => println!("left out: {error:#}"),
        }
    }
    let n = there.len();
    let pair = |at: usize| Servers { source: there[at % n], target: there[(at + at / n + seed as usize % n) % n] };
    (0..n * n).map(pair).collect()
}

/// Removes steps as long as the result stays the same.
async fn shrink(pair: &mut Pair, mut history: History, outcome: &Outcome) -> Result<History> {
    let begun = Instant::now();
    let mut n_steps = history.steps.len() / 2;
    while n_steps > 0 {
        let mut at = 0;
        while at < history.steps.len() && begun.elapsed().as_secs() < number("DM_SHRINK").unwrap_or(SHRINK_SECONDS) {
            let mut smaller = history.clone();
            let end = (at + n_steps).min(smaller.steps.len());
            smaller.steps.drain(at..end);
            let still_starts = smaller.steps.iter().any(|step| matches!(step, Step::Copy | Step::Follow));
            if still_starts && play(pair, &smaller).await?.is_like(outcome) {
                history = smaller;
            } else {
                at += n_steps;
            }
        }
        n_steps /= 2;
    }
    Ok(history)
}
