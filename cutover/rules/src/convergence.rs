//! Decides when the target is close enough behind the sources for the outage to begin.
//!
//! A round (here not a round of the full copy) waits until everything is applied and validated that
//! the sources had at its start. The next round has to handle what was written meanwhile, so rounds
//! shrink until only their fixed cost remains. This affects only the length of the pause: the proof
//! is made in the outage.
//!
//! The cutover stops waiting when the rounds no longer shrink. It does not wait for a round below
//! some fixed duration, because under load, or with `--compare-unindexed`, there may never be one.
//! If two rounds in a row exceed both `--max-downtime` and ten seconds, and the second is no
//! shorter, the cutover fails without having paused any write.

use std::time::Duration;

/// After a round this short, another cannot gain anything.
const CLOSE_BEHIND: Duration = Duration::from_millis(100);
/// How long steady rounds, which take at most twice as long as the shortest, are repeated in the
/// hope of a quicker one.
const MAX_STEADY_TIME: Duration = Duration::from_secs(1);
/// After so many rounds that came no closer, even a burst of writes is not waited out.
const MAX_ROUNDS_WITHOUT_PROGRESS: u32 = 10;
/// The least limit for the duration of a round. A round under load takes several times as long as
/// the outage will, so a short `--max-downtime` still gets its attempt.
const MIN_LIMIT: Duration = Duration::from_secs(10);

/// The rounds so far.
#[derive(Debug)]
pub struct Convergence {
    limit: Duration,
    shortest: Duration,
    previous: Duration,
    n_rounds_without_progress: u32,
    time_without_progress: Duration,
}

/// What follows a round.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Decision {
    Repeat,
    BeginOutage,
    /// The rounds do not shrink, and the outage would probably run into its limit.
    GiveUp,
}

impl Convergence {
    /// Begins after a round that took `first`.
    pub fn new(first: Duration, max_downtime: Duration) -> Self {
        Self {
            limit: max_downtime.max(MIN_LIMIT),
            shortest: first,
            previous: first,
            n_rounds_without_progress: 0,
            time_without_progress: Duration::ZERO,
        }
    }

    /// A round that lasts this long leads to [`Decision::GiveUp`], so nobody need wait for its end.
    pub fn cutoff(&self) -> Duration {
        if self.previous > self.limit { self.previous } else { Duration::MAX }
    }

    /// Accounts for another round. `Repeat` ends, because a round is either a tenth shorter than
    /// all before it, or one of a limited number of rounds without progress.
    pub fn on_round(&mut self, took: Duration) -> Decision {
        let is_growing = took >= self.cutoff();
        let is_closer = took < self.shortest / 10 * 9;
        self.shortest = self.shortest.min(took);
        self.previous = took;

        if took <= CLOSE_BEHIND {
            return Decision::BeginOutage;
        }
        if is_closer {
            return Decision::Repeat;
        }

        self.n_rounds_without_progress += 1;
        self.time_without_progress += took;
        let is_last = self.n_rounds_without_progress >= MAX_ROUNDS_WITHOUT_PROGRESS;
        if took > self.limit {
            return if is_growing || is_last { Decision::GiveUp } else { Decision::Repeat };
        }

        let is_steady = took / 2 <= self.shortest && self.time_without_progress >= MAX_STEADY_TIME;
        if is_steady || is_last { Decision::BeginOutage } else { Decision::Repeat }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Exactly the last of the rounds must end the waiting.
    #[track_caller]
    fn check(rounds_ms: &[u64], expected: Decision) {
        let mut rounds = rounds_ms.iter().copied().map(Duration::from_millis);
        let mut convergence = Convergence::new(rounds.next().unwrap(), Duration::from_secs(30));
        let mut decisions: Vec<_> = rounds.map(|took| convergence.on_round(took)).collect();

        assert_eq!(decisions.pop(), Some(expected));
        assert!(decisions.iter().all(|decision| *decision == Decision::Repeat), "{decisions:?}");
    }

    #[test]
    fn rounds_are_repeated_while_they_shrink() {
        check(&[90_000, 85_000, 40_000, 20_000, 17_000, 900, 100], Decision::BeginOutage);
    }

    #[test]
    fn a_fixed_cost_is_paid_again_only_if_it_is_small() {
        check(&[14_000, 13_500], Decision::BeginOutage);
        check(&[400, 400, 400, 400], Decision::BeginOutage);
    }

    #[test]
    fn a_burst_is_waited_out_but_not_for_ever() {
        check(&[200, 60_000, 40_000, 5_000, 300], Decision::BeginOutage);
        check(&[&[200][..], &[500; 10]].concat(), Decision::BeginOutage);
    }

    #[test]
    fn a_target_that_falls_behind_gets_no_outage() {
        check(&[20_000, 31_000, 31_000], Decision::GiveUp);
        check(&(0..=10).map(|round| 60_000 - round).collect::<Vec<_>>(), Decision::GiveUp);
    }
}
