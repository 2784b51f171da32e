//! Why a cutover is undone.

use serde::{Deserialize, Serialize};

use crate::Step;

/// Why a cutover is undone.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Cause {
    /// The checklist blocks.
    NotReady,
    /// A step or the pause command has failed; the findings say why.
    Failed(Step),
    /// `--max-downtime` has passed.
    TimedOut {
        step: Step,
        waiting_for: String,
    },
    Cancelled,
    ClientGone,
    LeaderChanged,
    Rehearsed,
    /// After the commit point, a rollback discards what was written to the target, and lets the
    /// task replicate again.
    Abandoned,
    /// After the commit point, a rollback opens the source without the target, and the task has
    /// ended.
    FellBack,
}
