//! Executes the planner's actions, by which shards leave and join their merged tables
//! (internals/shard-merge.md, "The planner").
//!
//! This is the I/O layer around `dm_replication::coordinator::Planner`. The main stream reads which
//! tables are candidates when it opens, so it is closed whenever that changes elsewhere.
//!
//! To *nominate* a table makes it a candidate. `core` is the coordinator.

mod reading;

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use dm_fence::{SequenceNumber, StreamId, TableProgress};
use dm_merge::wait::Subject;
use dm_model::{
    TableName,
    error::{Report, Retry},
};
use dm_mysql::connector::background;
use dm_replication::{
    apply::batch::Metadata,
    coordinator::{Action, Coordinator, Inspection, Join, Planner, Rejoin},
    table_copy::Error,
    table_stream::{Arrival, TableState, TableStream},
};
use dm_runtime::clock;
use dm_store::fence::{
    chunk,
    copy_incident::{self, Incident},
    departure, table_check,
};
use dm_subtask::{
    end::{EarlyEnd, UnitEnd},
    log_field,
    ownership::Ownership,
    status::ShardChange,
};
use tokio::{task::JoinSet, time::Instant};
use tracing::{Instrument, debug, info, warn};

use super::{BUG, StreamActivity, Streams};
use crate::{departures::gate, look_ahead::LogAhead, table_copy::CopyEnd, table_defs};

/// The shortest pause between two inspections: while a shard waits to join, and otherwise.
const SHORT_PAUSE: Duration = Duration::from_millis(500);
const LONG_PAUSE: Duration = Duration::from_secs(3);
/// On a server with many tables, the pause is this multiple of the last inspection's duration.
const SHORT_FACTOR: u32 = 3;
const LONG_FACTOR: u32 = 30;

/// The in-memory state of joining. Dropping it cancels the inspection.
pub(super) struct Joining {
    pub(super) planner: Planner,
    /// The candidates have changed, and the main stream does not know.
    pub(super) is_main_outdated: bool,
    inspection: JoinSet<Inspected>,
    /// Kept between inspections, so that each scans only the new part of a backlog.
    log: Option<Box<LogAhead>>,
    /// When the last inspection has ended, and how long it took.
    last: Option<(Instant, Duration)>,
    /// The candidates whose copy is being prepared.
    copied: Vec<TableName>,
    /// The candidates that have had no row since their CREATE TABLE. A new owner of the subtask
    /// assumes that all have rows.
    empty: BTreeSet<TableName>,
}

struct Inspected {
    result: Result<Inspection, EarlyEnd>,
    /// Without the scan of backlogs, which the next inspection does not repeat.
    took: Duration,
    log: Option<Box<LogAhead>>,
}

impl Joining {
    pub(super) fn new(ownership: &Ownership) -> Self {
        Self {
            planner: Planner::new(ownership.config.max_move_time),
            is_main_outdated: false,
            inspection: JoinSet::new(),
            log: None,
            last: None,
            copied: Vec::new(),
            empty: BTreeSet::new(),
        }
    }

    pub(super) fn note_rows(&mut self, candidate: TableName, is_empty: bool) {
        if is_empty {
            self.empty.insert(candidate);
        } else {
            self.empty.remove(&candidate);
        }
    }

    /// For a stream that opens.
    pub(super) fn empty_candidates(&self, core: &Coordinator) -> BTreeSet<TableName> {
        let is_new = |table: &&TableName| core.arrival(table) == Some(Arrival::New);
        self.empty.iter().filter(is_new).cloned().collect()
    }

    /// Discards the running inspection, which may show these tables as they were before.
    fn forget(&mut self, tables: &[TableName]) {
        self.planner.forget(tables);
        self.empty.retain(|table| !tables.contains(table));
        self.inspection = JoinSet::new();
    }
}

