//! Alternates between a stream that has unfinished tables and the rounds that copy them
//! (internals/exactly-once.md rule 11).
//!
//! For the full copy that is the main stream. For `table copy` it is a catch-up stream, so that
//! other tables do not wait. A stream reads the covered ranges when it opens, and they grow only
//! while it is closed at the round's view. Nothing here is stored: after a crash the stream simply
//! opens with the ranges that are committed.
//!
//! A table is *unfinished* while chunks of it remain to be copied. The *first copy* is the task's
//! full copy. A round has two halves: a Tokio task (`task`) opens the view and copies, and this
//! file moves the stream to the positions that the task requests. `streams.core` is the
//! coordinator.

pub(super) mod misfits;
pub(super) mod newer_rows;
mod renamed_away;
mod step_timeout;
mod task;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use dm_copy::{Copier, MAX_FAILED_ROUNDS, N_WRITERS, RoundKind};
use dm_copy_plan::{
    Chunk,
    coverage::{Coverage, Unfinished},
    position::SnapshotPosition,
};
use dm_fence::{ReadPoint, Restart, StreamId};
use dm_merge::wait::Wait;
use dm_model::{
    ExponentialBackoff, TableName,
    error::{Report, Retry},
};
use dm_replication::{
    engine::{Blocked, Input, ReaderPause},
    table_copy::Error,
    table_stream::{TableState, TableStream, TargetRows},
};
use dm_schema::StoredTableDef;
use dm_store::fence::stream;
use dm_subtask::{
    end::{EarlyEnd, Stop, UnitEnd},
    fail_point, log_field,
    ownership::Ownership,
};
use tokio::{
    sync::mpsc,
    task::JoinSet,
    time::{Instant, timeout},
};
use tokio_util::sync::CancellationToken;
use tracing::{Instrument, info, warn};

use self::{
    step_timeout::StepTimeout,
    task::{Advance, Permit, RoundTask},
};
use super::{BUG, Streams, idle_row, joining::kept_rows_error, table_defs, upgrade::UpgradeWait};

const BACKOFF: ExponentialBackoff =
    ExponentialBackoff::new(Duration::from_millis(250), Duration::from_secs(30));
/// How often a table copy is tried with rows that a merged table refuses. They may be moving
/// between shards.
const MAX_REFUSALS: u32 = 4;
/// A round that has to end gets this long to finish its transactions.
const GRACE: Duration = Duration::from_secs(9);

pub(super) struct Rounds {
    pub(super) copier: Arc<Copier>,
    /// Tables whose automatic copy is prepared, and is reported when it is complete.
    pub(super) automatic: Vec<TableName>,
    /// Present while automatic copies wait for the rest of an application's upgrade.
    pub(super) upgrade: Option<UpgradeWait>,
    is_first_copy: bool,
    unfinished: Unfinished,
    running: Option<RunningRound>,
    /// All streams stay closed until the indexes that the full copy has deferred are built. With
    /// `task-mode: full`, it stays set after the copy, because nothing is replicated then.
    waits_for_indexes: bool,
    /// The earliest start of the next round.
    due_at: Instant,
    backoff: ExponentialBackoff,
    /// The time limit for opening a view.
    to_open: StepTimeout,
    /// The time limit for replicating up to an open view.
    to_reach: StepTimeout,
    /// The error of the last round, and how many rounds in a row have failed.
    failure: Option<(Report, u32)>,
    /// When [`newer_rows::remove_passed`] last read the stored progress.
    progress_read_at: Instant,
}

struct RunningRound {
    stream: StreamId,
    tables: BTreeSet<TableName>,
    /// Where the stream was last asked to stop.
    stop_at: Option<SnapshotPosition>,
    phase: Phase,
    task: JoinSet<Result<bool, EarlyEnd>>,
    /// The task's result once it has ended: whether the copy has advanced.
    outcome: Option<Result<bool, EarlyEnd>>,
    requests: mpsc::Receiver<Advance>,
    drain: CancellationToken,
}

enum Phase {
    /// The task catches up, or opens its view.
    Preparing,
    /// The task has asked for a position, and the stream has not been told yet.
    Requested(Advance),
    /// The stream replicates up to the requested position. The second field is its state once it
    /// has stopped there.
    Advancing(Advance, Option<Box<ReaderPause>>),
    /// The stream is closed, and chunks are written.
    Copying,
}

