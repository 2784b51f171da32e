//! One applier: a task that owns a target connection and its row of `dm_applier_progress`.
//!
//! The driver sends it one [`ApplierJob`] at a time, and gets an [`ApplierAnswer`] for each. The
//! SQL of the fence is in [`Applier`]; this module decides what follows each outcome:
//!
//! - After a transient error, such as a lost connection or a deadlock, it retries.
//! - If the target refuses a batch, `batch` tries other statements, or returns it to be split.
//! - If the target has lost commits, the applier exits, and the subtask repeats its takeover.
//!
//! A DDL runs as one or more pieces. An intent, written before each, lets a new owner determine
//! whether the piece ran (exactly-once.md rule 7).

mod admission;
mod batch;
mod cascade;
mod divergence;
mod duplicate_key;
mod errant;
mod left_ddl;
mod new_mark;
mod refusal;
mod scan;
mod statements;
mod undecided;

use std::{
    collections::BTreeMap,
    sync::{Arc, Weak},
    time::{Duration, Instant},
};

use dm_ddl::{Timestamps, ZoneUse};
use dm_fence::{
    Continuation, Fallback, FenceUpdate, Intent, IntentState, Progress, ProgressRow,
    SequenceNumber, ddl::revision::Revision,
};
use dm_model::{
    BinlogPosition, ExponentialBackoff, TableName,
    error::{Report, Retry, Scope},
};
use dm_mysql::{Connector, time_zone::offset_at};
use dm_replication::{
    apply::{
        batch::{Batch, BatchId, CascadeCounts, DdlCommand, DdlSession, SkipDdl},
        fallback::{SplitCause, Strategy},
    },
    coordinator::RefusalKind,
    engine::DdlOutcome,
    table_check::TablesToCheck,
};
use dm_schema::{ObsoleteVersions, StoredTableDef};
use dm_store::fence::{
    Applier, ApplierOutcome, DdlPiece, DdlSettings, FenceTarget, PieceRun, Planner, RunningDdl,
    SqlWrite, TimedPart,
};
use dm_subtask::{ownership::Ownership, status::refused_row::RefusedRows};
use dm_translate::IndexPlanner;
use tokio::{
    sync::mpsc,
    time::{MissedTickBehavior, interval, sleep},
};
use tokio_util::sync::CancellationToken;
use tracing::{debug, info, warn};

use self::divergence::Diverged;
pub(super) use self::{
    admission::AdmissionQueue, cascade::progress::RunningCascades, divergence::DivergenceLog,
    left_ddl::LeftDdl,
};
use crate::{config::BUG, ddl_log::DdlLog, running_ddls::DdlStatuses, table_defs};

/// The maximum number of attempts for one transaction. With the pauses below that takes about two
/// minutes. Then the subtask pauses, and the supervisor tries again with its own backoff.
const TRIES: u32 = 70;
const DUPLICATE_KEY: u16 = 1062;
const REFUSED: &str = "The cause has what the target said: fix that there, then `resume-task`.";
const BACKOFF: ExponentialBackoff =
    ExponentialBackoff::new(Duration::from_millis(20), Duration::from_secs(2));
/// An applier other than the first closes its connection after this time without a job. The engine
/// prefers the first one, so the first row after a pause does not wait for a login.
const IDLE_LIMIT: Duration = Duration::from_secs(60);

/// What an applier is given to do.
#[derive(Debug)]
pub(super) enum ApplierJob {
    Run(Batch),
    /// Advances the progress row without writing user rows. Also stores source table definitions,
    /// and deletes the `obsolete` versions that no restart needs.
    IdleProgress {
        batch: BatchId,
        progress: Progress,
        table_defs: Vec<StoredTableDef>,
        obsolete: Vec<ObsoleteVersions>,
    },
    Ddl(Box<DdlCommand>),
    SkipDdl(Box<SkipDdl>),
}

