//! The invariants, one per file, by their names in the design (S: always, L: eventually).
//!
//! A checker gets every event and every applied entry, and returns the first violation. It does not
//! depend on how the system is simulated.

mod l1_leader;
mod l2_owned;
mod l3_takeover_ends;
mod l4_lag_ends;
mod l6_transfer_ends;
mod l7_not_too_early;
mod s10_linearizable;
mod s11_dedup_once;
mod s13_leader_acts;
mod s14_same_state;
mod s15_durable;
mod s16_vote_once;
mod s1_token_monotone;
mod s2_single_owner;
mod s3_fence_monotone;
mod s4_no_stale_write;
mod s5_exactly_once;
mod s6_raft_trails;
mod s7_watermark_monotone;

use std::time::Duration;

use crate::history::{AppliedEntry, Event};

pub trait Checker {
    /// The invariant's name.
    fn name(&self) -> &'static str;

    fn event(&mut self, _at: Duration, _event: &Event) -> Result<(), String> {
        Ok(())
    }

    fn applied(&mut self, _at: Duration, _entry: &AppliedEntry<'_>) -> Result<(), String> {
        Ok(())
    }

    /// Asked now and then.
    fn tick(&mut self, _at: Duration) -> Result<(), String> {
        Ok(())
    }

    /// Asked when all faults are long over.
    fn end(&mut self, _at: Duration) -> Result<(), String> {
        Ok(())
    }
}

/// All of them, new.
pub fn all() -> Vec<Box<dyn Checker>> {
    vec![
        Box::<s1_token_monotone::TokenMonotone>::default(),
        Box::<s2_single_owner::SingleOwner>::default(),
        Box::<s3_fence_monotone::FenceMonotone>::default(),
        Box::<s4_no_stale_write::NoStaleWrite>::default(),
        Box::<s5_exactly_once::ExactlyOnce>::default(),
        Box::<s6_raft_trails::RaftTrails>::default(),
        Box::<s7_watermark_monotone::WatermarkMonotone>::default(),
        Box::<s10_linearizable::Linearizable>::default(),
        Box::<s11_dedup_once::DedupOnce>::default(),
        Box::<s13_leader_acts::LeaderActs>::default(),
        Box::<s14_same_state::SameState>::default(),
        Box::<s15_durable::Durable>::default(),
        Box::<s16_vote_once::VoteOnce>::default(),
        Box::<l1_leader::LeaderInTime>::default(),
        Box::<l2_owned::Owned>::default(),
        Box::<l3_takeover_ends::TakeoverEnds>::default(),
        Box::<l4_lag_ends::LagEnds>::default(),
        Box::<l6_transfer_ends::TransferEnds>::default(),
        Box::<l7_not_too_early::NotTooEarly>::default(),
    ]
}

/// What is wrong, or nothing.
fn ensure(holds: bool, wrong: impl FnOnce() -> String) -> Result<(), String> {
    if holds { Ok(()) } else { Err(wrong()) }
}
