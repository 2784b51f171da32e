//! Executes a piece of a DDL, or its [`Revision`] if an index makes the target refuse it.
//!
//! The revision is stored as an intent of the DDL, so it follows the DDL to other streams and is
//! removed with it. Meanwhile the piece's own intent is `open`.
//!
//! A piece with a [`Guard`] may run as other statements, which use its own intent in turn.

use dm_fence::ddl::{
    guard::Guard,
    revision::{Revision, RevisionStep},
};
use dm_fence::{DdlRun, DdlStep, FenceUpdate, Intent, IntentState, Observed};
use dm_model::error::{Report, Retry};
use dm_mysql::{Error, catalog::schema};

use super::{
    DdlPiece, DdlSettings, RunningDdl,
    guarded::{self, Next},
    refusal,
};
use crate::error::StoreError;
use crate::fence::{
    ApplierOutcome, SqlWrite,
    applier::{Applier, ApplierConnection, closed},
    intent, tables,
};

const TABLE_EXISTS: u16 = 1050;

/// Plans a revision from the refused statement, the error number and the target's SHOW CREATE
/// TABLE. Its error says what the user must do first.
pub type Planner =
    Box<dyn Fn(&str, u16, &str) -> Result<Option<Revision>, Box<Report>> + Send + Sync>;

/// The state of a piece, which its owner keeps from the first attempt to the last.
pub struct PieceRun {
    planner: Option<Planner>,
    guard: Option<Guard>,
    /// Of the piece itself, or of the revision's current statement.
    run: DdlRun,
    phase: Phase,
    obstacle: Option<Box<Report>>,
}

enum Phase {
    Original,
    Revised(Revision),
    /// The stored revision, which cannot be read.
    Corrupt(String),
}