/// What an applier answers.
#[derive(Debug)]
pub(super) struct FromApplier {
    pub(super) applier: u16,
    pub(super) answer: ApplierAnswer,
    pub(super) stats: JobStats,
}

/// Measurements of one job, including its retries, for metrics.
#[derive(Debug, Default)]
pub(super) struct JobStats {
    /// The time spent generating SQL.
    pub(super) writing: Option<Duration>,
    /// The number of committed statements, by shape.
    pub(super) statements: BTreeMap<&'static str, u64>,
    /// The strategy of each attempt that followed a refusal.
    pub(super) fallbacks: Vec<Strategy>,
    pub(super) cascades: CascadeCounts,
    /// How long the target took for each packet, COMMIT and ROLLBACK.
    pub(super) parts: Vec<(TimedPart, Duration)>,
    /// Target rows that did not match what the row events expected.
    pub(super) diverged: Option<Diverged>,
    /// The tables into which a cascade was skipped.
    pub(super) tables_to_check: TablesToCheck,
}

/// The result of opening the connection, or of a job.
#[derive(Debug)]
pub(super) enum ApplierAnswer {
    Opened,
    Committed(BatchId),
    /// The batch is not committed, and returns to the engine, which forms smaller ones.
    Split {
        batch: Box<Batch>,
        cause: SplitCause,
    },
    /// `is_name_in_use`: the target's error suggests that another table already has the name of a
    /// new constraint.
    DdlDone {
        transaction: SequenceNumber,
        piece: u32,
        outcome: DdlOutcome,
        is_name_in_use: bool,
    },
    Ended(ApplierEnd),
}

/// Why an applier cannot continue.
#[derive(Debug)]
pub(super) enum ApplierEnd {
    /// A later owner has taken over the subtask.
    Fenced,
    /// The state in memory may no longer match the target, for example because that has lost
    /// commits (exactly-once.md rule 4).
    TakeOverAgain(Report),
    Failed {
        batch: Option<BatchId>,
        report: Report,
    },
    /// The target has refused a change of this source table.
    Refused {
        batch: BatchId,
        report: Report,
        table: TableName,
        kind: RefusalKind,
    },
}

/// State shared by all appliers of a stream.
#[derive(Debug)]
pub(super) struct Shared {
    pub(super) target: Arc<FenceTarget>,
    pub(super) source: Connector,
    /// Intents that the takeover has found, by transaction and piece.
    pub(super) intents: BTreeMap<(SequenceNumber, u32), Intent>,
    pub(super) running_ddls: DdlStatuses,
    pub(super) running_cascades: RunningCascades,
    /// Names of the time zone that the source calls `SYSTEM`.
    pub(super) source_zone: Vec<String>,
    /// The value of `foreign_key_checks` in the target's sessions; `None` when they are not
    /// checked.
    pub(super) foreign_key_checks: Option<String>,
    pub(super) max_allowed_packet: u64,
    /// Lets a batch run alone after repeated lock conflicts.
    pub(super) admission: AdmissionQueue,
    pub(super) kill: CancellationToken,
    /// Receives the appliers that are killed while they wait for a DDL.
    pub(super) left_ddls: mpsc::UnboundedSender<LeftDdl>,
    pub(super) ddl_log: Arc<DdlLog>,
    pub(super) refused_rows: RefusedRows,
    /// Weak, because an applier that waits for a DDL outlives the ownership.
    pub(super) ownership: Weak<Ownership>,
}

/// An applier's task.
#[derive(Debug)]
pub(super) struct ApplierTask {
    applier: Applier,
    /// The progress row as of this applier's last commit.
    row: ProgressRow,
    shared: Arc<Shared>,
    answers: mpsc::Sender<FromApplier>,
    /// A connection to the source. It is opened only if the source has to compare keys with the
    /// covered ranges of a copy (see `undecided`).
    source: Option<mysql_async::Conn>,
    /// Measurements of the current job.
    stats: JobStats,
}

