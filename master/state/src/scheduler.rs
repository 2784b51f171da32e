//! Decides which session gets which source, and when a silent session is ended.
//!
//! The leader's reconciler (`master/src/leader/reconciler.rs`) calls it in these steps:
//!
//! - `expiry` derives the health of each session from its heartbeats.
//! - `reach` determines which workers can log in to which database servers.
//! - `view` combines both with the replicated state.
//! - `plan` computes the next moves from that view, and `placement` chooses a worker for each.
//!
//! The scheduler does not read a clock, and does not change the state: the leader proposes the
//! commands of the plan. What cannot be done now is left out, and [`explain::explain`] says why. If
//! nothing has to be done, the plan is empty.

pub mod departures;
pub mod drain;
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
