//! One connection to the target that writes under the fence.
//!
//! A transaction is `BEGIN; fence; statements` in as few packets as possible. `COMMIT` is sent only
//! after the fence's UPDATE has changed exactly one row (rule 2). After an error before COMMIT the
//! transaction is rolled back, or its connection dropped (rule 5). An error at COMMIT is resolved
//! by [`resolve_commit`] (rule 3). Only this connection writes the applier's progress row.
//!
//! The rule numbers refer to exactly-once.md.
//!
//! The applier's caller keeps its own count of `row_version`. Each connection is registered in
//! the target, so that the next worker can kill it. Each new connection also runs a *comparison* of
//! all progress rows with the commits acknowledged so far, to detect a target that lost some.

pub(super) mod ddl_waiting;
pub(super) mod marker_poll;
pub mod open;
mod prepared_inserts;
pub mod resolve_commit;
mod sql_mode_hint;
mod unknown_errors;

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use dm_fence::{
    Attempt, ComparisonMark, FenceUpdate, RegisteredSession, ServerRun, StreamId, classify_update,
};
use dm_model::error::Retry;
use dm_mysql::{
    BEGIN, Error,
    connector::liveness,
    error, error_number,
    query::{packet, prepared_insert::InsertForm, script, script::Script},
};
use mysql_async::{Conn, Statement, Value, prelude::Queryable};

use self::{prepared_inserts::PreparedInserts, unknown_errors::UnknownErrors};
use super::{
    ApplierOutcome, FenceTarget, RowColumns, TakeoverReport,
    row::{self, Lock, Which},
    session,
};
use crate::fail_point;

/// A statement of a transaction: SQL text in UTF-8, without a semicolon at its end, that returns no
/// rows.
#[derive(Debug, Clone)]
pub struct SqlWrite {
    pub sql: Vec<u8>,
    /// Runs instead of `sql`, which then only stands for it in messages. The result of
    /// [`script::run`] counts as affected.
    pub script: Option<Arc<dyn Script>>,
    pub observer: Option<Arc<dyn packet::Observer>>,
}

impl SqlWrite {
    pub fn new(sql: impl Into<Vec<u8>>) -> Self {
        Self { sql: sql.into(), script: None, observer: None }
    }
}

/// One connection to the target that commits batches, with its own progress row. It connects when
/// first used, and again after errors. Dropping it closes the connection but leaves its
/// registration for the next owner; [`Applier::close`] removes both.
#[derive(Debug)]
pub struct Applier {
    pub(super) target: Arc<FenceTarget>,
    pub(super) stream: StreamId,
    pub(super) applier: u16,
    /// The server that was taken over.
    pub(super) server: ServerRun,
    pub(super) connected: Option<ApplierConnection>,
    /// How many connections were opened: the number of the last one.
    pub(super) n_opened: u64,
    /// Earlier connections of this applier that may still be alive on the server.
    pub(super) stale: Vec<RegisteredSession>,
    /// How far the stored `row_version` is ahead of the caller's count. The caller only counts its
    /// own commits, but fencing writes, DDL intents and DDLs increment the version too. So a fence
    /// expects the sum of both.
    pub(super) ahead: u64,
    pub(super) max_packet_bytes: usize,
    pub(super) answer_timeout: Duration,
    pub(super) waiting: super::DdlWaiting,
    spent: Vec<(TimedPart, Duration)>,
    prepared: PreparedInserts,
    unknown_errors: UnknownErrors,
}

/// A part of a transaction whose duration is measured separately.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TimedPart {
    /// One packet of statements; the first carries BEGIN and the fence.
    Statements,
    Commit,
    Rollback,
}

#[derive(Debug)]
pub(super) struct ApplierConnection {
    pub conn: Conn,
    pub session: RegisteredSession,
    pub facts: dm_mysql::ServerFacts,
}

/// The fence's statement at the beginning of a transaction.
#[derive(Clone, Copy)]
pub(super) enum Fence<'a> {
    Update(&'a FenceUpdate),
    /// Only the epoch check.
    Touch,
}

