//! Rules of the engine and its driver that are broken on purpose: the simulation must detect each.

use super::{history::Plan, run};
use crate::mutants::{self, Mutant};

/// A rule that the driver or the target of the simulation breaks.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Broken {
    /// Rule 1: the next target ownership does not know the committed-above sets.
    CommittedAboveForgotten,
    /// Rule 8: a transaction counts as committed when it is sent.
    ReadyWhenSent,
    /// Rule 9: the position that was read is reported.
    ReportsMemory,
    /// Rule 10: the next target ownership cuts transactions at other sizes.
    SliceSizeChanges,
    /// Rule 10: the next target ownership counts after filtering.
    NumbersAfterFilter,
    /// Rule 7: a DDL is marked as done before it is executed.
    DdlDoneFirst,
    /// Rule 11: a range counts as covered one round before it is copied.
    CoversBeforeCopy,
    /// Rule 11: a round reads from a view that is one transaction behind the stream.
    StreamPassesView,
    /// Rule 11: the restart marker of a DDL is lost.
    RestartForgotten,
    /// Rule 11: the applier does not ask the source about string keys.
    KeysUndecided,
    /// Source transactions are split in the target.
    TransactionsInHalves,
}

/// The first seed that fails. It must pass when nothing is broken.
fn caught_at(n_seeds: u64, plan: fn(u64) -> Plan, broken: Option<Broken>) -> Option<(u64, String)> {
    let (seed, what) = (0..n_seeds)
        .find_map(|seed| run(&plan(seed), seed, broken).err().map(|what| (seed, what)))?;
    assert_eq!(
        mutants::with(None, || run(&plan(seed), seed, None)).err(),
        None,
        "seed {seed} fails by itself"
    );

    Some((seed, what))
}

fn first_line(what: &str) -> String {
    what.lines().next().unwrap_or_default().chars().take(100).collect()
}

#[test]
fn every_broken_rule_is_seen() {
    use self::Broken::*;

    let all = [
        CommittedAboveForgotten,
        ReadyWhenSent,
        ReportsMemory,
        SliceSizeChanges,
        NumbersAfterFilter,
        DdlDoneFirst,
        TransactionsInHalves,
    ];

    let mut missed = Vec::new();
    let random = all.map(|broken| (broken, Plan::random as fn(u64) -> Plan));
    let copied = [CoversBeforeCopy, StreamPassesView, RestartForgotten, KeysUndecided]
        .map(|broken| (broken, Plan::copied as fn(u64) -> Plan));
    for (broken, plan) in random.into_iter().chain(copied) {
        match caught_at(500, plan, Some(broken)) {
            Some((seed, what)) => {
                println!("{:<22} seed {seed:>4}  {}", format!("{broken:?}"), first_line(&what))
            }
            None => missed.push(format!("{broken:?}")),
        }
    }

    assert!(missed.is_empty(), "not seen: {missed:?}");
}

#[test]
fn every_mutant_of_the_core_is_seen() {
    use Mutant::*;

    let all =
        [NoKeys, NoBarrier, BatchesEarly, BatchesBackwards, LowPassesPending, LowInsideTransaction];
    let mut missed = Vec::new();

    for mutant in all {
        match mutants::with(Some(mutant), || caught_at(500, Plan::random, None)) {
            Some((seed, what)) => {
                println!("{:<22} seed {seed:>4}  {}", format!("{mutant:?}"), first_line(&what))
            }
            None => missed.push(format!("{mutant:?}")),
        }
    }

    assert!(missed.is_empty(), "not seen: {missed:?}");
}
