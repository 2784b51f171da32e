//! Executes one [`DdlPiece`], which cannot commit atomically with the progress
//! (exactly-once.md rule 7).
//!
//! To *announce* a piece is to commit its intent. The piece is then executed, and completed by
//! marking the intent as done. All these writes pass the fence. After a lost response or a change
//! of worker, the applier waits for the statement to end, and determines whether it took effect.
//!
//! [`DdlRun`] orders the steps, `packet` sends the statement, and `running_ddl`
//! detects whether it still runs. The caller waits for the table's earlier transactions, and holds
//! back later ones.
//!
//! The caller counts the progress row's `row_version`, but only the transaction that completes a
//! piece increments its count. Announcing and executing the piece increment the stored version too,
//! so the applier adds these two to `ahead`.
//!
//! `left_answers` keeps the server's responses to appliers that were left behind. "Step" is short
//! for row step (see [`as_row_step`]).

pub mod activity;
mod guarded;
mod packet;
pub mod piece_run;
mod watch;

use std::time::Duration;

use dm_ddl::SqlMode;
use dm_fence::{
    DdlAnswer, DdlEffect, DdlRun, DdlStep, FenceUpdate, Intent, IntentState, Observed,
    SequenceNumber, TableEvidence, as_row_step, classify_sent,
};
use dm_model::{
    BinlogPosition, ExponentialBackoff, TableName,
    quoting::{literal, quote_identifier},
};
use dm_mysql::{Error, error_number};
use mysql_async::prelude::Queryable;

use self::activity::Activity;
use super::{
    ApplierOutcome, DdlWaiting, SqlWrite,
    applier::{Applier, ApplierConnection, Fence, closed},
    intent, row_step,
    running_ddl::{self, StatementState},
    synced_object,
};
use crate::{ddl_jobs, error::StoreError, fail_point};

/// Somebody ended the statement (KILL QUERY).
const INTERRUPTED: u16 = 1317;

/// One of the statements that the target executes for a DDL of the source, for one table.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DdlPiece {
    pub transaction: SequenceNumber,
    /// Counted from 0 within the transaction.
    pub piece: u32,
    pub statement: String,
    /// The table it changes; for a statement about a schema the table name is empty.
    pub target: TableName,
    pub effect: DdlEffect,
    pub position: BinlogPosition,
    /// The GTID of the DDL in the source, if it has one. It is stored as [`Intent::gtid`].
    pub gtid: Option<String>,
    pub settings: DdlSettings,
    /// Errors of the server that mean that the statement has its effect already.
    pub ignorable: &'static [u16],
}

/// The session a DDL runs in: the source's, as its event recorded it.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct DdlSettings {
    /// `USE` before it, where the schema exists.
    pub default_schema: Option<String>,
    /// Names of one time zone. The target must know one of them, because the zone determines which
    /// times the statement means. Empty where the zone does not matter.
    pub time_zones: Vec<String>,
    /// The modes in which the statement's text is read.
    pub sql_mode: Option<String>,
    /// Further session variables (`collation_server`, `foreign_key_checks`, …), values as SQL text.
    pub variables: Vec<(String, String)>,
}

/// A DDL that the target is executing.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RunningDdl {
    pub statement: String,
    /// The connection that executes the statement; `None` where the target does not report it.
    pub connection: Option<u64>,
    /// How long ago it was announced.
    pub age: Duration,
    /// The applier that has sent the statement no longer reports its result; another one only polls
    /// for its end. On MySQL and MariaDB, a statement that an operator kills is then executed
    /// again, because the polling applier does not receive the error.
    pub is_adopted: bool,
    pub activity: Activity,
}

/// Whether the statement was executed.
enum Executed {
    Yes,
    /// The statement has no effect and never will. The caller gets the outcome.
    No(ApplierOutcome),
    /// The packet never arrived, and cannot any more.
    Never,
    /// The statement began, and its answer is lost.
    Unanswered,
    /// The outcome is unknown until the next takeover.
    Unknown(ApplierOutcome),
}

