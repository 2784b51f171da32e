//! The cells of the matrix. A row is a fail point and the situation in which it is reached. Each
//! row is combined with the actions, with GTIDs and positions, and with the servers.
//!
//! There is no I/O. A seed decides everything that is not listed.

use std::fmt;

use dm_tests::ServerKind;
use rand::{RngExt, SeedableRng, rngs::StdRng};

/// What happens to the process at a fail point.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Action {
    Kill,
    /// It is frozen until the next owner has taken over, which takes longer than its lease.
    Stop,
}

impl Action {
    pub(crate) fn as_str(self) -> &'static str {
        match self {
            Self::Kill => "kill",
            Self::Stop => "stop",
        }
    }
}

/// The situation in which the fail point is reached.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Scenario {
    /// The first owner of the subtask replicates.
    Sync,
    /// The first owner makes the full copy, and later ones replicate.
    Copy,
    /// The first owner loads a mysqldump file that was written under load, and later ones
    /// replicate.
    Load,
    /// As `Copy`, and two tables get their indexes after their rows: four ALTERs.
    Indexes,
    /// As `Copy`, and several appliers write a table without a key.
    Keyless,
    /// The first owner is killed once the first round has written rows. The second one runs the
    /// later rounds.
    Rounds,
    /// The first owner replicates, and copies one table again in short rounds.
    TableCopy,
    /// A second owner takes over from one that ended or froze inside a transaction.
    Takeover,
    /// A second owner takes over from one that has not completed a DDL.
    TakeoverIntent,
    /// A second owner finds progress rows that are locked by a connection that is not registered.
    Blocked,
    /// A COMMIT or its answer is lost.
    LostCommit,
    /// A DDL or its answer is lost.
    LostDdl,
    /// The owner is told to shut down.
    Drain,
}

impl Scenario {
    pub(crate) fn copies(self) -> bool {
        matches!(self, Self::Copy | Self::Load | Self::Indexes | Self::Keyless | Self::Rounds)
    }

    pub(crate) fn has_short_rounds(self) -> bool {
        matches!(self, Self::Rounds | Self::TableCopy)
    }
}

/// A fail point in a situation, and how often it is passed before it has an effect.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Row {
    pub(crate) point: &'static str,
    pub(crate) scenario: Scenario,
    pub(crate) first: u64,
    pub(crate) last: u64,
}

impl Row {
    /// Whether the first owner must end before it has applied the backlog. That holds for points
    /// that count work. A timer or the test triggers the others, and a fast owner may have caught
    /// up by then. A copy has no backlog.
    pub(crate) fn interrupts_backlog(self) -> bool {
        match self.scenario {
            Scenario::Sync => !self.point.starts_with("report"),
            Scenario::Takeover | Scenario::TakeoverIntent | Scenario::Blocked => true,
            Scenario::LostCommit
            | Scenario::LostDdl
            | Scenario::Drain
            | Scenario::Copy
            | Scenario::Load
            | Scenario::Indexes
            | Scenario::Keyless
            | Scenario::Rounds
            | Scenario::TableCopy => false,
        }
    }
}

const fn row(point: &'static str, scenario: Scenario, first: u64, last: u64) -> Row {
    Row { point, scenario, first, last }
}

