//! Executes the steps of a takeover (control-plane.md, "Takeover"). [`dm_fence::Takeover`] decides
//! them.
//!
//! A worker calls [`take_over`] before each run of a subtask; the leader calls it too, to fence an
//! owner without running the subtask. Errors that a retry cannot resolve, such as missing
//! privileges, end the takeover at once. A broken connection is passed to the state machine as
//! [`TakeoverAnswer::Lost`], which makes it begin again. Repeating a takeover is harmless.
//!
//! C0 to C5 are the numbers of the steps in that section. The sessions are registered in
//! `dm_fence_session`.

mod debug_log;
mod id_probe;
mod regions;

use std::time::Duration;

use dm_fence::{
    Claim, Intent, IntentState, KillMethod, ProgressRow, RegisteredSession, Slicing, StreamId,
    TakenOver, Takeover, TakeoverAnswer, TakeoverStep, without_ddls,
};
use dm_model::{ExponentialBackoff, error::Retry};
use dm_mysql::{
    Borrowed, Error, Result, ServerFacts, batch, connector::session_setup, error_number,
    query::typed,
};
use futures::{FutureExt as _, TryFutureExt as _};
use mysql_async::{Conn, prelude::Queryable};

use super::{
    FenceTarget, ensure_meta_tables, intent, meta_version,
    row::{self, Lock, RowColumns, Unsummed, Which},
    running_ddl, session, tables,
};
use crate::{error::StoreError, fail_point};

/// New subtasks with neighbouring names lock the same gap of the progress table in InnoDB, so their
/// INSERTs deadlock. A victim that locked the gap again at once would keep the survivor's INSERT
/// waiting, and be the next victim. See the MySQL manual, "InnoDB Locking", on gap locks.
const CONFLICT_BACKOFF: ExponentialBackoff =
    ExponentialBackoff::new(Duration::from_millis(10), Duration::from_millis(500));

/// The state after a successful takeover, as appliers need it.
#[derive(Debug)]
pub struct TakeoverReport {
    pub taken: TakenOver,
    pub facts: ServerFacts,
}

/// How many appliers get a progress row, and how a new subtask splits large source transactions
/// (`slicing`).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct TakeoverOptions {
    pub n_appliers: u16,
    pub slicing: Slicing,
    /// `--take-over`: take the rows of another cluster if their epochs are older, and fence a live
    /// worker that reports to other masters.
    pub from_foreign_cluster: bool,
    /// [`RowColumns::Trusted`] to continue from the rows. A caller that only ends an earlier owner,
    /// or removes the rows, ignores their contents; `taken.resume` has no meaning then.
    pub contents: RowColumns,
}

/// Takes the target over: creates the meta tables, ends earlier owners, claims all progress rows,
/// and reads the intents of unfinished DDLs.
///
/// After `Ok`, no earlier owner's transaction can commit any more, and `taken.resume` describes
/// exactly what is in the target. It waits for an earlier owner's locks for about a minute at most,
/// then returns [`dm_fence::TakeoverError::Locked`].
pub async fn take_over(target: &FenceTarget, options: TakeoverOptions) -> Result<TakeoverReport> {
    let mut run = TakeoverRun {
        target,
        options,
        connected: None,
        waited_out: false,
        reconnects: None,
        has_tables: false,
        last_error: None,
    };

    let mut takeover = Takeover::new(Claim {
        cluster_id: target.cluster_id.clone(),
        epoch: target.epoch,
        n_appliers: options.n_appliers,
        slicing: options.slicing,
        from_foreign_cluster: options.from_foreign_cluster,
    });

    tracing::debug!(
        subtask = %target.subtask,
        epoch = %target.epoch,
        n_appliers = options.n_appliers,
        "takeover begins"
    );

    let mut backoff = CONFLICT_BACKOFF;
    let mut has_conflicted = false;
    loop {
        let step = takeover.step();
        if step == TakeoverStep::LockRows && std::mem::take(&mut has_conflicted) {
            tokio::time::sleep(backoff.after_failure()).await;
        }

        let point = point(&step);
        tracing::debug!(
            subtask = %target.subtask,
            epoch = target.epoch.0,
            step = point,
            "takeover"
        );
        debug_log::before(&target.subtask, &step);

        let answer = match step {
            TakeoverStep::Finished(taken) => {
                debug_log::finished(&target.subtask, &taken, options.contents);
                let report = run.finish(*taken).await;
                fail_point::pass(point);
                return report;
            }
            // Too many attempts have failed. Report the last cause, such as a target that is
            // read-only or down.
            TakeoverStep::Stopped(stop @ dm_fence::TakeoverError::Lost { .. }) => {
                return Err(run.last_error.unwrap_or(Error::from(StoreError::Takeover(stop))));
            }
            TakeoverStep::Stopped(stop) => return Err(Error::from(StoreError::Takeover(stop))),
            step => run.execute(step).await?,
        };

        // `takeover` returns the same step until it has got the answer.
        debug_log::after(&target.subtask, &takeover.step(), &answer);

        fail_point::pass(point);
        has_conflicted |= answer == TakeoverAnswer::Conflict;
        takeover.answer(answer);
    }
}