impl Applier {
    /// The maximum number of times that one call announces and executes a piece.
    const DDL_TRIES: u32 = 10;
    /// The pauses between these tries.
    const DDL_BACKOFF: ExponentialBackoff =
        ExponentialBackoff::new(Duration::from_millis(20), Duration::from_secs(1));

    /// Announces, executes and completes a piece.
    ///
    /// - `run` is the state of the piece. The caller keeps it from the first call to the last,
    ///   because a statement that has run must not run again when its completion has failed.
    /// - `finish` is the fence of the transaction that completes the piece. For the last piece of a
    ///   DDL it contains the DDL's sequence number; for the others it is a `touch`.
    /// - `also` are further statements for that transaction, such as the one that stores the new
    ///   definition of the source table.
    /// - `notify` is called repeatedly while the target executes the statement.
    ///
    /// After `Committed`, the caller applies `finish` to its copy of the progress row. After `Data`
    /// and `NotCommitted` it leaves that copy unchanged, and may repeat the call with the same
    /// `run`.
    ///
    /// This takes as long as the statement. If it is cancelled, the statement continues, and the
    /// next owner waits for it.
    pub async fn execute_ddl(
        &mut self,
        piece: &DdlPiece,
        run: &mut DdlRun,
        finish: &FenceUpdate,
        also: &[SqlWrite],
        notify: &(dyn Fn(RunningDdl) + Send + Sync),
    ) -> ApplierOutcome {
        match self.take_effect(piece, run, finish, notify).await {
            Ok(()) => self.complete(piece, finish, also).await,
            Err(outcome) => outcome,
        }
    }

    /// Announces and executes a piece. The caller must complete it on the same connection.
    async fn take_effect(
        &mut self,
        piece: &DdlPiece,
        run: &mut DdlRun,
        finish: &FenceUpdate,
        notify: &(dyn Fn(RunningDdl) + Send + Sync),
    ) -> Result<(), ApplierOutcome> {
        let mut n_tries = 0;
        let mut backoff = Self::DDL_BACKOFF;
        // `CheckOutcome` is repeated while the statement runs, but logged once for each attempt.
        let mut is_check_logged = false;
        loop {
            self.open().await?;

            // After a reconnect, `run` verifies an executed statement again, because the server may
            // have lost it.
            run.connected(self.n_opened);

            let answer = match run.step() {
                DdlStep::Announce if n_tries >= Self::DDL_TRIES => {
                    return Err(ApplierOutcome::NotCommitted {
                        error: Error::Query { doing: "execute a DDL", source: closed() },
                    });
                }
                DdlStep::Announce => {
                    if n_tries > 0 {
                        tokio::time::sleep(backoff.after_failure()).await;
                    }
                    n_tries += 1;
                    is_check_logged = false;
                    self.announce(piece, finish).await.map(DdlAnswer::Announced)
                }
                DdlStep::Execute { announced } => {
                    match self.run_ddl(piece, announced, finish, notify).await {
                        Executed::Yes => Ok(DdlAnswer::Executed),
                        Executed::Never => Ok(DdlAnswer::NotExecuted),
                        Executed::Unanswered => Ok(DdlAnswer::Unanswered),
                        Executed::Unknown(outcome) => Err(outcome),
                        Executed::No(outcome) => {
                            run.answer(DdlAnswer::NotExecuted);
                            return Err(self.withdraw(piece, finish, outcome).await);
                        }
                    }
                }
                DdlStep::CheckOutcome { sent } => {
                    if !is_check_logged {
                        is_check_logged = true;
                        tracing::debug!(
                            transaction = %sent.transaction,
                            piece = sent.piece,
                            table = %sent.target,
                            "waiting for the outcome of a DDL that was sent"
                        );
                    }

                    match self.wait_or_check_outcome(piece, sent, notify).await {
                        Err(failed @ ApplierOutcome::Data { .. }) => {
                            run.answer(DdlAnswer::NotExecuted);
                            return Err(self.withdraw(piece, finish, failed).await);
                        }
                        answer => answer,
                    }
                }
                DdlStep::Complete => return Ok(()),
                DdlStep::Undecided => {
                    return Err(ApplierOutcome::Undecided { statement: piece.statement.clone() });
                }
            };

            run.answer(answer?);
        }
    }

