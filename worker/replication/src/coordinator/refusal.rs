//! Decides how to react when a stream cannot apply a row or a DDL.
//!
//! Depending on the error, `on-refused-row` and `on-refused-ddl`, the stream restarts, the affected
//! tables are suspended while the others continue, or the subtask fails. Tables that only a new
//! copy can bring past a DDL are copied automatically.
//!
//! For a shard of a merged table, a duplicate key is retried for a while, and another rejected row
//! first restarts the stream.
//!
//! A row or DDL is refused if the target rejects it, or DM cannot translate it.

use std::time::Duration;

use dm_fence::{SequenceNumber, StreamId};
use dm_model::{ExponentialBackoff, TableName, UnixMillis, error::Report};

use super::Coordinator;
use crate::{
    source::missing_rows::MissingRows,
    stop::{
        EXCHANGED, INCOMPLETE_CASCADE, LOST_CANDIDATE_ROWS, REFILLED, RunError, UNLOGGED_SHARD,
    },
    table_stream::WITHHELD,
    table_stream::{AutoCopy, TableState},
    tables::catalog::may_join,
};

/// Maximum number of stream restarts per table. A restart rereads the merged table, which other
/// shards may have altered.
const MAX_RESTARTS: u32 = 3;
/// With `on-refused-row: stop`, how long a shard's duplicate key is retried. It outlasts the
/// failover of the worker that has the other shard.
const DUPLICATE_KEY_TIMEOUT_MS: i64 = 10_000;
/// The errors that a copy resolves: the target has no equivalent of a DDL, another table of the
/// DDL was copied later, or the DDL *refills* a name: it gives a replicated name to another table,
/// which needs a copy.
const RESOLVED_BY_COPY: [u32; 3] = [dm_translate::Unsupported::CODE, COPIED_LATER, REFILLED];
const COPIED_LATER: u32 = 60701;
const BACKOFF: ExponentialBackoff =
    ExponentialBackoff::new(Duration::from_millis(500), Duration::from_secs(15));

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RefusalKind {
    Row,
    /// A row whose key is in the target already, and its source transaction.
    DuplicateKey(SequenceNumber),
    Ddl,
    /// A DDL whose constraint may have a name that another table has.
    NameInUse,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Reaction {
    /// The stream restarts from its committed progress.
    Restart,
    /// These tables leave the stream, and the others continue.
    Suspend { tables: Vec<TableName>, state: TableState },
    /// These tables leave the stream, and try again when their partners have caught up or are in
    /// their stream.
    Follow { tables: Vec<TableName>, partners: Vec<TableName> },
    /// These tables leave the stream for an [automatic copy](AutoCopy).
    Copy(Vec<TableName>),
    /// The unfinished copy of these tables begins again: they get a [restart
    /// marker](dm_fence::Restart) which says that their rows must be deleted first. The stream
    /// restarts too.
    RestartCopy(Vec<TableName>),
    /// These tables were created without the binlog, and become candidates.
    Nominate(Vec<TableName>),
    /// These tables have exchanged a partition. They leave their merged tables and join again, if
    /// DM may delete their rows. Otherwise they are suspended, whatever `on-refused-ddl` says.
    Exchange(Vec<TableName>),
    /// A DDL removes rows of these candidates which the task would have kept. That is recorded, and
    /// the stream restarts.
    RecordLoss(Vec<TableName>),
    /// These tables have the rows of excluded ones. They leave the stream with its error, whatever
    /// `on-refused-ddl` says.
    Withhold(Vec<TableName>),
    /// The binlog lacks rows of these tables, so they leave the stream whatever `on-refused-…`
    /// says. Unless their copy `is_automatic`, they wait for `table copy` with the stream's error.
    Replace { tables: Vec<TableName>, is_automatic: bool },
    /// The subtask stops with the stream's error.
    Fail,
}

/// A non-retryable error that stopped a stream.
#[derive(Debug)]
pub struct StreamFailure<'a> {
    pub stream: StreamId,
    pub report: &'a Report,
    /// The tables that have caused it.
    pub refused: Option<(Vec<TableName>, RefusalKind)>,
    /// The task has `on-refused-row: suspend`.
    pub suspends_at_row: bool,
    /// The task has `on-refused-ddl: suspend`.
    pub suspends_at_ddl: bool,
    /// The task has a `max-move-time`: the application moves rows between shards, so a duplicate
    /// key is retried beyond `DUPLICATE_KEY_TIMEOUT_MS`.
    pub expects_moves: bool,
}

/// A shard's wait for a key that another shard holds.
#[derive(Debug)]
pub struct KeyWait {
    pub report: Report,
    /// The furthest transaction that was refused, and when it was first refused.
    pub transaction: SequenceNumber,
    pub since: UnixMillis,
}