/// The name of the fail point after a step. The log uses it as the name of the step.
fn point(step: &TakeoverStep) -> &'static str {
    match step {
        TakeoverStep::Connect => "c0-connected",
        TakeoverStep::ReadSessions => "c0-sessions",
        TakeoverStep::Kill(_) => "c1-killed",
        TakeoverStep::LockRows => "c2-locked",
        TakeoverStep::RollBack => "c2-rolled-back",
        TakeoverStep::Claim { .. } => "c4-claimed",
        TakeoverStep::End(..) => "c5-ended",
        TakeoverStep::Forget(_) => "c5-forgotten",
        TakeoverStep::ReadIntents => "c6-intents",
        TakeoverStep::EndDdl(_) => "c6-ended-ddl",
        TakeoverStep::ReadRows => "c7-rows",
        TakeoverStep::Finished(_) | TakeoverStep::Stopped(_) => "c8-finished",
    }
}

/// The state of the I/O of one takeover. It outlives the takeover's connections.
struct TakeoverRun<'a> {
    target: &'a FenceTarget,
    options: TakeoverOptions,
    connected: Option<TakeoverConnection>,
    /// The session timeout has been waited for once, which covers all sessions that cannot be
    /// killed.
    waited_out: bool,
    /// `None` before the first connection.
    reconnects: Option<ExponentialBackoff>,
    /// The meta tables were checked or created, which is not repeated after a reconnect.
    has_tables: bool,
    /// Why the latest attempt failed.
    last_error: Option<Error>,
}

struct TakeoverConnection {
    conn: Borrowed,
    facts: ServerFacts,
    session: RegisteredSession,
    /// The locked progress rows whose `row_crc` is NULL, as after a manual edit. The claim writes
    /// their checksums.
    unsummed: Vec<Unsummed>,
    /// Registered sessions for which no KILL is sent.
    ///
    /// On MySQL and MariaDB, these were missing from the processlist, as all are after a worker was
    /// killed. An ended connection never returns, so they need no further check. On TiDB, the list
    /// has all sessions if the latest query found none that is stuck, and is empty otherwise.
    gone: Vec<RegisteredSession>,
    /// The DELETEs for sessions that have ended. They travel with the next step that always
    /// follows, so that a takeover is no slower after an owner with many appliers. If the
    /// connection is lost before, the next one finds these sessions again.
    to_forget: Vec<String>,
}