/// Inspects the servers when that is due, and acts on the results.
pub(super) async fn steer(streams: &mut Streams) -> Result<(), EarlyEnd> {
    if let Some(table) = streams.joining.copied.first() {
        if streams.copy.as_ref().is_some_and(|copy| copy.progress_of(table).is_some()) {
            return Ok(());
        }
        end_join(streams).await?;
    }
    if std::mem::take(&mut streams.joining.is_main_outdated) {
        streams.close_stream(StreamId::MAIN).await?;
    }

    take_inspection(streams)?;
    while let Some(action) = next_action(streams) {
        match action {
            Action::Nominate(tables) => {
                streams.close_stream(StreamId::MAIN).await?;
                nominate_unlogged(streams, tables).await?;
            }
            Action::Rejoin(planned) => drop(Box::pin(rejoin(streams, planned)).await?),
            Action::RemoveGone => remove_gone(streams).await?,
            Action::Join(join) => return start_join(streams, join).await,
        }
    }

    inspect_if_due(streams);
    Ok(())
}

/// Makes candidates of a member and of the shards that its cascades reach, in any state. Returns
/// false, and changes nothing, if that is not permitted.
pub(super) async fn rejoin(streams: &mut Streams, planned: Rejoin) -> Result<bool, EarlyEnd> {
    if reading::is_cut_over(&streams.ownership).await? {
        return Ok(false);
    }

    let requests = planned.requests(&streams.core);
    let mut conn = streams.control.connect_reader().await?;
    let decisions = Box::pin(gate(&streams.ownership).decide(&mut conn, requests)).await?;
    let _closed = conn.disconnect().await;

    for reason in decisions.iter().filter_map(|decision| decision.permit.as_ref().err()) {
        debug!(shard = %planned.table, %reason, "a shard or its child cannot rejoin");
    }
    let cause = planned.cause;
    let refusals = decisions.into_iter().map(|decision| decision.permit.err());
    let Some(departures) = planned.permitted(refusals) else { return Ok(false) };

    let target = &streams.ownership.target;
    let shards: Vec<TableName> = departures.iter().map(|it| it.shard.clone()).collect();
    let mut statements: Vec<_> = shards.iter().map(|it| chunk::remove(target, it)).collect();
    statements.extend(departures.iter().flat_map(|it| departure::put(target, it)));

    streams.suspend(&shards, statements, |row| row.nominate(Arrival::Rejoin)).await?;
    info!(tables = log_field::list(&shards), reason = %cause, "shards leave, and are copied again");

    streams.joining.forget(&shards);
    shards.iter().for_each(|table| streams.core.forget_attempts(table));
    streams.close_stream(StreamId::MAIN).await?;

    Ok(true)
}

/// The error for a shard that has met a duplicate key, if the target keeps rows that may have it.
pub(super) fn kept_rows_error(streams: &Streams, table: &TableName) -> Option<Report> {
    let departure = streams.joining.planner.kept_departure(&streams.core, table)?;
    let config = &streams.ownership.config;
    let converges = config.reconciles_shards();

    let subject = Subject { subtask: &config.id, table, target: &departure.target, converges };
    Some(subject.kept_row(departure))
}

/// Makes candidates of tables that the binlog has not created. Their stream must be closed, so that
/// the coordinator knows all its commits.
pub(super) async fn nominate_unlogged(
    streams: &mut Streams,
    mut tables: Vec<TableName>,
) -> Result<(), EarlyEnd> {
    tables.retain(|table| streams.core.is_unlogged(table));
    info!(tables = log_field::list(&tables), "shards have appeared without a logged CREATE TABLE");
    streams.suspend(&tables, Vec::new(), |row| row.nominate(Arrival::Unlogged)).await
}

/// Records that a DDL removes rows of these candidates which the task would have kept. The stream
/// that has stopped at this DDL must be closed, and passes it when it opens again.
pub(super) async fn record_loss(
    streams: &mut Streams,
    mut tables: Vec<TableName>,
) -> Result<(), EarlyEnd> {
    tables.retain(|table| streams.core.is_candidate(table));
    let target = &streams.ownership.target;
    let incidents =
        tables.iter().map(|it| copy_incident::add(target, it, Incident::RemovedRows)).collect();
    streams.suspend(&tables, incidents, |row| row.reason.has_lost_rows = true).await?;

    for table in &tables {
        warn!(%table, "the source has removed rows of a new shard before they were copied");
        let line = format!("{table} {}", copy_incident::REMOVED_ROWS);
        streams.ddl_log.report(std::slice::from_ref(&line));
        streams.ownership.context.cell.update(|view| view.progress.copy_incidents.push(line));
    }

    Ok(())
}

