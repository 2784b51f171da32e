//! Tracks attempts to copy individual tables while replication continues. Before a shard is copied,
//! it must join its merged table: the shard-DDL lock has to accept its definition.
//!
//! Attempts and join states are not persisted. A new owner of the subtask reports such a shard as
//! `NeedsCopy`, and restarts its copy.
//!
//! A shard asks to join by reporting a DDL without statements to the lock, whose verdict `Skip`
//! accepts the definition.

mod planner;

use std::{collections::BTreeSet, time::Duration};

use dm_ddl::table::Table;
use dm_fence::Mutant;
use dm_model::{
    ExponentialBackoff, TableName, UnixMillis,
    error::{Report, Retry},
};
use dm_shard::{Announcement, Member, MemberState, Verdict};

pub use self::planner::CopyPlanner;
use super::Coordinator;
use crate::{
    table_copy::{Error, give_up_binlog},
    table_stream::{AutoCopy, TableState, TableStream, TargetRows},
    tables::catalog::target_of,
};

/// After this many failures, other shards stop waiting for the table. After this many attempts with
/// rejected rows, the table needs an operator.
const MAX_TRIES: u32 = 4;
const BACKOFF: ExponentialBackoff =
    ExponentialBackoff::new(Duration::from_millis(250), Duration::from_secs(30));

/// The caller's next action for table copies.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum CopyStep {
    /// End the table's copy if it has one, and write the row that the copy planner's `without_copy`
    /// returns.
    GiveUp(TableName),
    /// Suspend these tables and mark them for a copy. They belong to the foreign-key group that is
    /// due.
    Mark(Vec<TableName>),
    /// Copy this foreign-key group.
    Start(Vec<TableName>),
    /// Write this row: the table resumes unrepaired, and is compared again later.
    Postpone(Box<TableStream>),
}

/// The retry state of one table's copy. `n_refusals` counts the failures in which the target
/// rejected rows.
#[derive(Debug)]
pub(super) struct Attempts {
    membership: JoinState,
    error: Option<Report>,
    pub(super) n_failures: u32,
    n_refusals: u32,
    backoff: ExponentialBackoff,
    /// Start and end of the backoff. Setting the clock back before the start ends it.
    wait: (UnixMillis, UnixMillis),
}

/// A shard is `Out` until its copy reports the source's current definition to the lock. It is then
/// `Joining`, until the lock answers that the merged table accepts such rows (`Joined`) or never
/// will (`Rejected`).
#[derive(Debug)]
enum JoinState {
    Out,
    Joining { table_def: Table, number: u64, reason: Option<String> },
    Joined(Table),
    Rejected { table_def: Table, reason: String },
}

impl Default for Attempts {
    fn default() -> Self {
        Self {
            membership: JoinState::Out,
            error: None,
            n_failures: 0,
            n_refusals: 0,
            backoff: BACKOFF,
            wait: Default::default(),
        }
    }
}

impl Attempts {
    fn pause(&mut self, now: UnixMillis) {
        let pause_ms = i64::try_from(self.backoff.after_failure().as_millis()).unwrap_or_default();
        self.wait = (now, UnixMillis(now.0.saturating_add(pause_ms)));
    }

    pub(super) fn is_joining(&self) -> bool {
        matches!(self.membership, JoinState::Joining { .. })
    }

    /// Whether the shard has asked to join only recently.
    pub(super) fn has_just_asked(&self, now: UnixMillis) -> bool {
        const MOMENT_MS: u64 = 10_000;
        self.is_joining() && now.0.abs_diff(self.wait.0.0) < MOMENT_MS
    }

    pub(super) fn has_joined(&self) -> bool {
        matches!(self.membership, JoinState::Joined(_))
    }

    /// Whether the backoff is over.
    pub(super) fn is_due(&self, now: UnixMillis) -> bool {
        !(self.wait.0..self.wait.1).contains(&now)
    }

    pub(super) fn needs_operator(&self) -> bool {
        self.error.as_ref().is_some_and(|error| error.retry == Retry::Never)
    }
}

impl TableStream {
    /// Schedules a copy. `can_resume` records whether the table could still
    /// continue from its binlog position instead.
    pub fn mark_for_copy(&mut self) {
        // A candidate is copied as soon as that is possible.
        if self.is_candidate() {
            return;
        }

        let can_resume = match self.reason.state {
            TableState::Copy { can_resume, .. } => can_resume,
            TableState::AtShardDdl(_) | TableState::NeedsCopy(_) => false,
            TableState::Applied(_)
            | TableState::Ready
            | TableState::AtMultiTableDdl
            | TableState::DuplicateKey(_)
            | TableState::Refused(_) => true,
        };
        let is_ordered = self.is_ordered_to_copy();
        give_up_binlog(
            self,
            TableState::Copy { can_resume, is_added: false, is_repair: false, is_ordered },
        );
        self.reason.auto_copy = None;
    }