impl Applier {
    /// The size limit of a multi-statement packet, unless half of the server's `max_allowed_packet`
    /// is less.
    pub const PACKET_BYTES: usize = 8 << 20;
    /// The same limit for TiDB, which parses a whole packet first, and keeps all its syntax trees
    /// in memory (`handleQuery` in `pkg/server/conn.go`). With packets of 1 MB, each row cost TiDB
    /// a tenth more.
    const TIDB_PACKET_BYTES: usize = 128 << 10;
    /// How long the server may be silent before the connection counts as lost. It answers after
    /// each statement. A [`SqlWrite::observer`] may extend it.
    pub const ANSWER_TIMEOUT: Duration = Duration::from_secs(300);

    /// An applier of a target that was taken over; it writes through the progress row of this
    /// stream and number. Does not connect yet.
    pub fn new(
        target: Arc<FenceTarget>,
        stream: StreamId,
        applier: u16,
        takeover: &TakeoverReport,
    ) -> Self {
        {
            let mut acknowledged = target.acknowledged();
            for row in &takeover.taken.rows {
                acknowledged.commit(row.stream, row.applier, row.row_version);
            }
        }

        let facts = &takeover.facts;
        let half = usize::try_from(facts.max_allowed_packet / 2).unwrap_or(Self::PACKET_BYTES);
        let limit = if facts.is_tidb { Self::TIDB_PACKET_BYTES } else { Self::PACKET_BYTES };

        Self {
            target,
            stream,
            applier,
            server: facts.run(),
            connected: None,
            n_opened: 0,
            stale: Vec::new(),
            ahead: 0,
            max_packet_bytes: half.min(limit),
            answer_timeout: Self::ANSWER_TIMEOUT,
            waiting: super::DdlWaiting::default(),
            spent: Vec::new(),
            prepared: PreparedInserts::default(),
            unknown_errors: UnknownErrors::default(),
        }
    }

    pub fn with_answer_timeout(mut self, timeout: Duration) -> Self {
        self.answer_timeout = timeout;
        self
    }

    /// Changes how long the server may be silent, and returns the former limit.
    pub fn replace_answer_timeout(&mut self, timeout: Duration) -> Duration {
        std::mem::replace(&mut self.answer_timeout, timeout)
    }

    pub fn number(&self) -> u16 {
        self.applier
    }

    /// Records that the commit which has set our row to `row_version` was acknowledged. After this
    /// returns `Ok`, later transactions may depend on that commit.
    pub(super) async fn acknowledge(
        &mut self,
        row_version: u64,
        mark: ComparisonMark,
    ) -> Result<(), ApplierOutcome> {
        let may_have_missed_commit = {
            let mut acknowledged = self.target.acknowledged();
            acknowledged.commit(self.stream, self.applier, row_version);
            acknowledged.may_have_missed_commit(mark)
        };

        // A comparison that overlapped our COMMIT may have missed it. If there was one, verify our
        // row here.
        if !may_have_missed_commit {
            return Ok(());
        }

        let which = Which::One(self.stream, self.applier);
        let read = match &mut self.connected {
            Some(ApplierConnection { conn, .. }) => {
                row::read(conn, &self.target, which, Lock::Without, RowColumns::Ignored).await
            }
            None => Err(row::ReadError::Server(closed())),
        };

        let has_commit = read.is_ok_and(|found| {
            found.rows.first().is_some_and(|row| row.row_version >= row_version)
        });
        if has_commit {
            return Ok(());
        }

        // A new connection compares all rows.
        self.abandon();
        match self.open().await {
            Err(ApplierOutcome::NotCommitted { error }) => {
                Err(ApplierOutcome::Unresolved { error })
            }
            opened => opened,
        }
    }

    /// How far the row's row_version is ahead of the count of this applier's owner, because of DDLs
    /// and lost answers.
    pub fn ahead(&self) -> u64 {
        self.ahead
    }

    /// Which progress row is this applier's.
    pub(super) fn row(&self) -> (StreamId, u16) {
        (self.stream, self.applier)
    }

    /// The server's id of the connection, while there is one.
    pub fn connection_id(&self) -> Option<u64> {
        self.connected.as_ref().map(|connected| connected.session.connection)
    }

