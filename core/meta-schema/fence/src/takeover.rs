//! The takeover of a target by a new owner, as a state machine. The labels C1 to C7 are the steps
//! of `internals/control-plane.md`, "Takeover"; exactly-once.md rule 6 gives their reasons.
//!
//! For example, a worker with epoch 8 kills the connections that epoch 7 has registered, locks all
//! progress rows, writes epoch 8 to them, and commits. This is its claim. It then waits until the
//! old connections have ended, and reads the DDL intents and the resume position.
//!
//! [`Takeover::step`] says what to execute next, [`Takeover::answer`] takes what came back. Nothing
//! is executed here, so a model drives the same function as production. Whatever order answers come
//! in, rows are claimed only under their locks, only from older epochs of the same cluster, and all
//! of them at once.
//!
//! An answer that does not fit the step ends the takeover with [`TakeoverError::Unexpected`].

use std::collections::BTreeMap;

use dm_model::{ClusterId, Epoch};
use serde::{Deserialize, Serialize};

use crate::{
    committed_above::SequenceNumber,
    intent::{Intent, IntentState},
    progress_row::{FIRST_ROW_VERSION, ProgressRow, Resume, Slicing, resume},
    session::{KillMethod, RegisteredSession, to_end, to_kill_first},
    stream::StreamId,
};

/// The next action of the new owner. It kills the target connections (*sessions*) of older owners,
/// locks all progress rows, and *claims* them by writing its epoch. Every transaction updates such
/// a row under its own epoch, so older owners can no longer commit. It then waits for their
/// sessions to end, and reads where to resume.
///
/// The names after each `→` are the step's possible [answers](TakeoverAnswer), apart from `Lost`.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum TakeoverStep {
    /// Roll back and drop the connection if there is one, connect, set the session's timeouts. →
    /// `Connected`.
    Connect,
    /// Read the subtask's sessions outside any older snapshot, [without](crate::without_ddls) those
    /// that execute a DDL of a transaction above the watermark. → `Sessions`.
    ReadSessions,
    /// KILL if the processlist has it under our user; do not wait. → `Killed`.
    Kill(RegisteredSession),
    /// BEGIN; read all progress rows, of every stream, FOR UPDATE in ascending order. → `Rows`,
    /// `LockTimeout`, `Conflict`.
    LockRows,
    /// In the transaction that holds the locks: set our epoch and `row_version + 1`, no checksum,
    /// in *all* rows; insert these missing appliers of the main stream in this order; register this
    /// connection; COMMIT. → `Claimed` (all acknowledged, as many rows as were locked), `Conflict`,
    /// `LockTimeout`.
    Claim { n_rows: usize, insert: Vec<u16> },
    /// ROLLBACK. → `RolledBack`.
    RollBack,
    /// Make sure that the session is gone, using the given method. → `Gone`, `StillThere`.
    End(RegisteredSession, KillMethod),
    /// Delete the registration of a session that is gone. → `Deleted`.
    Forget(RegisteredSession),
    /// Read the intents of transactions above the watermark, in every state, and all that are
    /// `sent`. → `Intents`.
    ReadIntents,
    /// End a DDL that nobody will continue, because the copy starts again: KILL the connection that
    /// holds its user lock, and wait until the lock is free. → `Gone`, `StillThere`.
    EndDdl(Box<Intent>),
    /// Read all progress rows again. → `Rows`.
    ReadRows,
    /// The takeover has succeeded.
    Finished(Box<TakenOver>),
    /// The takeover has failed, and this worker must not write.
    Stopped(TakeoverError),
}

/// The result of a step.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum TakeoverAnswer {
    Connected(RegisteredSession),
    Sessions(Vec<RegisteredSession>),
    Killed,
    Rows(Vec<ProgressRow>),
    /// A lock was not granted in time (1205).
    LockTimeout,
    /// A duplicate key or a deadlock (1062, 1213), or another number of rows than were locked:
    /// someone else is here.
    Conflict,
    Claimed,
    RolledBack,
    Gone,
    StillThere,
    Deleted,
    Intents(Vec<Intent>),
    /// The connection broke; whether the step took effect is not known.
    Lost,
}