impl Rounds {
    pub(super) fn new(
        ownership: &Ownership,
        copier: Copier,
        unfinished: Unfinished,
        upgrade: Option<UpgradeWait>,
    ) -> Self {
        let is_first_copy = ownership.copy.as_ref().is_some_and(|copy| copy.is_running);
        Self {
            copier: Arc::new(copier),
            automatic: Vec::new(),
            upgrade,
            is_first_copy,
            unfinished,
            running: None,
            waits_for_indexes: false,
            due_at: Instant::now(),
            backoff: BACKOFF,
            to_open: StepTimeout::new("open the read view", ownership.config.dump.max_view_age),
            to_reach: StepTimeout::new(
                "replicate up to the read view",
                ownership.config.dump.max_view_age,
            ),
            failure: None,
            progress_read_at: Instant::now(),
        }
    }

    /// Whether the task's full copy still lacks rows or indexes.
    pub(super) fn is_first_copy(&self) -> bool {
        self.is_first_copy
    }

    pub(super) fn is_running(&self) -> bool {
        self.running.is_some()
    }

    pub(super) fn is_unfinished(&self, table: &TableName) -> bool {
        self.unfinished.contains_key(table)
    }

    /// Whether the target has all keys of the table, and rounds have yet to replace some of its
    /// rows.
    pub(super) fn overwrites(&self, table: &TableName) -> bool {
        matches!(
            self.unfinished.get(table),
            Some(Coverage::Ranges(ranges)) if *ranges == [Chunk::ALL]
        )
    }

    /// Takes what was just read from the target. While chunks are written, that may already be
    /// outdated.
    pub(super) fn set_unfinished(&mut self, unfinished: Unfinished) {
        if self.copying().is_none() {
            self.unfinished = unfinished;
        }
    }

    /// Marks the tables as unfinished whose copy a committed DDL has restarted, either wholly or
    /// for an exchanged partition.
    pub(super) fn note_restarts(&mut self, table_defs: &[StoredTableDef]) {
        for StoredTableDef { table, restarts_copy, exchanged_partition, .. } in table_defs {
            let exchanged = |name: &str| Coverage::after_exchange(self.unfinished.get(table), name);
            let coverage = restarts_copy
                .map(Coverage::Restart)
                .or(exchanged_partition.as_deref().map(exchanged));
            self.unfinished.extend(coverage.map(|coverage| (table.clone(), coverage)));
        }
    }

    /// Lets the table's first round start at once, without the backoff and the wait for a key that
    /// an earlier attempt has caused.
    pub(super) fn begin_anew(&mut self, table: &TableName) {
        self.copier.forget_key_wait(table);
        self.due_at = Instant::now();
        self.backoff.reset();
    }

    /// Whether the main stream must stay closed. Catch-up streams depend on it.
    pub(super) fn stops_all_streams(&self) -> bool {
        self.waits_for_indexes || self.copying().is_some_and(|round| round.stream == StreamId::MAIN)
    }

    /// The position that the stream must not pass.
    pub(super) fn stop_at(&self, stream: StreamId) -> Option<&SnapshotPosition> {
        self.running.as_ref().filter(|round| round.stream == stream)?.stop_at.as_ref()
    }

    /// Records that the stream has stopped at `position`, if the round is waiting for that.
    pub(super) fn note_pause(
        &mut self,
        stream: StreamId,
        (position, reached): (SnapshotPosition, ReaderPause),
    ) {
        if let Some(Phase::Advancing(request, pause)) = self.phase_of(stream)
            && request.position == position
        {
            *pause = Some(Box::new(reached));
        }
    }

    /// The stream has ended. Its next run stops at the same position, and reports that again.
    pub(super) fn forget_pause(&mut self, stream: StreamId) {
        if let Some(Phase::Advancing(_, pause)) = self.phase_of(stream) {
            *pause = None;
        }
    }

    /// Why the full copy is not advancing, if a round has failed.
    pub(super) fn first_copy_error(&self) -> Option<String> {
        let (error, _) = self.failure.as_ref()?;
        if !self.is_first_copy || self.copying().is_some() {
            return None;
        }

        Some(format!("{} (error {}). {}", error.message, error.code, error.workaround))
    }

    /// How far the copy of an unfinished table has got.
    pub(super) fn wait_of(&self, table: &TableName) -> Wait {
        let rows =
            if self.copier.was_finished(table) { (0, 0) } else { self.copier.rows_of(table) };
        match (rows, &self.failure) {
            (_, Some((error, _))) if self.copying().is_none() => {
                Wait::CopyRetry(Box::new(error.clone()))
            }
            ((0, 0), _) => Wait::Copy,
            ((n_copied, n_all), _) => {
                Wait::RunningCopy(format!("{n_copied} of about {n_all} rows of {table} are copied"))
            }
        }
    }