    /// Executes one transaction with the fence's update and these statements.
    ///
    /// `update` comes from [`dm_fence::ProgressRow::advance`] or `touch` on the row as its owner
    /// knows it; after `Committed` the owner applies it to that row. Cancelling the future drops
    /// the connection and leaves the outcome unknown, until the next takeover reads it.
    pub async fn execute(
        &mut self,
        update: &FenceUpdate,
        statements: &[SqlWrite],
    ) -> ApplierOutcome {
        self.execute_inserts(update, statements, None).await
    }

    /// As [`execute`](Self::execute). TiDB may get the INSERTs of `form` as a prepared statement.
    pub async fn execute_inserts(
        &mut self,
        update: &FenceUpdate,
        statements: &[SqlWrite],
        form: Option<&InsertForm>,
    ) -> ApplierOutcome {
        debug_assert_eq!(
            (update.stream, update.applier),
            self.row(),
            "an update goes through its own applier"
        );

        self.transact(Fence::Update(update), update.row_version, statements, form).await
    }

    /// Executes the statements under the fence as [`execute`](Self::execute) does, and always rolls
    /// them back.
    ///
    /// # Errors
    /// The outcome that `execute` would have returned before COMMIT.
    pub async fn rehearse(
        &mut self,
        update: &FenceUpdate,
        statements: &[SqlWrite],
    ) -> Result<(), ApplierOutcome> {
        self.open().await?;

        let attempt = self.attempt_at(update.row_version + self.ahead, checksum(statements));
        let guard =
            row::touch_sql(&self.target, self.row(), attempt.row_version, attempt.batch_crc);

        self.send_in_modes(&attempt, &guard, statements).await?;
        self.roll_back().await;

        Ok(())
    }

    fn attempt_at(&self, row_version: u64, batch_crc: u32) -> Attempt {
        Attempt {
            applier: self.applier,
            cluster_id: self.target.cluster_id.clone(),
            epoch: self.target.epoch,
            row_version,
            batch_crc,
        }
    }

    /// How long the parts of the last transaction took, in their order. A second call returns
    /// nothing.
    pub fn take_spent(&mut self) -> Vec<(TimedPart, Duration)> {
        std::mem::take(&mut self.spent)
    }

    /// Keeps an idle connection from reaching its timeouts; call it every [`Self::PING_INTERVAL`]
    /// outside transactions. A connection that does not answer is closed and opened again when
    /// needed.
    pub async fn ping(&mut self) {
        let Some(connected) = &mut self.connected else {
            return;
        };

        match tokio::time::timeout(Self::PING_INTERVAL, connected.conn.ping()).await {
            Ok(Ok(())) => {}
            Ok(Err(_)) | Err(_) => self.abandon(),
        }

        marker_poll::run(self).await;

        if self.applier == 0 {
            // One applier also checks while idle whether TiDB was rewound (FLASHBACK CLUSTER). A
            // failure drops the connection; the next one compares again and reports the loss.
            let _dropped = self.check_flashback(self.expected_commits()).await;
        }
    }

    /// A third of the servers' idle timeout.
    pub const PING_INTERVAL: Duration = Duration::from_secs(3);

    /// Closes the connection and removes its registration, so that a successor has nothing to kill.
    pub async fn close(mut self) {
        self.disconnect().await;
    }

    /// As [`close`](Self::close), for an applier that may [`open`](Self::open) another connection
    /// later.
    pub async fn disconnect(&mut self) {
        let Some(ApplierConnection { mut conn, session: registered, .. }) = self.connected.take()
        else {
            return;
        };

        let forget = session::forget_sql(&self.target, &registered);
        fail_point::pass("close");

        let forgotten = tokio::time::timeout(Self::PING_INTERVAL, async {
            conn.query_drop(forget).await?;
            conn.disconnect().await
        });
        match forgotten.await {
            Ok(Ok(())) => return,
            Ok(Err(error)) => {
                tracing::debug!(applier = self.applier, %error, "an applier's registration stays")
            }
            Err(_) => {}
        }

        self.stale.push(registered);
    }

    /// Drops the connection; it has to be killed before the applier writes again.
    pub(super) fn abandon(&mut self) {
        if let Some(connected) = self.connected.take() {
            self.stale.push(connected.session);
        }
    }