/// All rows of the matrix. Step C3, which refuses an owner with an older epoch, is not here: the
/// leader tells such an owner before it gets there. `fence.rs` tests it.
pub(crate) const ROWS: &[Row] = &[
    row("meta-table", Scenario::Sync, 1, 5),
    row("c0-connected", Scenario::Takeover, 1, 1),
    row("c0-sessions", Scenario::Takeover, 1, 2),
    row("c1-killed", Scenario::Takeover, 1, 1),
    row("c2-locked", Scenario::Takeover, 1, 1),
    row("c2-rolled-back", Scenario::Blocked, 1, 1),
    row("c4-sent", Scenario::Takeover, 1, 1),
    row("c4-commit", Scenario::Sync, 1, 1),
    row("c4-commit", Scenario::Takeover, 1, 1),
    row("c4-claimed", Scenario::Takeover, 1, 1),
    row("c5-ended", Scenario::Takeover, 1, 1),
    row("c5-forgotten", Scenario::Takeover, 1, 1),
    row("c6-intents", Scenario::TakeoverIntent, 1, 1),
    row("c7-rows", Scenario::Takeover, 1, 1),
    row("c8-finished", Scenario::Takeover, 1, 1),
    row("taken-over", Scenario::TakeoverIntent, 1, 1),
    row("register", Scenario::Sync, 1, 2),
    row("registered", Scenario::Sync, 1, 2),
    // the first 20 or so transactions only create the tables
    row("fence", Scenario::Sync, 21, 40),
    row("rows", Scenario::Sync, 21, 40),
    row("fence-held", Scenario::Sync, 21, 40),
    row("commit", Scenario::Sync, 21, 40),
    row("acked", Scenario::Sync, 21, 40),
    row("commit-unknown", Scenario::LostCommit, 1, 1),
    row("probe", Scenario::LostCommit, 1, 1),
    row("resolved", Scenario::LostCommit, 1, 1),
    // the first six DDLs create the tables; `TakeoverIntent` interrupts those, too
    row("intent", Scenario::Sync, 7, 14),
    row("ddl", Scenario::Sync, 7, 14),
    row("ddl-executed", Scenario::Sync, 7, 14),
    row("ddl-look", Scenario::LostDdl, 1, 1),
    row("ddl-done", Scenario::Sync, 7, 14),
    // the first row of the stream is written; how often appliers close later depends on their work
    row("close", Scenario::Sync, 1, 1),
    row("drained", Scenario::Drain, 1, 1),
    row("begin", Scenario::Sync, 1, 1),
    row("stream", Scenario::Sync, 1, 1),
    row("ack", Scenario::Sync, 1, 12),
    row("report", Scenario::Sync, 2, 4),
    row("reported", Scenario::Sync, 2, 4),
    row("view", Scenario::Copy, 1, 1),
    row("target-table", Scenario::Copy, 1, 4),
    row("plan", Scenario::Copy, 1, 1),
    row("small-chunks", Scenario::Copy, 1, 1),
    row("small-chunks-done", Scenario::Copy, 1, 1),
    row("page", Scenario::Copy, 5, 12),
    row("chunk", Scenario::Copy, 1, 1),
    row("chunk-done", Scenario::Copy, 1, 1),
    row("rows", Scenario::Copy, 1, 6),
    row("fence-held", Scenario::Copy, 1, 6),
    row("commit", Scenario::Copy, 1, 6),
    row("chunk-checkpoint", Scenario::Copy, 1, 5),
    row("chunk-checkpoint-done", Scenario::Copy, 1, 5),
    row("copy-complete", Scenario::Copy, 1, 1),
    row("unit-change", Scenario::Copy, 1, 1),
    row("plan", Scenario::Load, 1, 1),
    row("target-table", Scenario::Load, 1, 4),
    row("commit", Scenario::Load, 1, 9),
    row("chunk-done", Scenario::Load, 1, 3),
    row("chunk-checkpoint", Scenario::Load, 1, 5),
    row("copy-complete", Scenario::Load, 1, 1),
    row("indexes-recorded", Scenario::Indexes, 1, 2),
    row("intent", Scenario::Indexes, 1, 4),
    row("ddl", Scenario::Indexes, 1, 2),
    row("chunk-checkpoint", Scenario::Indexes, 1, 6),
    row("ddl", Scenario::Indexes, 3, 4),
    row("ddl-executed", Scenario::Indexes, 1, 4),
    row("indexes-built", Scenario::Indexes, 1, 2),
    row("chunk-done", Scenario::Keyless, 1, 3),
    row("shared-scan", Scenario::Keyless, 1, 1),
    row("chunk-checkpoint-done", Scenario::Keyless, 1, 2),
    row("round-view", Scenario::Rounds, 1, 2),
    row("round-reached", Scenario::Rounds, 1, 2),
    row("round-stored", Scenario::Rounds, 1, 2),
    row("chunk", Scenario::Rounds, 1, 8),
    row("chunk-checkpoint-done", Scenario::Rounds, 1, 2),
    row("round-end", Scenario::Rounds, 1, 2),
    row("commit", Scenario::Rounds, 1, 12),
    row("copy-complete", Scenario::Rounds, 1, 1),
    row("table-copy-prepared", Scenario::TableCopy, 1, 1),
    row("round-view", Scenario::TableCopy, 1, 2),
    row("round-reached", Scenario::TableCopy, 1, 2),
    row("round-stored", Scenario::TableCopy, 1, 2),
    row("chunk", Scenario::TableCopy, 1, 8),
    row("chunk-checkpoint-done", Scenario::TableCopy, 1, 2),
    row("round-end", Scenario::TableCopy, 1, 2),
];