impl TakeoverRun<'_> {
    async fn execute(&mut self, step: TakeoverStep) -> Result<TakeoverAnswer> {
        if step == TakeoverStep::Connect {
            return self.connect().await;
        }
        let Some(at) = &mut self.connected else {
            return Ok(TakeoverAnswer::Lost);
        };

        let done = match step {
            TakeoverStep::ReadSessions => {
                at.sessions(self.target).await.map(TakeoverAnswer::Sessions)
            }
            TakeoverStep::Kill(victim) if at.gone.contains(&victim) => Ok(TakeoverAnswer::Killed),
            TakeoverStep::Kill(victim) => session::kill(&mut at.conn, &at.facts, &victim)
                .await
                .map(|()| TakeoverAnswer::Killed),
            TakeoverStep::LockRows => at.lock_rows(self.target, self.options.contents).await,
            TakeoverStep::Claim { n_rows, insert } => {
                at.claim(self.target, self.options, n_rows, &insert).await
            }
            TakeoverStep::RollBack => {
                query(&mut at.conn, "ROLLBACK").await.map(|()| TakeoverAnswer::RolledBack)
            }
            TakeoverStep::End(victim, KillMethod::Kill) if at.gone.contains(&victim) => {
                Ok(TakeoverAnswer::Gone)
            }
            TakeoverStep::End(victim, KillMethod::Kill) => {
                session::kill_and_wait(&mut at.conn, &at.facts, &victim).await.map(|gone| {
                    if gone { TakeoverAnswer::Gone } else { TakeoverAnswer::StillThere }
                })
            }
            TakeoverStep::End(_, KillMethod::DeadAlready) => Ok(TakeoverAnswer::Gone),
            TakeoverStep::End(victim, KillMethod::WaitOut) => {
                if !self.waited_out {
                    tracing::info!(
                        server = victim.server.uuid,
                        "waiting for the sessions of another server to end"
                    );
                    wait_out(&mut at.conn).await;
                    self.waited_out = true;
                }
                Ok(TakeoverAnswer::Gone)
            }
            TakeoverStep::Forget(victim) => {
                at.to_forget.push(session::forget_sql(self.target, &victim));
                Ok(TakeoverAnswer::Deleted)
            }
            TakeoverStep::ReadIntents => at.intents(self.target).await.map(TakeoverAnswer::Intents),
            TakeoverStep::EndDdl(sent) => at.end_ddl(self.target, &sent).await,
            TakeoverStep::ReadRows => row::read(
                &mut at.conn,
                self.target,
                Which::All,
                Lock::Without,
                self.options.contents,
            )
            .await
            .map(|found| TakeoverAnswer::Rows(found.rows))
            .map_err(Error::from),
            TakeoverStep::Connect | TakeoverStep::Finished(_) | TakeoverStep::Stopped(_) => {
                return Ok(TakeoverAnswer::Lost);
            }
        };

        done.or_else(|error| match retry(&error) {
            Retry::Backoff => {
                tracing::info!(
                    subtask = %self.target.subtask,
                    error = %dm_model::error::Chain(&error),
                    "takeover begins again"
                );
                self.last_error = Some(error);
                Ok(TakeoverAnswer::Lost)
            }
            Retry::Never => Err(error),
        })
    }

    /// C0: replaces the connection, creates the meta tables, and checks that no worker of other
    /// masters is alive.
    async fn connect(&mut self) -> Result<TakeoverAnswer> {
        // When the connection is dropped, the server rolls back and releases its locks.
        self.connected = None;
        self.last_error = None;

        match &mut self.reconnects {
            Some(backoff) => {
                tracing::debug!(subtask = %self.target.subtask, "takeover reconnects");
                tokio::time::sleep(backoff.after_failure()).await;
            }
            first => {
                *first = Some(ExponentialBackoff::new(
                    Duration::from_millis(100),
                    Duration::from_secs(1),
                ))
            }
        }

        match Box::pin(self.open()).await {
            Ok(connected) => {
                let session = connected.session.clone();
                self.connected = Some(connected);
                Ok(TakeoverAnswer::Connected(session))
            }
            // This error may be retried, but the takeover returns it at once, so that the user sees
            // it while the caller retries.
            Err(error) if matches!(error.downcast_ref(), Some(StoreError::LiveOwner { .. })) => {
                Err(error)
            }
            Err(error) => match retry(&error) {
                Retry::Backoff => {
                    tracing::debug!(
                        subtask = %self.target.subtask,
                        error = %dm_model::error::Chain(&error),
                        "takeover cannot set up its connection"
                    );
                    self.last_error = Some(error);
                    Ok(TakeoverAnswer::Lost)
                }
                Retry::Never => Err(error),
            },
        }
    }

    async fn open(&mut self) -> Result<TakeoverConnection> {
        let Self { target, options, .. } = *self;
        let mut conn = target.connector().borrow().await?;
        let facts = conn.facts().await?;

        let reader = &mut conn;
        if !self.has_tables {
            let ((), are_complete) = batch!(reader =>
                meta_version::check(reader, target, Lock::Without),
                tables::are_complete(reader, &target.meta_schema),
            )?;
            if !are_complete {
                ensure_meta_tables(reader, &target.meta_schema).await?;
            }
            self.has_tables = true;
        }

        let (.., session) = batch!(reader =>
            async {
                if facts.is_tidb { id_probe::provide(reader, target).map(Ok).await } else { Ok(()) }
            },
            // C0 precedes C1, which kills the owner's connections.
            async {
                if options.from_foreign_cluster {
                    return Ok(());
                }
                session::owner::refuse_live(reader, &facts, target).await
            },
            session::identify(reader, &facts, target.epoch, None),
        )?;

        Ok(TakeoverConnection {
            conn,
            facts,
            session,
            unsummed: Vec::new(),
            gone: Vec::new(),
            to_forget: Vec::new(),
        })
    }

    /// Gives up the connection of a successful takeover.
    async fn finish(&mut self, taken: TakenOver) -> Result<TakeoverReport> {
        let Some(TakeoverConnection { mut conn, facts, session, .. }) = self.connected.take()
        else {
            return Err(Error::from(StoreError::Takeover(dm_fence::TakeoverError::Lost {
                n_tries: 0,
            })));
        };

        // This connection has no open transaction any more. If it stayed registered, a successor
        // would have to kill it.
        let forgotten = query(&mut conn, &session::forget_sql(self.target, &session)).await;
        if let Err(error) = &forgotten {
            tracing::debug!(
                error = %dm_model::error::Chain(error),
                "the takeover's registration stays"
            );
        }

        if facts.is_tidb {
            // Gives each new progress row its own TiKV region, so that the appliers' commits spread
            // over the stores.
            regions::spread(&mut conn, self.target, &taken.rows).await;
        }

        if forgotten.is_ok() {
            conn.give_back().await;
        }

        Ok(TakeoverReport { taken, facts })
    }
}

