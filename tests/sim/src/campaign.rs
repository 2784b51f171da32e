//! Runs many seeds on several threads and reports failures.

use std::{
    collections::BTreeMap,
    fmt,
    sync::atomic::{AtomicBool, AtomicU64, Ordering},
    time::{Duration, Instant},
};

use parking_lot::Mutex;

use crate::{
    mutants::Mutant,
    world::{self, Outcome, Settings},
};

#[derive(Debug, Clone)]
pub struct Campaign {
    pub first: u64,
    pub n_seeds: u64,
    pub n_threads: u64,
    pub mutant: Option<Mutant>,
    /// Go on after a failure.
    pub keeps_going: bool,
}

impl Default for Campaign {
    fn default() -> Self {
        Self { first: 0, n_seeds: 200, n_threads: 2, mutant: None, keeps_going: false }
    }
}

/// A seed that broke an invariant.
#[derive(Debug, Clone)]
pub struct Failure {
    pub seed: u64,
    pub invariant: String,
    pub report: String,
}

/// What came of a campaign. Failures by seed, the smallest first.
#[derive(Debug, Default)]
pub struct Results {
    pub n_run: u64,
    pub failures: Vec<Failure>,
    pub counts: BTreeMap<&'static str, u64>,
    pub took: Duration,
}

impl fmt::Display for Results {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for failure in &self.failures {
            writeln!(f, "{}\n", failure.report)?;
        }

        write!(f, "{} seeds in {:.1} s", self.n_run, self.took.as_secs_f64())?;
        write!(f, ", {:.1} seeds/s; ", self.n_run as f64 / self.took.as_secs_f64().max(0.001))?;
        for (what, n) in &self.counts {
            write!(f, "{n} {what}, ")?;
        }

        write!(f, "{} failed", self.failures.len())
    }
}

pub fn run(campaign: &Campaign) -> Results {
    let began = Instant::now();
    let next = AtomicU64::new(campaign.first);
    let stop = AtomicBool::new(false);
    let results = Mutex::new(Results::default());
    std::thread::scope(|scope| {
        for _ in 0..campaign.n_threads.min(campaign.n_seeds) {
            scope.spawn(|| {
                loop {
                    let seed = next.fetch_add(1, Ordering::Relaxed);
                    if seed >= campaign.first + campaign.n_seeds || stop.load(Ordering::Relaxed) {
                        return;
                    }

                    let (counts, failure) = one(seed, campaign.mutant);
                    if failure.is_some() && !campaign.keeps_going {
                        stop.store(true, Ordering::Relaxed);
                    }

                    let mut results = results.lock();
                    results.n_run += 1;
                    results.failures.extend(failure);

                    for (what, n) in counts {
                        *results.counts.entry(what).or_default() += n;
                    }
                }
            });
        }
    });

    let mut results = results.into_inner();
    results.failures.sort_by_key(|failure| failure.seed);
    results.took = began.elapsed();

    results
}

fn one(seed: u64, mutant: Option<Mutant>) -> (BTreeMap<&'static str, u64>, Option<Failure>) {
    let outcome = world::run(seed, Settings { mutant, ..Settings::default() });
    let failure = outcome.summary.violation.as_ref().map(|violation| Failure {
        seed,
        invariant: violation.invariant.to_owned(),
        report: report(&outcome, &violation.to_string(), mutant),
    });

    (outcome.summary.counts, failure)
}

fn report(outcome: &Outcome, what: &str, mutant: Option<Mutant>) -> String {
    let landmarks = outcome.summary.landmarks.join("\n");
    let events = outcome.summary.last_events.join("\n");
    let with = mutant.map(|mutant| format!(" --mutant {mutant:?}")).unwrap_or_default();

    format!(
        "the last faults:\n{landmarks}\nthe last events:\n{events}\nseed {}: {what}\n\
         replay: cargo run -p dm-sim -- --seed {}{with}",
        outcome.seed, outcome.seed
    )
}
