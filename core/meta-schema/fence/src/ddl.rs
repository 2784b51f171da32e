//! Executes one piece of a DDL, as a state machine (exactly-once.md rule 7).
//!
//! A DDL commits implicitly, so it cannot share a transaction with the progress row. But it first
//! commits the open transaction, and does not run if that fails. So one packet contains the fence's
//! UPDATE, its check, `state = sent` and the statement. Either the fence is committed and the
//! statement begins, or none of it ever runs, however late the packet arrives.
//!
//! [`DdlRun::step`] returns what to execute next, and [`DdlRun::answer`] takes the result. The
//! applier in dm-store and the model checker both drive these functions. An owner keeps one
//! [`DdlRun`] for as long as it works on the piece; a new owner creates one from the intent that it
//! has found.
//!
//! Once the statement has run, the piece is completed by a transaction that marks its intent as
//! done. A completion that fails is repeated as often as necessary, but the statement is not.
//! However, a target that restarts may have kept the commit of the fence and lost that of the
//! statement, which no progress row shows. So only the connection that saw the effect may complete
//! the piece; on another connection, [`DdlRun::connected`] makes sure that the table is inspected
//! first.
//!
//! An answer that does not match the step leaves the piece undecided: an operator has to decide,
//! and nothing is repeated on a guess.

pub mod fallback;
pub mod guard;
pub mod job;
pub mod revision;

use crate::intent::{Intent, IntentState, Observed, TableEvidence, as_row_step, classify_sent};

/// The next action for a piece of a DDL. Normally these are `Announce`, `Execute` and `Complete`;
/// `CheckOutcome` follows a lost connection or a crash.
///
/// A *user lock* is one taken with GET_LOCK. The names after each `→` are the step's possible
/// [answers](DdlAnswer). A step that fails gets no answer, and is repeated.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DdlStep<'a> {
    /// Look at the table, then commit an `open` intent with a new uuid under the fence. →
    /// `Announced`; nothing where that fails.
    Announce,
    /// Take the user lock of the intent's uuid, then send the packet on the same registered
    /// connection. → `Executed`, `NotExecuted`, `Unanswered`.
    Execute { announced: &'a Intent },
    /// Ask whether a connection holds the intent's user lock, and only once none does, inspect the
    /// table. → `Running`, `Over`; nothing where that fails. On TiDB, a job with the intent's uuid
    /// decides first. → `Running`, `Executed`, `NotExecuted`.
    CheckOutcome { sent: &'a Intent },
    /// One transaction: the intent is done, the new table definition, the transaction's number. No
    /// answer changes this step: the piece is over when the transaction is committed, and until
    /// then it is repeated.
    Complete,
    /// Nothing: it cannot be determined whether the statement has run.
    Undecided,
}

/// The result of a step.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum DdlAnswer {
    /// The intent is committed.
    Announced(Intent),
    /// The statement has run, or the server says that its effect is there.
    Executed,
    /// The statement had no effect and never will: the server refused it, or its packet was never
    /// committed.
    NotExecuted,
    /// The packet's fence is committed, so the statement began, but its answer is lost.
    Unanswered,
    /// The statement is running or waiting for a lock. It is polled again later.
    Running,
    /// The statement has finished, completely or without any effect. This is the table's state
    /// afterwards.
    Over(Observed),
}

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
enum DdlPhase {
    Announcing,
    Executing(Intent),
    CheckingOutcome(Intent),
    /// `seen`: the intent whose effect this owner saw. `None` where the intent itself says `done`:
    /// that is as durable as its row.
    Completing {
        seen: Option<Intent>,
    },
    Undecided,
}

/// How far a piece is.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct DdlRun {
    phase: DdlPhase,
    /// The connection that executes the steps.
    connection: Option<u64>,
}

impl DdlRun {
    /// `found` is the intent that an earlier owner left; `None` when there was none.
    ///
    /// An `open` one never ran and never will: its packet would have to pass the fence of an older
    /// owner.
    pub fn new(found: Option<Intent>) -> Self {
        let phase = match found.as_ref().map(|intent| intent.state) {
            None | Some(IntentState::Open) => DdlPhase::Announcing,
            Some(IntentState::Sent) => {
                found.map_or(DdlPhase::Announcing, DdlPhase::CheckingOutcome)
            }
            // A piece that writes rows commits its `done` without updating a progress row. So the
            // target may lose that commit unnoticed, and the intent must be read again.
            Some(IntentState::Done)
                if found.as_ref().is_some_and(|it| as_row_step(&it.statement).is_some()) =>
            {
                found.map_or(DdlPhase::Announcing, DdlPhase::CheckingOutcome)
            }
            Some(IntentState::Done | IntentState::Skipped) => DdlPhase::Completing { seen: None },
        };

        Self { phase, connection: None }
    }