    /// Waits for a request or the end of the round's task. Cancel safe.
    pub(super) async fn changed(&mut self) {
        let Some(round) = self.running.as_mut().filter(|it| it.outcome.is_none()) else {
            return std::future::pending().await;
        };
        match round.requests.recv().await {
            Some(request) => round.phase = Phase::Requested(request),
            None => round.outcome = Some(round.join().await),
        }
    }

    /// Stops the round's task, between two transactions if possible.
    pub(super) async fn cancel(&mut self) {
        if let Some(round) = self.running.as_mut().filter(|it| it.outcome.is_none()) {
            round.drain.cancel();
            round.outcome = timeout(GRACE, round.join()).await.ok();
            round.task.shutdown().await;
        }
    }

    fn copying(&self) -> Option<&RunningRound> {
        self.running.as_ref().filter(|round| matches!(round.phase, Phase::Copying))
    }

    fn phase_of(&mut self, stream: StreamId) -> Option<&mut Phase> {
        self.running.as_mut().filter(|round| round.stream == stream).map(|round| &mut round.phase)
    }
}

impl RunningRound {
    async fn join(&mut self) -> Result<bool, EarlyEnd> {
        let panicked = || {
            Err(Report::new(BUG, Retry::Backoff, "a round of the copy ended unexpectedly").into())
        };
        self.task.join_next().await.and_then(Result::ok).unwrap_or_else(panicked)
    }
}

/// Advances the running round, and determines which streams and tables have to wait.
pub(super) async fn steer(streams: &mut Streams) -> Result<(), EarlyEnd> {
    if streams.rounds.is_first_copy || !streams.rounds.unfinished.is_empty() {
        streams.begin_control().await?;
    }

    if let Some(round) = &streams.rounds.running {
        let has_tables = streams.rounds.copying().is_some()
            || round.tables.iter().any(|it| streams.core.stream_of(it) == Some(round.stream));
        if round.outcome.is_none() && has_tables {
            advance_round(streams).await?;
        } else {
            end_round(streams).await?;
        }
    }

    Box::pin(newer_rows::remove_passed(streams)).await?;

    let Rounds { automatic, unfinished, .. } = &mut streams.rounds;
    for table in automatic.extract_if(.., |it| !unfinished.contains_key(it)) {
        streams.ddl_log.report(&[format!("{table}: the automatic copy is complete")]);
    }

    if streams.rounds.is_first_copy {
        steer_first_copy(streams).await
    } else {
        steer_table_copies(streams).await
    }
}

/// Starts a round for the unfinished tables of one stream, if one is due.
pub(super) fn start_next(streams: &mut Streams) {
    let rounds = &streams.rounds;

    // The main stream stays open for a while if tables are returning to it.
    let is_awaited = rounds.is_first_copy
        && rounds.due_at.elapsed() < streams.ownership.config.dump.max_view_age.max(GRACE)
        && StreamId::CATCH_UP.iter().any(|it| streams.running.get(*it).is_some());
    if rounds.is_running() || !is_round_due(streams) || is_awaited {
        return;
    }

    let stream_of = |table| {
        streams
            .core
            .stream_of(table)
            .filter(|stream| *stream == StreamId::MAIN || !rounds.is_first_copy)
    };

    // A table that keeps failing must not starve the others. After `MAX_REFUSALS` failures in a
    // row, each further failure therefore starts the round from the next unfinished table.
    let group_idx =
        rounds.failure.as_ref().map_or(0, |(_, n)| n.saturating_sub(MAX_REFUSALS)) as usize;
    let mut applied = rounds.unfinished.keys().filter_map(|it| Some((it, stream_of(it)?))).cycle();
    let Some((first, stream)) = applied.nth(group_idx) else { return };

    let mut tables: BTreeSet<_> =
        rounds.unfinished.keys().filter(|it| stream_of(it) == Some(stream)).cloned().collect();

    // After a failure the groups take turns, so that the error suspends only the one that causes
    // it.
    if rounds.failure.is_some() && !rounds.is_first_copy {
        tables = &tables & &streams.core.fk_group(std::slice::from_ref(first));
    }

    let drain = streams.stop.drain.child_token();
    let (requests_tx, requests) = mpsc::channel(1);
    let mut task = JoinSet::new();
    let round = RoundTask {
        ownership: Arc::clone(&streams.ownership),
        copier: Arc::clone(&rounds.copier),
        kind: if rounds.is_first_copy { RoundKind::Later } else { RoundKind::TableCopy },
        tables: tables.clone(),
        stop: Stop { drain: drain.clone(), kill: streams.stop.kill.clone() },
        to_open: rounds.to_open.clone(),
        to_reach: rounds.to_reach.clone(),
        requests: requests_tx,
    };

    task.spawn(Box::pin(round.run()).in_current_span());
    streams.rounds.running = Some(RunningRound {
        stream,
        tables,
        stop_at: None,
        phase: Phase::Preparing,
        task,
        outcome: None,
        requests,
        drain,
    });
}