/// The tries for one table since it was last in the main stream, or since its target has changed.
#[derive(Debug)]
pub(super) struct Retries {
    n_restarts: u32,
    backoff: ExponentialBackoff,
    /// Start and end of the backoff.
    wait: (UnixMillis, UnixMillis),
    /// The transaction at which the last try began, and since when nothing has advanced that could
    /// free the key.
    stuck: (Option<SequenceNumber>, UnixMillis),
    key_wait: Option<KeyWait>,
    /// The transaction at which the last try has met a duplicate key.
    pub(super) refused: Option<SequenceNumber>,
}

impl Retries {
    /// A clock that was set back ends the wait.
    pub(super) fn is_due(&self, now: UnixMillis) -> bool {
        !(self.wait.0..self.wait.1).contains(&now)
    }

    /// Records a duplicate key, and schedules the next try.
    fn wait_for_key(&mut self, transaction: SequenceNumber, report: &Report, now: UnixMillis) {
        if self.key_wait.as_ref().is_none_or(|wait| wait.transaction < transaction) {
            self.key_wait = Some(KeyWait { report: report.clone(), transaction, since: now });
            self.backoff.reset();
        }

        // A retry first commits the transactions before the one that was refused (its *prefix*). If
        // it has now failed at an earlier transaction, the next prefix is shorter, and may succeed
        // at once.
        let is_earlier = self.refused.replace(transaction) > Some(transaction);
        let pause = if is_earlier { Duration::ZERO } else { self.backoff.after_failure() };
        let pause_ms = i64::try_from(pause.as_millis()).unwrap_or_default();
        self.wait = (now, UnixMillis(now.0.saturating_add(pause_ms)));
    }
}

impl RunError {
    /// Describes the automatic copy that replaces the refused DDL. After a DDL that the target does
    /// not support, the copy re-creates the target table.
    pub fn auto_copy(&self) -> AutoCopy {
        let recreates = self.report.code == dm_translate::Unsupported::CODE;
        AutoCopy { altered: self.altered.clone(), recreates }
    }

    /// The tables that caused the error, and whether a row or a DDL was refused.
    pub fn refusal(&self) -> Option<(Vec<TableName>, RefusalKind)> {
        let kind = if self.ddl.is_some() { RefusalKind::Ddl } else { RefusalKind::Row };
        (!self.tables.is_empty()).then(|| (self.tables.clone(), kind))
    }
}

impl Coordinator {
    /// Chooses the reaction, and counts it against the table's retries. A shard's duplicate key is
    /// retried because the row may be moving from another shard, whose DELETE has not been applied
    /// yet.
    pub fn on_failure(&mut self, failure: StreamFailure<'_>, now: UnixMillis) -> Reaction {
        let StreamFailure {
            stream,
            report,
            refused,
            suspends_at_row,
            suspends_at_ddl,
            expects_moves,
        } = failure;
        let suspend = |tables| Reaction::Suspend {
            tables,
            state: TableState::Refused(Box::new(report.clone())),
        };

        let Some((tables, kind)) = refused else {
            if stream == StreamId::MAIN {
                return Reaction::Fail;
            }
            // For example, the catch-up stream's binlog was purged. The main stream can continue
            // without it.
            return suspend(self.tables_of(stream).map(|row| row.table.clone()).collect());
        };

        // A cascade could not be replayed on tables whose copy is unfinished.
        if report.code == INCOMPLETE_CASCADE {
            return Reaction::RestartCopy(tables);
        }

        if report.code == UNLOGGED_SHARD && tables.iter().all(|it| self.is_unlogged(it)) {
            return Reaction::Nominate(tables);
        }

        if report.code == LOST_CANDIDATE_ROWS {
            return Reaction::RecordLoss(tables);
        }

        if report.code == EXCHANGED {
            let replicated = tables.into_iter().filter(|table| self.target_of(table).is_some());
            return Reaction::Exchange(replicated.collect());
        }

        if report.code == WITHHELD {
            return Reaction::Withhold(tables);
        }

        // A reverse task stops instead, because its target may have the only copy of a late write.
        if MissingRows::is_cause_of(report.code)
            && !self.config.is_reverse
            && tables.iter().all(|it| self.target_of(it).is_some())
        {
            let may_copy = |table: &TableName| {
                self.copy_planner().allows_auto_copy(table)
                    || (may_join(&self.config, table)
                        && AutoCopy::obstacle_in_task(&self.config, table).is_none())
            };
            return Reaction::Replace { is_automatic: tables.iter().all(may_copy), tables };
        }

        if RESOLVED_BY_COPY.contains(&report.code) {
            // The tables of an online schema change tool have no target.
            let copied: Vec<TableName> =
                tables.iter().filter(|it| self.target_of(it).is_some()).cloned().collect();

            // One RENAME may refill shards and other tables.
            let may_copy = |table: &TableName| {
                self.copy_planner().allows_auto_copy(table)
                    || (report.code != dm_translate::Unsupported::CODE
                        && may_join(&self.config, table)
                        && AutoCopy::obstacle_in_task(&self.config, table).is_none())
            };
            let has_own_target = copied.iter().any(|it| self.copy_planner().allows_auto_copy(it));
            if has_own_target && copied.iter().all(may_copy) {
                return Reaction::Copy(copied);
            }
        }

        // A DDL of these shards has come just before the snapshot with which another one joined.
        if report.code == COPIED_LATER && tables.iter().all(|it| may_join(&self.config, it)) {
            let state = TableState::Copy {
                can_resume: false,
                is_added: false,
                is_repair: false,
                is_ordered: false,
            };
            return Reaction::Suspend { tables, state };
        }

        // The source may have freed the constraint name by a DDL on a lagging table, which the
        // target has not seen yet.
        let partners = if kind == RefusalKind::NameInUse {
            behind_in_schemas(self, stream, &tables)
        } else {
            Vec::new()
        };
        if !partners.is_empty() {
            return Reaction::Follow { tables, partners };
        }

        let next = tables.first().and_then(|table| self.row(table)?.next_transaction());
        let may_be_freed =
            tables.first().is_some_and(|table| is_other_shard_catching_up(self, stream, table));

        match (kind, tables.first().and_then(|table| retries_of_shard(self, table, now))) {
            (RefusalKind::DuplicateKey(transaction), Some(retries)) => {
                // The timeout begins again while another shard catches up, whose DELETE may free
                // the key, and whenever the table has advanced since the last try.
                if may_be_freed || next.is_none() || retries.stuck.0 != next {
                    retries.stuck = (next, now);
                }

                if !suspends_at_row
                    && !expects_moves
                    && now.0 - retries.stuck.1.0 >= DUPLICATE_KEY_TIMEOUT_MS
                {
                    return Reaction::Fail;
                }

                retries.wait_for_key(transaction, report, now);

                Reaction::Suspend {
                    tables,
                    state: TableState::DuplicateKey(Box::new(report.clone())),
                }
            }
            (RefusalKind::Row, Some(retries)) if retries.n_restarts < MAX_RESTARTS => {
                retries.n_restarts += 1;
                Reaction::Restart
            }
            (RefusalKind::Row | RefusalKind::DuplicateKey(_), _) if suspends_at_row => {
                suspend(tables)
            }
            (RefusalKind::Ddl | RefusalKind::NameInUse, _) if suspends_at_ddl => suspend(tables),
            (
                RefusalKind::Row
                | RefusalKind::DuplicateKey(_)
                | RefusalKind::Ddl
                | RefusalKind::NameInUse,
                _,
            ) => Reaction::Fail,
        }
    }

