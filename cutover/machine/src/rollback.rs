//! The methods by which an application returns to its former source, and the choice among them (ADR 110).
//!
//! A rollback that loses nothing is a [`Cutover`] with the sides swapped, whose method only decides how the former source
//! catches up. A [`Discard`] needs no catching up and no target, so it is an undo of the cutover itself.

use serde::{Deserialize, Serialize};

use crate::{Cause, Cutover, EventRefusal, Step, options::Traffic};

/// How a rollback brings the target's writes to the former source.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Method {
    /// The reverse task applies them.
    Reverse,
    /// DM compares all rows, and repairs the former source.
    Compare,
    /// Those that the former source lacks are lost.
    Discard,
}

/// What determines the best [`Method`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Situation {
    pub is_target_alive: bool,
    /// The reverse task exists, and neither an error nor an operator has paused it.
    pub is_reverse_running: bool,
    /// The target has every row and column of the migrated tables, each from one source table.
    pub is_comparable: bool,
}

/// An operator's decision to open the former source without the target's writes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Discard {
    /// [`Cause::Abandoned`] if the task shall replicate again, and otherwise [`Cause::FellBack`].
    pub cause: Cause,
    /// Its switch and resume commands run once the former source is writable.
    pub traffic: Traffic,
    /// Consent to open a former source whose repair has begun, and was not completed.
    pub accepts_partial_repair: bool,
}

impl Method {
    /// The best first.
    pub const ALL: [Self; 3] = [Self::Reverse, Self::Compare, Self::Discard];

    /// The value of `--method`.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Reverse => "reverse",
            Self::Compare => "compare",
            Self::Discard => "discard",
        }
    }

    /// The inverse of [`as_str`](Self::as_str).
    pub fn parse(text: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|method| method.as_str() == text)
    }
}

impl Cutover {
    /// The first of [`Method::ALL`] that can roll this cutover back.
    pub fn best_method(&self, situation: Situation) -> Method {
        if !situation.is_target_alive {
            Method::Discard
        } else if situation.is_reverse_running && !self.has_repair_begun {
            Method::Reverse
        } else if situation.is_comparable {
            Method::Compare
        } else {
            Method::Discard
        }
    }

    /// The cause of a [`Discard`]. The task replicates again if its checkpoint is still valid, and its target answers.
    pub fn discard_cause(&self, is_target_alive: bool) -> Cause {
        if is_target_alive && !self.has_written_back() { Cause::Abandoned } else { Cause::FellBack }
    }

    /// Whether this record moves the application back to its former source.
    pub fn is_rollback(&self) -> bool {
        self.options.rollback.is_some()
    }

    /// Whether this is a rollback by comparison, which has no task.
    pub fn compares(&self) -> bool {
        self.options.rollback == Some(Method::Compare)
    }

    /// Whether the cutover was committed, and its target is TiDB.
    pub fn has_led_to_tidb(&self) -> bool {
        self.commit_point.as_ref().is_some_and(|point| point.target_timestamp.is_some())
    }

    /// Whether a [`Discard`] has taken this cutover back.
    pub fn is_discarded(&self) -> bool {
        self.commit_point.is_some() && self.undo.is_some()
    }

    /// Whether DM may have written changes of the target to the former source, and dropped its triggers for that.
    pub fn has_written_back(&self) -> bool {
        self.has_entered(Step::Reverse) || self.has_repair_begun
    }

    pub(crate) fn check_discard(&self, cause: &Cause, accepts_partial_repair: bool) -> Result<(), EventRefusal> {
        if !self.is_committed() {
            Err(EventRefusal::NotCommitted)
        } else if self.has_repair_begun && !accepts_partial_repair {
            Err(EventRefusal::PartlyRepaired)
        } else if *cause == Cause::FellBack || (*cause == Cause::Abandoned && !self.has_written_back()) {
            Ok(())
        } else {
            // The task would apply the target's own writes to it again.
            Err(EventRefusal::Reversed)
        }
    }
}