    /// Schedules the copy of `dmctl table copy`, which is the operator's consent to replace rows.
    pub fn order_copy(&mut self) {
        let is_added = matches!(self.reason.state, TableState::Copy { is_added: true, .. });
        if is_added && self.reason.rows == TargetRows::Unknown {
            self.reason.rows = TargetRows::Outdated;
        }

        self.mark_for_copy();
        if !self.is_candidate()
            && let TableState::Copy { is_ordered, .. } = &mut self.reason.state
        {
            *is_ordered = true;
        }
    }

    pub fn is_ordered_to_copy(&self) -> bool {
        matches!(self.reason.state, TableState::Copy { is_ordered: true, .. })
    }

    /// As [`mark_for_copy`](Self::mark_for_copy), but as an automatic copy if `auto_copy` is given.
    pub fn mark_for(&mut self, auto_copy: Option<AutoCopy>) {
        self.mark_for_copy();
        if !self.is_candidate() {
            self.reason.auto_copy = auto_copy;
        }
    }

    /// Schedules the automatic copy of a shard. `can_resume: false` takes the shard out of its
    /// shard-DDL lock at once, so that the other shards stop waiting for it.
    pub fn mark_for_converging(&mut self) {
        if !self.is_to_copy() {
            self.mark_for(Some(AutoCopy::default()));
        }
        if let TableState::Copy { can_resume, .. } = &mut self.reason.state {
            *can_resume = false;
        }
    }

    /// Whether the copy may be abandoned. A copy may first replay only key changes (`Keys`,
    /// `Replaying`), which leaves other columns wrong; such rows must not remain unnoticed in a
    /// merged table. A repair never concerns a merged table.
    fn can_give_up_copy(&self) -> bool {
        self.is_to_repair()
            || (self.is_to_copy()
                && !matches!(self.reason.rows, TargetRows::Keys | TargetRows::Replaying))
    }
}

impl Coordinator {
    /// Keeps these suspended tables out of catch-up streams, because a round of their copy runs or
    /// is due. They replace the tables of the last call.
    pub fn hold_for_round(&mut self, tables: BTreeSet<TableName>) {
        self.between_streams = tables;
    }

    /// Resets the table's attempts, because an operator requested an immediate retry. No copy of
    /// the table may be running.
    pub fn forget_attempts(&mut self, table: &TableName) {
        self.revision += u64::from(self.copies.remove(table).is_some());
    }

    /// Takes back the table's request to join, and keeps its error and its backoff.
    pub fn withdraw(&mut self, table: &TableName) {
        if let Some(attempts) = self.copies.get_mut(table) {
            attempts.membership = JoinState::Out;
            self.revision += 1;
        }
    }

    /// Records a failed copy and starts the backoff. `Error::ROWS` means that the target rejected
    /// rows.
    pub fn copy_failed(&mut self, fk_group: &[TableName], error: &Report, now: UnixMillis) {
        self.revision += 1;
        for table in
            fk_group.iter().filter(|it| self.rows.get(it).is_some_and(TableStream::is_to_copy))
        {
            let attempts = self.copies.entry(table.clone()).or_default();
            let is_refusal = error.code == Error::ROWS;
            attempts.n_failures = attempts.n_failures.saturating_add(1);
            attempts.n_refusals += u32::from(is_refusal);

            let retry = if is_refusal && attempts.n_refusals >= MAX_TRIES {
                Retry::Never
            } else {
                error.retry
            };

            attempts.error = Some(Report { retry, ..error.clone() });
            attempts.pause(now);
            if attempts.needs_operator() || attempts.n_failures >= MAX_TRIES {
                attempts.membership = JoinState::Out;
            }
        }
    }

    /// Records that these shards ask to join with these definitions. The group's copy is retried
    /// after a backoff.
    pub fn join(
        &mut self,
        fk_group: &[TableName],
        shards: Vec<(TableName, Table)>,
        now: UnixMillis,
    ) {
        self.revision += 1;
        for table in fk_group {
            let attempts = self.copies.entry(table.clone()).or_default();
            attempts.error = None;
            attempts.pause(now);
        }

        for (table, table_def) in shards {
            let membership = &mut self.copies.entry(table).or_default().membership;
            if !matches!(
                membership,
                JoinState::Joining { table_def: asked, .. }
                    | JoinState::Rejected { table_def: asked, .. } if *asked == table_def
            ) {
                // The lock remembers the numbers of the DDLs that it has let pass, so each request
                // needs a new number. The current time serves as one.
                let number = now.0.unsigned_abs();
                *membership = JoinState::Joining { table_def, number, reason: None };
            }
        }
    }
}

