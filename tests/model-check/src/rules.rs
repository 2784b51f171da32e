//! The decisions of production code, and the mutants: variants of a rule that lose or duplicate
//! data, to show that the model detects it.
//!
//! Mutants only exist here; production code knows nothing of them. Each names the rule of
//! exactly-once.md that it breaks.

use dm_fence::{
    Acknowledged, Attempt, CommitVerdict, CommittedAbove, DdlAnswer, DdlRun, DdlStep, FenceVerdict,
    Intent, IntentState, LostCommit, Observed, ProgressRow, Resume, StreamId,
};

/// One broken rule.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Mutant {
    /// Rule 1: a new owner's rows start with an empty committed-above set, and list only what their
    /// applier commits from then on.
    EmptyCommittedAbove,
    /// Rule 1: resume after the smallest watermark, without committed-above sets.
    ResumeFromLowest,
    /// Rule 2: COMMIT goes out with the fence, before its reply was read.
    CommitWithFence,
    /// The fence is not asked at all.
    NoFence,
    /// Rule 3: a COMMIT without an answer counts as failed, and is repeated with whatever
    /// row_version the row has.
    UnknownIsFailure,
    /// Rule 3: a COMMIT without an answer counts as done.
    UnknownIsSuccess,
    /// Rule 4: an applier goes on with what it remembers after the target lost commits, with
    /// whatever row_version the row has.
    RemembersAcrossRestart,
    /// Rule 4: an applier that reconnects looks at its own progress row only.
    LooksAtOwnRow,
    /// Rule 4: an idle applier whose connection died does not look at the target before it has work
    /// again.
    SleepsOn,
    /// Rule 4: an answer that comes after another applier has compared is believed without another
    /// look.
    TrustsLateAnswer,
    /// Rule 5: a refused statement is left out and the transaction goes on.
    NoRollback,
    /// Rule 6: takeover raises only the rows of the appliers it will use.
    ClaimsOwnAppliers,
    /// Rule 6: takeover reads the progress rows without locking them, and claims what it read.
    ReadsWithoutLocks,
    /// Rule 7: a committed intent counts as a committed transaction.
    IntentIsDone,
    /// Rule 7: a DDL without an answer counts as executed.
    LostDdlIsDone,
    /// Rule 7: a DDL without an answer is executed again without a look.
    LostDdlAgain,
    /// Rule 7: a DDL that has run is begun again when the transaction that completes it fails.
    ForgetsDdl,
    /// Rule 7: a DDL that has run is completed on another connection without a look, though the
    /// target may have lost it.
    CompletesUnseen,
    /// Rule 7: the table is looked at while the statement may still run.
    LooksTooSoon,
    /// Rule 7: the packet of a DDL does not check its fence.
    UnfencedDdl,
    /// Rule 7: a statement that was sent counts as one that never began.
    SentIsOpen,
    /// Rule 7: a step that writes rows commits whatever its intent says.
    UncheckedStep,
    /// Rule 7: such a step is begun again without revoking the intent of the earlier try.
    StepNotRevoked,
    /// Rule 8: transactions count as committed for their successors once they are sent.
    ReadyWhenSent,
    /// Rule 8: a progress row lists what was sent through other appliers, and not only what they
    /// had acknowledged.
    ListsWhatIsSent,
    /// Rule 9: what is reported is the watermark in memory.
    ReportsMemory,
    /// The fence checks the epoch but not the row_version.
    NoRowVersionGuard,
}

/// Production's rules, with one exception or none.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Rules {
    pub mutant: Option<Mutant>,
    /// DDLs follow the rules of steps that write rows.
    pub has_steps: bool,
}

impl Rules {
    pub fn is(self, mutant: Mutant) -> bool {
        self.mutant == Some(mutant)
    }

