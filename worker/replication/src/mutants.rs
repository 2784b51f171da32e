//! For tests: rules of the engine that are broken on purpose, to show that the simulation detects
//! it.
//!
//! A mutant is chosen for the current thread. Production code checks for mutants only in tests, and
//! only at the places named here.

use std::cell::Cell;

use crate::apply::graph::{Access, Resource};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Mutant {
    /// Transactions with a common key do not wait for each other.
    NoKeys,
    /// Rows do not wait for a DDL on their table, and a DDL does not wait for them.
    NoBarrier,
    /// A batch takes a transaction when one of its predecessors is in it, instead of all.
    BatchesEarly,
    /// A batch is written from its last transaction to its first.
    BatchesBackwards,
    /// The watermark passes transactions that are not committed.
    LowPassesPending,
    /// The watermark is inside a source transaction.
    LowInsideTransaction,
}

thread_local! {
    static CHOSEN: Cell<Option<Mutant>> = const { Cell::new(None) };
}

/// Runs with a mutant, or with none.
pub(crate) fn with<T>(mutant: Option<Mutant>, run: impl FnOnce() -> T) -> T {
    let before = CHOSEN.replace(mutant);
    let result = run();
    CHOSEN.set(before);
    result
}

pub(crate) fn is(mutant: Mutant) -> bool {
    CHOSEN.get() == Some(mutant)
}

/// What a transaction conflicts with, as the graph sees it.
pub(crate) fn conflicts(
    keys: Vec<u64>,
    uses: Vec<(Resource, Access)>,
) -> (Vec<u64>, Vec<(Resource, Access)>) {
    let keys = if is(Mutant::NoKeys) { Vec::new() } else { keys };
    let uses = if is(Mutant::NoBarrier) { Vec::new() } else { uses };
    (keys, uses)
}