impl TakeoverConnection {
    /// C1, C5: the connections that owners have registered in the target, and that may be killed.
    /// One that executes a DDL which the new owner will resume (`is_continued`) is spared, so that
    /// the DDL can finish.
    async fn sessions(&mut self, target: &FenceTarget) -> Result<Vec<RegisteredSession>> {
        if self.facts.is_tidb {
            // One query for all, because each runs into its time limit while a tidb-server hangs.
            let (sessions, is_any_stuck) = session::read_on_tidb(&mut self.conn, target).await?;
            self.gone = if is_any_stuck { Vec::new() } else { sessions.clone() };

            return Ok(sessions);
        }

        let conn = &mut self.conn;
        let (sessions, low_watermark, mut sent) = batch!(conn =>
            session::read(conn, target),
            row::low_watermark(conn, target),
            intent::read(conn, target),
        )?;

        let is_unknown = |registered: &RegisteredSession| {
            registered.connection != self.session.connection && !self.gone.contains(registered)
        };
        let unknown: Vec<RegisteredSession> =
            sessions.iter().filter(|it| is_unknown(it)).cloned().collect();
        let gone = session::gone(&mut self.conn, unknown).await?;
        self.gone.extend(gone);

        sent.retain(|intent| {
            intent.state == IntentState::Sent && intent.is_continued(low_watermark)
        });

        let executors = running_ddl::executors(&mut self.conn, target, &self.facts, &sent).await?;
        for connection in &executors {
            tracing::debug!(
                subtask = %target.subtask,
                %connection,
                "sparing a session that executes a DDL"
            );
        }

        Ok(without_ddls(sessions, &self.session.server, &executors))
    }

    /// C6, after the DELETEs of C5.
    async fn intents(&mut self, target: &FenceTarget) -> Result<Vec<Intent>> {
        let deletes = std::mem::take(&mut self.to_forget);
        let conn = &mut self.conn;
        let (_, intents) = batch!(conn =>
            typed::rows_of_all::<mysql_async::Row>(conn, &deletes)
                .map_err(Error::query("delete the sessions of earlier owners")),
            intent::read(conn, target),
        )?;

        Ok(intents)
    }

    /// Cancels an earlier owner's DDL that nobody will resume, and deletes its intent once it has
    /// ended.
    async fn end_ddl(&mut self, target: &FenceTarget, sent: &Intent) -> Result<TakeoverAnswer> {
        if !running_ddl::end(&mut self.conn, target, &self.facts, sent).await? {
            return Ok(TakeoverAnswer::StillThere);
        }
        query(&mut self.conn, &intent::withdraw_sql(target, sent.transaction, sent.piece)).await?;
        Ok(TakeoverAnswer::Gone)
    }