/// The result of a successful takeover.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct TakenOver {
    pub epoch: Epoch,
    /// Where the main stream resumes.
    pub resume: Resume,
    /// All progress rows of all streams, each with our epoch.
    pub rows: Vec<ProgressRow>,
    /// Intents above the watermark: [`crate::DdlRun`] continues with them when their transaction is
    /// read from the stream. One that is `sent` may still run; only its tables wait for it.
    pub intents: Vec<Intent>,
    /// The number of steps that were to kill a session. One session may count in both C1 and C5.
    pub n_killed: usize,
}

/// Why a takeover has failed.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize, thiserror::Error)]
pub enum TakeoverError {
    #[error("a later owner with epoch {seen} has the subtask")]
    Superseded { seen: Epoch },
    #[error("the subtask's rows in the target belong to cluster {owner}")]
    ForeignCluster { owner: ClusterId },
    #[error("connection {connection} of an earlier owner does not end")]
    SessionStays { connection: u64 },
    #[error("`{statement}` of an earlier owner does not end")]
    DdlStays { statement: String },
    #[error("the progress rows stay locked after {n_tries} tries")]
    Locked { n_tries: u32 },
    #[error("the target was lost {n_tries} times during takeover")]
    Lost { n_tries: u32 },
    #[error("the answer does not fit the step `{step}`")]
    Unexpected { step: &'static str },
}

/// What a takeover is asked to do.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Claim {
    pub cluster_id: ClusterId,
    pub epoch: Epoch,
    /// Appliers of the main stream that shall have a row; rows of other appliers stay.
    pub n_appliers: u16,
    pub slicing: Slicing,
    /// Take rows over from another cluster, if their epochs are older than ours (`--take-over`).
    pub from_foreign_cluster: bool,
}

/// The phases in order. `RollingBack`, `ReadingBlockers` and `KillingBlockers` occur only if the
/// rows cannot be locked or claimed. A list of sessions or intents holds those that remain, and is
/// processed from its end.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
enum TakeoverPhase {
    Connecting,
    /// C1: reads the registered sessions, to find those of older epochs.
    ReadingOld,
    KillingOld(Vec<RegisteredSession>),
    /// C2: locks all progress rows.
    Locking,
    RollingBack(After),
    /// After a lock wait timeout: reads the sessions that may hold the locks.
    ReadingBlockers,
    KillingBlockers(Vec<RegisteredSession>),
    /// C4: writes our epoch to these locked rows.
    Claiming(Vec<ProgressRow>),
    /// C5: reads the sessions that must end before this owner writes.
    ReadingToEnd,
    Ending(Vec<(RegisteredSession, KillMethod)>),
    /// Deletes the registration of the last session of the list, which has ended.
    Forgetting(Vec<(RegisteredSession, KillMethod)>),
    ReadingIntents,
    /// Cancels these DDLs, which were sent but will not be resumed.
    EndingDdls(Vec<Intent>),
    ReadingRows,
    Finished(Box<TakenOver>),
    Stopped(TakeoverError),
}

/// What follows a rollback: killing the sessions that may hold the locks, locking again, or giving
/// up.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
enum After {
    Blockers,
    Lock,
    Stop(TakeoverError),
}

/// What a new owner does before it writes: it raises the epoch in all progress rows, so that former
/// owners cannot commit any more.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Takeover {
    claim: Claim,
    phase: TakeoverPhase,
    /// The takeover's own connection; `None` while it has none.
    me: Option<RegisteredSession>,
    /// Our own earlier connections: they may hold locks without being registered.
    dead: Vec<RegisteredSession>,
    /// Each row's row_version as our claim leaves it; `None` before the claim is acknowledged.
    claimed: Option<BTreeMap<(StreamId, u16), u64>>,
    /// The main stream's watermark under our claim.
    low_watermark: SequenceNumber,
    n_lock_tries: u32,
    n_lost: u32,
    /// How often in a row the current session or DDL was found not to have ended.
    n_stays: u32,
    n_killed: usize,
    intents: Vec<Intent>,
}