    /// A handle with which the caller can stop using the applier while it keeps waiting for a
    /// running DDL.
    pub fn ddl_waiting(&self) -> DdlWaiting {
        self.waiting.clone()
    }

    /// Completes a piece without executing it, on a user's request: its intent becomes `skipped`.
    /// `found` is the intent that takeover found. If its statement still runs, it is ended first,
    /// or it would take effect after later rows.
    pub async fn skip_ddl(
        &mut self,
        piece: &DdlPiece,
        found: Option<&Intent>,
        finish: &FenceUpdate,
        also: &[SqlWrite],
    ) -> ApplierOutcome {
        if let Some(sent) = found.filter(|intent| intent.state == IntentState::Sent)
            && let Err(outcome) = self.end_ddl(sent).await
        {
            return outcome;
        }

        let skipped = self.intent_of(piece, IntentState::Skipped, Observed::default());
        let mut statements =
            vec![SqlWrite::new(intent::announce_sql(&self.target, &skipped)), self.prune(finish)];
        statements.extend_from_slice(also);
        self.execute(finish, &statements).await
    }

    /// Cancels a statement that nobody wants any more, and removes its intent. `finish` is the
    /// owner's next update of the row.
    ///
    /// # Errors
    /// The statement still runs, or the intent is not removed. The call may be repeated.
    pub async fn give_up_ddl(
        &mut self,
        sent: &Intent,
        finish: &FenceUpdate,
    ) -> Result<(), ApplierOutcome> {
        self.end_ddl(sent).await?;
        let sql = intent::withdraw_sql(&self.target, sent.transaction, sent.piece);
        self.change_intents(&[SqlWrite::new(sql)], finish).await
    }

    /// Cancels the statement of `sent`, and fails if it is still running after a few seconds.
    async fn end_ddl(&mut self, sent: &Intent) -> Result<(), ApplierOutcome> {
        self.open().await?;

        let ended = match &mut self.connected {
            Some(ApplierConnection { conn, facts, .. }) => {
                running_ddl::end(conn, &self.target, facts, sent).await
            }
            None => Ok(false),
        };

        match ended {
            Ok(true) => Ok(()),
            Ok(false) => Err(ApplierOutcome::NotCommitted {
                error: Error::from(StoreError::Takeover(dm_fence::TakeoverError::DdlStays {
                    statement: sent.statement.clone(),
                })),
            }),
            Err(error) => {
                self.abandon();
                Err(ApplierOutcome::NotCommitted { error })
            }
        }
    }

    /// Deletes the intents of earlier DDLs. It runs in the transaction that advances the low
    /// watermark past them.
    fn prune(&self, finish: &FenceUpdate) -> SqlWrite {
        SqlWrite::new(intent::prune_sql(&self.target, self.stream, finish.low_watermark))
    }

    fn intent_of(&self, piece: &DdlPiece, state: IntentState, before: Observed) -> Intent {
        Intent {
            transaction: piece.transaction,
            piece: piece.piece,
            stream: self.stream,
            epoch: self.target.epoch,
            uuid: uuid::Uuid::new_v4().to_string(),
            state,
            statement: piece.statement.clone(),
            target: piece.target.clone(),
            effect: piece.effect,
            before,
            job_floor: 0,
            position: piece.position.clone(),
            gtid: piece.gtid.clone(),
        }
    }

    /// Deletes the piece's intent if `outcome` says that the target has refused the statement. An
    /// operator may now alter the table to fix the cause. If the intent stayed `sent`, the next
    /// owner would mistake the new definition for the statement's effect.
    async fn withdraw(
        &mut self,
        piece: &DdlPiece,
        finish: &FenceUpdate,
        outcome: ApplierOutcome,
    ) -> ApplierOutcome {
        if !matches!(outcome, ApplierOutcome::Data { .. }) {
            return outcome;
        }

        let sql = intent::withdraw_sql(&self.target, piece.transaction, piece.piece);
        match self.change_intents(&[SqlWrite::new(sql)], finish).await {
            Ok(()) => outcome,
            // After a restart the statement is refused again.
            Err(outcome) => outcome,
        }
    }

