//! Executes random histories until the time is over. A history that fails is made as small as
//! possible.

use std::{ops::Range, path::Path, time::Instant};

use anyhow::{Context as _, Result, bail, ensure};
use dm_tests::{Pair, ServerOptions, Version};

use super::{
    application,
    history::History,
    play::{Outcome, play},
    step::Step,
    switches::{Switches, may_be_orphan, may_refuse, needs_copy},
    world::Servers,
};

/// How many histories each pair of servers plays in `make test-all`. It is no time, so that every
/// machine plays the same.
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
/// - `DM_FROM_DUMP=1`: plays only the histories whose task begins in the past, at a dump.
/// - `DM_SHRINK=SECONDS`: how long a failing history is made smaller.
/// - `DM_HISTORY=FILE`: executes a script.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn source_and_target_hold_the_same_after_random_histories() -> Result<()> {
    if let Ok(file) = std::env::var("DM_HISTORY") {
        return replay(&std::fs::read_to_string(&file).with_context(|| format!("read {file}"))?)
            .await;
    }

    let first = number("DM_HISTORY_SEED").unwrap_or(1);
    let soak_s = number("DM_SOAK");
    let n_histories = number("DM_HISTORIES").unwrap_or(if soak_s.is_some() {
        N_SOAK_HISTORIES
    } else {
        N_HISTORIES
    });

    let switches = Switches::from_env()?;
    let pairs = match std::env::var("DM_PAIR") {
        Ok(pair) => vec![History::parse(&format!("-- {pair}"))?.servers],
        Err(_) => pairs(first),
    };
    let begun = Instant::now();
    let mut failures = Vec::new();

    for (n, servers) in (0..).zip(pairs.iter().cycle()) {
        if soak_s
            .map_or(n == pairs.len().isqrt() as u64, |limit| begun.elapsed().as_secs() >= limit)
        {
            break;
        }

        let found =
            campaign(*servers, first + n * n_histories..first + (n + 1) * n_histories, &switches)
                .await?;
        failures.extend(
            found
                .into_iter()
                .map(|seed| format!("{} to {}, {seed}", servers.source, servers.target)),
        );
    }

    ensure!(failures.is_empty(), "pairs and seeds that end otherwise: {failures:#?}");

    Ok(())
}

/// `DM_APPLICATION=FOLDER` names the schema files of an application. The other variables count as
/// above.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_schema_files_of_an_application_arrive() -> Result<()> {
    let own = Path::new(env!("CARGO_MANIFEST_DIR")).join("cases/differential/application");
    let statements =
        application::read(&std::env::var_os("DM_APPLICATION").map_or(own, Into::into))?;

    let names =
        std::env::var("DM_PAIR").unwrap_or_else(|_| "mariadb-10.11 to mariadb-10.11".to_owned());
    let servers = History::parse(&format!("-- {names}"))?.servers;
    let pair = start(servers).await?;
    let first = number("DM_HISTORY_SEED").unwrap_or(1);
    let mut tally = Tally::default();

    for seed in first..first + number("DM_HISTORIES").unwrap_or(3) {
        tally
            .play(
                &pair,
                seed,
                application::history(&pair.source, &statements, seed, servers).await?,
            )
            .await?;
    }

    println!("{} histories ended equal", tally.n_equal);
    ensure!(tally.failures.is_empty(), "seeds that end otherwise: {:?}", tally.failures);
    ensure!(tally.n_equal > 0, "all histories were refused");

    Ok(())
}

fn number(variable: &str) -> Option<u64> {
    std::env::var(variable).ok()?.parse().ok()
}