impl Takeover {
    /// Lock waits, each of about a second, before a takeover gives up and is begun again by its
    /// caller.
    pub const MAX_LOCK_TRIES: u32 = 60;
    /// Lost connections before a takeover gives up.
    pub const MAX_LOST: u32 = 10;
    /// Attempts to end one session or DDL before a takeover gives up.
    pub const MAX_STAYS: u32 = 5;

    pub fn new(claim: Claim) -> Self {
        Self {
            claim,
            phase: TakeoverPhase::Connecting,
            me: None,
            dead: Vec::new(),
            claimed: None,
            low_watermark: SequenceNumber::default(),
            n_lock_tries: 0,
            n_lost: 0,
            n_stays: 0,
            n_killed: 0,
            intents: Vec::new(),
        }
    }

    pub fn claim(&self) -> &Claim {
        &self.claim
    }

    /// What to execute now. The same until an answer is given.
    pub fn step(&self) -> TakeoverStep {
        match &self.phase {
            TakeoverPhase::Connecting => TakeoverStep::Connect,
            TakeoverPhase::ReadingOld
            | TakeoverPhase::ReadingBlockers
            | TakeoverPhase::ReadingToEnd => TakeoverStep::ReadSessions,
            TakeoverPhase::KillingOld(left) | TakeoverPhase::KillingBlockers(left) => {
                match left.last() {
                    Some(session) => TakeoverStep::Kill(session.clone()),
                    None => TakeoverStep::LockRows,
                }
            }
            TakeoverPhase::Locking => TakeoverStep::LockRows,
            TakeoverPhase::RollingBack(_) => TakeoverStep::RollBack,
            TakeoverPhase::Claiming(rows) => {
                TakeoverStep::Claim { n_rows: rows.len(), insert: self.missing(rows) }
            }
            TakeoverPhase::Ending(left) => match left.last() {
                Some((session, how)) => TakeoverStep::End(session.clone(), *how),
                None => TakeoverStep::ReadIntents,
            },
            TakeoverPhase::Forgetting(left) => match left.last() {
                Some((session, _)) => TakeoverStep::Forget(session.clone()),
                None => TakeoverStep::ReadIntents,
            },
            TakeoverPhase::ReadingIntents => TakeoverStep::ReadIntents,
            TakeoverPhase::EndingDdls(left) => match left.last() {
                Some(intent) => TakeoverStep::EndDdl(Box::new(intent.clone())),
                None => TakeoverStep::ReadRows,
            },
            TakeoverPhase::ReadingRows => TakeoverStep::ReadRows,
            TakeoverPhase::Finished(taken) => TakeoverStep::Finished(taken.clone()),
            TakeoverPhase::Stopped(stop) => TakeoverStep::Stopped(stop.clone()),
        }
    }

    /// Takes what came back for [`Self::step`].
    pub fn answer(&mut self, answer: TakeoverAnswer) {
        let phase = std::mem::replace(&mut self.phase, TakeoverPhase::Connecting);
        self.phase = self.next(phase, answer);
    }

