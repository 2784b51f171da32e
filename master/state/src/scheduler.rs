//! Decides which session gets which source, and when a silent session is ended.
//!
//! Owns the view of the state on which it decides, the plan, and the reasons. It does not change
//! the state (the leader proposes the commands of the plan), and does not read a clock. What cannot
//! be done now is left out, and [`explain::explain`] says why. If nothing has to be done, the plan
//! is empty.

pub mod departures;
pub mod expiry;
pub mod explain;
mod findings;
mod last_plan;
mod moves;
pub mod placement;
pub mod plan;
pub mod reach;
pub mod view;

pub use self::{
    departures::Departures,
    expiry::{Expiry, Heard, Millis, Redial, Silence, Ttl, expire_decision},
    explain::{Explanation, explain},
    last_plan::LastPlan,
    moves::{Moves, moving_sources},
    placement::Choice,
    plan::{Balance, Move, PlacementPlan, PlacementStep, Reason, plan},
    view::{Health, LeaderFacts, SchedulerView, SessionFacts},
};