impl PieceRun {
    /// `found` is the piece's own intent, and `intents` are all that earlier owners have left.
    pub fn new<'a>(
        piece: &DdlPiece,
        found: Option<&Intent>,
        intents: impl Iterator<Item = &'a Intent> + Clone,
        planner: Option<Planner>,
    ) -> Self {
        let find = |number| {
            intents
                .clone()
                .find(|intent| (intent.transaction, intent.piece) == (piece.transaction, number))
        };

        // A stored revision belongs to this piece only if it has the uuid of the piece's intent,
        // and the piece still has the same statement. Its current statement is then resumed instead
        // of the piece.
        let mut phase = Phase::Original;
        let mut current = found;
        if let Some(record) = find(Revision::RECORD)
            && found.is_some_and(|it| it.uuid == record.uuid && it.statement == piece.statement)
        {
            phase = serde_json::from_str(&record.statement)
                .map_or_else(|_| Phase::Corrupt(record.statement.clone()), Phase::Revised);
            current = find(Revision::STATEMENT);
        }

        if let Some(intent) = current {
            tracing::debug!(
                transaction = %intent.transaction,
                piece = piece.piece,
                table = %intent.target,
                state = intent.state.as_str(),
                intent_epoch = %intent.epoch,
                "resuming a DDL from its intent"
            );
        }

        Self { planner, guard: None, run: DdlRun::new(current.cloned()), phase, obstacle: None }
    }

    /// Adds the piece's guard, unless an earlier owner has completed the piece: the target may
    /// already reflect later ones.
    #[must_use]
    pub fn guarded_by(self, guard: Option<Guard>) -> Self {
        if self.run.step() == DdlStep::Complete { self } else { Self { guard, ..self } }
    }

    /// Whether a revision replaces the piece.
    pub fn is_revised(&self) -> bool {
        !matches!(self.phase, Phase::Original)
    }

    /// What a revision has done to the target's indexes.
    pub fn notes(&self) -> &[String] {
        if let Phase::Revised(revision) = &self.phase { revision.notes() } else { &[] }
    }

    /// After a refusal, the error of the planner or the guard.
    pub fn obstacle(&self) -> Option<&Report> {
        self.obstacle.as_deref()
    }

    /// As [`Applier::execute_ddl`], but it must not be repeated after `Data`.
    pub async fn execute(
        &mut self,
        applier: &mut Applier,
        piece: &DdlPiece,
        finish: &FenceUpdate,
        also: &[SqlWrite],
        notify: &(dyn Fn(RunningDdl) + Send + Sync),
    ) -> ApplierOutcome {
        if self.planner.is_none() && self.guard.is_none() && !self.is_revised() {
            return applier.execute_ddl(piece, &mut self.run, finish, also, notify).await;
        }

        let mut context = Context { applier, piece, finish, notify };
        match Box::pin(self.take_effect(&mut context)).await {
            Ok(mut statements) => {
                statements.extend_from_slice(also);
                applier.complete(piece, finish, &statements).await
            }
            Err(outcome) => outcome,
        }
    }

    /// Returns the statements for the transaction that completes the piece.
    async fn take_effect(
        &mut self,
        ctx: &mut Context<'_>,
    ) -> Result<Vec<SqlWrite>, ApplierOutcome> {
        if !self.is_revised() {
            match self.guard.clone() {
                Some(guard) => self.follow_guard(ctx, &guard).await?,
                None => self.try_original(ctx).await?,
            }
        }

        let revision = match &mut self.phase {
            Phase::Original => return Ok(Vec::new()),
            Phase::Revised(revision) => revision,
            Phase::Corrupt(text) => {
                let text = text.clone();
                let error = StoreError::CorruptMeta { table: tables::INTENT, column: "stmt", text };
                return Err(ApplierOutcome::NotCommitted { error: error.into() });
            }
        };

        loop {
            let mut current = DdlPiece { piece: Revision::STATEMENT, ..ctx.piece.clone() };
            current.ignorable = &[];
            match revision.step() {
                RevisionStep::Alter(sql) => sql.clone_into(&mut current.statement),
                RevisionStep::Index(sql) => {
                    sql.clone_into(&mut current.statement);
                    current.settings = DdlSettings::default();
                }
                RevisionStep::Done => return Ok(vec![ctx.removal(Revision::RECORD)]),
                RevisionStep::Refused(number, message) => {
                    let removals = [Revision::RECORD, ctx.piece.piece].map(|it| ctx.removal(it));
                    ctx.applier.change_intents(&removals, ctx.finish).await?;
                    return Err(refusal(ctx.piece, number, message.to_owned()));
                }
            }

            let mut next = revision.clone();
            match ctx.send(&current, &mut self.run).await {
                Ok(()) => next.executed(),
                Err(ApplierOutcome::Data { number, error, .. }) => {
                    next.refused(number, server_message(error));
                }
                Err(outcome) => return Err(outcome),
            }

            ctx.store(&next).await?;
            *revision = next;
            self.run = DdlRun::new(None);
        }
    }

    /// Executes the statements that the guard allows.
    async fn follow_guard(
        &mut self,
        ctx: &mut Context<'_>,
        guard: &Guard,
    ) -> Result<(), ApplierOutcome> {
        loop {
            // Otherwise `send` may only wait for an earlier statement, which was another one.
            let is_fresh = self.run.step() == DdlStep::Announce;

            match ctx.next(guard).await? {
                Next::Last(piece)
                    if piece == *ctx.piece && (is_fresh || *guard == Guard::NoRows) =>
                {
                    return self.try_original(ctx).await;
                }
                Next::Last(piece) if is_fresh => return ctx.send(&piece, &mut self.run).await,
                Next::Last(piece) | Next::Step(piece) => ctx.send(&piece, &mut self.run).await?,
                Next::Refusal => {
                    let error = StoreError::ForeignTable { table: ctx.piece.target.clone() };
                    self.obstacle = Some(Box::new(Report::of(&error, Retry::Never)));
                    let error = error.into();
                    return Err(ApplierOutcome::Data { number: TABLE_EXISTS, statement: 0, error });
                }
            }
            self.run = DdlRun::new(None);
        }
    }

    /// Executes the piece as it is, or stores a revision of it.
    async fn try_original(&mut self, ctx: &mut Context<'_>) -> Result<(), ApplierOutcome> {
        let piece = ctx.piece;
        let Some(planner) = &self.planner else { return ctx.send(piece, &mut self.run).await };

        // Some errors normally count as success, but an index of the target may cause them too. So
        // the first attempt ignores no error, and the planner decides.
        let mut strict = piece.clone();
        if piece.ignorable.iter().copied().any(Revision::is_ambiguous) {
            strict.ignorable = &[];
        }

        let result = ctx.send(&strict, &mut self.run).await;
        let Err(ApplierOutcome::Data { number, .. }) = result else { return result };

        let mut planned = Ok(None);
        if Revision::may_avoid(number)
            && let Some(create_sql) = ctx.create_table().await?
        {
            planned = planner(&piece.statement, number, &create_sql);
        }

        match planned {
            Ok(Some(revision)) => {
                ctx.store(&revision).await?;
                tracing::info!(
                    table = %piece.target,
                    error_number = number,
                    plan = revision.notes().join("; "),
                    "the target refused an ALTER: adapting it to the target's indexes"
                );
                self.phase = Phase::Revised(revision);
                Ok(())
            }
            // No index has caused the error, so it counts as success after all. But the refusal has
            // removed the intent, which the completion needs, so the piece is sent again.
            Ok(None) if piece.ignorable.contains(&number) => {
                self.planner = None;
                ctx.send(piece, &mut self.run).await
            }
            Ok(None) => result,
            Err(obstacle) => {
                self.obstacle = Some(obstacle);
                result
            }
        }
    }
}

