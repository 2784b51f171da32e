//! Decides what the *leftover* rows of departed shards mean for a present one: whether they may
//! have its keys, and whether it waits until they are swept.

use dm_fence::{
    Mutant,
    departure::{Cause, Departure, EndedBy, State, StoredDeparture},
};
use dm_merge::{sweep::most_urgent, wait::Wait};
use dm_model::TableName;

use crate::{coordinator::Coordinator, table_stream::Arrival};

/// The departures of all sources of the task.
#[derive(Debug, Default)]
pub(super) struct Leftovers {
    departures: Vec<StoredDeparture>,
}

impl Leftovers {
    pub(super) fn new(departures: Vec<StoredDeparture>) -> Self {
        Self { departures }
    }

    /// Whether a shard of this merged table was dropped or renamed.
    pub(super) fn was_left(&self, target: &TableName) -> bool {
        self.departures.iter().any(|StoredDeparture { departure, .. }| {
            departure.target == *target && matches!(departure.cause, Cause::Drop | Cause::Rename)
        })
    }

    /// Whether a sweep has yet to delete rows that may have keys of this shard.
    pub(super) fn are_pending(&self, core: &Coordinator, shard: &TableName) -> bool {
        self.around(core, shard).any(|stored| stored.departure.state == State::Pending)
    }

    /// A departure that has kept rows which may have keys of this shard. Its own is preferred.
    pub(super) fn kept(&self, core: &Coordinator, shard: &TableName) -> Option<&Departure> {
        let departures = self.around(core, shard).map(|stored| &stored.departure);
        let kept = departures.filter(|departure| matches!(departure.state, State::Kept { .. }));
        kept.max_by_key(|departure| departure.shard == *shard)
    }

    /// The sweep that has to end before the candidate is copied.
    ///
    /// Without a mark, the sweep's proof spares the rows of a shard that joins meanwhile. The wait
    /// then only avoids a copy that collides with leftover rows, and has to be repeated. So a new
    /// shard does not wait for a sweep that is delayed, which may take any time.
    pub(super) fn wait_of(&self, core: &Coordinator, candidate: &TableName) -> Option<Wait> {
        let pending = self.around(core, candidate);
        let mut pending: Vec<_> =
            pending.filter(|it| it.departure.state == State::Pending).collect();

        // A restored or moved shard has the keys of its leftover rows.
        let is_returning = core.arrival(candidate) == Some(Arrival::Rejoin)
            || pending.iter().any(|stored| stored.departure.shard == *candidate);
        let is_delayed = pending.iter().any(|stored| stored.delay.is_some());

        pending.retain(|StoredDeparture { departure, delay, .. }| {
            // A sweep that waits for the application has deleted all rows but the busy ones.
            let is_busy = delay.as_ref().is_some_and(|own| own.ended_by == EndedBy::Application);
            let may_overtake = if is_returning { is_busy } else { is_delayed };

            !departure.mark.is_empty()
                || !may_overtake
                || Mutant::NewShardAwaitsADelayedSweep.is_chosen()
        });
        if Mutant::WritesASweptMark.is_chosen() {
            pending.retain(|stored| stored.departure.mark.is_empty());
        }

        most_urgent(pending.into_iter())
    }

    /// The departures whose rows may have keys of this shard.
    fn around<'a>(
        &'a self,
        core: &Coordinator,
        shard: &TableName,
    ) -> impl Iterator<Item = &'a StoredDeparture> + use<'a> {
        let route = core.config.router.route_table(shard, core.config.source.as_str()).ok();

        // A shard column is part of the unique keys, so rows with another value in it cannot
        // collide with this shard's. Other extracted columns need not be part of them.
        let has_own_keys = core.config.router.shard_column(shard).is_some();
        self.departures.iter().filter(move |StoredDeparture { departure, .. }| {
            route.as_ref().is_some_and(|route| {
                let has_other_mark =
                    !departure.mark.is_empty() && departure.mark != route.extracted;
                departure.target == route.table && !(has_own_keys && has_other_mark)
            })
        })
    }
}
