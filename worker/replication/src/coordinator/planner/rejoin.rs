//! Plans the rejoin of a member that cannot continue. This rule ends the cycles of waits that pass
//! through a duplicate key.
//!
//! For example, a sweep never deletes a key that a member has in its source, and waits for every
//! member. So a member that has met the leftover row of one of its own keys would wait for ever. A
//! rejoin records a departure for the member, so that the sweep deletes its rows too. It needs a
//! permit, because the target may have rows that no shard could give back. If only reported
//! extra rows prevent the permit, some causes let the shard leave anyway; its sweep then waits.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
    time::Duration,
};

use dm_ddl::Piece;
use dm_fence::{
    Existence, Mutant, ReadPoint, TableProgress,
    departure::{
        Cause, Departure, State,
        provenance::{Reason, Removal, Request, Rows, Shard},
    },
};
use dm_model::{TableName, UnixMillis};
use dm_schema::{changed_tables::changed_tables, history::LaterStatement};

use super::{Activity, collision_of, inspection::Backlog, leftovers::Leftovers};
use crate::{
    coordinator::{Coordinator, rejoins_after_exchange},
    table_copy::{DueTable, Error, TargetKind},
    table_stream::{TableState, TableStream, TargetRows},
    tables::{catalog::may_join, departure::removes_rows_of},
};

/// How long a member waits for a key before it rejoins. A row that only moves between two shards
/// usually frees its key sooner, and should not cost a copy.
const MAX_WAIT: Duration = Duration::from_secs(3);

/// A member that leaves and joins again.
#[derive(Debug)]
pub struct Rejoin {
    pub table: TableName,
    pub cause: RejoinCause,
    /// Its own, and those of the shards that its cascades reach: once its parent row is deleted, DM
    /// cannot determine to which shard a child row belongs.
    departures: Vec<Departure>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RejoinCause {
    /// A row that waits for its sweep may have its key.
    Leftover,
    /// A row that a skipped cascade has left may have its key. The comparison that would repair
    /// that row waits for the shard to catch up.
    Orphan,
    /// It is the child of a reference table, and an extra row that validation reports may have its
    /// key. A cascade from a copy of the reference table leaves such rows. They become orphans when
    /// the origin deletes their parent too, but that repair waits for the shard to catch up.
    ExtraRow,
    /// Another shard has taken over its key. The retries cancel the INSERT against its later
    /// DELETE, but only up to the next DDL.
    DdlInBacklog,
    /// Its copy was refused, because its rows in the target cannot be identified.
    UnknownRows,
    /// The task has excluded it for a while.
    Excluded,
}

/// Finds the members that cannot continue with the rows that they have.
pub(super) struct StuckMembers<'a> {
    pub(super) core: &'a Coordinator,
    pub(super) leftovers: &'a Leftovers,
    pub(super) backlogs: BTreeMap<TableName, Vec<LaterStatement>>,
    pub(super) max_move_time: Option<Duration>,
}

impl Rejoin {
    /// `None` if an operator has suspended the table, it cannot become a candidate, or it is not
    /// merged.
    pub fn plan(core: &Coordinator, table: TableName, cause: RejoinCause) -> Option<Self> {
        let with_rows = core.table_defs.iter().filter(|(_, it)| it.existence != Existence::Gone);
        let known: BTreeSet<TableName> = with_rows.map(|(table, _)| table.clone()).collect();

        let mut departures = Vec::new();
        let group = core.fk_group(std::slice::from_ref(&table));
        for shard in group.iter().filter(|shard| !core.is_candidate(shard)) {
            if *shard == table {
                departures.push(departure(core, shard, &known)?);
            } else if core.ancestors(shard).contains(&table) {
                departures.extend(departure(core, shard, &known));
            }
        }

        Some(Self { table, cause, departures })
    }

    /// The permits that it needs. The caller must not ask after a cutover.
    pub fn requests(&self, core: &Coordinator) -> Vec<Request> {
        let request = |Departure { shard, target, mark, .. }: &Departure| {
            // Without a mark, the sweep deletes every row that no member has. The user must expect
            // that.
            let (removal, rows) = if mark.is_empty() {
                let is_configured = core.config.merges.deletes_departed;
                (Removal::Departed { is_configured }, Rows::Any)
            } else {
                let shard = Shard { source: core.config.source.to_string(), table: shard.clone() };
                (Removal::Replaced, Rows::Marked { shard, mark: mark.clone() })
            };
            Request { target: target.clone(), removal, rows }
        };

        self.departures.iter().map(request).collect()
    }

