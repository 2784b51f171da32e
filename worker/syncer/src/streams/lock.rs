//! Reports this subtask's shards to the leader's shard-DDL lock, and executes its decisions.
//!
//! One request is in flight at a time. Without an answer, tables stay suspended and everything else
//! continues. A DDL on a merged table has an applier of its own, so no stream waits for it.
//!
//! The loop of `Streams` calls `LockWork::ask`, and passes each `LockEvent` to `on_lock`. The
//! coordinator (`core`) decides what an answer means; this module does the I/O. For an execution,
//! it commits the execution to the target, runs its statements in the background, and commits its
//! record. The next report carries that record, and the leader then lets the shards continue
//! (internals/shard-lock.md, "The messages").

mod converge;
mod kept_partitions;
mod last_shards;
mod refusals;
mod reports;
pub(super) mod surveys;

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use dm_config::task::OnRefused;
use dm_fence::{Fallback, Intent, ProgressRow, Resumption, StreamId};
use dm_model::{
    BinlogPosition, TableName,
    error::{Chain, Report, Retry},
};
use dm_replication::{
    coordinator::{Coordinator, MAX_MERGED_DDLS, Planner, execution_number, may_start_merged_ddl},
    engine::{Input, merged_steps},
    merges::ddl_refusal::Cause,
    source::binlog_operator::Operators,
    table_copy::give_up_binlog,
    table_stream::{TableState, TableStream},
};
use dm_shard::{Execution, LockAnswer, MergedTable, Verdict};
use dm_store::fence::{DdlPiece, PieceRun, intent, merged_table, stream};
use dm_subtask::{
    end::{EarlyEnd, Failure},
    log_field,
    ownership::Ownership,
    target::writer::{WriteRefusal, Writer},
};
use dm_translate::{IndexPlanner, Unsupported};
use tokio::{task::JoinSet, time::Instant};
use tracing::{Instrument, debug, warn};

use self::{refusals::Refusals, reports::Reports, surveys::Surveys};
use super::{BUG, Streams, control::ControlConnection};
use crate::{applier, ddl_log::DdlLog, running_ddls::DdlStatuses};

/// The interval between requests while a table waits or the report has changed.
const SHORT_PAUSE: Duration = Duration::from_millis(100);
/// The interval between requests at other times.
const LONG_PAUSE: Duration = Duration::from_secs(1);

/// The requests to the lock and the executions that one subtask has in progress.
#[derive(Debug)]
pub(super) struct LockWork {
    tasks: JoinSet<LockEvent>,
    /// When the last request completed; `None` while one is in flight.
    answered_at: Option<Instant>,
    reports: Reports,
    surveys: Surveys,
    refusals: Refusals,
    /// The merged tables that may have outdated rows, according to the last answer.
    outdated: Vec<TableName>,
    last_shards: last_shards::LastShards,
    /// The progress rows of idle appliers. Each execution needs one, so that its DDL is fenced.
    free: Vec<ProgressRow>,
    /// The target tables with a running DDL, and when each DDL started.
    executing: BTreeMap<TableName, Instant>,
    /// The target tables whose DDL is postponed because too many others are running.
    postponed: Vec<TableName>,
    running_ddls: Arc<DdlStatuses>,
}

#[derive(Debug)]
pub(super) enum LockEvent {
    /// A request has ended. `None` if the leader has not answered in time.
    Answered(Option<LockAnswer>),
    /// The execution of the DDL has ended.
    Executed {
        execution: Box<Execution>,
        row: Box<ProgressRow>,
        outcome: Result<(), WriteRefusal>,
        /// What the user must remove from the target before the DDL can run.
        obstacle: Option<Box<Report>>,
        /// The reasons for which the translator expected that the target might refuse the DDL.
        foreseen: Vec<Unsupported>,
    },
    LastShard(Box<last_shards::Event>),
    Panicked,
}

impl LockWork {
    pub(super) fn new(free: Vec<ProgressRow>) -> Self {
        Self {
            tasks: JoinSet::new(),
            answered_at: Some(Instant::now()),
            reports: Reports::default(),
            surveys: Surveys::default(),
            refusals: Refusals::default(),
            outdated: Vec::new(),
            last_shards: last_shards::LastShards::new(),
            free,
            executing: BTreeMap::new(),
            postponed: Vec::new(),
            running_ddls: Arc::default(),
        }
    }

