//! Checker 1: each register is linearizable (Wing and Gong's search with Lowe's memory of visited
//! states).
//!
//! Registers are independent, so each is searched separately. An operation whose result is unknown
//! may take effect at any time after it was requested, or never. The finding names the register
//! without a valid order, and the longest beginning that has one. A search with more than
//! [`MAX_STEPS`] steps is undecided, which is not a pass.

use std::collections::{BTreeMap, BTreeSet};

use super::{CheckOutcome, Finding};
use crate::history::{Asked, Completion, Operation};

pub const NAME: &str = "1 linearizability (WGL)";
/// The largest number of steps for one register. This takes some seconds.
pub const MAX_STEPS: u64 = 500_000;

impl Call {
    fn is_open(&self) -> bool {
        self.returned == u64::MAX
    }
}

/// What an operation does to a register, and what its answer says.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Step {
    Read {
        seen: Option<u64>,
    },
    Write {
        value: u64,
    },
    /// `None`: it is not known whether the value was replaced.
    Cas {
        expect: Option<u64>,
        value: u64,
        swapped: Option<bool>,
    },
}

/// One operation of one register.
#[derive(Debug, Clone, Copy)]
struct Call {
    invoked: u64,
    /// When the answer arrived. `u64::MAX`: never.
    returned: u64,
    step: Step,
}

/// Checks every register of a history.
pub fn check(history: &[Operation]) -> Finding {
    let mut registers: BTreeMap<u64, Vec<Call>> = BTreeMap::new();
    for operation in history {
        if let Some((key, call)) = call(operation) {
            registers.entry(key).or_default().push(call);
        }
    }

    let n_calls: usize = registers.values().map(Vec::len).sum();
    let n_open = registers.values().flatten().filter(|call| call.is_open()).count();
    let mut violations = Vec::new();
    let mut undecided = Vec::new();

    for (key, calls) in &registers {
        match search(calls) {
            Search::Found => {}
            Search::None { n_ordered } => violations.push(format!(
                "register {key}: no order of its {} operations explains the answers; \
                 at most {n_ordered} of them can be ordered",
                calls.len()
            )),
            Search::TooLong => {
                undecided.push(format!("register {key}: undecided after {MAX_STEPS} steps"))
            }
        }
    }

    let looked_at =
        format!("{n_calls} operations on {} registers, {n_open} of them open", registers.len());
    let mut finding = Finding::new(NAME, n_calls, looked_at, violations);
    if !undecided.is_empty() && finding.passed() {
        finding.verdict = CheckOutcome::Unknown;
        finding.violations = undecided;
    }

    finding
}

fn call(operation: &Operation) -> Option<(u64, Call)> {
    let returned = if operation.is_certain() { operation.completed } else { u64::MAX };
    let (key, step) = match (&operation.asked, &operation.completion) {
        (Asked::Read { key }, Completion::Ok { read, .. }) => (*key, Step::Read { seen: *read }),
        (Asked::Write { key, value }, Completion::Ok { .. } | Completion::Info { .. }) => {
            (*key, Step::Write { value: *value })
        }
        (Asked::Cas { key, expect, value }, completion) => {
            let swapped = match completion {
                Completion::Ok { .. } => Some(true),
                Completion::Differs { .. } => Some(false),
                Completion::Info { .. } => None,
                Completion::Fail { .. } => return None,
            };
            (*key, Step::Cas { expect: *expect, value: *value, swapped })
        }
        // operations without an effect, reads without an answer, and operations that are not for a
        // register
        (
            Asked::Read { .. }
            | Asked::Write { .. }
            | Asked::Append { .. }
            | Asked::Transfer { .. },
            _,
        ) => return None,
    };

    Some((key, Call { invoked: operation.invoked, returned, step }))
}

/// The register after this step, or `None` if the step is not possible now. If the result of a
/// compare-and-swap is not known, it is only tried where it would succeed.
fn apply(state: Option<u64>, step: Step) -> Option<Option<u64>> {
    match step {
        Step::Read { seen } => (seen == state).then_some(state),
        Step::Write { value } => Some(Some(value)),
        Step::Cas { expect, value, swapped } => match (expect == state, swapped) {
            (true, Some(true) | None) => Some(Some(value)),
            (false, Some(false)) => Some(state),
            (false, Some(true) | None) | (true, Some(false)) => None,
        },
    }
}

