//! Checker 9, votes: no master forgets a vote.
//!
//! It does no I/O: it gets the masters' logs. They contain each vote that was written to disk, and
//! the vote that was found at each start. If a master continues with an empty disk, the test
//! program writes [`EMPTY_DISK`] into its log.

use super::Finding;

const NAME: &str = "9 votes survive restarts";
/// The line in a log that says that an empty disk is used from here on.
pub const EMPTY_DISK: &str = "=== an empty disk";

/// `logs`: the name and the text of each process's log. Logs of workers contain no votes.
pub fn check<'a>(logs: impl IntoIterator<Item = (&'a str, &'a str)>) -> Finding {
    let mut n_votes = 0;
    let mut n_starts = 0;
    let mut violations = Vec::new();

    for (name, text) in logs {
        let mut newest = 0;
        for line in text.lines() {
            if line.contains(EMPTY_DISK) {
                newest = 0;
                continue;
            }

            let is_vote = line.contains("[\"voted\"]");
            let is_start = line.contains("[\"store opened\"]");
            if !is_vote && !is_start {
                continue;
            }

            n_votes += usize::from(is_vote);
            n_starts += usize::from(is_start);

            let Some(term) = term(line) else {
                violations.push(format!("{name}: a vote without a term: {line}"));
                continue;
            };

            if term < newest {
                violations
                    .push(format!("{name} is in term {term} after a vote in {newest}: {line}"));
            }
            newest = newest.max(term);
        }
    }

    Finding::new(
        NAME,
        n_votes.min(n_starts),
        format!("{n_votes} votes, {n_starts} starts"),
        violations,
    )
}

fn term(line: &str) -> Option<u64> {
    let rest = line.split_once("[term=")?.1;
    rest.split_once(']')?.0.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::super::CheckOutcome;
    use super::*;

    const START: &str = "[x] [INFO] [\"store opened\"] [term=0] [node=0]\n";
    const VOTE: &str = "[x] [INFO] [\"voted\"] [term=2] [node=2] [committed=false]\n";

    #[test]
    fn a_forgotten_vote_is_found() {
        let verdict = |text: &str| check([("master1", text)]).verdict;
        assert_eq!(verdict(&format!("{START}{VOTE}")), CheckOutcome::Pass);
        assert_eq!(verdict(&format!("{START}{VOTE}{START}")), CheckOutcome::Fail);
        assert_eq!(verdict(&format!("{START}{VOTE}{EMPTY_DISK}\n{START}")), CheckOutcome::Pass);
        assert_eq!(verdict(&format!("{START}{}", VOTE.replace("term", "t"))), CheckOutcome::Fail);
        assert_eq!(verdict("[\"dm-worker starts\"]"), CheckOutcome::Unknown);
    }
}
