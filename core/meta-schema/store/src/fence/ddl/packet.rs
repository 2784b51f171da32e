//! Sends a DDL in one multi-statement packet that has no effect if another worker has taken over,
//! however late it arrives: `BEGIN; fence; check; mark the intent as sent; DDL`.
//!
//! The check raises an error if the fence matched no row. The DDL's implicit commit commits both
//! UPDATEs before it runs. `GET_LOCK` shows other workers that it is still running.
//!
//! A step that reads or writes rows ends with `; COMMIT`, and also runs after the fence's commit;
//! [`row_step`] has the rules for one that writes. The statement's text enters the packet only as a
//! [`SingleStatement`].
//!
//! `ahead` counts increments of the progress row's `row_version` that the caller does not count. An
//! applier that is left behind only stores the response for its successor.

use std::time::{Duration, Instant};

use dm_fence::{
    Attempt, FenceUpdate, Intent, IntentState, TableEvidence, as_row_step, classify_sent,
};
use dm_model::{Flavor, quoting::literal};
use dm_mysql::{
    BEGIN, Error, Product, ServerFacts, SingleStatement, error_number,
    query::{packet, single_statement},
};
use mysql_async::prelude::Queryable;

use super::{DdlPiece, Executed, INTERRUPTED, RunningDdl, settings_sql, watch::watch};
use crate::{
    fail_point,
    fence::{
        ApplierOutcome,
        applier::{Applier, ApplierConnection, closed},
        ddl::activity::Activity,
        intent, row, row_step, running_ddl,
        running_ddl::StatementState,
        session, tidb_server,
    },
};

/// No limit: a DDL may take days, and TCP detects a server that is gone.
const FOR_EVER: Duration = Duration::from_secs(u32::MAX as u64);
pub(super) const SCHEMA_EXISTS: u16 = 1007;

/// The part of the packet that has failed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Failed {
    /// BEGIN, the fence's UPDATE, or the intent's.
    Fence,
    /// The check: the fence's UPDATE has matched no row.
    Check,
    /// The piece's statement, or its preparation.
    Ddl,
    /// The end of a step that writes rows. Its intent records whether it is committed.
    StepEnd,
}

/// The packet's statements, each with the meaning of its failure.
#[derive(Debug, Default)]
struct DdlPacket {
    statements: Vec<(Failed, String)>,
}

impl DdlPacket {
    /// `fence` is the UPDATE of the progress row. `sent` and `done` are the UPDATEs that give the
    /// intent these states; only a step that writes rows uses `done`.
    fn new(sql: &str, mark: &str, facts: &ServerFacts, [fence, sent, done]: [&str; 3]) -> Self {
        let dml = sql.strip_suffix("; COMMIT");
        let is_step = as_row_step(sql).is_some();
        let check = check_sql(facts);

        // `mark` is an SQL comment with the intent's UUID. On TiDB, a worker that takes over does
        // not kill marked statements. A read-only step stays unmarked, because that worker could
        // not get its result anyway.
        let mark = if facts.is_tidb && dml.is_some() && !is_step { "" } else { mark };
        let statement = SingleStatement::marked(mark, dml.unwrap_or(sql));
        let mut packet = Self::default();

        // PREPARE may wait for a metadata lock, so it never runs while the progress row is locked.
        if dml.is_none() {
            packet.push(Failed::Ddl, statement.preparation());
        }

        packet.push(Failed::Fence, [BEGIN, fence]);
        packet.push(Failed::Check, [check]);
        packet.push(Failed::Fence, [sent]);

        if dml.is_some() {
            packet.push(Failed::Ddl, ["COMMIT"]);
            packet.push(Failed::Ddl, statement.preparation());
        }

        if is_step {
            packet.push(Failed::Ddl, [BEGIN, statement.execution()]);
            packet.push(Failed::StepEnd, [done, check, "COMMIT"]);
        } else {
            packet.push(Failed::Ddl, [statement.execution()]);
        }

        packet
    }

    fn push<'a>(&mut self, part: Failed, statements: impl IntoIterator<Item = &'a str>) {
        self.statements.extend(statements.into_iter().map(|sql| (part, sql.to_owned())));
    }

    fn to_bytes(&self) -> Vec<u8> {
        self.statements
            .iter()
            .map(|(_, sql)| sql.as_str())
            .collect::<Vec<_>>()
            .join(";")
            .into_bytes()
    }

    /// What has failed if the error `number` follows `n_results` results.
    fn failed(&self, n_results: usize, product: Product, number: u16) -> Failed {
        match self.statements.get(n_results) {
            // TiDB parses the whole packet before it executes the first statement (`handleQuery` in
            // `pkg/server/conn.go`).
            _ if n_results == 0 && product == Product::TiDb => Failed::Ddl,
            Some((Failed::StepEnd, _)) if error_number::refuses_rows_at_commit(number) => {
                Failed::Ddl
            }
            Some((part, _)) => *part,
            // A query can also fail after its result has begun.
            None => Failed::Ddl,
        }
    }
}