/// Lets the rejected shards of a merged table that has changed ask again. For example, the others
/// may have dropped the column that such a shard lacks.
pub(super) fn forget_rejections(core: &mut Coordinator, target: &TableName) {
    for (table, attempts) in &mut core.copies {
        if matches!(attempts.membership, JoinState::Rejected { .. })
            && target_of(&core.config, table).as_ref() == Some(target)
            && !Mutant::RejectsADefinitionForGood.is_chosen()
        {
            attempts.membership = JoinState::Out;
        }
    }
}

/// Adds joining and joined shards to the report for the lock. A join is announced as a DDL
/// without statements.
pub(super) fn report_copies(core: &Coordinator, report: &mut dm_shard::ShardReport) {
    for (table, attempts) in &core.copies {
        let Some((target, row)) = core.target_of(table).zip(core.rows.get(table)) else {
            continue;
        };

        let (own, number) = match &attempts.membership {
            JoinState::Out | JoinState::Rejected { .. } => continue,
            JoinState::Joining { table_def, number, .. } => (table_def, Some(*number)),
            JoinState::Joined(table_def) => (table_def, None),
        };

        let own = core.config.ignored_columns.of(table).table(own);
        let after = own.hash();
        let since = row.reason.since;
        report.table_defs.insert(after.clone(), own.into_owned());

        let (table_def, state) = match number {
            Some(number) => (
                None,
                MemberState::Waiting(Announcement {
                    number,
                    statements: Vec::new(),
                    sql_mode: 0,
                    after,
                    since,
                    positions: Vec::new(),
                }),
            ),
            None => (Some(after), MemberState::Active),
        };

        let member = Member { table: table.clone(), target, table_def, state };
        match report.members.binary_search_by(|it| it.table.cmp(table)) {
            Ok(at) => report.members[at] = member,
            Err(at) => report.members.insert(at, member),
        }
    }
}

/// Applies a verdict of the lock to a table's copy, and adds the rows to write to `rows`.
/// Returns false if the caller must handle the verdict as for any other table.
pub(super) fn take_verdict_for_copy(
    core: &mut Coordinator,
    table: &TableName,
    verdict: &Verdict,
    rows: &mut Vec<TableStream>,
) -> bool {
    let Some(row) = core.rows.get(table) else { return false };

    // The lock has rejected a new shard (no `before`), for example one created with an outdated
    // definition. It is copied automatically once its definition fits, unless other tables
    // would have to be copied with it.
    if let (TableState::AtShardDdl(ddl), Verdict::NeedsCopy { reason }) =
        (&row.reason.state, verdict)
        && ddl.before.is_none()
        && core.copy_planner().copy_fk_group(table).len() == 1
    {
        let membership =
            JoinState::Rejected { table_def: ddl.after.clone(), reason: reason.clone() };
        core.copies.insert(table.clone(), Attempts { membership, ..Attempts::default() });

        let mut row = row.clone();
        give_up_binlog(
            &mut row,
            TableState::Copy {
                can_resume: false,
                is_added: true,
                is_repair: false,
                is_ordered: false,
            },
        );
        rows.push(row);

        return true;
    }

    if !matches!(row.reason.state, TableState::Copy { can_resume: false, .. }) {
        return false;
    }

    let attempts = core.copies.entry(table.clone()).or_default();
    attempts.membership = match (&mut attempts.membership, verdict) {
        // The lock has stopped a shard that had joined. A candidate then has to ask again; for
        // another table, the caller handles the verdict.
        (JoinState::Joined(_), Verdict::NeedsCopy { .. }) if row.is_candidate() => JoinState::Out,
        (JoinState::Joined(_), Verdict::NeedsCopy { .. }) => return false,
        (JoinState::Joining { table_def, number: own, .. }, Verdict::Skip { number })
            if *own == *number =>
        {
            // End the backoff, so that the copy starts at once.
            attempts.wait.1 = attempts.wait.0;
            JoinState::Joined(table_def.clone())
        }
        (JoinState::Joining { table_def, .. }, Verdict::NeedsCopy { reason }) => {
            JoinState::Rejected { table_def: table_def.clone(), reason: reason.clone() }
        }
        (JoinState::Joining { reason: known, .. }, Verdict::Suspend { reason }) => {
            *known = Some(reason.clone());
            return true;
        }
        _ => return true,
    };

    core.revision += 1;
    true
}
