//! Typed access to the status and the checklist of a cutover.

use crate::{pb, words::words};

words! {
    /// Why a cutover is undone.
    UndoCause {
        /// The checklist blocks.
        NotReady = "not-ready",
        Failed = "failed",
        TimedOut = "timed-out",
        Cancelled = "cancelled",
        /// The dmctl that attended the cutover has disappeared.
        ClientGone = "client-gone",
        LeaderChanged = "leader-changed",
        /// A rehearsal has succeeded.
        Rehearsed = "rehearsed",
        /// A discard, after which the task replicates to the target again.
        Abandoned = "abandoned",
        /// A discard that leaves the target as it is and ends the task.
        FellBack = "fell-back",
    }
}

words! {
    /// What is known of writes to the former primary after the commit point.
    LateWrites {
        /// None so far.
        Watching = "watching",
        NoneSeen = "none-seen",
        /// The former primary could not be watched to the end.
        Unknown = "unknown",
        /// The primary lacks such a write.
        Found = "found",
        /// There was one, but the application has moved back to that server since.
        Obsolete = "obsolete",
    }
}

words! {
    /// How far a step has come.
    StepState {
        /// The cutover has not entered the step yet.
        Waiting = "waiting",
        Running = "running",
        Done = "done",
        Failed = "failed",
    }
}

words! {
    /// The result of an item of the checklist.
    ItemState {
        Ok = "ok",
        Warning = "warning",
        /// A part was checked, and `evidence` says which.
        Partial = "partial",
        /// Nothing of the item was checked.
        NotChecked = "not checked",
        Blocks = "blocks",
        /// The operator has accepted every finding that would block.
        Accepted = "accepted",
    }
}

words! {
    /// What a finding means for the cutover.
    FindingSeverity {
        Warning = "warning",
        NotChecked = "not checked",
        Blocks = "blocks",
        /// It would block, but the operator has accepted it.
        Accepted = "accepted",
    }
}

/// In which direction a cutover's record moves the application.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Direction {
    /// From the migration's source to its target.
    Forward,
    /// Back to the migration's source. The sources and the target of the record are swapped.
    Rollback,
}

/// The state of a cutover or rollback: its stage, and what has happened to it after its commit
/// point. [`pb::CutoverStatus::state`] determines it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CutoverState {
    /// The application still writes to the record's source.
    Preparing(Direction),
    /// Writes are blocked, and the commit point has not been reached.
    Blocking(Direction),
    /// The record's target is the primary, and steps remain.
    Committed(Direction),
    /// The record's target is the primary, and all steps have run.
    Done(Direction),
    /// It was committed, and a later one in the opposite direction has been committed since.
    Superseded(Direction),
    /// It has stopped before its commit point, and its changes are being undone.
    Undoing(Direction),
    /// It has stopped before its commit point, and its changes have been undone.
    Undone(Direction),
    /// It was committed, and a rollback with the method `discard` is undoing it.
    Discarding(Direction),
    /// It was committed, and a rollback with the method `discard` has undone it.
    Discarded(Direction),
}

/// The cutovers and rollbacks of one task that count now.
#[derive(Debug, Clone, Copy, Default)]
pub struct Moves<'a> {
    /// The last one that has passed its commit point. It says which server is the primary.
    pub decided: Option<&'a pb::CutoverStatus>,
    /// A later one, which is running, was refused, or was undone.
    pub attempt: Option<&'a pb::CutoverStatus>,
}

impl<'a> Moves<'a> {
    /// Selects them from what `ListCutovers` has returned for one task.
    pub fn of(listed: impl IntoIterator<Item = &'a pb::CutoverStatus>) -> Self {
        let mut moves = Self::default();
        for status in listed {
            moves = if status.decides_primary {
                Self { decided: Some(status), attempt: None }
            } else {
                Self { attempt: Some(status), ..moves }
            };
        }

        moves
    }

    /// The one whose state is that of the migration: an attempt only while its outcome is open, or
    /// if none has passed its commit point.
    pub fn current(self) -> Option<&'a pb::CutoverStatus> {
        let is_open =
            |it: &&pb::CutoverStatus| it.needs_decision || it.stage() != pb::CutoverStage::Undone;
        self.attempt.filter(is_open).or(self.decided).or(self.attempt)
    }
}