    /// Records the table's current state in a new `open` intent, and commits it. On TiDB, the
    /// intent also gets the id of the newest DDL job.
    async fn announce(
        &mut self,
        piece: &DdlPiece,
        finish: &FenceUpdate,
    ) -> Result<Intent, ApplierOutcome> {
        self.open().await?;

        let before = match &mut self.connected {
            Some(ApplierConnection { conn, facts, .. }) => {
                async {
                    let sql_mode =
                        SqlMode::parse(piece.settings.sql_mode.as_deref().unwrap_or_default());
                    Box::pin(synced_object::free_name(
                        conn,
                        &self.target,
                        facts,
                        &piece.statement,
                        sql_mode,
                    ))
                    .await?;

                    let job_floor =
                        if facts.is_tidb { ddl_jobs::newest_id(conn).await? } else { 0 };

                    Ok((
                        running_ddl::observe(conn, facts, &piece.target, piece.effect).await?,
                        job_floor,
                    ))
                }
                .await
            }
            None => Err(Error::Query { doing: "look at a table", source: closed() }),
        };

        let (before, job_floor) = match before {
            Ok(before) => before,
            Err(error) => {
                self.abandon();
                return Err(ApplierOutcome::NotCommitted { error });
            }
        };
        let intent = Intent { job_floor, ..self.intent_of(piece, IntentState::Open, before) };
        let sql = intent::announce_sql(&self.target, &intent);
        self.change_intents(&[SqlWrite::new(sql)], finish).await?;
        tracing::debug!(transaction = piece.transaction.0, piece = piece.piece, "DDL announced");
        fail_point::pass("intent");

        Ok(intent)
    }

    /// Writes or deletes an intent in a separate fenced transaction. That increases `row_version`
    /// without the owner's knowledge, so `ahead` counts how far the stored version exceeds the
    /// owner's.
    async fn change_intents(
        &mut self,
        statements: &[SqlWrite],
        finish: &FenceUpdate,
    ) -> Result<(), ApplierOutcome> {
        match self.transact(Fence::Touch, finish.row_version, statements, None).await {
            ApplierOutcome::Committed { .. } => {
                // The caller does not count this commit. After a lost COMMIT, `resolve` has
                // computed `ahead` as if it did, so the increment is needed then too.
                self.ahead += 1;
                Ok(())
            }
            outcome => Err(outcome),
        }
    }

    /// As `check_outcome`, but the caller may leave the applier behind meanwhile. The applier then
    /// polls until the statement has ended, and returns an error instead of the answer.
    async fn wait_or_check_outcome(
        &mut self,
        piece: &DdlPiece,
        sent: &Intent,
        notify: &(dyn Fn(RunningDdl) + Send + Sync),
    ) -> Result<DdlAnswer, ApplierOutcome> {
        self.waiting.set(true);
        let answer = self.check_outcome(piece, sent, notify).await;
        self.waiting.set(false);

        if self.waiting.is_left() && !matches!(answer, Ok(DdlAnswer::Running)) {
            return Err(self.left_behind());
        }

        log_outcome(sent, &answer);
        answer
    }

    /// Closes the connection of an applier that is left behind, and returns its last outcome.
    fn left_behind(&mut self) -> ApplierOutcome {
        self.connected = None;
        ApplierOutcome::NotCommitted {
            error: Error::Query { doing: "complete a DDL", source: closed() },
        }
    }