/// Records why a copy has not made members of these candidates. They leave the lock, and ask again
/// after a pause.
pub(super) fn on_copy_end(
    streams: &mut Streams,
    tables: &[TableName],
    ended: Result<CopyEnd, Report>,
) {
    let error = match ended {
        Ok(CopyEnd::Prepared) => return,
        Ok(CopyEnd::Unnecessary | CopyEnd::NeedsTables(_) | CopyEnd::NeedsLock(_)) => {
            Error::NotNow("the source has changed a table meanwhile".to_owned()).into()
        }
        Err(error) => error,
    };

    warn!(tables = log_field::list(tables), %error, "new shards could not be copied");
    streams.core.copy_failed(tables, &error, clock::wall());
}

fn next_action(streams: &mut Streams) -> Option<Action> {
    let Streams { core, joining, running, copy, rounds, .. } = streams;
    let activity = StreamActivity { running, copy: copy.as_ref(), rounds };
    joining.planner.next_action(core, &activity, clock::wall())
}

fn inspect_if_due(streams: &mut Streams) {
    let Streams { core, joining, config, ownership, running, copy, rounds, .. } = streams;
    let (pause, factor) = if joining.planner.awaits_inspection(core) {
        (SHORT_PAUSE, SHORT_FACTOR)
    } else {
        (LONG_PAUSE, LONG_FACTOR)
    };

    let is_needed = config.merges.is_reconciled || core.candidates().next().is_some();
    let is_due = joining.last.is_none_or(|(at, took)| at.elapsed() >= pause.max(took * factor));
    if !is_needed || !is_due || !joining.inspection.is_empty() {
        return;
    }

    // Departures matter only to a table that waits.
    let needs_target = rounds.is_first_copy() || core.rows().any(TableStream::is_detached);
    let candidates = core.candidates().cloned().collect();
    let activity = StreamActivity { running, copy: copy.as_ref(), rounds };
    let backlogs = joining.planner.backlogs(core, &activity, clock::wall());
    let new_log = || Box::new(LogAhead::new(ownership.source.clone(), Arc::clone(config)));
    let former_log = joining.log.take();
    let mut log = (!backlogs.is_empty()).then(|| former_log.unwrap_or_else(new_log));

    let ownership = Arc::clone(ownership);
    let config = Arc::clone(config);
    let inspect = background::run(async move {
        let began = Instant::now();
        let mut result = reading::of_source(&ownership, &config, candidates).await;
        if needs_target && let Ok(mut inspection) = result {
            let added = Box::pin(reading::add_target(&ownership, &config, &mut inspection)).await;
            result = added.map(|()| inspection);
        }

        let took = began.elapsed();
        if let (Ok(inspection), Some(log)) = (&mut result, &mut log) {
            Box::pin(reading::add_backlogs(&ownership, log, backlogs, inspection)).await;
        }
        Inspected { result, took, log }
    });
    joining.inspection.spawn(inspect.in_current_span());
}

/// Passes the result of an inspection that has ended to the planner.
fn take_inspection(streams: &mut Streams) -> Result<(), EarlyEnd> {
    let Streams { core, joining, lock, running, copy, rounds, .. } = streams;
    let Some(ended) = joining.inspection.try_join_next() else { return Ok(()) };
    let Inspected { result, took, log } = ended.map_err(|_| {
        Report::new(BUG, Retry::Backoff, "the inspection of new shards ended unexpectedly")
    })?;

    // A timeout says nothing about the cost of the next inspection.
    joining.last = Some((Instant::now(), if result.is_ok() { took } else { Duration::ZERO }));
    joining.log = log;
    match result {
        Ok(mut inspection) => {
            inspection.vacated.retain(|target| !lock.is_drop_refused(target));
            let activity = StreamActivity { running, copy: copy.as_ref(), rounds };
            let now = (clock::monotonic_ms(), clock::wall());
            joining.planner.on_inspection(core, inspection, &activity, now);
        }
        Err(EarlyEnd::End(UnitEnd::Failed(failure))) => {
            if joining.planner.on_failed_inspection(failure.report.clone()) {
                warn!(error = %failure.report, "cannot look for new shards");
            }
        }
        Err(early_end) => return Err(early_end),
    }

    Ok(())
}