/// The rows that CI runs: a commit, a DDL and a takeover, each with an unknown outcome, and five
/// kinds of copy.
pub(crate) const CI_ROWS: [(&str, Scenario); 10] = [
    ("fence-held", Scenario::Sync),
    ("commit", Scenario::Sync),
    ("ddl-executed", Scenario::Sync),
    ("commit-unknown", Scenario::LostCommit),
    ("c4-commit", Scenario::Takeover),
    ("commit", Scenario::Copy),
    ("chunk-done", Scenario::Keyless),
    ("commit", Scenario::Load),
    ("round-reached", Scenario::Rounds),
    ("chunk", Scenario::TableCopy),
];

/// One cell: a row, and a value for each other factor.
#[derive(Debug, Clone)]
pub(crate) struct Cell {
    pub(crate) number: usize,
    pub(crate) row: Row,
    pub(crate) action: Action,
    pub(crate) by_gtid: bool,
    pub(crate) source: ServerKind,
    pub(crate) target: ServerKind,
    /// The seed for all random choices in the cell.
    pub(crate) seed: u64,
}

/// The fail points that are active in one worker process, in the order in which they are expected
/// to be reached.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct FailPoint {
    pub(crate) point: &'static str,
    pub(crate) action: Action,
    pub(crate) nth: u64,
}

impl fmt::Display for FailPoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}={}@{}", self.point, self.action.as_str(), self.nth)
    }
}

impl fmt::Display for Cell {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let by = if self.by_gtid { "gtid" } else { "position" };
        let source = self.source.as_str();
        let target = self.target.as_str();
        let point = self.row.point;
        let action = self.action.as_str();

        write!(
            f,
            "{point} {action} in {:?}, {source} to {target} by {by} (seed {})",
            self.row.scenario, self.seed
        )
    }
}

impl Cell {
    /// The owners that end or freeze, in their order.
    pub(crate) fn fail_points_by_worker(&self) -> Vec<Vec<FailPoint>> {
        let mut rng = StdRng::seed_from_u64(self.seed);
        let nth = rng.random_range(self.row.first..=self.row.last);
        let main = FailPoint { point: self.row.point, action: self.action, nth };
        let some = if rng.random_bool(0.5) { Action::Kill } else { Action::Stop };
        let before = |point, action, nth| vec![FailPoint { point, action, nth }];

        match self.row.scenario {
            Scenario::Sync
            | Scenario::Copy
            | Scenario::Load
            | Scenario::Indexes
            | Scenario::Keyless
            | Scenario::TableCopy
            | Scenario::LostCommit
            | Scenario::LostDdl
            | Scenario::Drain => {
                vec![vec![main]]
            }
            Scenario::Takeover => vec![before("rows", some, rng.random_range(21..=40)), vec![main]],
            Scenario::TakeoverIntent => {
                let point = ["intent", "ddl", "ddl-executed"][rng.random_range(0..3)];
                vec![before(point, some, rng.random_range(1..=14)), vec![main]]
            }
            Scenario::Rounds => vec![before("chunk-done", Action::Kill, 1), vec![main]],
            Scenario::Blocked => vec![before("register", Action::Stop, 2), vec![main]],
        }
    }
}

/// All cells, or two cells of each row that differ in every factor. So every pair of values is
/// tested somewhere. These two are also among all cells, so a cell that failed can be selected by
/// its text.
pub(crate) fn cells(seed: u64, all: bool) -> Vec<Cell> {
    let mut rng = StdRng::seed_from_u64(seed);
    let mut others = StdRng::seed_from_u64(!seed);
    let mut cells = Vec::new();

    for row in ROWS {
        let mask: u8 = rng.random_range(0..16);
        let mut drawn = vec![
            (mask, rng.random_range(0..1_000_000)),
            (!mask & 15, rng.random_range(0..1_000_000)),
        ];
        if all {
            let left = (0..16).filter(|other| *other != mask && *other != !mask & 15);
            drawn.extend(left.map(|mask| (mask, others.random_range(0..1_000_000))));
        }

        for (mask, seed) in drawn {
            let kind =
                |bit: u8| if mask & bit == 0 { ServerKind::MariaDb } else { ServerKind::MySql };
            cells.push(Cell {
                number: cells.len(),
                row: *row,
                action: if mask & 1 == 0 { Action::Kill } else { Action::Stop },
                by_gtid: mask & 2 == 0,
                source: kind(4),
                target: kind(8),
                seed,
            });
        }
    }

    cells
}
