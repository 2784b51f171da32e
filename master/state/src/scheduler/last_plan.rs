//! Avoids planning again while nothing changes. The leader checks its sessions many times a second,
//! and a plan visits every source and subtask.

use dm_model::Revision;

use super::{
    plan::{Balance, PlacementPlan, plan},
    view::{LeaderFacts, SchedulerView},
};
use crate::State;

/// The last plan, with everything from which it was computed.
#[derive(Debug, Default)]
pub struct LastPlan {
    inputs: Option<(Revision, LeaderFacts, Balance)>,
    plan: PlacementPlan,
}

impl LastPlan {
    /// What [`plan()`] returns for these arguments. All states must come from one log, because
    /// their applied index identifies them.
    pub fn update(
        &mut self,
        state: &State,
        facts: LeaderFacts,
        balance: Balance,
    ) -> &PlacementPlan {
        let inputs = (state.applied(), facts, balance);
        if self.inputs.as_ref() != Some(&inputs) {
            self.plan = plan(&SchedulerView::of(state, &inputs.1), balance);
            self.inputs = Some(inputs);
        }
        &self.plan
    }
}