impl ApplierTask {
    pub(super) fn new(
        applier: Applier,
        row: ProgressRow,
        shared: Arc<Shared>,
        answers: mpsc::Sender<FromApplier>,
    ) -> Self {
        Self { applier, row, shared, answers, source: None, stats: JobStats::default() }
    }

    /// Connects, then works until the channel of jobs closes or the applier ends. Closes its
    /// connection at the end, unless it is killed.
    pub(super) async fn run(mut self, mut jobs: mpsc::Receiver<ApplierJob>) {
        let shared = Arc::clone(&self.shared);
        let number = self.applier.number();
        let waiting = self.applier.ddl_waiting();

        let mut work = Box::pin(async move {
            self.work(&mut jobs).await;
            if !self.applier.ddl_waiting().is_left() {
                dm_subtask::fail_point::pass("drained");
                self.applier.close().await;
            }
        });
        tokio::select! {
            biased;
            () = shared.kill.cancelled() => {}
            () = &mut work => return,
        }

        // The applier was killed. If it is only waiting for a DDL (`leave` returns true), keep its
        // connection alive elsewhere: disconnecting could abort an ALTER that has run for hours.
        if let Some(ddl) = shared.running_ddls.of(number)
            && waiting.leave()
        {
            // if the receiver is gone, the applier is dropped and its connection closes
            let _ = shared.left_ddls.send(LeftDdl::new(ddl, number, Arc::clone(&shared), work));
        }
    }

    async fn work(&mut self, jobs: &mut mpsc::Receiver<ApplierJob>) {
        if let Err(end) = self.open().await {
            self.answer(ApplierAnswer::Ended(end)).await;
            return;
        }

        self.answer(ApplierAnswer::Opened).await;

        let mut ping = interval(Applier::PING_INTERVAL);
        ping.set_missed_tick_behavior(MissedTickBehavior::Delay);
        ping.reset();

        // `None` while the connection is closed for lack of work.
        let mut worked_at = Some(Instant::now());
        loop {
            tokio::select! {
                biased;
                job = jobs.recv() => {
                    let Some(job) = job else { return };
                    if worked_at.is_none() && let Err(end) = self.open().await {
                        self.answer(ApplierAnswer::Ended(end)).await;
                        return;
                    }

                    let answer = self.act(job).await;
                    worked_at = Some(Instant::now());

                    let ended = matches!(answer, ApplierAnswer::Ended(_));
                    self.answer(answer).await;
                    if ended {
                        return;
                    }

                    ping.reset();
                }
                _ = ping.tick(), if worked_at.is_some() => {
                    let is_idle = |since: Instant| since.elapsed() >= IDLE_LIMIT;
                    if self.applier.number() > 0 && worked_at.is_some_and(is_idle) {
                        self.applier.disconnect().await;
                        worked_at = None;
                        continue;
                    }

                    self.applier.ping().await;

                    // A failed ping drops the connection, and a new one checks the progress rows.
                    // So a target that was restarted without its last commits is noticed even
                    // while the source writes nothing.
                    if let Err(end) = self.open().await {
                        self.answer(ApplierAnswer::Ended(end)).await;
                        return;
                    }
                }
            }
        }
    }

    async fn answer(&mut self, answer: ApplierAnswer) {
        let stats = std::mem::take(&mut self.stats);
        let message = FromApplier { applier: self.applier.number(), answer, stats };

        // The driver may have ended; then nobody needs the answer.
        let _ = self.answers.send(message).await;
    }

    /// Connects, unless the applier is connected, and retries after transient errors.
    async fn open(&mut self) -> Result<(), ApplierEnd> {
        let mut retry = TransactionRetries::new(None);
        loop {
            match self.applier.open().await {
                Ok(()) => return Ok(()),
                Err(outcome) => retry.after(outcome).await?,
            }
        }
    }

