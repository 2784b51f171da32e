//! Decides which DM-master leader a worker accepts assignments from (*believes*): the newest one
//! that had a majority.
//!
//! A former leader that does not know yet that it was replaced, or that cannot reach a majority,
//! still answers. It is older than a leader that was confirmed by a majority, so it is ignored. A
//! cluster that was restored from a backup may begin with lower terms again; therefore an older
//! leader is believed after [`MEMORY`] without a confirmed newer one.

use std::time::Duration;

use tokio::time::Instant;

/// Longer than any election, and short enough for an operator who waits.
const MEMORY: Duration = Duration::from_secs(10);

/// One leadership; a later one is greater. Openraft allows several leaders in one term; each has a
/// higher node id than the one before.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct LeaderTerm {
    pub(super) term: u64,
    pub(super) node: u64,
}

#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Newest {
    confirmed: Option<(LeaderTerm, Instant)>,
}

impl Newest {
    /// Whether this leader is believed.
    pub(super) fn takes(&self, leader: LeaderTerm, now: Instant) -> bool {
        self.confirmed
            .is_none_or(|(newest, at)| leader >= newest || now.duration_since(at) > MEMORY)
    }

    /// The leader is believed and has a majority.
    pub(super) fn confirmed(&mut self, leader: LeaderTerm, now: Instant) {
        self.confirmed = Some((leader, now));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn leader(term: u64, node: u64) -> LeaderTerm {
        LeaderTerm { term, node }
    }

    #[test]
    fn an_older_leader_counts_only_after_long_silence_of_the_newer() {
        let start = Instant::now();
        let after = |seconds| start + Duration::from_secs(seconds);
        let mut newest = Newest::default();
        assert!(newest.takes(leader(1, 1), start), "nothing is known yet");

        newest.confirmed(leader(5, 2), start);
        for (term, node, seconds, expected) in [
            (4, 3, 1, false),
            (5, 1, 1, false),
            (5, 2, 1, true),
            (5, 3, 1, true),
            (6, 1, 1, true),
            (4, 3, 10, false),
            (5, 1, 10, false),
            (5, 1, 11, true),
            (1, 1, 11, true),
        ] {
            let takes = newest.takes(leader(term, node), after(seconds));
            assert_eq!(takes, expected, "node {node} of term {term} after {seconds} s");
        }

        newest.confirmed(leader(6, 1), after(1));
        assert!(!newest.takes(leader(5, 3), after(2)), "a newer one was confirmed");

        newest.confirmed(leader(2, 1), after(20));
        assert!(newest.takes(leader(2, 1), after(21)), "a restored cluster begins at lower terms");
    }
}