/// A statement that fails unless the UPDATE before it has changed one row. MySQL and TiDB get a DO
/// that passes invalid JSON to `JSON_LENGTH` in that case. MariaDB's DO ignores errors (`mysql_do`
/// in `sql/sql_do.cc`), so a block with SIGNAL is used there. The block also rolls back, so that
/// the row is unlocked even if the client does not return.
fn check_sql(facts: &ServerFacts) -> &'static str {
    if facts.flavor == Flavor::MariaDb && !facts.is_tidb {
        "BEGIN NOT ATOMIC IF ROW_COUNT() <> 1 THEN ROLLBACK; SIGNAL SQLSTATE '45000' \
         SET MESSAGE_TEXT = 'fenced'; END IF; END"
    } else {
        "DO IF(ROW_COUNT() = 1, 1, JSON_LENGTH(CONCAT('fenced', CONNECTION_ID())))"
    }
}

impl Applier {
    /// Prepares the session, takes the user lock, sends the packet and waits for its end.
    pub(super) async fn run_ddl(
        &mut self,
        piece: &DdlPiece,
        announced: &Intent,
        finish: &FenceUpdate,
        notify: &(dyn Fn(RunningDdl) + Send + Sync),
    ) -> Executed {
        // Skip CREATE DATABASE for an existing schema: it would wait for all running DDLs there,
        // and block later ones.
        if piece.ignorable == [SCHEMA_EXISTS]
            && (announced.before.hash.is_some() || self.has_schema(&piece.target.schema).await)
        {
            return Executed::Yes;
        }

        let sender = match self.prepare(piece, announced).await {
            Ok(sender) => sender,
            Err(outcome) => return Executed::No(outcome),
        };

        let row_version = finish.row_version + self.ahead;
        let attempt = Attempt {
            applier: self.applier,
            cluster_id: self.target.cluster_id.clone(),
            epoch: self.target.epoch,
            row_version,
            batch_crc: crc32fast::hash(announced.uuid.as_bytes()),
        };

        let row = self.row();
        let Some(ApplierConnection { conn, facts, session }) = &mut self.connected else {
            return Executed::No(not_sent(closed()));
        };

        let fence = row::touch_sql(&self.target, row, row_version, attempt.batch_crc);
        let sent = intent::sent_sql(&self.target, announced, &sender);
        let step = as_row_step(&piece.statement);
        let done = row_step::done_sql(&self.target, announced);
        let mark = format!("/* {} */ ", announced.lock_name());
        let all = DdlPacket::new(&piece.statement, &mark, facts, [&fence, &sent, &done]);

        let product = facts.product();
        let id = session.connection;
        let since = Instant::now();
        let show = |activity| {
            let connection = (product != Product::TiDb || step.is_some()).then_some(id);
            let statement = piece.statement.clone();
            notify(RunningDdl {
                statement,
                connection,
                age: since.elapsed(),
                is_adopted: false,
                activity,
            });
        };

        show(Activity::Unknown);

        // From `sent` until `known`, the subtask counts this packet as a write with an unknown
        // outcome.
        self.target.sent();
        self.waiting.set(true);

        let results = tokio::select! {
            biased;
            results = fail_point::sent("ddl", packet::run(conn, all.to_bytes(), FOR_EVER)) => {
                results
            }
            never = Box::pin(watch(self.target.connector(), (product, id), announced, &show)) => {
                match never {}
            }
            error = dm_mysql::connector::liveness::lost(self.target.connector(), facts) => {
                packet::Results::failed(error)
            }
        };

        self.waiting.set(false);
        if self.waiting.is_left() {
            // Store only a conclusive response. After an error at a step's end, its intent shows
            // whether it committed.
            let is_at_step_end =
                |number| all.failed(results.affected.len(), product, number) == Failed::StepEnd;
            let answer = crate::fence::applier::ddl_waiting::answer(results.error);
            if let Some(answer) = answer
                .filter(|answer| !answer.as_ref().is_err_and(|(number, _)| is_at_step_end(*number)))
            {
                self.target.left_answers.put(announced, facts.run(), answer);
                self.target.known();
            }

            return Executed::Unknown(self.left_behind());
        }

        // Without an error, the statement has run, and the packet's fence has incremented
        // `row_version`.
        let Some(source) = results.error else {
            self.ahead += 1;
            self.target.known();
            fail_point::pass("ddl-executed");
            self.reset_session(piece, announced).await;
            return Executed::Yes;
        };

        let number =
            error_number::number(&source).filter(|number| !error_number::ends_connection(*number));
        let error = Error::execute(&piece.statement)(source);
        let executed = match number {
            None => self.unanswered(&attempt, finish, error).await,
            Some(number) => {
                // If the check has failed, the last result is that of the fence's UPDATE.
                let affected = results.affected.last().copied().unwrap_or_default();
                match all.failed(results.affected.len(), product, number) {
                    Failed::Check => Executed::Unknown(self.fence_failed(&attempt, affected).await),
                    failed => {
                        self.refused(piece, announced, &attempt, failed, (number, error)).await
                    }
                }
            }
        };

        // The packet can only still take effect if the server has not answered, and the fencing
        // write has not resolved it either.
        if !matches!(executed, Executed::Unknown(_)) || number.is_some() {
            self.target.known();
        }

        executed
    }