/// The arguments of one attempt.
struct Context<'a> {
    applier: &'a mut Applier,
    piece: &'a DdlPiece,
    finish: &'a FenceUpdate,
    notify: &'a (dyn Fn(RunningDdl) + Send + Sync),
}

impl Context<'_> {
    async fn send(&mut self, piece: &DdlPiece, run: &mut DdlRun) -> Result<(), ApplierOutcome> {
        Box::pin(self.applier.take_effect(piece, run, self.finish, self.notify)).await
    }

    async fn next(&mut self, guard: &Guard) -> Result<Next, ApplierOutcome> {
        self.applier.open().await?;

        let target = &self.applier.target;
        let next = match &mut self.applier.connected {
            Some(ApplierConnection { conn, facts, .. }) => {
                Box::pin(guarded::next(conn, target, facts, self.piece, guard)).await
            }
            None => Err(Error::Query { doing: "look at a table", source: closed() }),
        };

        next.map_err(|error| {
            self.applier.abandon();
            ApplierOutcome::NotCommitted { error }
        })
    }

    async fn create_table(&mut self) -> Result<Option<String>, ApplierOutcome> {
        self.applier.open().await?;

        let shown = match &mut self.applier.connected {
            Some(connected) => schema::create_table(&mut connected.conn, &self.piece.target).await,
            None => Err(Error::Query { doing: "look at a table", source: closed() }),
        };

        shown.map_err(|error| {
            self.applier.abandon();
            ApplierOutcome::NotCommitted { error }
        })
    }

    /// Stores the revision, and removes the intent of the statement that it has just finished. The
    /// revision and the piece's own intent get the same uuid, which links them.
    async fn store(&mut self, revision: &Revision) -> Result<(), ApplierOutcome> {
        let own = self.applier.intent_of(self.piece, IntentState::Open, Observed::default());
        let record = Intent {
            piece: Revision::RECORD,
            state: IntentState::Done,
            statement: serde_json::to_string(revision).expect("invariant: it contains no map"),
            ..own.clone()
        };

        let put = |row| SqlWrite::new(intent::announce_sql(&self.applier.target, row));
        let statements = [put(&own), put(&record), self.removal(Revision::STATEMENT)];
        self.applier.change_intents(&statements, self.finish).await
    }

    /// The DELETE of this DDL's intent with the piece number `number`.
    fn removal(&self, number: u32) -> SqlWrite {
        SqlWrite::new(intent::withdraw_sql(&self.applier.target, self.piece.transaction, number))
    }
}

fn server_message(error: Error) -> String {
    match error {
        Error::Execute { source: mysql_async::Error::Server(said), .. } => said.message,
        other => other.to_string(),
    }
}