    /// The table's latest wait for a key since it has left the main stream. It is over once the
    /// table has passed the wait's transaction.
    pub fn key_wait(&self, table: &TableName) -> Option<&KeyWait> {
        self.retries.get(table)?.key_wait.as_ref()
    }
}

/// Whether the table is suspended at an EXCHANGE PARTITION, and rejoins as soon as DM has the
/// permit to delete its rows. A task that keeps departed rows also keeps those of a partition.
pub fn rejoins_after_exchange(core: &Coordinator, table: &TableName) -> bool {
    let state = core.row(table).map(|row| &row.reason.state);
    core.config.merges.deletes_departed
        && matches!(state, Some(TableState::Refused(report)) if report.code == EXCHANGED)
}

fn is_other_shard_catching_up(core: &Coordinator, stream: StreamId, table: &TableName) -> bool {
    let mut others = core
        .rows()
        .filter(|row| row.is_detached() && row.stream().is_some_and(|other| other != stream));
    others.any(|row| core.target_of(&row.table) == core.target_of(table))
}

/// Tables that are catching up outside the stream, with targets in the same schemas as
/// `tables`. One of their next DDLs may free a name.
fn behind_in_schemas(core: &Coordinator, stream: StreamId, tables: &[TableName]) -> Vec<TableName> {
    let schema =
        |table: &TableName| core.target_of(table).map(|target| target.schema.to_lowercase());
    let schemas: Vec<String> = tables.iter().filter_map(schema).collect();
    let behind = core
        .rows()
        .filter(|row| row.is_detached() && row.is_on_its_way() && row.stream() != Some(stream));

    behind
        .map(|row| row.table.clone())
        .filter(|table| schema(table).is_some_and(|name| schemas.contains(&name)))
        .collect()
}

/// `None` unless a shard-DDL lock guards the table's target.
fn retries_of_shard<'a>(
    core: &'a mut Coordinator,
    table: &TableName,
    now: UnixMillis,
) -> Option<&'a mut Retries> {
    core.target_of(table)
        .filter(|it| core.config.merges.is_sharded && core.merged_targets().contains(it))?;
    Some(core.retries.entry(table.clone()).or_insert(Retries {
        n_restarts: 0,
        backoff: BACKOFF,
        wait: (now, now),
        stuck: (None, now),
        key_wait: None,
        refused: None,
    }))
}