    /// Whether the schema exists. False if the query fails; the following statement then reports
    /// the error.
    async fn has_schema(&mut self, schema: &str) -> bool {
        let Some(ApplierConnection { conn, .. }) = &mut self.connected else { return false };
        let answer = tokio::time::timeout(
            self.answer_timeout,
            dm_mysql::catalog::schema::create_schema(conn, schema),
        )
        .await;
        if answer.is_err() {
            self.abandon();
        }

        matches!(answer, Ok(Ok(Some(_))))
    }

    /// The session's settings and the user lock. Returns the expression for the server's name.
    async fn prepare(
        &mut self,
        piece: &DdlPiece,
        announced: &Intent,
    ) -> Result<String, ApplierOutcome> {
        self.set_time_zone(&piece.settings.time_zones).await?;
        let sql_mode = piece.settings.sql_mode.as_deref().map(literal);
        let mut settings = settings_sql(&piece.settings);
        settings.extend(as_row_step(&piece.statement).map(|_| row_step::WAIT_FOR_LOCKS.to_owned()));

        let Some(ApplierConnection { conn, facts, session }) = &mut self.connected else {
            return Err(not_sent(closed()));
        };
        settings.extend(session::mark_holder_sql(session, announced));

        let prepared = async {
            for sql in &settings {
                match conn.query_drop(sql).await {
                    Ok(()) => {}
                    // The statement may create the schema itself, or set a variable that the target
                    // does not know.
                    Err(mysql_async::Error::Server(error)) => {
                        tracing::debug!(
                            sql,
                            %error,
                            "the target does not take a setting of the source"
                        );
                    }
                    Err(source) => return Err(source),
                }
            }

            // Not optional: in another mode, strings would end elsewhere than in the source.
            if let Some(mode) = sql_mode {
                conn.query_drop(format!("SET SESSION sql_mode = {mode}")).await?;
            }

            running_ddl::take_lock(conn, announced).await
        };

        let sender = match prepared.await {
            Ok(()) => tidb_server::name_sql(conn, facts)
                .await
                .map_err(|error| ApplierOutcome::NotCommitted { error }),
            Err(source) => Err(not_sent(source)),
        };
        if sender.is_err() {
            self.abandon();
        }

        sender
    }

    /// Releases the user lock and restores the session, so that the connection can write rows
    /// again.
    async fn reset_session(&mut self, piece: &DdlPiece, announced: &Intent) {
        if let Some(ApplierConnection { conn, .. }) = &mut self.connected {
            let released = conn
                .query_drop(format!("DO RELEASE_LOCK({})", literal(&announced.lock_name())))
                .await;
            if released.is_err() || single_statement::release(conn).await.is_err() {
                self.abandon();
            }
        }
        self.restore(&piece.settings).await;
    }

    /// The connection broke. The server may not have read the packet yet, or may be executing the
    /// statement, so the connection is not killed. A write to the progress row shows whether the
    /// packet was committed, and prevents that it is committed later.
    async fn unanswered(
        &mut self,
        attempt: &Attempt,
        finish: &FenceUpdate,
        error: Error,
    ) -> Executed {
        tracing::info!(
            applier = self.applier,
            error = %dm_model::error::Chain(&error),
            "a DDL was not answered"
        );
        self.connected = None;

        match self.resolve(attempt, finish.row_version, error).await {
            ApplierOutcome::Committed { .. } => {
                // `resolve` counted the owner's next row_version, but the owner does not count this
                // one.
                self.ahead += 1;
                Executed::Unanswered
            }
            ApplierOutcome::NotCommitted { .. } => Executed::Never,
            outcome => Executed::Unknown(outcome),
        }
    }