    /// Runs a transaction, and repeats it for a while after an unknown error. `owner_row_version`
    /// is the version that the caller has counted.
    pub(super) async fn transact(
        &mut self,
        fence: Fence<'_>,
        owner_row_version: u64,
        statements: &[SqlWrite],
        form: Option<&InsertForm>,
    ) -> ApplierOutcome {
        loop {
            let outcome = self.transact_once(fence, owner_row_version, statements, form).await;
            let Some(pause) = self.unknown_errors.pause(&outcome, Instant::now()) else {
                return outcome;
            };

            tracing::warn!(applier = self.applier, "the target gives error 1105; trying again");
            tokio::time::sleep(pause).await;
        }
    }

    async fn transact_once(
        &mut self,
        fence: Fence<'_>,
        owner_row_version: u64,
        statements: &[SqlWrite],
        form: Option<&InsertForm>,
    ) -> ApplierOutcome {
        let row_version = owner_row_version + self.ahead;
        self.spent.clear();
        marker_poll::run(self).await;
        if let Err(outcome) = self.open().await {
            return outcome;
        }

        let batch_crc = checksum(statements);
        let attempt = self.attempt_at(row_version, batch_crc);
        let guard = match fence {
            Fence::Update(update) => row::update_sql(&self.target, update, row_version, batch_crc),
            Fence::Touch => row::touch_sql(&self.target, self.row(), row_version, batch_crc),
        };
        fail_point::pass("fence");

        // TiDB's FLASHBACK CLUSTER undoes commits without closing connections. So note what all
        // appliers have committed before BEGIN, and verify before COMMIT that the target still has
        // it. See the test `a_flashback_stops_an_applier_that_lost_nothing_itself`.
        let expected = self.expected_commits();
        let sent = async {
            if let Some(form) = form
                && let Some(affected) =
                    Box::pin(prepared_inserts::send(self, (&attempt, &guard), statements, form))
                        .await?
            {
                return Ok(affected);
            }
            self.send_in_modes(&attempt, &guard, statements).await
        };
        let affected = match sent.await {
            Ok(affected) => affected,
            Err(outcome) => return outcome,
        };

        if let Err(outcome) = self.check_flashback(expected).await {
            return outcome;
        }

        fail_point::pass("fence-held");
        let since = Instant::now();

        // From `sent` until `known`, the subtask counts this COMMIT as a write with an unknown
        // outcome.
        self.target.sent();

        // Lets `acknowledge` detect a comparison that overlaps this COMMIT.
        let mark = self.target.acknowledged().mark();
        let committed = self.commit().await;
        self.spent.push((TimedPart::Commit, since.elapsed()));

        match committed {
            Ok(()) => {
                if let Err(outcome) = self.acknowledge(row_version + 1, mark).await {
                    return outcome;
                }

                self.target.known();
                fail_point::pass("acked");
                ApplierOutcome::Committed { affected, batch_crc, resolved: false }
            }
            Err(error) => {
                tracing::info!(
                    applier = self.applier,
                    error = %dm_model::error::Chain(&error),
                    "COMMIT was not acknowledged"
                );
                fail_point::pass("commit-unknown");

                let outcome = self.resolve(&attempt, owner_row_version, error).await;
                self.target.lost_commits.notify(&outcome);

                // After an outcome that ends this worker's right to write, only the next takeover
                // settles the COMMIT.
                if !outcome.ends_ownership() {
                    self.target.known();
                }

                match outcome {
                    ApplierOutcome::NotCommitted { error } => failed_commit(error),
                    outcome => outcome,
                }
            }
        }
    }

