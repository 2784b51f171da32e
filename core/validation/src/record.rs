//! What validation stores in the target's meta schema. Masters write [`Settings`]; the subtask's
//! validator writes [`Status`], [`TableStatus`] and [`Difference`]s.

mod cascade;
mod column_change;
mod difference;
mod leftovers;
mod loss;
mod postponed;
mod repair_request;
mod rescan;
mod settings;
mod status;
mod target_watch;
mod urgency;

pub use self::{
    cascade::{CASCADE_NOTE, Cascade},
    column_change::ColumnChange,
    difference::{Cell, Difference, DifferenceKind, DifferenceState, RowKey, StoredDifference},
    leftovers::{LEFTOVER_WARNING, LeftoverSummary, Leftovers, Omissions},
    loss::Loss,
    postponed::Postponed,
    repair_request::{Deletable, RepairRequest, RepairState, Requester},
    rescan::Rescan,
    settings::{Budget, Mode, Settings},
    status::{
        ChangeCounts, DifferenceCounts, EXTRA_ROWS_NOTE, Inheritance, PassProgress, Replicated,
        Shortfall, Status, TableCounts, TableState, TableStatus, Verdict,
    },
    target_watch::{OtherWriter, TargetPosition, TargetWatch},
    urgency::Urgency,
};