/// Ends the round if it writes chunks of these tables or their foreign-key groups.
pub(super) async fn end_for(streams: &mut Streams, tables: &[TableName]) -> Result<(), EarlyEnd> {
    let is_affected =
        |round: &RunningRound| !round.tables.is_disjoint(&streams.core.fk_group(tables));
    if streams.rounds.copying().is_some_and(is_affected) {
        end_round(streams).await
    } else {
        Ok(())
    }
}

fn is_round_due(streams: &Streams) -> bool {
    streams.copy.is_none() && streams.rounds.due_at <= Instant::now()
}

async fn advance_round(streams: &mut Streams) -> Result<(), EarlyEnd> {
    // A round must not overwrite a shard's rows by key in safe mode: another shard's REPLACE may
    // have taken over such a key, and its row would be deleted.
    let is_unsafe = streams.running.main().is_some_and(|main| main.status.safe_mode)
        && streams
            .rounds
            .running
            .iter()
            .flat_map(|it| &it.tables)
            .any(|it| streams.rounds.overwrites(it));

    let Some(round) = &mut streams.rounds.running else { return Ok(()) };
    let stream = round.stream;
    match std::mem::replace(&mut round.phase, Phase::Preparing) {
        Phase::Advancing(_, Some(_)) if is_unsafe => {
            round.outcome = Some(Err(Report::from(Error::in_safe_mode()).into()))
        }
        Phase::Requested(request) => {
            round.stop_at = Some(request.position.clone());
            round.phase = Phase::Advancing(request, None);
            send_stop_at(streams, stream);
        }
        Phase::Advancing(request, Some(pause)) => {
            let tables = round.tables.clone();
            // Unless a permit is sent, `request` is dropped. The task learns from that that the
            // stream has stopped, and stays open.
            if request.is_view
                && let Some(permit) =
                    close_at_view(streams, stream, tables, &request.position, *pause).await?
                && let Some(round) = &mut streams.rounds.running
            {
                (round.phase, round.stop_at, round.tables) =
                    (Phase::Copying, None, permit.tables.clone());
                // If the task has given up meanwhile, its end follows.
                drop(request.reply.send(permit));
            }
        }
        phase @ (Phase::Preparing | Phase::Advancing(_, None) | Phase::Copying) => {
            round.phase = phase
        }
    }

    Ok(())
}

/// Tells the stream where the round wants it to stop, or that it need not stop any more. A catch-up
/// stream also gets a new limit for its reader (`begin_lap`), which depends on that position.
fn send_stop_at(streams: &mut Streams, stream: StreamId) {
    if stream != StreamId::MAIN {
        streams.begin_lap(stream, 0);
    }
    if let Some(handle) = streams.running.get(stream) {
        handle.feed(Input::StopAt(streams.rounds.stop_at(stream).cloned()));
    }
}