    fn next(&mut self, phase: TakeoverPhase, answer: TakeoverAnswer) -> TakeoverPhase {
        match (phase, answer) {
            (end @ (TakeoverPhase::Finished(_) | TakeoverPhase::Stopped(_)), _) => end,
            (_, TakeoverAnswer::Lost) => self.lost(),
            (TakeoverPhase::Connecting, TakeoverAnswer::Connected(me)) => {
                self.me = Some(me);
                if self.claimed.is_some() {
                    TakeoverPhase::ReadingToEnd
                } else {
                    TakeoverPhase::ReadingOld
                }
            }
            // C1: kill only the sessions of older epochs, so that C2 need not wait for their locks.
            (TakeoverPhase::ReadingOld, TakeoverAnswer::Sessions(sessions)) => self.kill_then_lock(
                |me| to_kill_first(&sessions, me).into_iter().cloned().collect(),
                TakeoverPhase::KillingOld,
            ),
            (TakeoverPhase::KillingOld(left), TakeoverAnswer::Killed) => {
                self.killed(left, TakeoverPhase::KillingOld)
            }
            (TakeoverPhase::KillingBlockers(left), TakeoverAnswer::Killed) => {
                self.killed(left, TakeoverPhase::KillingBlockers)
            }
            // C2 has locked the rows. C3: claim them, unless they belong to a later owner or to
            // another cluster.
            (TakeoverPhase::Locking, TakeoverAnswer::Rows(rows)) => match self.refusal(&rows) {
                Some(stop) => TakeoverPhase::RollingBack(After::Stop(stop)),
                None => TakeoverPhase::Claiming(rows),
            },
            (TakeoverPhase::Locking | TakeoverPhase::Claiming(_), TakeoverAnswer::LockTimeout) => {
                self.try_again(After::Blockers)
            }
            (TakeoverPhase::Locking | TakeoverPhase::Claiming(_), TakeoverAnswer::Conflict) => {
                self.try_again(After::Lock)
            }
            (TakeoverPhase::RollingBack(after), TakeoverAnswer::RolledBack) => match after {
                After::Blockers => TakeoverPhase::ReadingBlockers,
                After::Lock => TakeoverPhase::Locking,
                After::Stop(stop) => TakeoverPhase::Stopped(stop),
            },
            // C2 has timed out. Kill the sessions up to our own epoch, including the connections
            // that this takeover has lost. If a later owner holds the locks instead, C3 stops us
            // once it releases them.
            (TakeoverPhase::ReadingBlockers, TakeoverAnswer::Sessions(sessions)) => {
                let candidates = [sessions, self.dead.clone()].concat();
                self.kill_then_lock(
                    |me| {
                        let ended = to_end(&candidates, me);
                        ended
                            .into_iter()
                            .filter(|(_, how)| *how == KillMethod::Kill)
                            .map(|(session, _)| session)
                            .collect()
                    },
                    TakeoverPhase::KillingBlockers,
                )
            }
            // C4 is committed. Remember each row's new version, so that C7 can detect another
            // claim.
            (TakeoverPhase::Claiming(rows), TakeoverAnswer::Claimed) => {
                let inserted = self
                    .missing(&rows)
                    .into_iter()
                    .map(|applier| ((StreamId::MAIN, applier), FIRST_ROW_VERSION));

                let raised =
                    rows.iter().map(|row| ((row.stream, row.applier), row.row_version + 1));
                self.claimed = Some(raised.chain(inserted).collect());
                self.low_watermark = resume(&rows, StreamId::MAIN)
                    .map(|resume| resume.low_watermark)
                    .unwrap_or_default();

                TakeoverPhase::ReadingToEnd
            }
            // C5: former owners cannot commit any more, but their sessions may still lock the
            // user's rows. A session with a later epoch shows that we were replaced meanwhile.
            (TakeoverPhase::ReadingToEnd, TakeoverAnswer::Sessions(sessions)) => {
                let newest_epoch = sessions.iter().map(|session| session.epoch).max();
                match newest_epoch.filter(|seen| *seen > self.claim.epoch) {
                    Some(seen) => TakeoverPhase::Stopped(TakeoverError::Superseded { seen }),
                    None => {
                        let left =
                            self.me.as_ref().map(|me| to_end(&sessions, me)).unwrap_or_default();
                        if left.is_empty() {
                            TakeoverPhase::ReadingIntents
                        } else {
                            TakeoverPhase::Ending(left)
                        }
                    }
                }
            }
            (TakeoverPhase::Ending(left), TakeoverAnswer::Gone) => {
                self.n_stays = 0;
                self.n_killed +=
                    usize::from(left.last().is_some_and(|(_, how)| *how == KillMethod::Kill));
                TakeoverPhase::Forgetting(left)
            }
            (TakeoverPhase::Ending(left), TakeoverAnswer::StillThere) => {
                self.n_stays += 1;
                match left.last() {
                    Some((session, _)) if self.n_stays >= Self::MAX_STAYS => {
                        TakeoverPhase::Stopped(TakeoverError::SessionStays {
                            connection: session.connection,
                        })
                    }
                    Some(_) | None => TakeoverPhase::Ending(left),
                }
            }
            (TakeoverPhase::Forgetting(mut left), TakeoverAnswer::Deleted) => {
                left.pop();
                if left.is_empty() {
                    TakeoverPhase::ReadingIntents
                } else {
                    TakeoverPhase::Ending(left)
                }
            }
            // C6: keep the intents that this owner will resume. Any other statement that was sent
            // is cancelled, because nobody would wait for it. The intents of a later owner are left
            // alone; C7 will find its epoch.
            (TakeoverPhase::ReadingIntents, TakeoverAnswer::Intents(mut intents)) => {
                intents.retain(|intent| intent.epoch <= self.claim.epoch);
                let (resumed, abandoned): (Vec<_>, Vec<_>) =
                    intents.into_iter().partition(|intent| intent.is_continued(self.low_watermark));
                self.intents = resumed;

                let left: Vec<Intent> =
                    abandoned.into_iter().filter(|it| it.state == IntentState::Sent).collect();
                if left.is_empty() {
                    TakeoverPhase::ReadingRows
                } else {
                    TakeoverPhase::EndingDdls(left)
                }
            }
            (TakeoverPhase::EndingDdls(mut left), TakeoverAnswer::Gone) => {
                self.n_stays = 0;
                left.pop();
                if left.is_empty() {
                    TakeoverPhase::ReadingRows
                } else {
                    TakeoverPhase::EndingDdls(left)
                }
            }
            (TakeoverPhase::EndingDdls(left), TakeoverAnswer::StillThere) => {
                self.n_stays += 1;
                match left.last() {
                    Some(intent) if self.n_stays >= Self::MAX_STAYS => {
                        TakeoverPhase::Stopped(TakeoverError::DdlStays {
                            statement: intent.statement.clone(),
                        })
                    }
                    Some(_) | None => TakeoverPhase::EndingDdls(left),
                }
            }
            // C7: read the resume position, and check that our claim is still the latest
            // (exactly-once.md rule 6).
            (TakeoverPhase::ReadingRows, TakeoverAnswer::Rows(rows)) => self.finish(rows),
            (phase, _) => {
                self.phase = phase;
                let step = name(&self.step());
                TakeoverPhase::Stopped(TakeoverError::Unexpected { step })
            }
        }
    }