    /// Whether the target has refused to drop this merged table after its last shard had left.
    pub(super) fn is_drop_refused(&self, target: &TableName) -> bool {
        self.last_shards.refused.contains(target)
    }

    /// What users see of the DDLs that run, and of those that wait for them.
    pub(super) fn texts(&self) -> Vec<String> {
        let mut texts = self.running_ddls.texts();
        if self.executing.len() >= MAX_MERGED_DDLS
            && let Some(target) = self.postponed.first()
        {
            texts.push(format!(
                "the DDL of {target} waits until one of {MAX_MERGED_DDLS} DDLs of \
                 merged tables ends"
            ));
        }

        texts
    }

    /// Sends the coordinator's report to the leader if that is due and no request is in flight.
    pub(super) async fn ask(
        &mut self,
        core: &Coordinator,
        control: &mut ControlConnection,
        ownership: &Arc<Ownership>,
    ) -> Result<(), EarlyEnd> {
        let is_outdated = self.reports.is_outdated(core) || self.surveys.is_changed();
        let pause = if is_outdated || core.waits_for_lock() { SHORT_PAUSE } else { LONG_PAUSE };
        if self.answered_at.is_none_or(|at| at.elapsed() < pause) {
            return Ok(());
        }

        if is_outdated {
            Box::pin(self.reports.update(core, &mut self.surveys, control, &ownership.target))
                .await?;
        }

        let ownership = Arc::clone(ownership);
        let report = Arc::clone(self.reports.last());
        self.answered_at = None;
        self.tasks.spawn(async move {
            let context = &ownership.context;
            LockEvent::Answered(
                context.locks.exchange(&context.id, context.assignment.epoch, &report).await,
            )
        });

        Ok(())
    }

    /// Cancel safe.
    pub(super) async fn next(&mut self) -> LockEvent {
        match self.tasks.join_next().await {
            Some(event) => event.unwrap_or(LockEvent::Panicked),
            None => std::future::pending().await,
        }
    }

    pub(super) async fn abort(&mut self) {
        self.tasks.shutdown().await;
    }
}

impl Streams {
    pub(super) async fn on_lock(&mut self, event: LockEvent) -> Result<(), EarlyEnd> {
        match event {
            LockEvent::Answered(answer) => {
                self.lock.answered_at = Some(Instant::now());
                last_shards::steer(self);
                match answer {
                    Some(answer) if !self.stop.is_requested() => self.on_answer(answer).await,
                    Some(_) | None => Ok(()),
                }
            }
            LockEvent::Executed { execution, row, outcome, obstacle, foreseen } => {
                self.lock.free.push(*row);
                self.lock.executing.remove(&execution.target);

                if let Some(Report { code, message, workaround, .. }) = obstacle.as_deref() {
                    let text = format!("{message} ({code}). {workaround}");
                    return self.on_executed(*execution, Some((text, Cause::Other))).await;
                }

                let cause = match &outcome {
                    Err(WriteRefusal::Data { number, .. }) => Cause::of(*number, &foreseen),
                    _ => Cause::Other,
                };
                let refusal = match outcome {
                    Ok(()) => None,
                    // A check query before the ALTER found a row whose value the type change may
                    // convert differently.
                    Err(WriteRefusal::Data { number: dm_translate::VALUE_FOUND, .. }) => Some(
                        "the target may convert existing values differently from the sources: \
                         alter the table by hand, skip the DDL, and run `table copy` for each shard"
                            .to_owned(),
                    ),
                    Err(WriteRefusal::Data { number, message }) => {
                        Some(format!("error {number}{message}"))
                    }
                    Err(WriteRefusal::EarlyEnd(early_end)) => return Err(early_end),
                };

                self.on_executed(*execution, refusal.map(|text| (text, cause))).await
            }
            LockEvent::LastShard(event) => last_shards::on_event(self, *event).await,
            LockEvent::Panicked => Err(Report::new(
                BUG,
                Retry::Backoff,
                "the work for a shard-DDL lock ended unexpectedly",
            )
            .into()),
        }
    }