    /// C2: begins a transaction and locks all progress rows, which waits for earlier owners' open
    /// transactions.
    async fn lock_rows(
        &mut self,
        target: &FenceTarget,
        contents: RowColumns,
    ) -> Result<TakeoverAnswer> {
        let conn = &mut self.conn;
        let locked = batch!(conn =>
            typed::execute(conn, dm_mysql::BEGIN).map_err(Error::execute("BEGIN")),
            row::read(conn, target, Which::All, Lock::ForUpdate, contents).err_into(),
            // A newer release may have claimed the rows since the first check.
            meta_version::check(conn, target, Lock::ForUpdate),
        );

        match locked {
            Ok(((), found, ())) => {
                self.unsummed = found.unsummed;
                Ok(TakeoverAnswer::Rows(found.rows))
            }
            Err(error) => contention(error),
        }
    }

    /// C4, in the transaction of C2: writes our epoch to the `n_rows` locked rows, creates rows for
    /// the appliers in `insert`, registers this connection so that a successor can kill it, and
    /// commits.
    async fn claim(
        &mut self,
        target: &FenceTarget,
        options: TakeoverOptions,
        n_rows: usize,
        insert: &[u16],
    ) -> Result<TakeoverAnswer> {
        const DOING: &str = "claim the progress rows";

        if n_rows > 0 {
            if let Err(error) = self.conn.query_drop(row::claim_sql(target, &self.unsummed)).await {
                return contention(Error::query(DOING)(error));
            }
            if self.conn.affected_rows() != n_rows as u64 {
                return Ok(TakeoverAnswer::Conflict);
            }
        }

        let first = |applier: &u16| {
            ProgressRow::first(
                StreamId::MAIN,
                *applier,
                target.cluster_id.clone(),
                target.epoch,
                options.slicing,
            )
        };

        let mut writes: Vec<String> =
            insert.iter().map(|applier| row::insert_sql(target, &first(applier))).collect();
        writes.push(session::register_sql(target, &self.session));
        if options.from_foreign_cluster {
            writes.push(session::owner::forget_sql(target));
        }

        // The server stops at the first error.
        if let Err(error) = self.conn.query_drop(writes.join(";")).await {
            return contention(Error::query(DOING)(error));
        }

        fail_point::pass("c4-sent");
        match fail_point::sent("c4-commit", self.conn.query_drop("COMMIT")).await {
            Ok(()) => Ok(TakeoverAnswer::Claimed),
            // Whatever the error is, it may have taken effect: start again on a new connection.
            Err(error) => {
                tracing::debug!(
                    subtask = %target.subtask,
                    %error,
                    "the COMMIT of the new epoch was not acknowledged"
                );
                Ok(TakeoverAnswer::Lost)
            }
        }
    }
}

/// An unknown error is retried like a lost connection, and is final once the tries are used up.
fn retry(error: &Error) -> Retry {
    if error.number() == Some(error_number::UNKNOWN) { Retry::Backoff } else { error.retry() }
}

/// Turns an error that another transaction has caused into an answer, so that the step is retried.
/// Any other error is returned.
fn contention(error: Error) -> Result<TakeoverAnswer> {
    match error.number() {
        Some(number) if error_number::is_lock_timeout(number) => Ok(TakeoverAnswer::LockTimeout),
        Some(number) if error_number::is_conflict(number) => Ok(TakeoverAnswer::Conflict),
        Some(_) | None => Err(error),
    }
}

/// For sessions on a server that cannot be reached: waits until their timeouts have ended them, and
/// keeps our own session alive.
async fn wait_out(conn: &mut Conn) {
    let mut is_connected = true;
    for _ in 0..=session_setup::APPLIER_WAIT_TIMEOUT {
        tokio::time::sleep(Duration::from_secs(1)).await;
        // A lost connection must not shorten the wait. The next step reports it.
        is_connected = is_connected && conn.ping().await.is_ok();
    }
}

async fn query(conn: &mut Conn, sql: &str) -> Result<()> {
    conn.query_drop(sql).await.map_err(Error::execute(sql))
}