    /// The departures to commit, together with their shards' rows as candidates. `refusals`
    /// has, for each of the [`requests`](Self::requests), the reason why it got no permit.
    ///
    /// `None` if the table must keep its rows. A child that must stays a member, and is compared
    /// when its parent has joined.
    pub fn permitted(
        self,
        refusals: impl IntoIterator<Item = Option<Reason>>,
    ) -> Option<Vec<Departure>> {
        let may_leave = |(departure, refusal): &(Departure, Option<Reason>)| {
            if departure.shard == self.table {
                self.cause.allows(refusal.as_ref())
            } else {
                refusal.is_none()
            }
        };

        let answered = self.departures.into_iter().zip(refusals);
        let departures: Vec<_> = answered.filter(may_leave).map(|(it, _)| it).collect();

        departures.iter().any(|departure| departure.shard == self.table).then_some(departures)
    }
}

impl RejoinCause {
    /// Whether the member leaves after this answer to its request for a permit.
    ///
    /// Extra rows are given as the reason only if no other applies. Nothing but a sweep judges them
    /// again while the member is stuck, and that sweep deletes nothing until it has a permit.
    fn allows(self, refusal: Option<&Reason>) -> bool {
        let has_extra_rows = refusal == Some(&Reason::UnexplainedRows);
        match self {
            Self::ExtraRow => has_extra_rows,
            Self::Orphan | Self::UnknownRows => has_extra_rows || refusal.is_none(),
            Self::Leftover | Self::DdlInBacklog | Self::Excluded => refusal.is_none(),
        }
    }
}

impl fmt::Display for RejoinCause {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(match self {
            Self::Leftover => "leftover rows may have their keys",
            Self::Orphan => "rows that a cascade has missed may have their keys",
            Self::ExtraRow => "extra rows that validation reports may have their keys",
            Self::DdlInBacklog => "another shard has one of their keys, and a DDL follows",
            Self::UnknownRows => "their rows in the target cannot be identified",
            Self::Excluded => "they were excluded",
        })
    }
}

impl StuckMembers<'_> {
    /// A member is listed once for each of its causes, and the last one is tried first.
    pub(super) fn find(
        &self,
        activity: &impl Activity,
        now: UnixMillis,
    ) -> Vec<(TableName, RejoinCause)> {
        let unknown = with_unknown_rows(self.core).cloned();
        let mut stuck: Vec<_> = unknown.map(|table| (table, RejoinCause::UnknownRows)).collect();

        for (table, age) in blocked_members(self.core, activity, now) {
            if self.may_await_extra_row(&table, age) {
                stuck.push((table.clone(), RejoinCause::ExtraRow));
            }
            stuck.extend(self.cause(&table, age).map(|cause| (table, cause)));
        }

        stuck
    }

    /// The sweep may then have to wait for the origin, so a row that moves gets all its time first.
    fn may_await_extra_row(&self, table: &TableName, age: Duration) -> bool {
        age >= self.max_move_time.unwrap_or(MAX_WAIT)
            && is_child_of_reference(self.core, table)
            && !Mutant::ChildAwaitsAReportedRow.is_chosen()
    }

    /// Why the key for which a member has waited for `age` may never become free.
    fn cause(&self, table: &TableName, age: Duration) -> Option<RejoinCause> {
        let core = self.core;
        let ancestors = core.ancestors(table);
        let may_have_orphan = ancestors.iter().any(|ancestor| core.is_candidate(ancestor))
            || (!ancestors.is_empty() && core.checks.contains_key(table));

        if self.leftovers.are_pending(core, table) && !Mutant::MemberAwaitsALeftoverKey.is_chosen()
        {
            Some(RejoinCause::Leftover)
        } else if may_have_orphan && !Mutant::ChildAwaitsItsOwnOrphan.is_chosen() {
            Some(RejoinCause::Orphan)
        } else if self.is_before_ddl(table, age) && !Mutant::RetriesAKeyBeforeADdl.is_chosen() {
            Some(RejoinCause::DdlInBacklog)
        } else {
            None
        }
    }

    /// A DDL that removes the table's rows counts at once, because they have to be swept anyway.
    /// After any other, the key may still be that of a row which is moving.
    fn is_before_ddl(&self, table: &TableName, age: Duration) -> bool {
        if !self.backlogs.contains_key(table) {
            return false;
        }

        let has = |shard: &TableName, is_wanted: &dyn Fn(&Piece) -> bool| {
            let statements = self.backlogs.get(shard).into_iter().flatten();
            statements.filter_map(|statement| statement.pieces.as_deref()).flatten().any(is_wanted)
        };
        let is_changed =
            |shard: &TableName| has(shard, &|piece| changed_tables(piece).contains(shard));
        let is_overdue = self.max_move_time.is_some_and(|limit| age >= limit);

        has(table, &|piece| removes_rows_of(table, piece))
            || (is_overdue
                && self.core.fk_group(std::slice::from_ref(table)).iter().any(is_changed))
    }
}

