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
        Abandoned = "abandoned",
        FellBack = "fell-back",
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
    pub fn has_misfit(&self) -> bool {
        const CODES: [u32; 3] = [62656, 62661, 62662];

        let items = self.checklist.iter().flat_map(|checklist| &checklist.items);
        let mut findings = items.flat_map(|item| &item.findings).chain(&self.findings);
        findings.any(|finding| CODES.contains(&finding.code))
    }

    /// `None` unless the cutover is being undone, or has been.
    pub fn cause(&self) -> Option<UndoCause> {
        UndoCause::parse(&self.cause)
    }

    /// Whether this record moves the application back, so that its sources and its target are
    /// swapped.
    pub fn is_rollback(&self) -> bool {
        !self.rollback.is_empty()
    }

    /// Whether a rollback with the method `discard` has opened the source after the commit point.
    pub fn is_taken_back(&self) -> bool {
        matches!(self.cause(), Some(UndoCause::Abandoned | UndoCause::FellBack))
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