enum Search {
    Found,
    None { n_ordered: usize },
    TooLong,
}

/// The calls that are in the order already.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
struct Taken(Vec<u64>);

impl Taken {
    fn flip(&mut self, at: usize) {
        self.0[at / 64] ^= 1 << (at % 64);
    }

    fn has(&self, at: usize) -> bool {
        self.0[at / 64] & (1 << (at % 64)) != 0
    }
}

fn search(calls: &[Call]) -> Search {
    let mut calls = calls.to_vec();
    calls.sort_by_key(|call| call.invoked);

    let n_certain = calls.iter().filter(|call| !call.is_open()).count();
    let wanted = wanted(&calls);
    let mut taken = Taken(vec![0; calls.len().div_ceil(64)]);
    let mut seen: BTreeSet<(Taken, Option<u64>)> = BTreeSet::new();
    let mut n_taken_certain = 0;
    let mut n_best = 0;

    let mut n_steps = 0u64;
    let mut path = vec![Node::new(None, None, &calls, &taken, &wanted)];
    while let Some(node) = path.last_mut() {
        if n_taken_certain == n_certain {
            return Search::Found;
        }

        n_steps += 1;
        if n_steps > MAX_STEPS {
            return Search::TooLong;
        }

        match node.options.pop() {
            Some((at, after)) => {
                taken.flip(at);
                if seen.insert((taken.clone(), after)) {
                    n_taken_certain += usize::from(!calls[at].is_open());
                    n_best = n_best.max(path.len());
                    path.push(Node::new(Some(at), after, &calls, &taken, &wanted));
                } else {
                    taken.flip(at);
                }
            }
            None => {
                if let Some(at) = node.took {
                    taken.flip(at);
                    n_taken_certain -= usize::from(!calls[at].is_open());
                }
                path.pop();
            }
        }
    }

    Search::None { n_ordered: n_best }
}

/// Values that an answer contained, or that a compare-and-swap expects. If a write has no answer
/// and its value is not among these, only one thing matters about it: comparisons fail after it.
fn wanted(calls: &[Call]) -> BTreeSet<u64> {
    let values = calls.iter().filter_map(|call| match call.step {
        Step::Read { seen } => seen,
        Step::Write { .. } => None,
        Step::Cas { expect, .. } => expect,
    });
    values.collect()
}

/// A node of the search: the call that was added last, and the calls that may come next. The best
/// one is last.
struct Node {
    took: Option<usize>,
    options: Vec<(usize, Option<u64>)>,
}

impl Node {
    /// Finds the calls that may come next: no call that is left may have ended before they began.
    /// Calls with a known result are better than those without. Among writes without a known
    /// result, whose values nobody saw, all are equivalent, so only the first one is tried. The
    /// same is true for such compare-and-swaps, because values are unique and an old one never
    /// comes back.
    fn new(
        took: Option<usize>,
        state: Option<u64>,
        calls: &[Call],
        taken: &Taken,
        wanted: &BTreeSet<u64>,
    ) -> Self {
        let mut earliest_return = u64::MAX;
        let mut certain = Vec::new();
        let mut open = Vec::new();
        let mut has_unseen_write = false;
        let mut has_unseen_swap = false;

        for (at, call) in calls.iter().enumerate() {
            if call.invoked > earliest_return {
                break;
            }
            if taken.has(at) {
                continue;
            }

            earliest_return = earliest_return.min(call.returned);
            let Some(after) = apply(state, call.step) else { continue };
            if !call.is_open() {
                certain.push((at, after));
                continue;
            }

            let (value, has_unseen) = match call.step {
                Step::Write { value } => (value, &mut has_unseen_write),
                Step::Cas { value, .. } => (value, &mut has_unseen_swap),
                Step::Read { .. } => continue,
            };
            if !wanted.contains(&value) && std::mem::replace(has_unseen, true) {
                continue;
            }

            open.push((at, after));
        }

        open.reverse();
        certain.reverse();
        open.append(&mut certain);

        Self { took, options: open }
    }
}

#[cfg(test)]
mod tests {
    use fastrand::Rng;

    use super::*;

    fn operation(asked: Asked, invoked: u64, completion: Completion, completed: u64) -> Operation {
        Operation { process: invoked, asked, invoked, completion, completed }
    }