impl CutoverState {
    /// Whether the record is that of a cutover or of a rollback.
    pub fn direction(self) -> Direction {
        match self {
            Self::Preparing(direction)
            | Self::Blocking(direction)
            | Self::Committed(direction)
            | Self::Done(direction)
            | Self::Superseded(direction)
            | Self::Undoing(direction)
            | Self::Undone(direction)
            | Self::Discarding(direction)
            | Self::Discarded(direction) => direction,
        }
    }

    /// Whether it no longer affects the servers, so that another cutover can begin.
    pub fn is_over(self) -> bool {
        matches!(self, Self::Superseded(_) | Self::Undone(_) | Self::Discarded(_))
    }

    /// Whether a rollback with the method `discard` is undoing it, or has undone it.
    pub fn is_discard(self) -> bool {
        matches!(self, Self::Discarding(_) | Self::Discarded(_))
    }
}

impl pb::CutoverStatus {
    /// Whether the reverse task needs an operator before it brings the former source up to date.
    pub fn is_reverse_broken(&self) -> bool {
        self.reverse_trouble.as_ref().is_some_and(pb::CutoverFinding::blocks)
    }

    /// What was found during the cutover and since, and what is wrong with the reverse task now.
    pub fn all_findings(&self) -> impl Iterator<Item = &pb::CutoverFinding> {
        self.findings.iter().chain(&self.reverse_trouble)
    }

    /// Whether a row that does not fit may have stopped this rollback by comparison. Only a dry run
    /// names the row.
    pub fn has_incompatible_row(&self) -> bool {
        // The former source's definition is stricter than the target's; it has refused or changed a
        // value of the repair; its unique key is stricter. See `reference/error-codes.md`.
        const CODES: [u32; 3] = [62656, 62661, 62662];

        let items = self.checklist.iter().flat_map(|checklist| &checklist.items);
        let mut findings = items.flat_map(|item| &item.findings).chain(&self.findings);
        findings.any(|finding| CODES.contains(&finding.code))
    }

    /// `None` before the former primary is watched.
    pub fn late_writes(&self) -> Option<LateWrites> {
        LateWrites::parse(&self.late_writes)
    }

    /// `None` unless the cutover is being undone, or has been.
    pub fn cause(&self) -> Option<UndoCause> {
        UndoCause::parse(&self.cause)
    }

    /// The one place that combines `stage`, `rollback`, `superseded` and `cause`.
    pub fn state(&self) -> CutoverState {
        let direction =
            if self.rollback.is_empty() { Direction::Forward } else { Direction::Rollback };
        let is_discard = matches!(self.cause(), Some(UndoCause::Abandoned | UndoCause::FellBack));

        match self.stage() {
            // The leader sets this only in the stages `Committed` and `Done`.
            _ if self.superseded => CutoverState::Superseded(direction),
            pb::CutoverStage::Preparing => CutoverState::Preparing(direction),
            pb::CutoverStage::Blocking => CutoverState::Blocking(direction),
            pb::CutoverStage::Committed => CutoverState::Committed(direction),
            pb::CutoverStage::Done => CutoverState::Done(direction),
            pb::CutoverStage::Undoing if is_discard => CutoverState::Discarding(direction),
            pb::CutoverStage::Undoing => CutoverState::Undoing(direction),
            pb::CutoverStage::Undone if is_discard => CutoverState::Discarded(direction),
            pb::CutoverStage::Undone => CutoverState::Undone(direction),
        }
    }
}

impl pb::CutoverStep {
    /// How far the step has come.
    pub fn state(&self) -> Option<StepState> {
        StepState::parse(&self.state)
    }

    /// Whether the cutover has entered the step.
    pub fn has_begun(&self) -> bool {
        self.state() != Some(StepState::Waiting)
    }
}

impl pb::CutoverItem {
    /// The result of the item.
    pub fn state(&self) -> Option<ItemState> {
        ItemState::parse(&self.state)
    }

    /// The ids of the listed findings that block until they are accepted, and lose no rows.
    pub fn open_ids(&self) -> Vec<&str> {
        let open =
            self.findings.iter().filter(|finding| finding.blocks() && !finding.id.is_empty());
        open.filter(|finding| !finding.loses_rows).map(|finding| finding.id.as_str()).collect()
    }
}

impl pb::CutoverFinding {
    /// What the finding means for the cutover.
    pub fn severity(&self) -> Option<FindingSeverity> {
        FindingSeverity::parse(&self.severity)
    }

    /// Whether the finding is more than a warning or a gap in the checks, and is not accepted.
    pub fn blocks(&self) -> bool {
        self.severity() == Some(FindingSeverity::Blocks)
    }
}