    async fn act(&mut self, job: ApplierJob) -> ApplierAnswer {
        if let Err(end) = errant::store_before(self, &job).await {
            return ApplierAnswer::Ended(end);
        }

        let done = match job {
            ApplierJob::Run(batch) => batch::run(self, batch).await,
            ApplierJob::IdleProgress { batch, progress, table_defs, obsolete } => {
                let statements = table_defs::put(&self.shared.target, &table_defs, &obsolete);
                self.commit_progress(batch, progress, &statements).await
            }
            ApplierJob::Ddl(command) => self.ddl(&command).await,
            ApplierJob::SkipDdl(skip) => self.skip(&skip).await,
        };

        done.unwrap_or_else(ApplierAnswer::Ended)
    }

    /// Commits progress and metadata without replicated rows.
    async fn commit_progress(
        &mut self,
        batch: BatchId,
        progress: Progress,
        statements: &[SqlWrite],
    ) -> Result<ApplierAnswer, ApplierEnd> {
        let update = self.update(Some(batch), progress)?;
        let mut retry = TransactionRetries::new(Some(batch));

        loop {
            let (outcome, _) = self.execute(&update, statements).await;
            if outcome.is_committed() {
                debug!(
                    stream = %self.row.stream,
                    applier = self.row.applier,
                    low_watermark = %self.row.low_watermark,
                    "progress committed without rows"
                );
                return Ok(ApplierAnswer::Committed(batch));
            }
            retry.after(outcome).await?;
        }
    }

    /// Makes one attempt to commit a transaction. Also returns how long the target has worked on
    /// it, which excludes connecting, and resolving an unanswered COMMIT.
    async fn execute(
        &mut self,
        update: &FenceUpdate,
        statements: &[SqlWrite],
    ) -> (ApplierOutcome, Duration) {
        let outcome = self.applier.execute(update, statements).await;
        if let ApplierOutcome::Committed { batch_crc, .. } = outcome {
            self.row.apply(update, Some(batch_crc));
        }

        let parts = self.applier.take_spent();
        let took = parts.iter().map(|(_, took)| took).sum();
        self.stats.parts.extend(parts);

        (outcome, took)
    }

    /// The fence with which a transaction writes `progress`. `batch` is only for the error.
    fn update(
        &self,
        batch: Option<BatchId>,
        progress: Progress,
    ) -> Result<FenceUpdate, ApplierEnd> {
        self.row.advance(progress).map_err(|error| ApplierEnd::Failed {
            batch,
            report: Report::new(BUG, Retry::Backoff, "cannot advance an applier's progress row")
                .with_cause(error.to_string()),
        })
    }