    fn write(value: u64, invoked: u64, completed: u64) -> Operation {
        operation(
            Asked::Write { key: 1, value },
            invoked,
            Completion::Ok { read: None, revision: None },
            completed,
        )
    }

    fn lost_write(value: u64, invoked: u64) -> Operation {
        operation(
            Asked::Write { key: 1, value },
            invoked,
            Completion::Info { error: "timeout".to_owned() },
            invoked + 1,
        )
    }

    fn read(seen: Option<u64>, invoked: u64, completed: u64) -> Operation {
        operation(
            Asked::Read { key: 1 },
            invoked,
            Completion::Ok { read: seen, revision: None },
            completed,
        )
    }

    fn cas(
        expect: Option<u64>,
        value: u64,
        swapped: bool,
        invoked: u64,
        completed: u64,
    ) -> Operation {
        let completion = if swapped {
            Completion::Ok { read: None, revision: None }
        } else {
            Completion::Differs { revision: None }
        };
        operation(Asked::Cas { key: 1, expect, value }, invoked, completion, completed)
    }

    fn verdict(history: &[Operation]) -> CheckOutcome {
        check(history).verdict
    }

    #[test]
    fn answers_that_an_order_explains_pass() {
        assert_eq!(
            verdict(&[
                write(1, 0, 10),
                read(None, 1, 2),
                read(Some(1), 3, 4),
                read(Some(1), 11, 12)
            ]),
            CheckOutcome::Pass
        );

        assert_eq!(
            verdict(&[cas(None, 1, true, 0, 5), cas(None, 2, false, 1, 6), read(Some(1), 7, 8)]),
            CheckOutcome::Pass
        );
    }

    #[test]
    fn a_stale_read_is_found() {
        assert_eq!(
            verdict(&[write(1, 0, 1), write(2, 2, 3), read(Some(1), 4, 5)]),
            CheckOutcome::Fail
        );
    }

    #[test]
    fn a_read_that_goes_back_is_found() {
        let history = [write(1, 0, 1), write(2, 2, 100), read(Some(2), 3, 4), read(Some(1), 5, 6)];
        assert_eq!(verdict(&history), CheckOutcome::Fail);
    }

    #[test]
    fn a_lost_acknowledged_write_is_found() {
        assert_eq!(verdict(&[write(1, 0, 1), read(None, 2, 3)]), CheckOutcome::Fail);
    }

    #[test]
    fn two_swaps_of_one_value_are_found() {
        assert_eq!(
            verdict(&[write(1, 0, 1), cas(Some(1), 2, true, 2, 9), cas(Some(1), 3, true, 3, 8)]),
            CheckOutcome::Fail
        );
    }

    #[test]
    fn a_write_without_an_answer_may_come_late_or_never_but_not_before_it_was_asked() {
        assert_eq!(
            verdict(&[
                write(1, 0, 1),
                lost_write(2, 2),
                read(Some(1), 50, 51),
                read(Some(2), 52, 53)
            ]),
            CheckOutcome::Pass
        );

        assert_eq!(
            verdict(&[write(1, 0, 1), lost_write(2, 2), read(Some(1), 50, 51)]),
            CheckOutcome::Pass
        );
        assert_eq!(
            verdict(&[write(1, 0, 1), read(Some(2), 2, 3), lost_write(2, 5)]),
            CheckOutcome::Fail
        );

        assert_eq!(
            verdict(&[
                write(1, 0, 1),
                lost_write(2, 2),
                read(Some(2), 5, 6),
                read(Some(1), 7, 8),
                read(Some(2), 9, 10)
            ]),
            CheckOutcome::Fail
        );
    }

    #[test]
    fn nothing_seen_is_no_pass() {
        assert_eq!(verdict(&[]), CheckOutcome::Unknown);
    }

    #[test]
    fn many_writes_without_an_answer_are_decided() {
        let mut history: Vec<Operation> = (0..60).map(|n| lost_write(100 + n, n)).collect();
        history.extend(
            (0..40).map(|n| cas(Some(1000 + n), 2000 + n, false, 200 + 2 * n, 201 + 2 * n)),
        );
        history.push(write(1, 400, 401));
        history.push(read(Some(130), 402, 403));
        history.push(read(Some(117), 404, 405));
        history.push(cas(Some(117), 7, true, 406, 407));
        assert_eq!(verdict(&history), CheckOutcome::Pass);

        history.push(read(Some(130), 408, 409));
        assert_eq!(verdict(&history), CheckOutcome::Fail);
    }