/// Whether the cascades of a reference table reach the table.
pub(super) fn is_child_of_reference(core: &Coordinator, table: &TableName) -> bool {
    core.ancestors(table).iter().any(|it| core.config.router.reference_role(it).is_some())
}

/// The backlogs of the members whose replication waits for a key, and of their foreign-key groups.
pub(super) fn backlogs(
    core: &Coordinator,
    activity: &impl Activity,
    now: UnixMillis,
) -> Vec<Backlog> {
    let is_blocked = |row: &&TableStream| {
        row.is_detached()
            && collision_of(core, activity, row, now).is_some_and(|found| found.age >= MAX_WAIT)
    };
    let blocked: Vec<_> = core.rows().filter(is_blocked).map(|row| row.table.clone()).collect();
    if blocked.is_empty() || !core.config.merges.deletes_departed {
        return Vec::new();
    }

    let backlog =
        |table: TableName| Some(Backlog { start: core.row(&table)?.progress.start.clone(), table });
    core.fk_group(&blocked).into_iter().filter_map(backlog).collect()
}

/// The shards whose copy was refused, because their rows in the target cannot be identified, and
/// those that have exchanged a partition.
pub(super) fn with_unknown_rows(core: &Coordinator) -> impl Iterator<Item = &TableName> {
    core.rows.keys().filter(|table| {
        core.copy_planner().copy_error(table).is_some_and(|error| error.code == Error::ROWS_UNKNOWN)
            || rejoins_after_exchange(core, table)
    })
}

/// Describes the table in the form that a table copy takes as input. A table of the main stream has
/// no row in `dm_table_stream`, and gets a placeholder.
pub(super) fn due_table(core: &Coordinator, table: &TableName) -> Option<DueTable> {
    let Coordinator { config, table_defs, versions, .. } = core;
    let target = config.router.route_table(table, config.source.as_str()).ok()?;
    let row = core.row(table).cloned().unwrap_or_else(|| {
        let progress = TableProgress::at(ReadPoint::default());
        TableStream::new(table.clone(), progress, TableState::Ready, UnixMillis::default())
    });

    let is_known_to_lock = versions.contains_key(&target.table);
    Some(DueTable {
        row,
        stored: table_defs.get(table).and_then(|stored| stored.table_def.clone()),
        joined: None,
        is_merged: config.merges.is_known_merged(&target.table, is_known_to_lock),
        target,
        children: Vec::new(),
    })
}

/// The members that wait for a key in a stream or in a round, or whose copy has failed for good.
/// Each has the time for which its replication has waited for a key.
fn blocked_members(
    core: &Coordinator,
    activity: &impl Activity,
    now: UnixMillis,
) -> BTreeMap<TableName, Duration> {
    let of_rounds = activity.collisions().into_iter();
    let mut blocked: BTreeMap<_, _> = of_rounds
        .filter(|(table, collision)| collision.age >= MAX_WAIT && activity.is_unfinished(table))
        .map(|(table, _)| (table, Duration::ZERO))
        .collect();

    for row in core.rows().filter(|row| row.is_detached()) {
        let age = collision_of(core, activity, row, now).map_or(Duration::ZERO, |it| it.age);
        let has_failed = activity.is_unfinished(&row.table)
            && matches!(row.reason.state, TableState::NeedsCopy(_) | TableState::Refused(_));

        // The key changes that precede an automatic copy may meet a leftover row too.
        let cannot_replay = row.is_to_recreate()
            && row.reason.rows == TargetRows::Keys
            && core.copy_planner().copy_error(&row.table).is_some();

        if age >= MAX_WAIT || has_failed || cannot_replay {
            blocked.insert(row.table.clone(), age);
        }
    }

    blocked
}

/// The departure by which the table rejoins. `known`: the source tables that may have rows in the
/// target.
fn departure(
    core: &Coordinator,
    table: &TableName,
    known: &BTreeSet<TableName>,
) -> Option<Departure> {
    let due = due_table(core, table)?;
    if due.row.reason.is_paused || !may_join(&core.config, table) {
        return None;
    }

    // The values of the extracted columns that identify the shard's rows; empty if there are none.
    let mark = match due.target_kind(&core.config, known, due.is_merged) {
        TargetKind::Own => return None,
        TargetKind::Marked => due.target.extracted,
        TargetKind::Unmarked => Vec::new(),
    };

    Some(Departure {
        shard: table.clone(),
        target: due.target.table,
        cause: Cause::Rejoin,
        mark,
        state: State::Pending,
    })
}