    /// Says which connection executes the next step, by a number that no other connection of this
    /// owner has. Call it before each [`Self::step`].
    pub fn connected(&mut self, connection: u64) {
        let is_new = self.connection.replace(connection) != Some(connection);
        if let DdlPhase::Completing { seen: Some(intent) } = &self.phase
            && is_new
        {
            self.phase = DdlPhase::CheckingOutcome(intent.clone());
        }
    }

    /// What to execute now. The same until an answer is given.
    pub fn step(&self) -> DdlStep<'_> {
        match &self.phase {
            DdlPhase::Announcing => DdlStep::Announce,
            DdlPhase::Executing(announced) => DdlStep::Execute { announced },
            DdlPhase::CheckingOutcome(sent) => DdlStep::CheckOutcome { sent },
            DdlPhase::Completing { .. } => DdlStep::Complete,
            DdlPhase::Undecided => DdlStep::Undecided,
        }
    }

    /// Takes what came back for [`Self::step`].
    pub fn answer(&mut self, answer: DdlAnswer) {
        let phase = std::mem::replace(&mut self.phase, DdlPhase::Undecided);
        self.phase = match (phase, answer) {
            (DdlPhase::Announcing, DdlAnswer::Announced(intent)) => DdlPhase::Executing(intent),
            (
                DdlPhase::Executing(intent) | DdlPhase::CheckingOutcome(intent),
                DdlAnswer::Executed,
            ) => DdlPhase::Completing { seen: Some(Intent { state: IntentState::Sent, ..intent }) },
            // The table may have changed by the next attempt, so it is inspected and announced
            // again.
            (DdlPhase::Executing(_) | DdlPhase::CheckingOutcome(_), DdlAnswer::NotExecuted) => {
                DdlPhase::Announcing
            }
            (DdlPhase::Executing(intent), DdlAnswer::Unanswered) => {
                DdlPhase::CheckingOutcome(Intent { state: IntentState::Sent, ..intent })
            }
            (DdlPhase::CheckingOutcome(intent), DdlAnswer::Running) => {
                DdlPhase::CheckingOutcome(intent)
            }
            (DdlPhase::CheckingOutcome(intent), DdlAnswer::Over(now)) => {
                match classify_sent(&intent, &now) {
                    TableEvidence::Done => DdlPhase::Completing { seen: Some(intent) },
                    TableEvidence::Again => DdlPhase::Announcing,
                    TableEvidence::Unclear => DdlPhase::Undecided,
                }
            }
            (completing @ DdlPhase::Completing { .. }, _) => completing,
            (
                DdlPhase::Announcing
                | DdlPhase::Executing(_)
                | DdlPhase::CheckingOutcome(_)
                | DdlPhase::Undecided,
                _,
            ) => DdlPhase::Undecided,
        };
    }
}

#[cfg(test)]
mod tests {
    use dm_model::{BinlogPosition, Epoch, TableName};

    use super::*;
    use crate::{DdlEffect, SequenceNumber, StreamId};

    fn observed(hash: &str) -> Observed {
        Observed { hash: Some(hash.to_owned()), table_ids: None }
    }

    fn intent(effect: DdlEffect, state: IntentState) -> Intent {
        Intent {
            transaction: SequenceNumber(1),
            piece: 0,
            stream: StreamId::MAIN,
            epoch: Epoch(1),
            uuid: "u".to_owned(),
            state,
            statement: String::new(),
            target: TableName::new("s", "t"),
            effect,
            before: observed("old"),
            job_floor: 0,
            gtid: None,
            position: BinlogPosition::default(),
        }
    }

    fn open(effect: DdlEffect) -> Intent {
        intent(effect, IntentState::Open)
    }

    fn answers() -> [DdlAnswer; 7] {
        [
            DdlAnswer::Announced(open(DdlEffect::TableDef)),
            DdlAnswer::Executed,
            DdlAnswer::NotExecuted,
            DdlAnswer::Unanswered,
            DdlAnswer::Running,
            DdlAnswer::Over(observed("old")),
            DdlAnswer::Over(observed("new")),
        ]
    }

    fn after_all(answers: impl IntoIterator<Item = DdlAnswer>) -> DdlRun {
        let mut run = DdlRun::new(None);
        answers.into_iter().for_each(|answer| run.answer(answer));
        run
    }

    #[test]
    fn announced_executed_completed() {
        let mut run = DdlRun::new(None);
        assert_eq!(run.step(), DdlStep::Announce);

        let announced = open(DdlEffect::TableDef);
        run.answer(DdlAnswer::Announced(announced.clone()));
        assert_eq!(run.step(), DdlStep::Execute { announced: &announced });

        run.answer(DdlAnswer::Executed);
        assert_eq!(run.step(), DdlStep::Complete);
    }