/// Executes the histories of these seeds. Returns what failed.
async fn campaign(servers: Servers, seeds: Range<u64>, switches: &Switches) -> Result<Vec<String>> {
    println!("seeds {seeds:?}, {} to {}", servers.source, servers.target);
    let pair = start(servers).await?;
    let begun = Instant::now();

    let mut tally = Tally::default();
    let mut n_histories = 0;
    for seed in seeds {
        let history = History::new(seed, servers, switches);
        if number("DM_FROM_DUMP").is_none() || history.steps.contains(&Step::Dump) {
            n_histories += 1;
            tally.play(&pair, seed, history).await?;
        }
    }

    let Tally { mut failures, n_equal, .. } = tally;
    println!(
        "{n_equal} of {n_histories} histories ended equal in {:.0} s",
        begun.elapsed().as_secs_f64()
    );

    // A task that refuses everything must not pass. The share says nothing of a few histories, or
    // of chosen kinds of DDL.
    if failures.is_empty()
        && n_histories >= N_HISTORIES
        && switches.has_all_kinds()
        && n_equal * 2 < n_histories
    {
        failures.push(format!(
            "only {n_equal} of {n_histories} histories ended equal, and the others were refused"
        ));
    }

    Ok(failures)
}

#[derive(Default)]
struct Tally {
    n_equal: u64,
    /// Their seeds.
    failures: Vec<String>,
    /// What was made smaller already.
    seen: Vec<Outcome>,
}

impl Tally {
    async fn play(&mut self, pair: &Pair, seed: u64, mut history: History) -> Result<()> {
        let mut outcome = play(pair, &history).await.with_context(|| format!("seed {seed}"))?;
        if matches!(&outcome, Outcome::Refused { error, .. } if needs_copy(error, &history)) {
            println!("seed {seed} is played again, with automatic copies");
            history.steps.insert(0, Step::AutoCopy);
            outcome = play(pair, &history).await.with_context(|| format!("seed {seed}"))?;
        }

        if outcome == Outcome::Same {
            self.n_equal += 1;
        } else if let Outcome::Refused { error, .. } = &outcome
            && let Some(why) = may_refuse(error, &history)
        {
            println!("seed {seed} is refused: {why}");
        } else if matches!(
            &outcome,
            Outcome::Differs(difference) if may_be_orphan(difference, &history)
        ) {
            println!("seed {seed} ends early: MySQL 5.7 may have kept one row without its parent");
        } else {
            self.failures.push(seed.to_string());
            println!("seed {seed}: {outcome:#?}");
            if !self.seen.iter().any(|other| outcome.is_certainly_like(other)) {
                let history = shrink(pair, history, &outcome).await?;
                println!("seed {seed}, made smaller; play it with DM_HISTORY=FILE:\n{history}");
                self.seen.push(outcome);
            }
        }

        Ok(())
    }
}

/// Executes a script, and makes it smaller if it fails.
async fn replay(text: &str) -> Result<()> {
    let history = History::parse(text)?;
    let pair = start(history.servers).await?;
    match play(&pair, &history).await? {
        Outcome::Same => Ok(()),
        outcome => {
            println!("made smaller:\n{}", shrink(&pair, history, &outcome).await?);
            bail!("{outcome:#?}")
        }
    }
}

pub(super) async fn start(servers: Servers) -> Result<Pair> {
    let options = ServerOptions::default();
    Pair::start_both((servers.source, options.clone()), (servers.target, options)).await
}

/// All pairs of the n versions. In the first n pairs each version is a source once and a
/// target once; the seed chooses their partners.
fn pairs(seed: u64) -> Vec<Servers> {
    let versions = Version::ALL;
    let n = versions.len();
    let pair = |at: usize| Servers {
        source: versions[at % n],
        target: versions[(at + at / n + seed as usize % n) % n],
    };

    (0..n * n).map(pair).collect()
}

/// Removes steps as long as the result stays the same.
async fn shrink(pair: &Pair, mut history: History, outcome: &Outcome) -> Result<History> {
    let begun = Instant::now();
    let mut n_steps = history.steps.len() / 2;
    while n_steps > 0 {
        let mut at = 0;
        while at < history.steps.len()
            && begun.elapsed().as_secs() < number("DM_SHRINK").unwrap_or(SHRINK_SECONDS)
        {
            let mut smaller = history.clone();
            let end = (at + n_steps).min(smaller.steps.len());
            smaller.steps.drain(at..end);
            let still_starts = smaller.steps.iter().any(|step| matches!(step, Step::Start(_)));

            // A step may fail without one that was removed.
            if still_starts && play(pair, &smaller).await.is_ok_and(|it| it.is_like(outcome)) {
                history = smaller;
            } else {
                at += n_steps;
            }
        }

        n_steps /= 2;
    }

    Ok(history)
}