/// Ends the candidacy of tables that the source no longer has. The main stream applies a later
/// table of the same name.
async fn remove_gone(streams: &mut Streams) -> Result<(), EarlyEnd> {
    let resume = streams.close_stream(StreamId::MAIN).await?;
    let gone = streams.joining.planner.gone(&streams.core, resume.low_watermark);
    streams.joining.forget(&gone);

    // The stream may have skipped another CREATE TABLE since the inspection.
    let gone = Box::pin(reading::absent(&streams.ownership, &streams.config, gone)).await?;

    let target = &streams.ownership.target;
    let ends: Vec<_> = gone
        .iter()
        .filter_map(|it| Planner::end_of(&streams.core, it, resume.low_watermark))
        .collect();
    let mut statements = table_defs::put(target, &ends, &[]);
    statements.extend(gone.iter().map(|table| chunk::remove(target, table)));

    let progress = TableProgress::at(TableProgress::of_stream(&resume).start);
    let returned = |table: &TableName| {
        let state = TableState::Applied(StreamId::MAIN);
        TableStream::new(table.clone(), progress.clone(), state, clock::wall())
    };

    streams.commit(gone.iter().map(returned).collect(), statements).await?;
    streams.core.committed(Metadata { table_defs: ends, suspended: Vec::new() });
    info!(tables = log_field::list(&gone), "new shards are gone before their copy");

    Ok(())
}

/// Suspends the members that foreign keys connect with the candidates, and starts to prepare the
/// copy. The *descendants* are those members that cascades from a candidate reach.
async fn start_join(streams: &mut Streams, join: Join) -> Result<(), EarlyEnd> {
    let Join { candidates, members, descendants, other_parents } = join;
    streams.joining.inspection = JoinSet::new();
    if reading::is_cut_over(&streams.ownership).await? {
        let error = Error::NotNow("the task was cut over".to_owned());
        on_copy_end(streams, &candidates, Err(error.into()));
        return Ok(());
    }

    // Descendants miss the cascades between their suspension and the snapshot, and have missed
    // those that passed through a candidate. So each gets a check: a later comparison with the
    // source.
    let target = &streams.ownership.target;
    let checks = descendants.into_iter().map(|table| (table, SequenceNumber(0)));
    let mut statements: Vec<_> =
        checks.clone().map(|(table, number)| table_check::put(target, &table, number)).collect();
    for table in &candidates {
        if streams.core.arrival(table) == Some(Arrival::Unlogged) {
            statements.push(copy_incident::add(target, table, Incident::UnloggedLoad));
        }
    }

    streams.suspend(&members, statements, |_| {}).await?;
    streams.core.add_checks(checks);

    // Closing their stream may reveal that a member has stopped at a DDL.
    let is_ready =
        |table| streams.core.row(table).is_some_and(|row| row.reason.state == TableState::Ready);
    if !members.iter().all(is_ready) {
        return Ok(());
    }

    match streams.core.copy_planner().copy_order(&candidates) {
        Ok(mut order) => {
            info!(tables = log_field::list(&candidates), "new shards fit, and are copied");
            order.complete = [members.clone(), other_parents].concat();
            streams.core.hold_for_join(members);
            streams.joining.copied.clone_from(&candidates);
            streams.start_copy(candidates, order).await
        }
        Err(error) => {
            on_copy_end(streams, &candidates, Err(error));
            Ok(())
        }
    }
}

/// The preparation of the copy has ended or was cancelled. Only the tables' rows say whether it has
/// committed.
async fn end_join(streams: &mut Streams) -> Result<(), EarlyEnd> {
    let copied = std::mem::take(&mut streams.joining.copied);
    streams.core.hold_for_join(Vec::new());

    for table in &copied {
        if streams.core.is_candidate(table) {
            streams.core.withdraw(table);
            continue;
        }

        streams.joining.is_main_outdated = true;
        streams.joining.empty.remove(table);
        streams.rounds.begin_anew(table);
        streams.ownership.context.cell.recent_ddls().shard_changed(ShardChange::Joined, table);
        if let Some(number) = streams.core.tables_to_check().remove(table) {
            streams.end_check(table, number).await?;
        }
    }

    Ok(())
}