    /// Executes one piece, or resumes it from an earlier owner's intent. A last transaction then
    /// commits the new table definitions together with the progress.
    async fn ddl(&mut self, command: &DdlCommand) -> Result<ApplierAnswer, ApplierEnd> {
        Box::pin(new_mark::wait_for_sweeps(self, command)).await?;

        let piece = piece(command, &self.shared.source_zone);
        let target = &self.shared.target;
        let mut metadata = table_defs::put(target, &command.table_defs, &command.obsolete);
        metadata.extend(command.candidates.iter().map(|row| table_defs::put_table(target, row)));
        let update = self.update(None, command.done.clone())?;

        let shared = Arc::clone(&self.shared);
        let number = self.applier.number();
        let notify = |ddl: RunningDdl| shared.running_ddls.begin(number, &piece, ddl);

        let targets = command.targets.iter().chain([&piece.target]).cloned();
        shared.ddl_log.start(
            command.transaction,
            &command.origin_sql,
            Some(&command.start),
            targets,
        );
        shared.ddl_log.translated(command.transaction, &command.warnings);

        // An earlier owner may have begun this piece. If the statement has changed since, for
        // example by `binlog replace`, the later pieces of the old statement must not take effect
        // any more.
        let found = shared.intents.get(&(command.transaction, command.piece));
        let n_later_pieces = command.n_pieces.saturating_sub(command.piece + 1);
        let continuation = Continuation::of(found, &command.sql, n_later_pieces);
        let planner = command.index_planner.clone().map(planner);
        let run = PieceRun::new(&piece, continuation.intent, shared.intents.values(), planner);
        let mut run = Box::new(run.guarded_by(command.guard.clone()));
        if continuation.gives_up_later_pieces && !run.is_revised() {
            self.give_up_later_pieces(&piece, &update).await?;
        }

        let fallback = Fallback {
            has_steps: command.has_fallback,
            converts_charset: command.converts_charset,
        };

        let mut retry = TransactionRetries::new(None);
        let mut is_name_in_use = false;
        let outcome = loop {
            // The target has already rejected this piece before a restart, so it is not sent again.
            if fallback.was_taken(&continuation) {
                break DdlOutcome::FallBack;
            }

            match run.execute(&mut self.applier, &piece, &update, &metadata, &notify).await {
                // The stream was killed while the DDL ran, and this task has only kept the
                // connection open (see `left_ddl`). A later run completes the piece.
                outcome if self.applier.ddl_waiting().is_left() => {
                    return Err(ApplierEnd::Failed { batch: None, report: report_of(&outcome) });
                }
                ApplierOutcome::Committed { batch_crc, .. } => {
                    self.row.apply(&update, Some(batch_crc));
                    break DdlOutcome::Committed;
                }
                ApplierOutcome::Data { number, .. } if fallback.follows_error(number) => {
                    info!(
                        table = %piece.target,
                        error_number = number,
                        "the target refused a whole ALTER: sending it in steps"
                    );
                    break DdlOutcome::FallBack;
                }
                ApplierOutcome::Data { number, statement, error } => {
                    is_name_in_use = dm_mysql::error_number::may_be_name_in_use(number);
                    let report = report_of(&ApplierOutcome::Data { number, statement, error });

                    // The index planner has found no revision with which the target could accept
                    // the ALTER.
                    if let Some(obstacle) = run.obstacle() {
                        break DdlOutcome::Refused(obstacle.clone().with_cause(report.raw_cause));
                    }

                    // If the translator foresaw that the target may not support the statement,
                    // report its explanation.
                    break DdlOutcome::Refused(match &command.if_unsupported {
                        Some(reason) if reason.explains(number) => {
                            reason.to_report().with_cause(report.raw_cause)
                        }
                        Some(_) | None if number == DUPLICATE_KEY => {
                            report.with_workaround(duplicate_key::IN_DDL)
                        }
                        Some(_) | None => report,
                    });
                }
                // It is unknown whether the statement ran, so an operator has to inspect the table.
                ApplierOutcome::Undecided { statement } => {
                    break DdlOutcome::Refused(report_of(&ApplierOutcome::Undecided { statement }));
                }
                outcome => retry.after(outcome).await?,
            }
        };

        self.shared.running_ddls.end(number);
        shared.ddl_log.report(run.notes());
        match outcome {
            DdlOutcome::FallBack => self.pass_over(&piece, None, &update, &metadata).await?,
            DdlOutcome::Committed if command.piece + 1 == command.n_pieces => {
                shared.ddl_log.finish(command.transaction)
            }
            DdlOutcome::Committed => {}
            DdlOutcome::Refused(_) => shared.ddl_log.discard(command.transaction),
        }

        Ok(ApplierAnswer::DdlDone {
            transaction: command.transaction,
            piece: command.piece,
            outcome,
            is_name_in_use,
        })
    }