    /// Enters `phase` with the sessions that `choose` returns for our own session, or locks the
    /// rows at once if there are none.
    fn kill_then_lock(
        &self,
        choose: impl FnOnce(&RegisteredSession) -> Vec<RegisteredSession>,
        phase: impl FnOnce(Vec<RegisteredSession>) -> TakeoverPhase,
    ) -> TakeoverPhase {
        let left = self.me.as_ref().map(choose).unwrap_or_default();
        if left.is_empty() { TakeoverPhase::Locking } else { phase(left) }
    }

    /// The last session of `left` was killed. Stays in `phase` for the others, and then locks the
    /// rows.
    fn killed(
        &mut self,
        mut left: Vec<RegisteredSession>,
        phase: impl FnOnce(Vec<RegisteredSession>) -> TakeoverPhase,
    ) -> TakeoverPhase {
        left.pop();
        self.n_killed += 1;
        if left.is_empty() { TakeoverPhase::Locking } else { phase(left) }
    }

    /// Counts a failed attempt to lock or claim the rows, and rolls it back.
    fn try_again(&mut self, after: After) -> TakeoverPhase {
        self.n_lock_tries += 1;
        if self.n_lock_tries >= Self::MAX_LOCK_TRIES {
            return TakeoverPhase::RollingBack(After::Stop(TakeoverError::Locked {
                n_tries: self.n_lock_tries,
            }));
        }

        TakeoverPhase::RollingBack(after)
    }