    /// Acts on the leader's answer: releases the shards that may pass their DDL, stops those that
    /// need a new copy, and starts the executions.
    async fn on_answer(&mut self, mut answer: LockAnswer) -> Result<(), EarlyEnd> {
        if !self.lock.reports.confirm(&answer, &mut self.control, &self.ownership.target).await? {
            return Ok(());
        }

        self.lock.surveys.set_requests(std::mem::take(&mut answer.surveys));
        self.lock.outdated = std::mem::take(&mut answer.outdated);
        if !answer.to_copy.is_empty() {
            Box::pin(converge::stop_shards(self, &answer.to_copy)).await?;
        }

        // A refusal that DM resolves by itself is retried after a backoff, and does not pause the
        // subtask.
        self.lock.refusals.take_due().iter().for_each(|target| self.core.retry_execution(target));
        log_new_waits(&self.core, &answer);
        let mut changes = self.core.on_answer(answer);
        changes.refused.retain(|target| !self.lock.refusals.resolves(target));
        if !changes.changed.is_empty() {
            self.lock.refusals.end_pauses();
        }

        // Another worker may have altered these merged tables, so every stream rereads their
        // definitions.
        changes
            .changed
            .into_iter()
            .for_each(|target| self.running.feed_all(&Input::MergedTarget(target)));

        // A running DDL finishes first. The leader repeats any decision that still applies
        // afterwards.
        changes.merged.retain(|merged| !self.lock.executing.contains_key(&merged.target));
        if Planner::has_new_shard(&self.core, &changes.passed) {
            let pending = crate::departures::pending(&self.ownership).await?;
            self.joining.planner.hold_for_sweeps(&self.core, &mut changes.passed, &pending);
        }

        let resumed: Vec<TableName> = changes
            .passed
            .iter()
            .filter(|row| row.reason.state == TableState::Ready)
            .map(|row| row.table.clone())
            .collect();
        self.store(changes.passed, changes.merged).await?;
        for table in resumed {
            debug!(%table, "the shard has passed its DDL, and may resume");
        }

        if !changes.require_copy.is_empty() {
            let tables: Vec<TableName> = changes.require_copy.keys().cloned().collect();
            warn!(
                tables = log_field::list(&tables),
                "shards are detached until they are copied again"
            );

            let require_copy = |row: &mut TableStream| {
                let why = changes.require_copy.get(&row.table).cloned().unwrap_or_default();
                // The shard no longer resumes from the binlog, and the DDL at which it waits is
                // never run.
                give_up_binlog(row, TableState::NeedsCopy(why));
            };
            self.suspend(&tables, Vec::new(), require_copy).await?;
        }

        // A DDL that the target refused pauses the subtask, but only once a report has carried the
        // refusal: the leader needs it to accept `shard-ddl-lock unlock`, and a paused subtask
        // sends no reports.
        let reported = &self.lock.reports.last().merged_tables;
        if self.ownership.config.on_refused_ddl != OnRefused::Suspend
            && let Some(merged) = reported
                .iter()
                .find(|it| it.refusal.is_some() && changes.refused.contains(&it.target))
            && let Some(error) = self.core.refusal_of(&merged.target)
        {
            return Err(Failure { ddl_at: error.ddl_position(), report: error.report }.into());
        }

        self.lock.postponed.clear();
        for execution in changes.to_execute {
            if self.lock.executing.contains_key(&execution.target) {
                continue;
            }
            if may_start_merged_ddl(
                &self.lock.executing.values().map(Instant::elapsed).collect::<Vec<_>>(),
            ) {
                self.execute(execution).await?;
            } else {
                self.lock.postponed.push(execution.target);
            }
        }

        Ok(())
    }

    /// The progress row of an idle applier, created if all are busy.
    async fn free_row(&mut self) -> Result<ProgressRow, EarlyEnd> {
        if let Some(row) = self.lock.free.pop() {
            return Ok(row);
        }

        // Applier 0 moves tables, and all others are executing.
        let target = &self.ownership.target;

        // Applier 0 is the control connection. No row is free, so appliers 1 to `executing.len()`
        // are all busy.
        let applier = self.lock.executing.len() as u16 + 1;
        let row = ProgressRow::first(
            StreamId::CONTROL,
            applier,
            target.cluster_id.clone(),
            target.epoch,
            self.config.slicing,
        );
        self.control.write(&[stream::add_row(target, &row)]).await?;

        Ok(row)
    }