    /// As [`send`](Self::send). A server that ignores hints for the SQL mode gets statements that
    /// set it.
    async fn send_in_modes(
        &mut self,
        attempt: &Attempt,
        guard: &str,
        statements: &[SqlWrite],
    ) -> Result<Vec<u64>, ApplierOutcome> {
        let settings =
            || sql_mode_hint::settings(statements.iter().map(|statement| &*statement.sql));
        let facts = self.connected.as_ref().map(|connected| &connected.facts);
        let takes_hints = facts.is_none_or(|facts| !facts.is_tidb && facts.is_at_least(8, 0));
        if takes_hints || settings().all(|setting| setting.is_none()) {
            return self.send(attempt, guard, statements).await;
        }

        // Insert the SETs, and record where each original statement ends up, to map results and
        // errors back.
        let mut all = Vec::new();
        let mut positions = Vec::new();
        for (at, setting) in settings().enumerate() {
            all.extend(setting.map(SqlWrite::new));
            if let Some(statement) = statements.get(at) {
                positions.push(all.len());
                all.push(statement.clone());
            }
        }

        let sent = self.send(attempt, guard, &all).await;
        if sent.is_err() {
            // The session may have been left without strict mode.
            self.abandon();
        }

        match sent {
            Ok(affected) => {
                Ok(positions.iter().filter_map(|at| affected.get(*at).copied()).collect())
            }
            Err(ApplierOutcome::Data { number, statement, error }) => Err(ApplierOutcome::Data {
                number,
                statement: positions.partition_point(|at| *at < statement),
                error,
            }),
            Err(outcome) => Err(outcome),
        }
    }

    /// Sends BEGIN, the fence's UPDATE (`guard`) and the statements, and returns how many rows each
    /// of the statements has changed. After an error, the transaction is rolled back or its
    /// connection is dropped.
    async fn send(
        &mut self,
        attempt: &Attempt,
        guard: &str,
        statements: &[SqlWrite],
    ) -> Result<Vec<u64>, ApplierOutcome> {
        if let Some(outcome) = self.too_large(statements) {
            return Err(outcome);
        }

        // `affected` gets one count for each executed statement: BEGIN at index 0, the fence at
        // index 1, and then `statements`.
        let lead: [&[u8]; 2] = [BEGIN.as_bytes(), guard.as_bytes()];
        let mut affected = Vec::with_capacity(statements.len() + 2);
        for request in requests(&lead, statements, self.max_packet_bytes) {
            let n_sent = affected.len();
            let observer_of = |idx: usize| {
                statements.get((n_sent + idx).checked_sub(lead.len())?)?.observer.as_deref()
            };

            let since = Instant::now();
            let results = self.run(request, observer_of).await;
            self.spent.push((TimedPart::Statements, since.elapsed()));
            affected.extend(results.affected);

            // The fence's result is checked first: results after a failed fence mean nothing.
            if affected.get(1).is_some_and(|n_rows| *n_rows != 1) {
                return Err(self.fence_failed(attempt, affected[1]).await);
            }
            if let Some(error) = results.error {
                let statement = affected.len().checked_sub(lead.len());
                return Err(self.statement_failed(error, statement, statements).await);
            }
        }

        if affected.len() != statements.len() + lead.len() {
            // One `sql` has contained several statements, or none. So the server has not executed
            // what was intended, and the transaction must not commit.
            self.abandon();
            let source = mysql_async::Error::Driver(mysql_async::DriverError::PacketOutOfOrder);
            return Err(ApplierOutcome::NotCommitted {
                error: Error::Query { doing: "match results to statements", source },
            });
        }

        affected.drain(..lead.len());

        Ok(affected)
    }

    /// The outcome for a statement that exceeds `max_allowed_packet`, if there is one. It is
    /// checked here because the server would close the connection, often before its error can be
    /// read. See the MySQL manual, "Packet Too Large".
    fn too_large(&self, statements: &[SqlWrite]) -> Option<ApplierOutcome> {
        let limit = self.connected.as_ref()?.facts.max_allowed_packet;
        let sizes = statements.iter().map(|statement| statement.sql.len());
        let (at, n_bytes) = sizes.enumerate().max_by_key(|(_, size)| *size)?;
        let error = Error::TooLarge { n_bytes, limit };

        // The command takes one byte of the packet.
        let is_too_large = n_bytes as u64 + 1 > limit;
        is_too_large.then_some(ApplierOutcome::Data {
            number: error::TOO_LARGE,
            statement: at,
            error,
        })
    }