    /// Abandons the later pieces that were sent before an operator changed the DDL, so that none
    /// takes effect after the new pieces.
    async fn give_up_later_pieces(
        &mut self,
        piece: &DdlPiece,
        update: &FenceUpdate,
    ) -> Result<(), ApplierEnd> {
        let shared = Arc::clone(&self.shared);
        let later = (piece.transaction, piece.piece + 1)..=(piece.transaction, u32::MAX);

        for (_, intent) in shared.intents.range(later) {
            if intent.state != IntentState::Sent {
                continue;
            }

            let mut retry = TransactionRetries::new(None);
            while let Err(outcome) = self.applier.give_up_ddl(intent, update).await {
                retry.after(outcome).await?;
            }
        }

        Ok(())
    }

    /// Commits the progress and table definitions of a DDL for which no further statement runs.
    async fn skip(&mut self, skip: &SkipDdl) -> Result<ApplierAnswer, ApplierEnd> {
        self.shared.ddl_log.report(&skip.warnings);

        // This piece is never sent, so its table, position and settings are placeholders.
        let piece = DdlPiece {
            transaction: skip.transaction,
            piece: skip.piece,
            statement: skip.origin_sql.clone(),
            target: TableName::new("", ""),
            effect: dm_fence::DdlEffect::TableDef,
            position: BinlogPosition::default(),
            gtid: None,
            settings: DdlSettings::default(),
            ignorable: &[],
        };

        let target = &self.shared.target;
        let mut metadata = table_defs::put(target, &skip.table_defs, &skip.obsolete);
        metadata.extend(skip.candidates.iter().map(|row| table_defs::put_table(target, row)));
        let shared = Arc::clone(&self.shared);
        let found = shared.intents.get(&(skip.transaction, skip.piece));
        let update = self.update(None, skip.done.clone())?;

        self.give_up_later_pieces(&piece, &update).await?;
        self.pass_over(&piece, found, &update, &metadata).await?;

        // A DDL whose fallback steps were not needed ends with a skip.
        if skip.piece > 0 {
            shared.ddl_log.finish(skip.transaction);
        }

        Ok(ApplierAnswer::DdlDone {
            transaction: skip.transaction,
            piece: skip.piece,
            outcome: DdlOutcome::Committed,
            is_name_in_use: false,
        })
    }

    /// Commits the progress and the metadata of a piece that is not executed. `found` is an earlier
    /// owner's intent for it.
    async fn pass_over(
        &mut self,
        piece: &DdlPiece,
        found: Option<&Intent>,
        update: &FenceUpdate,
        metadata: &[SqlWrite],
    ) -> Result<(), ApplierEnd> {
        let mut retry = TransactionRetries::new(None);
        loop {
            match self.applier.skip_ddl(piece, found, update, metadata).await {
                ApplierOutcome::Committed { batch_crc, .. } => {
                    self.row.apply(update, Some(batch_crc));
                    return Ok(());
                }
                outcome => retry.after(outcome).await?,
            }
        }
    }
}

/// Counts the attempts of a transaction that fails with transient errors.
#[derive(Debug)]
struct TransactionRetries {
    batch: Option<BatchId>,
    n_tries: u32,
    backoff: ExponentialBackoff,
}

impl TransactionRetries {
    fn new(batch: Option<BatchId>) -> Self {
        Self { batch, n_tries: 0, backoff: BACKOFF }
    }

    /// Waits before the next attempt, or returns an error if the transaction must not be retried.
    async fn after(&mut self, outcome: ApplierOutcome) -> Result<(), ApplierEnd> {
        match &outcome {
            ApplierOutcome::NotCommitted { error } if error.retry() == Retry::Backoff => {
                self.back_off(report_of(&outcome)).await
            }
            outcome => Err(end_of(outcome, self.batch)),
        }
    }

    /// Waits before the next attempt. After too many, it leaves further retries to the supervisor.
    async fn back_off(&mut self, report: Report) -> Result<(), ApplierEnd> {
        self.n_tries += 1;
        if self.n_tries >= TRIES {
            let report = Report { retry: Retry::Backoff, ..report };
            return Err(ApplierEnd::Failed { batch: self.batch, report });
        }

        debug!(
            error = %report,
            n_tries = self.n_tries,
            "the target refused a transaction, trying again"
        );
        sleep(self.backoff.after_failure()).await;

        Ok(())
    }
}

