//! The planner of a merge, for the shards of one source: which of them leave or join next, and what
//! each detached table waits for (internals/shard-merge.md, "The planner"). `dm_merge` has the part
//! that concerns all sources.
//!
//! The caller repeatedly reads the servers into an [`Inspection`], and executes the [`Action`]s.
//! Nothing here is stored: a new owner of the subtask only waits a little longer. A timer may delay
//! an action, but never decides whether rows stay.

mod candidates;
mod inspection;
mod leftovers;
mod rejoin;
#[cfg(test)]
mod tests;
mod waits;

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use dm_fence::{SequenceNumber, departure::Departure};
use dm_merge::wait::Wait;
use dm_model::{Location, TableName, UnixMillis, error::Report};
use dm_schema::StoredTableDef;

use self::{candidates::Candidates, leftovers::Leftovers, rejoin::StuckMembers, waits::Waits};
pub use self::{
    candidates::Join,
    inspection::{Backlog, Inspection, Vote},
    rejoin::{Rejoin, RejoinCause},
    waits::TableWait,
};
use super::{Coordinator, KeyWait};
use crate::{
    table_stream::{TableState, TableStream},
    tables::departure::sweeps,
};

/// What the inspections have shown.
#[derive(Debug)]
pub struct Planner {
    /// The task's `max-move-time`.
    max_move_time: Option<Duration>,
    candidates: Candidates,
    leftovers: Leftovers,
    /// Why the last inspection has failed.
    error: Option<Report>,
    /// The members that the last inspection has found stuck, and that have not been tried yet.
    stuck: Vec<(TableName, RejoinCause)>,
    /// The candidates that are gone have yet to be looked for after the last inspection.
    looks_for_gone: bool,
    /// The new shards that the lock has admitted, and that wait for the sweep of their marks.
    held: BTreeSet<TableName>,
}

/// What the streams and copies of the subtask are doing.
pub trait Activity {
    /// `None` while the main stream is closed.
    fn main(&self) -> Option<MainStream>;

    /// Whether the main stream has committed everything up to this location.
    fn has_passed(&self, location: &Location) -> bool;

    /// The transaction up to which the stream of a detached table has committed everything.
    fn committed(&self, row: &TableStream) -> SequenceNumber;

    /// Whether a copy is being prepared, or a round runs.
    fn is_copying(&self) -> bool;

    /// If the table's copy is being prepared, a sentence about its progress.
    fn preparation(&self, table: &TableName) -> Option<String>;

    /// Whether chunks of the table remain to be copied.
    fn is_unfinished(&self, table: &TableName) -> bool;

    /// How far the rounds have got with an unfinished table.
    fn round_wait(&self, table: &TableName) -> Wait;

    /// The tables whose rounds have not advanced since they have met a key of another shard.
    fn collisions(&self) -> BTreeMap<TableName, Collision>;
}

#[derive(Debug, Clone, Copy)]
pub struct MainStream {
    pub last_read: SequenceNumber,
    /// The stored low watermark.
    pub watermark: SequenceNumber,
}

/// A duplicate key that a shard has met.
#[derive(Debug, Clone)]
pub struct Collision {
    pub refusal: Report,
    pub age: Duration,
}

/// Each changes which tables are candidates, so the main stream has to open again afterwards.
#[derive(Debug)]
pub enum Action {
    /// Make candidates of these tables, which the binlog has not created.
    Nominate(Vec<TableName>),
    /// Ask for its permits, and commit what they allow.
    Rejoin(Rejoin),
    /// Close the main stream, and end the candidacy of the tables that are still
    /// [gone](Planner::gone).
    RemoveGone,
    /// Copy these candidates.
    Join(Join),
}

impl Planner {
    pub fn new(max_move_time: Option<Duration>) -> Self {
        Self {
            max_move_time,
            candidates: Candidates::default(),
            leftovers: Leftovers::default(),
            error: None,
            stuck: Vec::new(),
            looks_for_gone: false,
            held: BTreeSet::new(),
        }
    }

    /// Whether the next inspection is needed soon, because a shard waits for it.
    pub fn awaits_inspection(&self, core: &Coordinator) -> bool {
        core.candidates().next().is_some() || rejoin::with_unknown_rows(core).next().is_some()
    }

    /// The backlogs whose statements the next inspection has to read.
    pub fn backlogs(
        &self,
        core: &Coordinator,
        activity: &impl Activity,
        now: UnixMillis,
    ) -> Vec<Backlog> {
        rejoin::backlogs(core, activity, now)
    }