    /// Every sequence of answers: from the moment the statement has run, nothing executes or
    /// announces it again.
    #[test]
    fn what_has_run_never_runs_again() {
        let mut runs = vec![DdlRun::new(None)];
        for _ in 0..6 {
            let mut next = Vec::new();
            for run in &runs {
                for answer in answers() {
                    let has_run = matches!(run.step(), DdlStep::Execute { .. })
                        && answer == DdlAnswer::Executed;
                    let mut after = run.clone();
                    after.answer(answer);
                    assert!(!has_run || after.step() == DdlStep::Complete);
                    assert!(run.step() != DdlStep::Complete || after.step() == DdlStep::Complete);
                    next.push(after);
                }
            }

            next.sort_by_key(|run| format!("{run:?}"));
            next.dedup();
            runs = next;
        }

        assert!(runs.iter().any(|run| run.step() == DdlStep::Complete));
    }

    #[test]
    fn a_lost_answer_is_looked_after_before_anything_else() {
        for (effect, now, then) in [
            (DdlEffect::TableDef, "new", DdlStep::Complete),
            (DdlEffect::TableDef, "old", DdlStep::Announce),
            (DdlEffect::Repeatable, "old", DdlStep::Announce),
            (DdlEffect::Identity, "old", DdlStep::Undecided),
        ] {
            let mut run = after_all([DdlAnswer::Announced(open(effect)), DdlAnswer::Unanswered]);
            let sent = intent(effect, IntentState::Sent);
            assert_eq!(run.step(), DdlStep::CheckOutcome { sent: &sent });

            run.answer(DdlAnswer::Running);
            assert_eq!(
                run.step(),
                DdlStep::CheckOutcome { sent: &sent },
                "a statement that runs is waited for, not repeated"
            );

            run.answer(DdlAnswer::Over(observed(now)));
            assert_eq!(run.step(), then, "{effect:?}, {now}");
        }
    }

    /// The target may have restarted with the fence's commit and without the statement's.
    #[test]
    fn another_connection_looks_before_it_completes() {
        for (now, then) in [("new", DdlStep::Complete), ("old", DdlStep::Announce)] {
            let mut run = DdlRun::new(None);
            run.connected(1);
            run.answer(DdlAnswer::Announced(open(DdlEffect::TableDef)));
            run.answer(DdlAnswer::Executed);
            run.connected(1);
            assert_eq!(run.step(), DdlStep::Complete);

            run.connected(2);
            assert_eq!(
                run.step(),
                DdlStep::CheckOutcome { sent: &intent(DdlEffect::TableDef, IntentState::Sent) }
            );

            run.answer(DdlAnswer::Over(observed(now)));
            run.connected(2);
            assert_eq!(run.step(), then);
        }

        let mut run = DdlRun::new(Some(intent(DdlEffect::TableDef, IntentState::Done)));
        run.connected(1);
        assert_eq!(run.step(), DdlStep::Complete, "the intent says that it is done");
    }

    #[test]
    fn the_end_of_a_job_decides_without_a_look_at_the_table() {
        for (answer, then) in
            [(DdlAnswer::Executed, DdlStep::Complete), (DdlAnswer::NotExecuted, DdlStep::Announce)]
        {
            let run = after_all([
                DdlAnswer::Announced(open(DdlEffect::Identity)),
                DdlAnswer::Unanswered,
                answer,
            ]);
            assert_eq!(run.step(), then);
        }
    }

    #[test]
    fn a_refused_statement_is_announced_again() {
        let run =
            after_all([DdlAnswer::Announced(open(DdlEffect::Identity)), DdlAnswer::NotExecuted]);
        assert_eq!(run.step(), DdlStep::Announce);
    }

    #[test]
    fn a_new_owner_begins_where_the_intent_that_it_found_ends() {
        let sent = intent(DdlEffect::TableDef, IntentState::Sent);
        for (state, step) in [
            (IntentState::Open, DdlStep::Announce),
            (IntentState::Sent, DdlStep::CheckOutcome { sent: &sent }),
            (IntentState::Done, DdlStep::Complete),
            (IntentState::Skipped, DdlStep::Complete),
        ] {
            assert_eq!(DdlRun::new(Some(intent(DdlEffect::TableDef, state))).step(), step);
        }

        assert_eq!(DdlRun::new(None).step(), DdlStep::Announce);
    }

    #[test]
    fn an_answer_that_does_not_fit_is_no_reason_to_execute_anything() {
        assert_eq!(after_all([DdlAnswer::Executed]).step(), DdlStep::Undecided);
        assert_eq!(after_all([DdlAnswer::Over(observed("old"))]).step(), DdlStep::Undecided);
    }
}