/// Closes the stream, and stores its position: a change that it has skipped must never be read
/// again, because the next chunks contain it. Returns `None` if the stream is past the view. A
/// source sends a transaction to replicas shortly before views show it.
async fn close_at_view(
    streams: &mut Streams,
    stream: StreamId,
    mut tables: BTreeSet<TableName>,
    view: &SnapshotPosition,
    ReaderPause { point, resumed, .. }: ReaderPause,
) -> Result<Option<Permit>, EarlyEnd> {
    // The last transaction that is committed for any table of the stream, also by an earlier run.
    let newest =
        streams.core.tables_of(stream).map(|row| row.progress.last()).chain(resumed.last()).max();
    if !view.is_at(&point.source_uuid, &point.location) || newest > Some(point.number) {
        return Ok(None);
    }

    if stream == StreamId::MAIN {
        close_running(streams).await?
    } else {
        drop(streams.close_stream(stream).await?)
    }

    // Next, the progress rows of `StreamId::COPY` are reset. They fence the writers of the chunks.
    fail_point::pass("round-reached");
    let target = Arc::clone(&streams.ownership.target);
    let mut conn = streams.control.connect_reader().await?;

    streams
        .control
        .write(&stream::reset(
            &target,
            StreamId::COPY,
            N_WRITERS,
            streams.config.slicing,
            &ReadPoint::default(),
        ))
        .await?;

    let rows = stream::rows(&mut conn, &target, StreamId::COPY).await?;
    let closed = stream::rows(&mut conn, &target, stream).await?;
    let _closed = conn.disconnect().await;

    let is_owner = rows.iter().chain(&closed).all(|row| row.epoch == target.epoch);
    let first = match closed.first() {
        Some(first) if is_owner => first,
        Some(_) | None => return Err(EarlyEnd::End(UnitEnd::Fenced)),
    };

    idle_row::store_point(&streams.ownership, first, point.clone()).await?;
    let number = point.number;

    if stream == StreamId::MAIN
        && let Some(shown) = streams.last_shown.as_mut()
    {
        shown.close_at(point);
    }

    tables.retain(|table| streams.core.stream_of(table) == Some(stream));
    Box::pin(renamed_away::give_up(streams, &tables, number)).await?;
    if stream != StreamId::MAIN {
        // A parent may have left the stream before its added child existed. Its remaining cascades
        // would change the rows of this view, so the child waits for it.
        let all: Vec<_> = tables.iter().cloned().collect();
        let mut behind: Vec<_> = streams.core.fk_group(&all).into_iter().collect();
        behind.retain(|table| streams.core.stream_of(table) != Some(stream));
        tables = &tables - &streams.core.fk_group(&behind);

        streams.suspend(&all, Vec::new(), |_| {}).await?;
    }
    fail_point::pass("round-stored");

    Ok(Some(Permit { tables, rows }))
}

async fn close_running(streams: &mut Streams) -> Result<(), EarlyEnd> {
    for stream in streams.running.ids() {
        streams.close_stream(stream).await?;
    }
    Ok(())
}

/// Ends the task, blocks its late commits, and only then reads which ranges are covered.
async fn end_round(streams: &mut Streams) -> Result<(), EarlyEnd> {
    streams.rounds.cancel().await;
    let Some(RunningRound { stream, tables, outcome, phase, .. }) = streams.rounds.running.take()
    else {
        return Ok(());
    };

    if matches!(phase, Phase::Copying) {
        let target = &streams.ownership.target;
        streams.control.write(&[stream::close(target, StreamId::COPY)]).await?;
        streams.rounds.unfinished =
            table_defs::load_unfinished(&mut streams.control.connect_reader().await?, target)
                .await?;
        Box::pin(newer_rows::reload(streams, |table| tables.contains(table))).await?;
    } else {
        send_stop_at(streams, stream);
    }

    let rounds = &mut streams.rounds;
    rounds.due_at = Instant::now();

    match outcome {
        // The round was cancelled, which is no failure.
        None | Some(Err(EarlyEnd::End(UnitEnd::Drained))) => {}
        Some(Ok(true)) => (rounds.backoff, rounds.failure) = (BACKOFF, None),
        // The copy has not advanced, for example because the stream has missed the view.
        Some(Ok(false)) => rounds.due_at += rounds.backoff.after_failure(),
        Some(Err(EarlyEnd::End(UnitEnd::Failed(failure)))) => {
            Box::pin(on_round_failure(
                streams,
                tables.into_iter().collect::<Vec<_>>(),
                failure.report,
            ))
            .await?
        }
        Some(Err(end)) => return Err(end),
    }

    Ok(())
}