    /// Translates an execution into target statements and runs them in the background. Their
    /// intents show what an earlier attempt has done.
    async fn execute(&mut self, execution: Execution) -> Result<(), EarlyEnd> {
        if execution.drops_unused_table()
            && Box::pin(last_shards::is_in_use(self, &execution.target)).await?
        {
            return self.on_executed(execution, None).await;
        }

        // A `binlog skip`, `replace` or `inject` at the position of the shard's DDL also applies to
        // the merged table.
        let operators = Operators::new(self.commands.operators());
        let operators = self.core.operators_for(&execution, &operators);
        let (steps, warnings) = match merged_steps(&self.config, &execution, &operators) {
            Ok(translated) => translated,
            Err(error) => {
                let is_unsupported = Report::of(&error, Retry::Never).code == Unsupported::CODE;
                let cause = if is_unsupported { Cause::Unsupported } else { Cause::Other };
                let refusal = (Chain(&error).to_string(), cause);
                return self.on_executed(execution, Some(refusal)).await;
            }
        };

        Box::pin(kept_partitions::note(self, &execution, &steps)).await?;

        // An execution is not a source transaction, so its intents use a reserved number derived
        // from the table name.
        let transaction = execution_number(&execution.target);
        let session = self.core.session_of(&execution);
        let foreseen = steps.iter().filter_map(|step| step.if_unsupported.clone()).collect();
        let pieces: Vec<_> = steps
            .into_iter()
            .map(|step| MergedPiece {
                fallback: Fallback {
                    has_steps: step.n_fallbacks > 0,
                    converts_charset: step.converts_charset,
                },
                n_fallbacks: step.n_fallbacks as usize,
                index_planner: step.index_planner,
                piece: DdlPiece {
                    transaction,
                    piece: step.number,
                    statement: step.sql,
                    target: step.table.unwrap_or_else(|| execution.target.clone()),
                    effect: step.effect,
                    position: BinlogPosition::default(),
                    gtid: None,
                    settings: applier::settings(&session, step.zone_use, &self.source.system_zone),
                    ignorable: step.ignorable,
                },
            })
            .collect();

        let mut conn = self.control.connect_reader().await?;
        let intents = intent::read(&mut conn, &self.ownership.target).await?;
        let _closed = conn.disconnect().await;
        let row = self.free_row().await?;
        let mut writer = self.ownership.writer(row);
        let shown = Arc::clone(&self.lock.running_ddls);
        self.lock.executing.insert(execution.target.clone(), Instant::now());
        debug!(
            merged_table = %execution.target,
            version = execution.record.version,
            attempt = execution.attempt,
            n_statements = execution.statements.len(),
            "starting an execution of the shard-DDL lock"
        );

        if !pieces.is_empty() {
            let position = self.core.ddl_of(&execution).map(|ddl| &ddl.start.position);
            self.ddl_log.start(
                transaction,
                &execution.statements.join("; "),
                position,
                [execution.target.clone()],
            );
        }

        self.ddl_log.translated(transaction, &warnings);

        let log = Arc::clone(&self.ddl_log);
        let executed = async move {
            let (outcome, obstacle) = run(&mut writer, &pieces, &intents, &shown, &log).await;
            LockEvent::Executed {
                execution: Box::new(execution),
                row: Box::new(writer.close().await),
                outcome,
                obstacle,
                foreseen,
            }
        };
        self.lock.tasks.spawn(Box::pin(executed).in_current_span());

        Ok(())
    }