    /// Begins again on a new connection. Every step may be repeated: a second claim only increments
    /// `row_version` once more.
    fn lost(&mut self) -> TakeoverPhase {
        self.dead.extend(self.me.take());
        self.n_lost += 1;

        // The claim is repeated even if it was acknowledged, because it also registers the
        // connection. A successor could not find an unregistered one.
        self.claimed = None;
        if self.n_lost >= Self::MAX_LOST {
            return TakeoverPhase::Stopped(TakeoverError::Lost { n_tries: self.n_lost });
        }

        TakeoverPhase::Connecting
    }

    /// C3: why these rows must not be claimed. Our own epoch is no reason, because an owner repeats
    /// its takeover after an error.
    fn refusal(&self, rows: &[ProgressRow]) -> Option<TakeoverError> {
        let seen = rows.iter().map(|row| row.epoch).max();
        if let Some(foreign) = rows.iter().find(|row| row.cluster_id != self.claim.cluster_id) {
            let may_take = self.claim.from_foreign_cluster && seen < Some(self.claim.epoch);
            if !may_take {
                return Some(TakeoverError::ForeignCluster { owner: foreign.cluster_id.clone() });
            }
        }

        seen.filter(|seen| *seen > self.claim.epoch).map(|seen| TakeoverError::Superseded { seen })
    }

    /// The appliers of the main stream that have no progress row yet. They are in ascending order,
    /// so that two first owners, which have no row to lock, both insert applier 0 first and one of
    /// them fails.
    fn missing(&self, rows: &[ProgressRow]) -> Vec<u16> {
        let is_missing = |applier: &u16| {
            !rows.iter().any(|row| row.stream == StreamId::MAIN && row.applier == *applier)
        };
        (0..self.claim.n_appliers.max(1)).filter(is_missing).collect()
    }

    fn finish(&mut self, rows: Vec<ProgressRow>) -> TakeoverPhase {
        if let Some(stop) = self.refusal(&rows) {
            return TakeoverPhase::Stopped(stop);
        }

        // The rows must have not only our epoch, but also the versions that our claim has left.
        // Another process with the same epoch claims all rows too, and only the later of the two
        // may write. Otherwise each could commit through an applier that the other does not use.
        let found = rows.iter().map(|row| ((row.stream, row.applier), row.row_version)).collect();
        let is_ours = rows.iter().all(|row| row.epoch == self.claim.epoch)
            && self.claimed.as_ref() == Some(&found);

        match resume(&rows, StreamId::MAIN) {
            Some(resume) if is_ours => TakeoverPhase::Finished(Box::new(TakenOver {
                epoch: self.claim.epoch,
                resume,
                rows,
                intents: std::mem::take(&mut self.intents),
                n_killed: self.n_killed,
            })),
            // Rows disappeared, were reset, or were claimed by someone else: claim them again.
            Some(_) | None => self.lost(),
        }
    }
}

fn name(step: &TakeoverStep) -> &'static str {
    match step {
        TakeoverStep::Connect => "connect",
        TakeoverStep::ReadSessions => "read sessions",
        TakeoverStep::Kill(_) => "kill",
        TakeoverStep::LockRows => "lock rows",
        TakeoverStep::Claim { .. } => "claim",
        TakeoverStep::RollBack => "roll back",
        TakeoverStep::End(..) => "end session",
        TakeoverStep::Forget(_) => "forget session",
        TakeoverStep::ReadIntents => "read intents",
        TakeoverStep::EndDdl(_) => "end a DDL",
        TakeoverStep::ReadRows => "read rows",
        TakeoverStep::Finished(_) => "finished",
        TakeoverStep::Stopped(_) => "stopped",
    }
}

#[cfg(test)]
mod tests;