/// An error of the full copy pauses the subtask. One of a table copy suspends only its tables.
async fn on_round_failure(
    streams: &mut Streams,
    mut tables: Vec<TableName>,
    error: Report,
) -> Result<(), EarlyEnd> {
    let rounds = &mut streams.rounds;
    let n_failures = rounds.failure.take().map_or(1, |(_, n)| n.saturating_add(1));
    if rounds.is_first_copy && (error.retry == Retry::Never || n_failures >= MAX_FAILED_ROUNDS) {
        return Err(error.into());
    }

    warn!(%error, n_failures, "a round of the copy has failed");
    let planner = streams.core.copy_planner();
    // A merged table may refuse a row only while it moves between shards. Otherwise a round of
    // several tables gets a second try, in which `start_next` takes only one foreign-key group.
    let n_tries = if tables.iter().any(|it| planner.is_merged(it)) {
        MAX_REFUSALS
    } else {
        1 + u32::from(tables.len() > 1)
    };
    if error.retry == Retry::Backoff || n_failures < n_tries {
        rounds.failure = Some((error, n_failures));
        rounds.due_at += rounds.backoff.after_failure();
        return Ok(());
    }

    rounds.backoff = BACKOFF;
    tables.retain(|table| {
        rounds.is_unfinished(table)
            && streams.core.row(table).is_none_or(TableStream::is_on_its_way)
    });
    warn!(tables = log_field::list(&tables), "tables are suspended");

    // A collision is a key that the merged table already has. Rows that the target has kept after a
    // DDL may explain it, and then their error is shown instead.
    let is_collision = error.code == Error::COLLISION;
    let error = Error::of_round(error);
    let state_of = |table| match kept_rows_error(streams, table) {
        Some(kept) if is_collision => planner.state_after_failure(table, &kept),
        Some(_) | None => planner.state_after_failure(table, &error),
    };
    let states: BTreeMap<_, _> = tables.iter().map(|it| (it, state_of(it))).collect();

    // Closing its stream may reveal that a shard has stopped at a DDL. It must keep waiting there.
    let change = |row: &mut TableStream| {
        if row.is_on_its_way() {
            row.reason.state = states[&row.table].clone();
        }
    };

    streams.suspend(&tables, Vec::new(), change).await
}

/// Lets DDL and replication wait for deferred indexes where they must, and ends the full copy.
async fn steer_first_copy(streams: &mut Streams) -> Result<(), EarlyEnd> {
    let copier = Arc::clone(&streams.rounds.copier);
    let are_built = copier.indexes().are_built()?;

    // `task-mode: full` ends at the position of its last view, with all tables in the main stream.
    let ends = !streams.ownership.config.mode.has_sync();
    let has_all_rows = streams.rounds.unfinished.is_empty()
        && !streams.rounds.is_running()
        && !(ends && streams.core.rows().any(TableStream::is_detached));
    streams.rounds.waits_for_indexes = copier.blocks_replication() || (ends && has_all_rows);

    if streams.rounds.waits_for_indexes {
        close_running(streams).await?;
    }

    for stream in streams.running.ids() {
        if let Some(Blocked::Indexes(table)) =
            streams.running.get(stream).and_then(|it| it.status.blocked_on.as_ref())
            && copier.indexes().build_now(table)
        {
            streams.close_stream(stream).await?;
        }
    }

    if has_all_rows {
        copier.indexes().build_all();
        if are_built {
            // The streams have cached target definitions without the indexes.
            close_running(streams).await?;
            copier.end_reports().await;
            (streams.rounds.is_first_copy, streams.rounds.waits_for_indexes) = (false, ends);
            info!("full copy complete");
        }
    }

    Ok(())
}

/// Keeps unfinished tables out of the catch-up streams unless a round is about to copy them,
/// because the other tables of such a stream cannot return to the main stream meanwhile. A table
/// with stale rows in the target goes back to the preparation of its copy, which deletes them.
async fn steer_table_copies(streams: &mut Streams) -> Result<(), EarlyEnd> {
    let unfinished = &streams.rounds.unfinished;
    let is_stale = |table: &&TableName| {
        unfinished[*table] == Coverage::Restart(Restart::Stale)
            && streams.core.row(table).is_none_or(TableStream::is_on_its_way)
    };
    let stale: Vec<_> = unfinished.keys().filter(is_stale).cloned().collect();

    let must_wait = streams.rounds.copying().is_some()
        || !(streams.rounds.is_running() || is_round_due(streams));
    let held: BTreeSet<_> =
        if must_wait { unfinished.keys().cloned().collect() } else { BTreeSet::new() };
    let applied: Vec<_> = held
        .iter()
        .filter(|table| {
            streams.core.stream_of(table).is_some_and(|stream| stream != StreamId::MAIN)
        })
        .cloned()
        .collect();
    streams.core.hold_for_round(held);

    if !stale.is_empty() {
        let begin_again = |row: &mut TableStream| {
            row.reason.state = TableState::Copy {
                can_resume: false,
                is_added: false,
                is_repair: false,
                is_ordered: false,
            };
            row.reason.rows = TargetRows::Partial;
        };
        streams.suspend(&stale, Vec::new(), begin_again).await?;
    }

    if applied.is_empty() { Ok(()) } else { streams.suspend(&applied, Vec::new(), |_| {}).await }
}