    /// Executes one request. `liveness::lost` ends the wait if the server turns out not to have
    /// this session any more.
    async fn run<'a>(
        &mut self,
        request: RoundTrip<'_>,
        observer_of: impl Fn(usize) -> Option<&'a (dyn packet::Observer + 'static)> + Send + Sync,
    ) -> packet::Results {
        let Some(connected) = &mut self.connected else {
            return packet::Results::failed(closed());
        };

        let conn = &mut connected.conn;
        let silence = self.answer_timeout;
        let max_bytes = self.max_packet_bytes;
        let results = async {
            match request {
                RoundTrip::Packet(packet) => {
                    let results = packet::run_with(conn, packet, silence, observer_of, drop);
                    fail_point::sent("rows", results).await
                }
                RoundTrip::Script(script) => {
                    match script::run(conn, script, silence, max_bytes).await {
                        Ok(n_rows) => packet::Results { affected: vec![n_rows], error: None },
                        Err(error) => packet::Results::failed(error),
                    }
                }
                RoundTrip::Execution(statement, values) => {
                    packet::execute(conn, statement, values, silence).await
                }
            }
        };

        tokio::select! {
            biased;
            results = results => results,
            error = liveness::lost(self.target.connector(), &connected.facts) => {
                packet::Results::failed(error)
            }
        }
    }

    async fn commit(&mut self) -> Result<(), Error> {
        let Some(connected) = &mut self.connected else {
            return Err(Error::Query { doing: "commit", source: closed() });
        };

        let commit = fail_point::sent("commit", connected.conn.query_drop("COMMIT"));
        let answer = tokio::select! {
            biased;
            answer = tokio::time::timeout(self.answer_timeout, commit) => answer,
            error = liveness::lost(self.target.connector(), &connected.facts) => Ok(Err(error)),
        };

        match answer {
            Ok(Ok(())) => Ok(()),
            Ok(Err(source)) => Err(Error::transaction("commit")(source)),
            Err(_) => Err(Error::Timeout { seconds: self.answer_timeout.as_secs() }),
        }
    }

    /// Rolls back, or drops the connection where that fails.
    pub(super) async fn roll_back(&mut self) {
        let Some(connected) = &mut self.connected else {
            return;
        };

        let since = Instant::now();
        let rolled_back =
            tokio::time::timeout(Self::PING_INTERVAL, connected.conn.query_drop("ROLLBACK")).await;
        self.spent.push((TimedPart::Rollback, since.elapsed()));

        match rolled_back {
            Ok(Ok(())) => {}
            Ok(Err(_)) | Err(_) => self.abandon(),
        }
    }

    /// The fence did not change exactly one row. Reads the progress row to report why (a newer
    /// epoch, for example), and rolls back.
    pub(super) async fn fence_failed(
        &mut self,
        attempt: &Attempt,
        affected: u64,
    ) -> ApplierOutcome {
        let which = Which::One(self.stream, self.applier);
        let read = match &mut self.connected {
            Some(connected) => row::owners(&mut connected.conn, &self.target, which).await,
            None => Err(row::ReadError::Server(closed())),
        };
        self.roll_back().await;

        match read {
            Ok(rows) => {
                let verdict = classify_update(attempt, affected, rows.first());
                ApplierOutcome::of_fence(verdict).unwrap_or_else(|| {
                    ApplierOutcome::RowVersionMismatch {
                        expected: attempt.row_version,
                        found: attempt.row_version,
                    }
                })
            }
            Err(error) => {
                self.abandon();
                ApplierOutcome::NotCommitted { error: error.into() }
            }
        }
    }

    /// Rolls back and classifies the error: `Data` if the caller's statement itself is at fault.
    /// `statement` is its index, or `None` if BEGIN or the fence failed.
    async fn statement_failed(
        &mut self,
        source: mysql_async::Error,
        statement: Option<usize>,
        statements: &[SqlWrite],
    ) -> ApplierOutcome {
        let number = error_number::number(&source);
        match number {
            Some(number) if !error_number::ends_connection(number) => self.roll_back().await,
            Some(_) | None => self.abandon(),
        }

        let kind = number.map(error_number::kind);
        match (number, kind, statement) {
            (Some(number), Some(error_number::FailureKind::Statement), Some(at)) => {
                let refused = statements.get(at);
                let sql = refused.map(|write| write.sql.as_slice()).unwrap_or_default();
                ApplierOutcome::Data { number, statement: at, error: Error::write(sql)(source) }
            }
            // It is the fence that has failed, so the meta table itself is gone.
            (Some(number), _, None) if error_number::is_no_such_table(number) => {
                ApplierOutcome::RowMissing
            }
            (_, _, Some(_) | None) => ApplierOutcome::NotCommitted {
                error: Error::transaction("apply a transaction")(source),
            },
        }
    }
}

