//! What the record of a cutover means to a person.

use dm_model::human::first_of;
use dm_proto::{
    cutover::UndoCause,
    pb::{CutoverOp, CutoverStage, CutoverStatus},
};

use crate::{
    action::{
        Action, Verb,
        verbs::cutover::{self as verbs, CUTOVER_ID},
    },
    ui::Tone,
};

/// The last cutover of a task.
#[derive(Clone, Copy)]
pub(crate) struct Cutover<'a>(pub(crate) &'a CutoverStatus);

impl Cutover<'_> {
    pub(crate) fn look(self) -> (Tone, &'static str) {
        let status = self.0;
        match (status.stage(), status.cause()) {
            _ if status.needs_decision => (Tone::Bad, "Needs a decision"),
            _ if status.superseded => (Tone::Neutral, "Rolled back"),
            _ if status.target_unreachable => (Tone::Bad, "Target unreachable"),
            _ if self.has_late_writes() => (Tone::Bad, "Late writes"),
            _ if status.is_reverse_broken() => (Tone::Bad, "Reverse task broken"),
            _ if !status.outstanding_commands.is_empty() => (Tone::Warn, "Waits for a command"),
            _ if status.reverse_trouble.is_some() => (Tone::Warn, "Reverse task behind"),
            (CutoverStage::Preparing, _) => (Tone::Busy, "Preparing"),
            (CutoverStage::Blocking, _) => (Tone::Warn, "Writes blocked"),
            (CutoverStage::Committed, _) => (Tone::Busy, "Committed"),
            (CutoverStage::Done, _) if status.is_rollback() => (Tone::Good, "Rolled back"),
            (CutoverStage::Done, _) => (Tone::Good, "Cut over"),
            (CutoverStage::Undoing, _) => (Tone::Busy, "Undoing"),
            (CutoverStage::Undone, Some(UndoCause::Rehearsed)) => (Tone::Good, "Rehearsed"),
            (CutoverStage::Undone, Some(UndoCause::Cancelled)) => (Tone::Neutral, "Aborted"),
            (CutoverStage::Undone, Some(UndoCause::Abandoned | UndoCause::FellBack)) => {
                (Tone::Warn, "Rolled back")
            }
            (CutoverStage::Undone, Some(UndoCause::NotReady)) => (Tone::Warn, "Refused"),
            (CutoverStage::Undone, _) => (Tone::Bad, "Undone"),
        }
    }

    /// The state as a sentence, without its full stop.
    pub(crate) fn headline(self) -> &'static str {
        match self.0.stage() {
            _ if self.0.needs_decision => "The leader waits for your decision",
            _ if self.0.superseded => "The cutover was rolled back",
            _ if self.has_late_writes() => "Somebody has written to the former primary",
            _ if self.0.target_unreachable => "The target does not answer",
            CutoverStage::Done if self.0.is_reverse_broken() => "Reverse replication is broken",
            CutoverStage::Done if !self.0.outstanding_commands.is_empty() => {
                "A traffic command is outstanding"
            }
            CutoverStage::Done if self.0.is_rollback() => "The former source is open for writes",
            CutoverStage::Undone
                if self.0.is_rollback() && self.0.cause() == Some(UndoCause::NotReady) =>
            {
                "The rollback was refused"
            }
            CutoverStage::Undone if self.0.is_rollback() => "The rollback was undone",
            _ if self.0.is_rollback() => "The rollback is running",
            CutoverStage::Preparing | CutoverStage::Blocking if self.0.rehearsal => {
                "The rehearsal is running"
            }
            CutoverStage::Preparing | CutoverStage::Blocking => "The cutover is running",
            CutoverStage::Committed => "The cutover is finishing",
            CutoverStage::Done => "The target is open for writes",
            CutoverStage::Undoing => "The cutover is being undone",
            CutoverStage::Undone => "The source is open for writes",
        }
    }

    /// Whether the target is the primary.
    pub(crate) fn is_in_force(self) -> bool {
        matches!(self.0.stage(), CutoverStage::Committed | CutoverStage::Done) && !self.0.superseded
    }

    /// Whether the migration's target is the primary. The record of a rollback has its sides
    /// swapped.
    pub(crate) fn is_on_target(self) -> bool {
        self.is_in_force() != self.0.is_rollback()
    }

    /// Whether a rollback, by any method, has made the migration's source the primary again.
    pub(crate) fn is_back_on_source(self) -> bool {
        !self.is_on_target()
            && (self.0.is_rollback() || self.0.superseded || self.0.is_taken_back())
    }

    /// The side of the migration that accepts writes, and its address. `None` while both are
    /// blocked.
    pub(crate) fn primary(self) -> Option<(&'static str, String)> {
        let side = if self.is_on_target() { "Target" } else { "Source" };
        let address = if self.is_in_force() {
            self.0.target_side.clone()
        } else {
            first_of(1, self.0.sources.iter().map(|source| &source.side))
        };

        (self.0.stage() != CutoverStage::Blocking).then_some((side, address))
    }

    /// Whether it no longer affects the servers, so that another one can begin.
    pub(crate) fn is_over(self) -> bool {
        self.0.stage() == CutoverStage::Undone || self.0.superseded
    }

    /// Whether it is a rollback that has moved the application back, and needs nothing more.
    pub(crate) fn is_rolled_back(self) -> bool {
        self.0.is_rollback() && self.0.stage() == CutoverStage::Done && !self.needs_attention()
    }

    pub(crate) fn is_running(self) -> bool {
        !matches!(self.0.stage(), CutoverStage::Done | CutoverStage::Undone)
    }

    pub(crate) fn needs_attention(self) -> bool {
        self.0.needs_decision
            || self.0.target_unreachable
            || self.has_late_writes()
            || self.0.is_reverse_broken()
            || !self.0.outstanding_commands.is_empty()
    }

    pub(crate) fn began_at_ms(self) -> i64 {
        self.0.steps.first().map_or(0, |step| step.began_at)
    }

    /// An action on this cutover and no later one.
    pub(crate) fn action(self, verb: &'static Verb) -> Action {
        Action::on_task(verb, &self.0.task).with(CUTOVER_ID, &self.0.id.to_string())
    }

    /// The action for an operation, if the cutover accepts it now.
    pub(crate) fn offered(self, op: CutoverOp) -> Option<Action> {
        let action = match op {
            CutoverOp::AbortCutover => self.action(&verbs::ABORT),
            CutoverOp::ContinueCutover => self.action(&verbs::CONTINUE),
            CutoverOp::ForgetCutover => self.action(&verbs::FORGET),
            CutoverOp::AddReverse => self.action(&verbs::ADD_REVERSE),
            CutoverOp::CommandSucceeded => self
                .action(&verbs::COMMAND_DONE)
                .with("command", self.0.outstanding_commands.first()?),
            CutoverOp::InvalidCutoverOp | CutoverOp::CommandFailed => return None,
        };
        self.0.operations().any(|it| it == op).then_some(action)
    }

    pub(crate) fn has_late_writes(self) -> bool {
        self.is_in_force() && self.0.findings.iter().any(|it| it.code == LATE_WRITE)
    }
}

/// The error code of a write to the former primary after the commit point.
const LATE_WRITE: u32 = 60970;