    /// Polls once for a statement that has begun. If it is still running, this calls `notify`,
    /// pauses, and returns [`DdlAnswer::Running`]. The statement is not killed, because it
    /// continues without its client. `Data` means that the target has refused it.
    async fn check_outcome(
        &mut self,
        piece: &DdlPiece,
        sent: &Intent,
        notify: &(dyn Fn(RunningDdl) + Send + Sync),
    ) -> Result<DdlAnswer, ApplierOutcome> {
        fail_point::pass("ddl-look");
        self.open().await?;

        let Some(ApplierConnection { conn, facts, .. }) = &mut self.connected else {
            return Err(ApplierOutcome::NotCommitted {
                error: Error::Query { doing: "look at a table", source: closed() },
            });
        };

        let is_step = as_row_step(&sent.statement).is_some();
        let waiting = &self.waiting;
        // The outer error is a failed query; the inner result is the statement's outcome.
        let checked = async {
            let state = running_ddl::state(conn, &self.target, facts, sent).await?;
            let (connection, activity) = match state {
                StatementState::Runs { connection: Some(id) } => {
                    (Some(id), activity::of_connection(conn, facts.product(), id).await)
                }
                StatementState::Runs { connection: None } => (None, Activity::Unknown),
                StatementState::Unsubmitted(sender) => (None, Activity::Unsubmitted(sender)),
                StatementState::Job(job) => {
                    (None, activity::of_job(conn, &job, &sent.target).await)
                }
                StatementState::Done => return Ok(Ok(DdlAnswer::Executed)),
                StatementState::Undone { error: None } => return Ok(Ok(DdlAnswer::NotExecuted)),
                StatementState::Undone { error: Some((number, message)) } => {
                    return Ok(failed_job(piece, number, message));
                }
                // An applier that is left behind writes nothing, and nobody uses its answer.
                StatementState::Over if waiting.is_left() => return Ok(Ok(DdlAnswer::Unanswered)),
                StatementState::Over if is_step => {
                    let is_done = row_step::settle(conn, &self.target, sent).await?;
                    return Ok(match self.target.left_answers.of(sent, &facts.run()) {
                        // `binlog replace` has given the piece another statement, which has not
                        // run.
                        _ if sent.statement != piece.statement => Ok(DdlAnswer::NotExecuted),
                        _ if is_done => Ok(DdlAnswer::Executed),
                        Some(Err((number, message))) => failed_statement(piece, number, message),
                        Some(Ok(())) | None => Ok(DdlAnswer::NotExecuted),
                    });
                }
                // The statement has ended with an unknown result. Use the response that an applier
                // left behind has received, unless the server has restarted since (`facts.run()`).
                // Otherwise the table decides: `classify_sent` compares its state with the one in
                // the intent.
                StatementState::Over => {
                    let now = running_ddl::observe(conn, facts, &sent.target, sent.effect).await?;
                    return Ok(match self.target.left_answers.of(sent, &facts.run()) {
                        Some(Ok(())) => Ok(DdlAnswer::Executed),
                        Some(Err((number, message)))
                            if classify_sent(sent, &now) != TableEvidence::Done =>
                        {
                            failed_statement(piece, number, message)
                        }
                        Some(Err(_)) | None => Ok(DdlAnswer::Over(now)),
                    });
                }
            };

            let age = intent::age(conn, &self.target, sent).await?;
            notify(RunningDdl {
                statement: sent.statement.clone(),
                connection,
                age,
                is_adopted: true,
                activity,
            });

            tokio::time::sleep(running_ddl::POLL).await;
            Ok::<_, Error>(Ok(DdlAnswer::Running))
        };

        match checked.await {
            Ok(answer) => answer,
            Err(error) => {
                self.abandon();
                Err(ApplierOutcome::NotCommitted { error })
            }
        }
    }

    /// Marks the piece's intent as done, in the transaction that has the fence `finish`.
    async fn complete(
        &mut self,
        piece: &DdlPiece,
        finish: &FenceUpdate,
        also: &[SqlWrite],
    ) -> ApplierOutcome {
        let mut statements = vec![
            SqlWrite::new(intent::done_sql(&self.target, piece.transaction, piece.piece)),
            self.prune(finish),
        ];
        statements.extend_from_slice(also);

        let outcome = self.execute(finish, &statements).await;
        if outcome.is_committed() {
            tracing::debug!(transaction = %piece.transaction, piece = piece.piece, "DDL completed");
        }

        fail_point::pass("ddl-done");
        outcome
    }

