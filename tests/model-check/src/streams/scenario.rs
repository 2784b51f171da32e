//! The binlogs that the model of streams explores, and the rules that it can break.

use super::rules::Set;

/// A source transaction, with the tables that it changes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Entry {
    /// Changes the row with this key in each of them.
    Rows(Set, u8),
    ShardDdl(Set),
    MultiTableDdl(Set),
}

use Entry::{MultiTableDdl, Rows, ShardDdl};

impl Entry {
    pub(super) fn tables(self) -> Set {
        let (Rows(tables, _) | ShardDdl(tables) | MultiTableDdl(tables)) = self;
        tables
    }

    /// Whether their order matters for a table that both change.
    pub(super) fn conflicts_with(self, other: Self) -> bool {
        !matches!((self, other), (Rows(_, one), Rows(_, two)) if one != two)
    }
}

#[derive(Debug, Clone, Copy)]
pub struct Scenario {
    pub name: &'static str,
    pub(super) log: &'static [Entry],
    /// How often a stream is ended, or another owner takes over. After each, a table may be
    /// suspended from outside.
    pub(super) n_faults: u8,
}

const A: Set = 1;
const B: Set = 2;
const C: Set = 4;

pub const SCENARIOS: [Scenario; 7] = [
    Scenario {
        name: "two shards",
        log: &[ShardDdl(A), ShardDdl(B), MultiTableDdl(B | C), Rows(A | C, 0)],
        n_faults: 0,
    },
    Scenario {
        name: "multi-table ddl",
        log: &[ShardDdl(A), MultiTableDdl(A | B), Rows(A | B, 0)],
        n_faults: 1,
    },
    Scenario {
        name: "shard ddl",
        log: &[Rows(A, 0), ShardDdl(A), Rows(A | B, 0), Rows(B, 1)],
        n_faults: 1,
    },
    Scenario {
        name: "second ddl",
        log: &[ShardDdl(A), Rows(A, 0), ShardDdl(A), Rows(A, 0)],
        n_faults: 2,
    },
    Scenario { name: "refusals", log: &[Rows(A | B, 0), Rows(A | B, 1)], n_faults: 2 },
    Scenario { name: "four owners", log: &[Rows(A, 0), Rows(A, 1), Rows(A, 0)], n_faults: 3 },
    Scenario {
        name: "three tables",
        log: &[Rows(A | C, 0), MultiTableDdl(A | B), MultiTableDdl(B | C), Rows(A | C, 0)],
        n_faults: 1,
    },
];

/// A broken rule. docs/internals/shard-merge.md says what each one breaks.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Mutant {
    IgnoresTableProgress,
    SuspendsBeforeEarlierRows,
    PassesUnsavedSuspension,
    StreamNotClosed,
    RowsNotReadAgain,
    ForgetsCommittedAbove,
    ForgetsOldRow,
    StartsAtNewest,
    SlotNotReset,
    ReturnsUncommitted,
    ReturnsAnywhere,
    ReturnsBeforeResumed,
    RemovesRowAtOnce,
    SplitsMultiTableDdl,
    PurgesForTablesOnly,
    PurgesForStreamsOnly,
    ClaimsMainOnly,
    UnfencedMove,
}

impl Mutant {
    pub const ALL: &[Self] = &[
        Self::IgnoresTableProgress,
        Self::SuspendsBeforeEarlierRows,
        Self::PassesUnsavedSuspension,
        Self::StreamNotClosed,
        Self::RowsNotReadAgain,
        Self::ForgetsCommittedAbove,
        Self::ForgetsOldRow,
        Self::StartsAtNewest,
        Self::SlotNotReset,
        Self::ReturnsUncommitted,
        Self::ReturnsAnywhere,
        Self::ReturnsBeforeResumed,
        Self::RemovesRowAtOnce,
        Self::SplitsMultiTableDdl,
        Self::PurgesForTablesOnly,
        Self::PurgesForStreamsOnly,
        Self::ClaimsMainOnly,
        Self::UnfencedMove,
    ];
}