    /// Evaluates the error with which the server has answered the packet. The fence may be
    /// committed or not: a syntax error comes before its commit, and an error about the table after
    /// it. So the progress row is read, to keep `ahead` correct.
    async fn refused(
        &mut self,
        piece: &DdlPiece,
        announced: &Intent,
        attempt: &Attempt,
        failed: Failed,
        (number, error): (u16, Error),
    ) -> Executed {
        self.roll_back().await;
        match self.has_begun(attempt).await {
            Ok(true) => {
                self.ahead += 1;
                // This error does not prove that the statement had no effect, so the caller checks
                // the outcome as if the answer were lost.
                if failed == Failed::StepEnd || self.job_may_succeed(announced).await {
                    self.reset_session(piece, announced).await;
                    return Executed::Unanswered;
                }
            }
            Ok(false) => {}
            // The next try, or a takeover, reads the row as it is.
            Err(outcome) => return Executed::Unknown(outcome),
        }

        self.reset_session(piece, announced).await;
        let kind = error_number::kind(number);
        if failed == Failed::Ddl
            && kind == error_number::FailureKind::Statement
            && piece.ignorable.contains(&number)
        {
            tracing::warn!(
                applier = self.applier,
                number,
                transaction = %piece.transaction,
                "a step of a DDL has ended with an expected error, and counts as done"
            );
            return Executed::Yes;
        }

        match kind {
            error_number::FailureKind::Statement if failed == Failed::Ddl => {
                Executed::No(ApplierOutcome::Data { number, statement: 0, error })
            }
            _ if number == INTERRUPTED => self.interrupted(announced, error).await,
            error_number::FailureKind::Statement
            | error_number::FailureKind::Conflict
            | error_number::FailureKind::Full
            | error_number::FailureKind::Unavailable => {
                Executed::No(ApplierOutcome::NotCommitted { error })
            }
        }
    }

    /// On TiDB no error proves that a DDL failed: its job continues after KILL QUERY, and when its
    /// server shuts down. `tests/cases/tidb/recording.rs` records the first case as "killed DDL"
    /// and "job synced".
    async fn job_may_succeed(&mut self, sent: &Intent) -> bool {
        match &mut self.connected {
            Some(ApplierConnection { conn, facts, .. }) if facts.is_tidb => !matches!(
                running_ddl::job(conn, sent).await,
                Ok(None | Some(StatementState::Undone { .. }))
            ),
            Some(_) | None => false,
        }
    }

    /// Somebody ended the statement. It is not repeated automatically, or nobody could end it.
    async fn interrupted(&mut self, announced: &Intent, error: Error) -> Executed {
        let sent = Intent { state: IntentState::Sent, ..announced.clone() };
        let now = match &mut self.connected {
            Some(ApplierConnection { conn, facts, .. }) => {
                running_ddl::observe(conn, facts, &sent.target, sent.effect).await
            }
            None => Err(Error::Query { doing: "look at a table", source: closed() }),
        };

        // The KILL may have come too late: compare the table with its prior state, which the intent
        // has.
        match now.map(|now| classify_sent(&sent, &now)) {
            Ok(TableEvidence::Done) => Executed::Yes,
            Ok(TableEvidence::Again | TableEvidence::Unclear) => {
                Executed::No(ApplierOutcome::Data { number: INTERRUPTED, statement: 0, error })
            }
            Err(_) => Executed::Unanswered,
        }
    }

    /// Whether the packet's fence is committed, on the connection that sent it.
    async fn has_begun(&mut self, attempt: &Attempt) -> Result<bool, ApplierOutcome> {
        let which = row::Which::One(self.stream, self.applier);
        let read = match &mut self.connected {
            Some(connected) => row::owners(&mut connected.conn, &self.target, which).await,
            None => Err(row::ReadError::Server(closed())),
        };

        match read {
            Ok(rows) => match rows.first().map(|row| row.row_version) {
                Some(found) if found == attempt.row_version + 1 => Ok(true),
                Some(found) if found == attempt.row_version => Ok(false),
                Some(found) => {
                    Err(ApplierOutcome::RowVersionMismatch { expected: attempt.row_version, found })
                }
                None => Err(ApplierOutcome::RowMissing),
            },
            Err(error) => {
                self.abandon();
                Err(ApplierOutcome::Unresolved { error: error.into() })
            }
        }
    }
}

fn not_sent(source: mysql_async::Error) -> ApplierOutcome {
    ApplierOutcome::NotCommitted { error: Error::Query { doing: "prepare a DDL", source } }
}
