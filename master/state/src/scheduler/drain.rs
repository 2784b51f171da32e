//! Determines what a drain of a worker leaves without a worker. It follows the rules by which
//! `plan` moves the sources of a drained worker.

use dm_model::{SourceId, WorkerName};

use super::{
    findings::Suitability,
    placement::Loads,
    view::{Health, SchedulerView},
};

/// What the other workers cannot take over.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Shortfall {
    /// They stay on the drained worker and keep running, but only until its process ends.
    pub stranded: Vec<SourceId>,
    /// No worker is left that accepts a new source.
    pub is_last: bool,
}

/// The consequences of a drain of `worker`, whether or not it has been ordered yet.
pub fn shortfall(view: &SchedulerView, worker: &WorkerName) -> Shortfall {
    let mut view = view.clone();
    if let Some(drained) = view.workers.get_mut(worker) {
        drained.health = Health::Draining;
    }

    let mut loads = Loads::of(&view);
    let mut stranded = Vec::new();
    for (id, source) in view.sources.iter().filter(|(_, it)| it.on.as_ref() == Some(worker)) {
        let is_usable = |name: &WorkerName| source.suitability(name) != Suitability::Failing;
        match loads.choose_among(&view, source, is_usable) {
            // The destination of a pending move is counted already.
            Some((to, _)) if source.moving_to.as_ref() == Some(&to) => {}
            Some((to, _)) => loads.add(&to),
            None => stranded.push(id.clone()),
        }
    }

    let is_last = loads.open(&view).next().is_none();
    Shortfall { stranded, is_last }
}

#[cfg(test)]
mod tests {
    use dm_model::SessionId;

    use super::*;
    use crate::scheduler::view::{SourceView, WorkerView};

    /// How many of the two sources of `w1` are stranded, and whether it is the last worker, if the
    /// only other worker is in this state.
    fn drained(health: Health, capacity: Option<u32>, suitability: Suitability) -> (usize, bool) {
        let [w1, w2] = ["w1", "w2"].map(|name| WorkerName::parse(name).unwrap());
        let worker = |health, capacity| WorkerView {
            session: SessionId(1),
            health,
            capacity,
            is_leaving: false,
            is_on_probation: false,
        };
        let source = SourceView {
            on: Some(w1.clone()),
            suitabilities: [(w2.clone(), suitability)].into(),
            ..SourceView::default()
        };

        let view = SchedulerView {
            workers: [(w1.clone(), worker(Health::Healthy, None)), (w2, worker(health, capacity))]
                .into(),
            sources: ["a", "b"].map(|id| (SourceId::parse(id).unwrap(), source.clone())).into(),
        };
        let found = shortfall(&view, &w1);

        (found.stranded.len(), found.is_last)
    }

    #[test]
    fn only_a_usable_worker_with_room_takes_over() {
        assert_eq!(drained(Health::Healthy, None, Suitability::Suitable), (0, false));
        assert_eq!(drained(Health::Healthy, None, Suitability::Awaited), (0, false));
        assert_eq!(drained(Health::Healthy, None, Suitability::Failing), (2, false));
        assert_eq!(drained(Health::Healthy, Some(1), Suitability::Suitable), (1, true));
        assert_eq!(drained(Health::Draining, None, Suitability::Suitable), (2, true));
        assert_eq!(drained(Health::Suspect, None, Suitability::Suitable), (2, true));
    }
}