    /// Judges all shards anew. Candidates that fit ask the lock to admit them, and the others
    /// withdraw. No copy of a candidate may be running. `now_ms` is the time of a monotonic clock.
    pub fn on_inspection(
        &mut self,
        core: &mut Coordinator,
        mut inspection: Inspection,
        activity: &impl Activity,
        (now_ms, wall): (u64, UnixMillis),
    ) {
        self.error = None;
        self.looks_for_gone = true;
        self.leftovers = Leftovers::new(std::mem::take(&mut inspection.departures));

        let backlogs = std::mem::take(&mut inspection.backlogs);
        self.candidates.on_inspection(core, inspection, &self.leftovers, (now_ms, wall));

        let Self { max_move_time, leftovers, .. } = self;
        let members = StuckMembers { core, leftovers, backlogs, max_move_time: *max_move_time };
        self.stuck = members.find(activity, wall);
    }

    /// A failed inspection is repeated, and stops no stream. Returns whether the one before it has
    /// succeeded.
    pub fn on_failed_inspection(&mut self, error: Report) -> bool {
        self.error.replace(error).is_none()
    }

    /// The caller executes each action before it asks for the next.
    pub fn next_action(
        &mut self,
        core: &Coordinator,
        activity: &impl Activity,
        now: UnixMillis,
    ) -> Option<Action> {
        if let Some(main) = activity.main() {
            let has_passed = |end: &Location| activity.has_passed(end);
            let unlogged = self.candidates.on_progress(core, has_passed, main.last_read);
            if !unlogged.is_empty() {
                return Some(Action::Nominate(unlogged));
            }
        }

        while let Some((table, cause)) = self.stuck.pop() {
            if !core.is_candidate(&table)
                && let Some(rejoin) = Rejoin::plan(core, table, cause)
            {
                return Some(Action::Rejoin(rejoin));
            }
        }

        if std::mem::take(&mut self.looks_for_gone)
            && activity.main().is_some_and(|main| !self.gone(core, main.watermark).is_empty())
        {
            return Some(Action::RemoveGone);
        }

        if activity.is_copying() {
            return None;
        }
        self.candidates.take_admitted(core, now).map(Action::Join)
    }

    /// The candidates that the source no longer has, and whose DDL no stream will read again.
    /// `watermark` is the stored one of the main stream.
    pub fn gone(&self, core: &Coordinator, watermark: SequenceNumber) -> Vec<TableName> {
        self.candidates.gone(core, watermark)
    }

    /// The row for `dm_table_structure` which records that the source no longer has this candidate.
    /// `None` if DM does not count the table as existing anyway.
    pub fn end_of(
        core: &Coordinator,
        table: &TableName,
        at: SequenceNumber,
    ) -> Option<StoredTableDef> {
        candidates::end_of(core, table, at)
    }

    /// Discards what is known about these tables, because they have changed since. The caller must
    /// discard a running inspection too.
    pub fn forget(&mut self, tables: &[TableName]) {
        self.candidates.forget(tables);
    }

    /// Whether one of the rows that the lock has let pass is that of a new shard, so that the
    /// caller has to [hold](Self::hold_for_sweeps) them.
    pub fn has_new_shard(core: &Coordinator, passed: &[TableStream]) -> bool {
        passed.iter().any(|row| {
            let state = core.row(&row.table).map(|row| &row.reason.state);
            matches!(state, Some(TableState::AtShardDdl(ddl)) if ddl.before.is_none())
        })
    }

    /// Keeps a new shard at its CREATE TABLE while a sweep deletes the rows of a former shard with
    /// the same mark. The sweep would delete the new rows too. The leader repeats its verdict, so
    /// the shard passes afterwards. `departures` must have been read after the lock's answer.
    pub fn hold_for_sweeps(
        &mut self,
        core: &Coordinator,
        passed: &mut Vec<TableStream>,
        departures: &[Departure],
    ) {
        let is_swept = |row: &mut TableStream| {
            let route = core.config.router.route_table(&row.table, core.config.source.as_str());
            route.is_ok_and(|route| departures.iter().any(|departure| sweeps(departure, &route)))
        };
        self.held = passed.extract_if(.., is_swept).map(|row| row.table).collect();
    }

    /// For a shard that has met a duplicate key: a departure whose kept rows may have that key.
    pub fn kept_departure(&self, core: &Coordinator, shard: &TableName) -> Option<&Departure> {
        self.leftovers.kept(core, shard)
    }

    /// The waits of the detached tables, followed by those of tables in the main stream.
    pub fn waits(
        &self,
        core: &Coordinator,
        activity: &impl Activity,
        now: UnixMillis,
    ) -> Vec<TableWait> {
        Waits { planner: self, core, activity, collisions: activity.collisions(), now }.list()
    }
}

/// The duplicate key at which a detached table's replication has stopped, unless it has passed that
/// transaction since.
fn collision_of(
    core: &Coordinator,
    activity: &impl Activity,
    row: &TableStream,
    now: UnixMillis,
) -> Option<Collision> {
    let KeyWait { report, transaction, since } = core.key_wait(&row.table)?;
    let age = Duration::from_millis(now.0.abs_diff(since.0));
    (activity.committed(row) < *transaction).then(|| Collision { refusal: report.clone(), age })
}