    /// Uses the first name that the target knows. Without a zone, the statement could silently mean
    /// other times.
    async fn set_time_zone(&mut self, names: &[String]) -> Result<(), ApplierOutcome> {
        let Some(ApplierConnection { conn, .. }) = &mut self.connected else { return Ok(()) };
        let mut refused = None;
        for name in names {
            match conn.query_drop(format!("SET SESSION time_zone = {}", literal(name))).await {
                Ok(()) => return Ok(()),
                Err(mysql_async::Error::Server(error)) => refused = Some(error.code),
                Err(source) => {
                    self.abandon();
                    let error = Error::Query { doing: "prepare a DDL", source };
                    return Err(ApplierOutcome::NotCommitted { error });
                }
            }
        }

        match refused {
            None => Ok(()),
            Some(number) => {
                let error = Error::from(StoreError::UnknownTimeZone { names: names.join("`, `") });
                Err(ApplierOutcome::Data { number, statement: 0, error })
            }
        }
    }

    /// Restores the applier's own settings, or drops the connection.
    async fn restore(&mut self, settings: &DdlSettings) {
        let Some(ApplierConnection { conn, facts, .. }) = &mut self.connected else {
            return;
        };

        let mut ok = true;

        // The session setup does not set these. If the session kept the DDL's time, all later rows
        // and events would have that time.
        for (name, _) in &settings.variables {
            let reset = conn.query_drop(format!("SET SESSION {name} = DEFAULT")).await;
            // If the target does not know a variable, it was not set either.
            ok = ok && matches!(reset, Ok(()) | Err(mysql_async::Error::Server(_)));
        }

        if !ok || self.target.connector().set_up(conn, facts.product()).await.is_err() {
            self.abandon();
        }
    }
}

/// Logs the outcome of the statement of `sent`, once it is known.
fn log_outcome(sent: &Intent, answer: &Result<DdlAnswer, ApplierOutcome>) {
    let outcome = match answer {
        Ok(DdlAnswer::Executed) => "executed",
        Ok(DdlAnswer::NotExecuted) => "to be executed again",
        Ok(DdlAnswer::Over(now)) => match classify_sent(sent, now) {
            TableEvidence::Done => "executed",
            TableEvidence::Again => "to be executed again",
            TableEvidence::Unclear => "cannot be determined",
        },
        Err(ApplierOutcome::Data { .. }) => "refused by the target",
        Ok(DdlAnswer::Announced(_) | DdlAnswer::Unanswered | DdlAnswer::Running) | Err(_) => return,
    };

    tracing::debug!(
        transaction = %sent.transaction,
        piece = sent.piece,
        table = %sent.target,
        outcome,
        "a DDL that was sent has ended"
    );
}

/// Evaluates the error with which the server has answered an applier that was left behind.
fn failed_statement(
    piece: &DdlPiece,
    number: u16,
    message: String,
) -> Result<DdlAnswer, ApplierOutcome> {
    match number {
        // An interrupted statement is not retried automatically; otherwise nobody could cancel it.
        INTERRUPTED => Err(refusal(piece, number, message)),
        _ => failed_job(piece, number, message),
    }
}

/// Treats the error of a job like the answer to its statement.
fn failed_job(piece: &DdlPiece, number: u16, message: String) -> Result<DdlAnswer, ApplierOutcome> {
    // The statement itself is not at fault, so it may be sent again.
    if error_number::kind(number) != error_number::FailureKind::Statement {
        return Ok(DdlAnswer::NotExecuted);
    }
    if piece.ignorable.contains(&number) {
        return Ok(DdlAnswer::Executed);
    }

    Err(refusal(piece, number, message))
}

fn refusal(piece: &DdlPiece, number: u16, message: String) -> ApplierOutcome {
    let said = mysql_async::ServerError { code: number, message, state: "HY000".to_owned() };
    let error = Error::execute(&piece.statement)(mysql_async::Error::Server(said));
    ApplierOutcome::Data { number, statement: 0, error }
}

fn settings_sql(settings: &DdlSettings) -> Vec<String> {
    let mut sql = Vec::new();
    if let Some(schema) = &settings.default_schema {
        sql.push(format!("USE {}", quote_identifier(schema)));
    }

    sql.extend(
        settings.variables.iter().map(|(name, value)| format!("SET SESSION {name} = {value}")),
    );
    sql
}