/// How an applier ends after an outcome that allows no retry.
fn end_of(outcome: &ApplierOutcome, batch: Option<BatchId>) -> ApplierEnd {
    if let ApplierOutcome::Fenced { owner } = outcome {
        warn!(%owner, "fenced");
        return ApplierEnd::Fenced;
    }

    let report = report_of(outcome);
    if outcome.ends_ownership() {
        ApplierEnd::TakeOverAgain(report)
    } else {
        ApplierEnd::Failed { batch, report }
    }
}

/// Builds the error report. Its scope defaults to the target, and a refused statement gets a
/// default workaround.
fn report_of(outcome: &ApplierOutcome) -> Report {
    let mut report = outcome.report().unwrap_or_else(|| {
        Report::new(BUG, Retry::Backoff, "a committed transaction was taken for a failed one")
    });
    if report.scope == Scope::NotSet {
        report.scope = Scope::Downstream;
    }

    if report.workaround.is_empty() && matches!(outcome, ApplierOutcome::Data { .. }) {
        report.workaround = REFUSED.to_owned();
    }

    report
}

/// Converts the engine's command to the statement and session settings that the connection
/// executes. An empty table name stands for a database.
fn piece(command: &DdlCommand, source_zone: &[String]) -> DdlPiece {
    let target = match (command.targets.first(), command.target_schemas.first()) {
        (Some(table), _) => table.clone(),
        (None, Some(schema)) => TableName::new(schema.clone(), ""),
        (None, None) => TableName::new("", ""),
    };

    DdlPiece {
        transaction: command.transaction,
        piece: command.piece,
        statement: command.sql.clone(),
        target,
        effect: command.effect,
        position: command.start.clone(),
        gtid: command.gtid.as_ref().map(ToString::to_string),
        settings: settings(&command.session, command.zone_use, source_zone),
        ignorable: command.ignorable,
    }
}

/// Makes revisions of the translator's plans for a refused ALTER.
pub(super) fn planner(indexes: IndexPlanner) -> Planner {
    Box::new(move |statement: &str, error_number: u16, create_sql: &str| {
        let planned = indexes.plan(statement, error_number, create_sql);
        let plan = planned.map_err(|unique| Box::new(unique.to_report()))?;
        Ok(plan.map(|plan| Revision::new(plan.earlier, plan.alter, plan.later, plan.notes)))
    })
}

/// The settings of the source's session, as session variables of the target. Collation numbers are
/// not used: servers of another kind do not know them, and the text of the statement is in UTF-8 by
/// now.
pub(super) fn settings(
    session: &DdlSession,
    zone_use: ZoneUse,
    source_zone: &[String],
) -> DdlSettings {
    // if the target cannot change this setting, it gets columns that hardly depend on it
    let is_explicit = if session.timestamps == Timestamps::Plain { "1" } else { "0" };
    let mut variables = vec![
        ("explicit_defaults_for_timestamp".to_owned(), is_explicit.to_owned()),
        // the source has accepted the statement, maybe with a parent table that does not exist yet
        ("foreign_key_checks".to_owned(), "0".to_owned()),
    ];

    // These variables determine the values that a new column gets in the existing rows.
    let (increment, offset) = session.auto_increment.unwrap_or((1, 1));
    variables.push(("auto_increment_increment".to_owned(), increment.to_string()));
    variables.push(("auto_increment_offset".to_owned(), offset.to_string()));
    if let Some(locale) = session.lc_time_names {
        variables.push(("lc_time_names".to_owned(), locale.to_string()));
    }

    if session.timestamp_secs > 0 {
        let timestamp = format!("{}.{:06}", session.timestamp_secs, session.timestamp_micros);
        variables.push(("timestamp".to_owned(), timestamp));
    }

    DdlSettings {
        default_schema: None,
        time_zones: time_zones(session, zone_use, source_zone),
        sql_mode: session.sql_mode.map(sql_mode_text),
        variables,
    }
}