    /// Commits the result of an execution: its record, or the target's refusal. The next report
    /// tells the leader.
    async fn on_executed(
        &mut self,
        execution: Execution,
        refusal: Option<(String, Cause)>,
    ) -> Result<(), EarlyEnd> {
        let refusal = Box::pin(refusals::note(self, &execution, refusal)).await?;
        if refusal.is_none() && execution.recreates_table() {
            Box::pin(converge::note_emptiness(self, &execution.target)).await?;
        }

        let number = execution_number(&execution.target);
        match &refusal {
            Some(error) => {
                self.ddl_log.discard(number);

                if execution.drops_unused_table() {
                    self.lock.last_shards.refused.insert(execution.target.clone());
                }
                warn!(
                    table = %execution.target,
                    %error, "the target refused the DDL of a merged table"
                );
            }
            None => self.ddl_log.finish(number),
        }

        self.running.feed_all(&Input::MergedTarget(execution.target.clone()));

        let target = execution.target.clone();
        let version = execution.record.version;
        let is_done = refusal.is_none();
        self.store(Vec::new(), vec![self.core.executed(execution, refusal)]).await?;
        if is_done {
            debug!(merged_table = %target, version, "the execution is done, and its record stored");
        }

        Ok(())
    }

    /// Commits the new states of shards (`rows`) and of merged tables together. A merged table
    /// without a pending execution no longer needs its intents.
    async fn store(
        &mut self,
        rows: Vec<TableStream>,
        merged: Vec<MergedTable>,
    ) -> Result<(), EarlyEnd> {
        let target = &self.ownership.target;
        let mut statements = Vec::new();
        for merged in &merged {
            statements.push(merged_table::put(target, &merged.target, merged));
            let number = execution_number(&merged.target);
            statements.extend(
                merged.executing.is_none().then(|| stream::remove_intents(target, number, number)),
            );
        }

        self.commit(rows, statements).await?;
        merged.into_iter().for_each(|merged| self.core.merged_committed(merged));

        Ok(())
    }
}

/// Logs each shard that gets its first `Suspend` at a DDL. The coordinator must not have seen the
/// answer yet. The reason is not logged, because it may quote defaults and the target's errors.
fn log_new_waits(core: &Coordinator, answer: &LockAnswer) {
    for (table, verdict) in &answer.verdicts {
        if matches!(verdict, Verdict::Suspend { .. })
            && core.waits_for(table).is_none()
            && let Some(row) = core.row(table)
            && let TableState::AtShardDdl(ddl) = &row.reason.state
        {
            debug!(
                %table,
                position = %ddl.start.position,
                "the shard-DDL lock keeps the shard suspended"
            );
        }
    }
}

/// One statement of a merged table's DDL.
struct MergedPiece {
    piece: DdlPiece,
    /// Decides after which errors the target tries the alternative pieces that follow this one.
    fallback: Fallback,
    /// How many of the following pieces are skipped if this one succeeds.
    n_fallbacks: usize,
    index_planner: Option<IndexPlanner>,
}

/// Executes the pieces that are not done yet, in order. A refusal may come with the
/// [obstacle](PieceRun::obstacle) that has caused it.
async fn run(
    writer: &mut Writer,
    pieces: &[MergedPiece],
    intents: &[Intent],
    shown: &DdlStatuses,
    log: &DdlLog,
) -> (Result<(), WriteRefusal>, Option<Box<Report>>) {
    let applier = writer.row().applier;
    let mut rest = pieces.iter();

    // `continue` enters a piece's fallback, which follows it in the list. After a success, the
    // fallback is skipped.
    while let Some(MergedPiece { piece, fallback, n_fallbacks, index_planner }) = rest.next() {
        match fallback.resume_merged(piece.transaction, piece.piece, &piece.statement, intents) {
            Resumption::Done => {}
            Resumption::FallBack => continue,
            Resumption::Execute(found) => {
                let planner = index_planner.clone().map(applier::planner);
                let mut run = PieceRun::new(piece, found, intents.iter(), planner);
                let executed = writer
                    .run_piece(piece, &mut run, &|ddl| shown.begin(applier, piece, ddl))
                    .await;
                shown.end(applier);
                if !matches!(executed, Err(WriteRefusal::EarlyEnd(_))) {
                    log.report(run.notes());
                }

                match executed {
                    Err(WriteRefusal::Data { number, .. }) if fallback.follows_error(number) => {
                        continue;
                    }
                    Err(_) => return (executed, run.obstacle().cloned().map(Box::new)),
                    Ok(()) => {}
                }
            }
        }

        rest.by_ref().take(*n_fallbacks).for_each(drop);
    }

    (Ok(()), None)
}