    /// Where a new owner goes on.
    pub fn resume(self, rows: &[ProgressRow], taken: &Resume) -> Resume {
        match rows.iter().min_by_key(|row| row.low_watermark) {
            Some(lowest) if self.is(Mutant::ResumeFromLowest) => Resume {
                low_watermark: lowest.low_watermark,
                location: lowest.low_watermark_location.clone(),
                committed_above: CommittedAbove::new(),
                ..taken.clone()
            },
            Some(_) | None => {
                dm_fence::resume(rows, StreamId::MAIN).unwrap_or_else(|| taken.clone())
            }
        }
    }

    /// The row as its new owner remembers it.
    pub fn inherit(self, row: &ProgressRow) -> ProgressRow {
        let committed_above =
            if self.is(Mutant::EmptyCommittedAbove) || self.is(Mutant::ResumeFromLowest) {
                CommittedAbove::new()
            } else {
                row.committed_above.clone()
            };
        ProgressRow { committed_above, ..row.clone() }
    }

    pub fn classify_update(
        self,
        attempt: &Attempt,
        affected: u64,
        row: Option<&ProgressRow>,
    ) -> FenceVerdict {
        if self.is(Mutant::CommitWithFence) || self.is(Mutant::NoFence) {
            return FenceVerdict::Held;
        }
        dm_fence::classify_update(attempt, affected, row)
    }

    /// Does the UPDATE of a fence find its row?
    pub fn matches(self, attempt: &Attempt, row: Option<&ProgressRow>) -> bool {
        row.is_some_and(|row| {
            row.epoch == attempt.epoch
                && (row.row_version == attempt.row_version || self.is(Mutant::NoRowVersionGuard))
                || self.is(Mutant::NoFence)
        })
    }

    pub fn classify_unknown_commit(
        self,
        attempt: &Attempt,
        n_lost_writes: u64,
        row: Option<&ProgressRow>,
    ) -> CommitVerdict {
        match row {
            Some(row) if self.is(Mutant::UnknownIsFailure) && row.epoch == attempt.epoch => {
                CommitVerdict::NotCommitted { row_version: row.row_version }
            }
            Some(row) if self.is(Mutant::UnknownIsSuccess) && row.epoch == attempt.epoch => {
                CommitVerdict::Committed { row_version: row.row_version }
            }
            row => dm_fence::classify_unknown_commit(attempt, n_lost_writes, row),
        }
    }

    /// Which commits that were acknowledged the target lost, as an applier that reconnects sees it.
    pub fn lost(
        self,
        acknowledged: &Acknowledged,
        rows: &[ProgressRow],
        own: u16,
    ) -> Option<LostCommit> {
        let lost = acknowledged.lost(rows)?;
        if self.is(Mutant::RemembersAcrossRestart)
            || self.is(Mutant::LooksAtOwnRow) && lost.applier != own
        {
            return None;
        }

        Some(lost)
    }

    /// Where a new owner goes on with a DDL whose intent it found.
    pub fn adopt(self, found: Option<Intent>) -> DdlRun {
        let found = found.map(|intent| match intent.state {
            IntentState::Sent if self.is(Mutant::SentIsOpen) => {
                Intent { state: IntentState::Open, ..intent }
            }
            IntentState::Open | IntentState::Sent | IntentState::Done | IntentState::Skipped => {
                intent
            }
        });
        DdlRun::new(found)
    }

    /// What an owner makes of a table whose DDL was not answered.
    pub fn looked(self, run: &mut DdlRun, now: Observed) {
        let state = match run.step() {
            DdlStep::CheckOutcome { .. } if self.is(Mutant::LostDdlIsDone) => {
                Some(IntentState::Done)
            }
            DdlStep::CheckOutcome { .. } if self.is(Mutant::LostDdlAgain) => {
                Some(IntentState::Open)
            }
            _ => None,
        };
        match (state, run.step()) {
            (Some(state), DdlStep::CheckOutcome { sent }) => {
                *run = DdlRun::new(Some(Intent { state, ..sent.clone() }))
            }
            _ => run.answer(DdlAnswer::Over(now)),
        }
    }
}