    /// What the five clients of the smoke profile do to one register in eight seconds, while nobody
    /// answers for the time `outage`. Operations without an answer take effect soon, late or never.
    fn with_an_outage(seed: u64, outage: &std::ops::Range<u64>) -> Vec<Operation> {
        let mut random = Rng::with_seed(seed);
        let mut asked = Vec::new();
        for client in 0..5 {
            let mut now = 0;
            loop {
                // a client waits 20 to 60 ms between operations, and one in three is for this
                // register
                now += random.u64(20..=180);
                if now > 8000 {
                    break;
                }

                let is_open = outage.contains(&now);
                let took = if is_open && random.bool() { 1500 } else { random.u64(1..=60) };
                let (has_effect, late) =
                    if is_open { (random.u64(..3) == 0, 3000) } else { (true, took) };
                asked.push((
                    now + random.u64(..late),
                    has_effect,
                    client,
                    is_open,
                    now,
                    now + took,
                ));
                now += took + if is_open { 300 } else { 0 };
            }
        }

        asked.sort_unstable();
        let mut state = None;
        let mut seen = [None; 5];
        let mut history = Vec::new();

        for (value, (_, has_effect, client, is_open, invoked, completed)) in (1u64..).zip(asked) {
            let expect: Option<u64> = seen[client];
            let kind = random.u64(..4);
            let takes = has_effect && (kind == 1 || kind > 1 && expect == state);
            if takes {
                state = Some(value);
            }

            if !is_open && (kind == 0 || takes) {
                seen[client] = state;
            }

            let asked = if kind == 1 {
                Asked::Write { key: 1, value }
            } else {
                Asked::Cas { key: 1, expect, value }
            };

            match kind {
                // a read without an answer says nothing
                0 if is_open => {}
                0 => history.push(read(state, invoked, completed)),
                _ if is_open => {
                    history.push(operation(
                        asked,
                        invoked,
                        Completion::Info { error: String::new() },
                        completed,
                    ));
                }
                1 => history.push(write(value, invoked, completed)),
                _ => history.push(cas(expect, value, takes, invoked, completed)),
            }
        }

        history
    }

    #[test]
    fn an_outage_of_any_length_is_decided() {
        for seed in 0..60 {
            for outage in [0..0, 3000..5000, 1000..7500] {
                let finding = check(&with_an_outage(seed, &outage));
                assert_eq!(
                    finding.verdict,
                    CheckOutcome::Pass,
                    "seed {seed}, {outage:?}: {finding:?}"
                );
            }
        }
    }

    /// A correct register that several clients use at the same time. With `stale`, some reads get
    /// the value from before the last change.
    fn simulated(seed: u64, stale: bool) -> Vec<Operation> {
        let mut random = Rng::with_seed(seed);
        let mut state = None;
        let mut before = None;
        let mut history = Vec::new();

        for n in 1..120u64 {
            // operation n takes effect at time 100 n, and overlaps with two others on each side
            let invoked = 100 * n - random.u64(..200).min(100 * n);
            let completed = 100 * n + random.u64(1..=200);
            match random.u64(..3) {
                0 => {
                    let seen = if stale && random.u64(..8) == 0 { before } else { state };
                    history.push(read(seen, invoked, completed));
                }
                1 => {
                    (before, state) = (state, Some(n));
                    history.push(if random.u64(..6) == 0 {
                        lost_write(n, invoked)
                    } else {
                        write(n, invoked, completed)
                    });
                }
                _ => {
                    let expect = if random.bool() { state } else { before };
                    let swapped = expect == state;
                    if swapped {
                        (before, state) = (state, Some(n));
                    }
                    history.push(cas(expect, n, swapped, invoked, completed));
                }
            }
        }

        history
    }

    #[test]
    fn registers_that_are_linearizable_pass_and_stale_ones_are_caught() {
        let mut n_caught = 0;
        for seed in 0..200 {
            assert_eq!(verdict(&simulated(seed, false)), CheckOutcome::Pass, "seed {seed}");
            n_caught += u32::from(verdict(&simulated(seed, true)) == CheckOutcome::Fail);
        }

        // an old value is correct if the operations overlap
        assert!(n_caught > 100, "{n_caught}");
    }
}