/// What is sent before the next results are checked.
enum RoundTrip<'a> {
    Packet(packet::Packet<'a>),
    Script(&'a dyn Script),
    Execution(&'a Statement, Vec<Value>),
}

/// Divides a transaction into round trips, beginning with the statements of `lead`. Consecutive
/// plain statements share packets of up to `max_bytes`; a statement with a script runs alone.
/// Packets are built one at a time.
fn requests<'a>(
    lead: &[&'a [u8]],
    statements: &'a [SqlWrite],
    max_bytes: usize,
) -> Box<dyn Iterator<Item = RoundTrip<'a>> + Send + 'a> {
    let mut runs = Vec::new();
    let mut plain = lead.to_vec();
    for statement in statements {
        match statement.script.as_deref() {
            Some(script) => {
                runs.push((std::mem::take(&mut plain), Some(RoundTrip::Script(script))))
            }
            None => plain.push(&statement.sql),
        }
    }
    runs.push((plain, None));

    Box::new(runs.into_iter().flat_map(move |(plain, script)| {
        packet::pack(plain, max_bytes).map(|(packet, _)| RoundTrip::Packet(packet)).chain(script)
    }))
}

/// The outcome for a transaction whose COMMIT has failed with `error`, and has had no effect.
fn failed_commit(error: Error) -> ApplierOutcome {
    match error.number() {
        // Another try would fail in the same way.
        Some(number) if error_number::refuses_rows_at_commit(number) => {
            ApplierOutcome::Data { number, statement: 0, error }
        }
        Some(error_number::UNKNOWN) => ApplierOutcome::NotCommitted { error },
        _ if error.retry() == Retry::Backoff => ApplierOutcome::NotCommitted { error },
        // The server has accepted the statements, so the cause is its own state, such as a binlog
        // that it cannot write.
        _ => ApplierOutcome::NotCommitted { error: Error::caller(Retry::Backoff, error) },
    }
}

/// The checksum of all statements. Always present, so that a batch's row differs from a fencing
/// write's.
fn checksum(statements: &[SqlWrite]) -> u32 {
    let mut hasher = crc32fast::Hasher::new();
    for statement in statements {
        hasher.update(&statement.sql);
        hasher.update(b";");
    }
    hasher.finalize()
}

pub(super) fn closed() -> mysql_async::Error {
    mysql_async::Error::Driver(mysql_async::DriverError::ConnectionClosed)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fence::{DdlPiece, take_over};

    fn is_send<T: Send>(_: &T) {}

    /// Compiles only if every long call can run in a spawned task.
    #[allow(dead_code)]
    fn calls_can_be_spawned(
        applier: &mut Applier,
        target: &FenceTarget,
        update: &FenceUpdate,
        piece: &DdlPiece,
        run: &mut dm_fence::DdlRun,
    ) {
        is_send(&applier.execute(update, &[]));
        is_send(&applier.ping());
        is_send(&applier.execute_ddl(piece, run, update, &[], &|_| {}));

        let options = crate::fence::TakeoverOptions {
            n_appliers: 1,
            slicing: update.slicing,
            from_foreign_cluster: false,
            contents: crate::fence::RowColumns::Trusted,
        };
        is_send(&take_over(target, options));
    }

    #[test]
    fn the_checksum_of_nothing_is_still_there_and_statements_do_not_run_together() {
        assert_eq!(checksum(&[]), 0);
        let one = [SqlWrite::new("a"), SqlWrite::new("b")];
        assert_ne!(checksum(&one), checksum(&[SqlWrite::new("ab")]));
    }
}
