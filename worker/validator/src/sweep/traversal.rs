//! A traversal is a [`Sweep`] that this subtask runs: it adds how far the walk through the table
//! has got.
//!
//! All traversals advance by one step in each
//! *iteration*.

use std::collections::BTreeMap;

use dm_fence::departure::{State, StoredDeparture, provenance::Permit};
use dm_merge::{sweep::Sweep, wait::Wait};
use dm_model::TableName;
use dm_store::{fence::departure::provenance::Watch, roster::Roster};
use dm_validation::{reader::Chunk, record::RowKey, row::Key, table_plan::TablePlan};
use tokio::time::Instant;

use super::routes::Routes;
use crate::{
    catalog::fold,
    error::{Error, Result},
    servers::Connection,
    subtask::OWN,
};

pub(super) struct Traversal {
    /// As of the start of this iteration.
    pub(super) sweep: Sweep,
    /// Those of this iteration: one for each mark, or one for the whole table.
    pub(super) permits: Vec<Permit>,
    /// How far the permit for the whole table accounts for the target's binlog.
    pub(super) watch: Option<Watch>,
    pub(super) cursor: Cursor,
    /// The result of this iteration, if the traversal has run in it.
    pub(super) outcome: Option<std::result::Result<Progress, Wait>>,
    pub(super) last_run_at: Instant,
    /// When the extra rows that delay it are looked up again.
    pub(super) review_at: Instant,
}

pub(super) enum Progress {
    Advanced,
    /// The departures get this state.
    Finished(State),
}

/// What remains to be done.
#[derive(Default)]
pub(super) struct Cursor {
    /// The fields by which the table is cut.
    pub(super) order: Vec<usize>,
    /// A chunk whose keys did not fit into memory, and the key at which it continues.
    pub(super) rest: Option<(Chunk, Key)>,
    /// Keys of earlier chunks that must be looked up again.
    pub(super) undecided: Vec<Key>,
    pub(super) is_at_end: bool,
    /// The end of the last finished chunk.
    lower: Option<RowKey>,
    /// Describes the columns by which all of the above are expressed.
    key: String,
}

impl Traversal {
    fn new(sweep: Sweep) -> Self {
        Self {
            sweep,
            permits: Vec::new(),
            watch: None,
            cursor: Cursor::default(),
            outcome: None,
            last_run_at: Instant::now(),
            review_at: Instant::now(),
        }
    }

    /// Fails unless the traversal has its permits for this iteration.
    pub(super) fn permit(&self) -> Result<&Permit> {
        self.permits.first().ok_or(Error::Stale)
    }

    /// Whether the traversal has yet to run in this iteration.
    pub(super) fn is_due(&self) -> bool {
        self.outcome.is_none()
    }
}

impl Progress {
    /// The rows stay. `reason` is a clause for the user.
    pub(super) fn kept(reason: &impl ToString) -> Self {
        Self::Finished(State::Kept { reason: reason.to_string() })
    }
}

impl Cursor {
    /// Starts over if the table has another key or order than before.
    pub(super) fn adapt(&mut self, plan: &TablePlan) {
        let order = plan.traversals().pop().map_or_else(Vec::new, |traversal| traversal.order);
        let table = &plan.target.side.table_def;
        let columns = plan.key_columns().filter_map(|name| table.column(name));
        let columns: Vec<_> =
            columns.map(|(at, it)| (&it.name, &it.data_type, table.column_collation(at))).collect();

        let key = format!("{columns:?}");
        if key != self.key || order != self.order {
            *self = Self { key, order, ..Self::default() };
        }
    }

    pub(super) async fn next_chunk(
        &self,
        target: &mut Connection,
        plan: &TablePlan,
        n_rows: u64,
    ) -> Result<Chunk> {
        let upper = target.bound(&plan.target, &self.order, self.lower.as_ref(), n_rows).await?;
        Ok(Chunk { lower: self.lower.clone(), upper })
    }

    pub(super) fn finish(&mut self, chunk: &Chunk) {
        self.lower.clone_from(&chunk.upper);
        self.is_at_end = chunk.upper.is_none();
        self.rest = None;
    }

    fn has_moved(&self) -> bool {
        self.is_at_end || self.lower.is_some() || self.rest.is_some()
    }
}

/// Makes `traversals` those that this subtask has to run, the one that has waited longest first.
/// `ignores_case` describes the target.
pub(super) fn assign(
    traversals: &mut Vec<Traversal>,
    routes: &Routes<'_>,
    records: &Roster,
    ignores_case: bool,
) {
    let mut by_target: BTreeMap<TableName, Vec<StoredDeparture>> = BTreeMap::new();
    for stored in records.departures.iter().filter(|it| it.departure.state == State::Pending) {
        let target = &stored.departure.target;
        let target = if ignores_case { fold(target) } else { target.clone() };
        by_target.entry(target).or_default().push(stored.clone());
    }

    // The task's first source sweeps for a source that no longer runs.
    let first_source = (0..routes.rules.len()).min_by_key(|source_idx| routes.id(*source_idx));
    let is_own = |it: &StoredDeparture| routes.source_idx(&it.source).or(first_source) == Some(OWN);

    let targets: Vec<TableName> = by_target.keys().cloned().collect();
    let mut former = std::mem::take(traversals);
    for (merge, pending) in routes.merges(records, &targets).iter().zip(by_target.into_values()) {
        for mut sweep in Sweep::plan(merge, pending, is_own) {
            let begun =
                former.iter().position(|it| sweep.continues(&it.sweep, it.cursor.has_moved()));
            traversals.push(match begun {
                Some(at) => Traversal { sweep, ..former.swap_remove(at) },
                None => Traversal::new(sweep),
            });
        }
    }

    traversals.sort_by_key(|traversal| traversal.last_run_at);
}