/// Names of the time zone of the source's session, one of which the target may know. If the DDL
/// only uses its own timestamp (`ZoneUse::Now`), a fixed UTC offset is enough, which needs no time
/// zone tables in the target.
fn time_zones(session: &DdlSession, zone_use: ZoneUse, source_zone: &[String]) -> Vec<String> {
    let names = match &session.time_zone {
        None => return Vec::new(),
        Some(zone) if zone.eq_ignore_ascii_case("SYSTEM") => source_zone.to_vec(),
        Some(zone) => vec![zone.clone()],
    };

    match zone_use {
        ZoneUse::Nothing => Vec::new(),
        ZoneUse::Now => {
            let now = i64::from(session.timestamp_secs);
            let offset = names.first().and_then(|name| offset_at(name, now));
            offset.map_or(names, |offset| vec![offset])
        }
        ZoneUse::AnyTimestamp => names,
    }
}

/// The modes that MySQL and MariaDB have in common and that change how a DDL is interpreted.
fn sql_mode_text(bits: u64) -> String {
    const MODES: [(u64, &str); 13] = [
        (1, "REAL_AS_FLOAT"),
        (1 << 1, "PIPES_AS_CONCAT"),
        (1 << 2, "ANSI_QUOTES"),
        (1 << 3, "IGNORE_SPACE"),
        (1 << 6, "NO_UNSIGNED_SUBTRACTION"),
        (1 << 19, "NO_AUTO_VALUE_ON_ZERO"),
        (1 << 20, "NO_BACKSLASH_ESCAPES"),
        (1 << 21, "STRICT_TRANS_TABLES"),
        (1 << 22, "STRICT_ALL_TABLES"),
        (1 << 25, "ALLOW_INVALID_DATES"),
        (1 << 26, "ERROR_FOR_DIVISION_BY_ZERO"),
        (1 << 29, "HIGH_NOT_PRECEDENCE"),
        (1 << 30, "NO_ENGINE_SUBSTITUTION"),
    ];

    let set: Vec<&str> =
        MODES.iter().filter(|(bit, _)| bits & bit != 0).map(|(_, name)| *name).collect();
    set.join(",")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_ddl_has_the_sources_zone_where_it_matters() {
        let session = |zone: &str| DdlSession {
            time_zone: Some(zone.to_owned()),
            timestamp_secs: 1_593_597_600,
            ..DdlSession::default()
        };

        let names = ["Europe/Berlin".to_owned(), "Europe/Oslo".to_owned()];
        let of = |zone: &str, zone_use| time_zones(&session(zone), zone_use, &names);
        assert_eq!(of("SYSTEM", ZoneUse::AnyTimestamp), names);
        assert_eq!(of("SYSTEM", ZoneUse::Now), ["+02:00"]);
        assert_eq!(of("SYSTEM", ZoneUse::Nothing), Vec::<String>::new());
        assert_eq!(of("Asia/Tokyo", ZoneUse::AnyTimestamp), ["Asia/Tokyo"]);
        assert_eq!(of("-08:00", ZoneUse::Now), ["-08:00"]);
        assert_eq!(
            time_zones(&DdlSession::default(), ZoneUse::AnyTimestamp, &names),
            Vec::<String>::new()
        );
    }

    #[test]
    fn sql_mode_bits_become_names_both_flavors_know() {
        assert_eq!(sql_mode_text(0), "");
        assert_eq!(sql_mode_text((1 << 2) | (1 << 20)), "ANSI_QUOTES,NO_BACKSLASH_ESCAPES");
    }
}
