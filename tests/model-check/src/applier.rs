//! An applier: its connection, its row as its owner knows it, and its current transaction.
//!
//! Follows `dm_store::fence::Applier` and the worker's applier task step by step: open and
//! register, send and read the fence's reply, COMMIT, resolve what was not answered. The meaning of
//! an answer, and the order in which a DDL is announced, executed, checked and completed, are
//! decided by `dm-fence`.

use std::sync::Arc;

use dm_fence::{
    Acknowledged, Attempt, CommitVerdict, ComparisonMark, DdlAnswer, DdlRun, DdlStep, FenceVerdict,
    Intent, IntentState, ProgressRow, RegisteredSession, StreamId,
};
use dm_model::Epoch;

use crate::{
    rules::{Mutant, Rules},
    scenario::Scenario,
    target::{DdlCommit, DdlPacket, InFlight, Tag, Target, Transaction, Write, cluster},
    task::{Stage, Task},
    worker::{End, Ownership, StepOutcome},
};

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Applier {
    pub row: ProgressRow,
    pub connection: Option<RegisteredSession>,
    /// Earlier connections of the applier that may be alive on the server.
    stale: Vec<RegisteredSession>,
    /// How far the target's row_version is ahead of `row.row_version`.
    ahead: i64,
    pub task: Option<Task>,
    pub stage: Stage,
    /// The intent that is being announced.
    announced: Option<Intent>,
    /// Who had compared when COMMIT was sent.
    mark: ComparisonMark,
}

impl Applier {
    pub fn new(row: ProgressRow) -> Self {
        Self {
            row,
            connection: None,
            stale: Vec::new(),
            ahead: 0,
            task: None,
            stage: Stage::Ready,
            announced: None,
            mark: Acknowledged::default().mark(),
        }
    }

    pub fn id(&self) -> Option<u64> {
        self.connection.as_ref().map(|session| session.connection)
    }

    fn is_alive(&self, target: &Target) -> bool {
        self.id().is_some_and(|id| target.is_alive(id))
    }

    /// It had a connection, and the server has ended it.
    pub fn is_dead(&self, target: &Target) -> bool {
        self.id().is_some_and(|id| !target.is_alive(id))
    }

    pub fn is_exposed(&self, target: &Target) -> bool {
        matches!(self.ddl_step(), Some(DdlStep::Execute { .. }))
            || self.id().is_some_and(|id| target.holds_locks(id))
    }

    fn ddl_step(&self) -> Option<DdlStep<'_>> {
        self.task.as_ref().and_then(Task::ddl_step)
    }

    fn row_version(&self, task: &Task) -> u64 {
        task.update().row_version.saturating_add_signed(self.ahead)
    }

    fn attempt(&self, epoch: Epoch, task: &Task) -> Attempt {
        let applier = self.row.applier;
        let row_version = self.row_version(task);
        let batch_crc = task.batch_crc();
        Attempt { applier, cluster_id: cluster(), epoch, row_version, batch_crc }
    }

    /// Gives the connection up; `in_flight` is what the server may still get from it.
    fn abandon(&mut self, target: &mut Target, in_flight: InFlight) {
        if let Some(session) = self.connection.take() {
            target.abandon(session.connection, in_flight);
            self.stale.push(session);
        }
    }

    /// The DDL's packet, when it is sent next.
    fn packet(&self, epoch: Epoch, rules: Rules) -> Option<(Attempt, DdlPacket)> {
        let task = self.task.as_ref()?;
        let (Task::Ddl { transaction, .. }, Some(DdlStep::Execute { .. })) =
            (task, task.ddl_step())
        else {
            return None;
        };

        let attempt = self.attempt(epoch, task);
        let packet = DdlPacket {
            applier: attempt.applier,
            epoch,
            row_version: attempt.row_version,
            batch_crc: attempt.batch_crc,
            transaction: *transaction,
            is_unfenced: rules.is(Mutant::UnfencedDdl),
            commit: match rules.has_steps {
                true if rules.is(Mutant::UncheckedStep) => DdlCommit::Unchecked,
                true => DdlCommit::WithIntent,
                false => DdlCommit::ByItself,
            },
        };

        Some((attempt, packet))
    }

    /// What may still be on its way to the server when the process ends now.
    pub fn abandon_all(&mut self, target: &mut Target, epoch: Epoch, rules: Rules) {
        let in_flight = match (&self.stage, self.packet(epoch, rules)) {
            (Stage::Sent, _) => InFlight::Commit,
            (Stage::Ready, Some((_, packet))) => InFlight::Ddl(packet),
            (Stage::Ready | Stage::Answered | Stage::Resolving { .. } | Stage::Executing(_), _) => {
                InFlight::Nothing
            }
        };
        self.abandon(target, in_flight);
    }

    /// True when the next step needs the applier's progress row and someone else has it locked.
    pub fn waits(&self, target: &Target, rules: Rules) -> bool {
        let needs = match (&self.stage, self.ddl_step()) {
            (Stage::Sent | Stage::Answered | Stage::Executing(_), _) => false,
            (Stage::Resolving { .. }, _) => true,
            (Stage::Ready, Some(DdlStep::CheckOutcome { sent })) if self.connection.is_some() => {
                return !rules.is(Mutant::LooksTooSoon) && target.runs_ddl(sent.transaction);
            }
            (Stage::Ready, Some(DdlStep::Execute { .. } | DdlStep::CheckOutcome { .. })) => {
                self.connection.is_none()
            }
            (
                Stage::Ready,
                Some(DdlStep::Announce | DdlStep::Complete | DdlStep::Undecided) | None,
            ) => true,
        };

        let own = self.id();

        // Opening kills the applier's earlier connections first.
        let stale: Vec<u64> = self.stale.iter().map(|session| session.connection).collect();
        needs
            && target.connections.iter().any(|(id, connection)| {
                Some(*id) != own
                    && !stale.contains(id)
                    && connection.locks.contains(&self.row.applier)
            })
    }
}

impl Ownership {
    /// The applier's next step.
    pub fn step_applier(
        &mut self,
        scenario: &Scenario,
        target: &mut Target,
        at: u16,
    ) -> Result<StepOutcome, String> {
        let Some(applier) = self.tasks.get_mut(usize::from(at)).map(Arc::make_mut) else {
            return Ok(StepOutcome::Continue);
        };

        applier.report_connection(scenario.rules);
        let Some(task) = applier.task.clone() else { return Ok(StepOutcome::Continue) };

        match applier.stage.clone() {
            Stage::Answered => {
                let row_version = applier.row_version(&task) + 1;
                let is_alive = applier.is_alive(target);
                let mark = applier.mark;
                Arc::make_mut(&mut self.acknowledged).commit(StreamId::MAIN, at, row_version);

                // Where somebody has compared since COMMIT was sent, the applier looks again, on a
                // new connection if it must.
                let looks = self.acknowledged.may_have_missed_commit(mark)
                    && !scenario.rules.is(Mutant::TrustsLateAnswer);
                let lost =
                    scenario.rules.lost(&self.acknowledged, &target.store.progress_rows(), at);
                if looks && !is_alive && lost.is_some() {
                    return Ok(StepOutcome::TakeOverAgain);
                }

                self.committed(at);

                Ok(StepOutcome::Continue)
            }
            Stage::Sent => {
                match applier.id().filter(|id| target.is_alive(*id)) {
                    Some(id) => {
                        target.commit(id)?;
                        applier.stage = Stage::Answered;
                    }
                    None => self.unanswered(target, at, &task, InFlight::Nothing),
                }
                Ok(StepOutcome::Continue)
            }
            Stage::Executing(_) => {
                self.end_ddl(target, at, DdlAnswer::Executed);
                Ok(StepOutcome::Continue)
            }
            Stage::Ready | Stage::Resolving { .. } if applier.connection.is_none() => {
                self.open(scenario, target, at)
            }
            Stage::Resolving { attempt, n_lost_writes } => {
                if !applier.is_alive(target) {
                    applier.abandon(target, InFlight::Nothing);
                    return Ok(StepOutcome::Continue);
                }
                self.fencing_write(scenario, target, at, &attempt, n_lost_writes, true)
            }
            Stage::Ready => match (task.ddl_step(), &task) {
                (Some(DdlStep::Execute { .. }), _) => Ok(self.send_ddl(scenario, target, at)),
                (Some(DdlStep::CheckOutcome { .. }), _) => {
                    self.look(scenario, target, at);
                    Ok(StepOutcome::Continue)
                }
                (Some(DdlStep::Undecided), _) => Ok(StepOutcome::Ended(End::Undecided)),
                (Some(DdlStep::Announce | DdlStep::Complete) | None, _) => {
                    self.send(scenario, target, at, &task)
                }
            },
        }
    }

    /// The applier's connection breaks. `sent`: what comes next had left already.
    pub fn lose_applier(
        &mut self,
        scenario: &Scenario,
        target: &mut Target,
        at: u16,
        sent: bool,
    ) -> Result<StepOutcome, String> {
        let epoch = self.epoch;
        let Some(applier) = self.tasks.get_mut(usize::from(at)).map(Arc::make_mut) else {
            return Ok(StepOutcome::Continue);
        };
        let Some(task) = applier.task.clone() else { return Ok(StepOutcome::Continue) };

        match applier.stage.clone() {
            Stage::Sent if sent => self.unanswered(target, at, &task, InFlight::Commit),
            Stage::Sent => {
                applier.abandon(target, InFlight::Nothing);
                applier.try_again(scenario.rules);
            }
            Stage::Answered => self.unanswered(target, at, &task, InFlight::Nothing),
            Stage::Resolving { attempt, n_lost_writes } => {
                let step_outcome =
                    self.fencing_write(scenario, target, at, &attempt, n_lost_writes, false)?;
                if step_outcome != StepOutcome::Continue {
                    return Ok(step_outcome);
                }

                if let Some(applier) = self.tasks.get_mut(usize::from(at)).map(Arc::make_mut) {
                    applier.abandon(target, InFlight::Nothing);
                    applier.stage = Stage::Resolving { attempt, n_lost_writes: n_lost_writes + 1 };
                }
            }
            Stage::Ready => {
                if let Some((attempt, packet)) = applier.packet(epoch, scenario.rules) {
                    applier.lose_ddl(target, InFlight::Ddl(packet), attempt);
                }
            }
            Stage::Executing(attempt) => applier.lose_ddl(target, InFlight::Nothing, attempt),
        }

        Ok(StepOutcome::Continue)
    }

    /// The target refuses the last statement of what was sent.
    pub fn refuse(&mut self, scenario: &Scenario, target: &mut Target, at: u16) {
        if self
            .tasks
            .get(usize::from(at))
            .is_some_and(|applier| matches!(applier.stage, Stage::Executing(_)))
        {
            return self.end_ddl(target, at, DdlAnswer::NotExecuted);
        }

        let Some(applier) = self.tasks.get_mut(usize::from(at)).map(Arc::make_mut) else { return };
        let Some(connection) =
            applier.id().and_then(|id| target.connections.get_mut(&id)).map(Arc::make_mut)
        else {
            return;
        };

        if scenario.rules.is(Mutant::NoRollback) {
            connection.transaction.writes.pop();
        } else {
            (connection.locks, connection.transaction) = Default::default();
            applier.try_again(scenario.rules);
        }
    }

    /// An idle applier finds its connection dead.
    pub fn reopen(
        &mut self,
        scenario: &Scenario,
        target: &mut Target,
        at: u16,
    ) -> Result<StepOutcome, String> {
        if let Some(applier) = self.tasks.get_mut(usize::from(at)).map(Arc::make_mut) {
            applier.abandon(target, InFlight::Nothing);
        }
        self.open(scenario, target, at)
    }

    /// D0: connect, look at the target, kill earlier connections, register under the epoch check.
    fn open(
        &mut self,
        scenario: &Scenario,
        target: &mut Target,
        at: u16,
    ) -> Result<StepOutcome, String> {
        let rules = scenario.rules;
        let Some(applier) = self.tasks.get_mut(usize::from(at)).map(Arc::make_mut) else {
            return Ok(StepOutcome::Continue);
        };

        let id = target.connect(self.epoch, at + 1);
        Arc::make_mut(&mut self.acknowledged).begin_comparison();
        Arc::make_mut(&mut self.acknowledged).end_comparison();

        if rules.lost(&self.acknowledged, &target.store.progress_rows(), at).is_some() {
            target.connections.remove(&id);
            return Ok(StepOutcome::TakeOverAgain);
        }

        if !scenario.no_kill {
            applier.stale.iter().for_each(|stale| target.kill(stale));
        }

        if target.is_locked([at], Some(id)) {
            // Waited for until the lock is free: tried again.
            target.connections.remove(&id);
            return Ok(StepOutcome::Continue);
        }

        let attempt = Attempt {
            applier: at,
            cluster_id: cluster(),
            epoch: self.epoch,
            row_version: 0,
            batch_crc: 0,
        };

        let row = target.store.rows.get(&at).cloned();
        if row.as_ref().is_none_or(|row| row.epoch != self.epoch) {
            target.connections.remove(&id);
            return Ok(of_fence(&rules.classify_update(&attempt, 0, row.as_ref()))
                .unwrap_or(StepOutcome::TakeOverAgain));
        }

        let session = RegisteredSession {
            alias: None,
            server: target.run.clone(),
            connection: id,
            epoch: self.epoch,
            applier: Some((StreamId::MAIN, at)),
        };

        let mut writes: Vec<Write> = applier.stale.drain(..).map(Write::Forget).collect();
        writes.push(Write::Register(session.clone()));
        target.commit_writes(Transaction { tag: None, writes })?;
        applier.connection = Some(session);

        Ok(StepOutcome::Continue)
    }

    /// `BEGIN; fence; statements`, and what the fence's reply means (rule 2).
    fn send(
        &mut self,
        scenario: &Scenario,
        target: &mut Target,
        at: u16,
        task: &Task,
    ) -> Result<StepOutcome, String> {
        let rules = scenario.rules;
        let epoch = self.epoch;

        let Some(applier) = self.tasks.get_mut(usize::from(at)).map(Arc::make_mut) else {
            return Ok(StepOutcome::Continue);
        };
        if !applier.is_alive(target) {
            applier.abandon(target, InFlight::Nothing);
            return Ok(StepOutcome::Continue);
        }

        let attempt = applier.attempt(epoch, task);
        let row = target.store.rows.get(&at).cloned();
        let is_held = rules.matches(&attempt, row.as_ref());
        let verdict = rules.classify_update(&attempt, u64::from(is_held), row.as_ref());
        if let FenceVerdict::RowVersionMismatch { found, .. } = verdict
            && rules.is(Mutant::RemembersAcrossRestart)
        {
            applier.ahead = found as i64 - task.update().row_version as i64;
            return self.send_held(target, at, task, true, rules);
        }

        match of_fence(&verdict) {
            Some(step_outcome) => Ok(step_outcome),
            None => self.send_held(target, at, task, is_held, rules),
        }
    }

    fn send_held(
        &mut self,
        target: &mut Target,
        at: u16,
        task: &Task,
        is_held: bool,
        rules: Rules,
    ) -> Result<StepOutcome, String> {
        let epoch = self.epoch;
        let Some(applier) = self.tasks.get_mut(usize::from(at)).map(Arc::make_mut) else {
            return Ok(StepOutcome::Continue);
        };

        let mut writes = task.writes(rules, epoch, target);
        applier.announced = writes.iter().find_map(|write| match write {
            Write::Intent(intent) => Some(intent.clone()),
            _ => None,
        });

        if !is_held {
            writes.remove(0);
        }

        let tag = Some(Tag { applier: at, epoch, row_version: applier.row_version(task) });
        if let Some(connection) =
            applier.id().and_then(|id| target.connections.get_mut(&id)).map(Arc::make_mut)
        {
            connection.locks.insert(at);
            connection.transaction = Transaction { tag, writes };
        }

        applier.stage = Stage::Sent;
        applier.mark = self.acknowledged.mark();

        Ok(StepOutcome::Continue)
    }

    /// Rule 3: read the row under its lock, judge, write; the verdict counts when that write is
    /// acknowledged.
    fn fencing_write(
        &mut self,
        scenario: &Scenario,
        target: &mut Target,
        at: u16,
        attempt: &Attempt,
        n_lost_writes: u64,
        answered: bool,
    ) -> Result<StepOutcome, String> {
        let rules = scenario.rules;
        let verdict =
            rules.classify_unknown_commit(attempt, n_lost_writes, target.store.rows.get(&at));
        let committed = match &verdict {
            CommitVerdict::Committed { .. } => true,
            CommitVerdict::NotCommitted { .. } => false,
            CommitVerdict::Fenced { .. } => return Ok(StepOutcome::Ended(End::Superseded)),
            CommitVerdict::Broken(_) => return Ok(StepOutcome::TakeOverAgain),
        };

        target.commit_writes(Transaction {
            tag: None,
            writes: vec![Write::Fencing { applier: at, committed }],
        })?;

        if !answered {
            return Ok(StepOutcome::Continue);
        }

        if let CommitVerdict::Committed { row_version }
        | CommitVerdict::NotCommitted { row_version } = &verdict
        {
            Arc::make_mut(&mut self.acknowledged).commit(StreamId::MAIN, at, row_version + 1);
        }

        let Some(applier) = self.tasks.get_mut(usize::from(at)).map(Arc::make_mut) else {
            return Ok(StepOutcome::Continue);
        };

        let owner_row_version = applier.row.row_version;
        applier.ahead = verdict.ahead(owner_row_version).map_or(0, |ahead| ahead as i64);

        if committed {
            self.committed(at);
        } else {
            applier.try_again(rules);
        }

        Ok(StepOutcome::Continue)
    }

    /// COMMIT was sent and its answer does not come.
    fn unanswered(&mut self, target: &mut Target, at: u16, task: &Task, in_flight: InFlight) {
        let epoch = self.epoch;
        let Some(applier) = self.tasks.get_mut(usize::from(at)).map(Arc::make_mut) else { return };
        let attempt = applier.attempt(epoch, task);
        applier.abandon(target, in_flight);
        applier.stage = Stage::Resolving { attempt, n_lost_writes: 0 };
    }

    fn committed(&mut self, at: u16) {
        let Some(applier) = self.tasks.get_mut(usize::from(at)).map(Arc::make_mut) else { return };
        let stage = std::mem::replace(&mut applier.stage, Stage::Ready);
        let Some(task) = applier.task.take() else { return };

        if !matches!(stage, Stage::Resolving { .. }) {
            let row_version = applier.row_version(&task) + 1;
            Arc::make_mut(&mut self.acknowledged).commit(StreamId::MAIN, at, row_version);
        }

        let transactions = match task {
            Task::Ddl { transaction, update, mut run }
                if matches!(run.step(), DdlStep::Execute { .. }) =>
            {
                // The packet's fence is committed and nobody answered: the owner does not count it.
                applier.ahead += 1;
                run.answer(DdlAnswer::Unanswered);
                applier.task = Some(Task::Ddl { transaction, update, run });
                return;
            }
            Task::Ddl { transaction, update, mut run } if run.step() == DdlStep::Announce => {
                // The announcement moves the row's row_version without its owner's count.
                applier.ahead += 1;
                if let Some(intent) = applier.announced.take() {
                    run.answer(DdlAnswer::Announced(intent));
                }
                applier.task = Some(Task::Ddl { transaction, update, run });
                return;
            }
            Task::Ddl { transaction, update, .. } => {
                applier.row.apply(&update, None);
                vec![transaction]
            }
            Task::Batch { update, transactions } => {
                applier.row.apply(&update, None);
                transactions
            }
            Task::Idle { update } => {
                applier.row.apply(&update, None);
                Vec::new()
            }
        };
        self.finished(at, &transactions);
    }

    /// The packet arrives. Where the fence holds, the statement begins.
    fn send_ddl(&mut self, scenario: &Scenario, target: &mut Target, at: u16) -> StepOutcome {
        let rules = scenario.rules;
        let epoch = self.epoch;
        let Some(applier) = self.tasks.get_mut(usize::from(at)).map(Arc::make_mut) else {
            return StepOutcome::Continue;
        };
        let Some((attempt, packet)) = applier.packet(epoch, rules) else {
            return StepOutcome::Continue;
        };

        let Some(id) = applier.id().filter(|id| target.is_alive(*id)) else {
            applier.lose_ddl(target, InFlight::Nothing, attempt);
            return StepOutcome::Continue;
        };
        if target.begin_ddl(id, packet) {
            applier.stage = Stage::Executing(attempt);
            return StepOutcome::Continue;
        }

        let row = target.store.rows.get(&at);
        of_fence(&rules.classify_update(&attempt, 0, row)).unwrap_or(StepOutcome::TakeOverAgain)
    }

    /// The statement is over, and the server says how.
    fn end_ddl(&mut self, target: &mut Target, at: u16, answer: DdlAnswer) {
        let Some(applier) = self.tasks.get_mut(usize::from(at)).map(Arc::make_mut) else { return };
        let Stage::Executing(attempt) = applier.stage.clone() else { return };
        let Some(id) = applier.id().filter(|id| target.is_alive(*id)) else {
            return applier.lose_ddl(target, InFlight::Nothing, attempt);
        };

        let succeeds = answer == DdlAnswer::Executed;

        // A step whose intent was revoked fails at its end.
        let answer =
            if target.end_ddl(id, succeeds) == succeeds { answer } else { DdlAnswer::Unanswered };
        applier.stage = Stage::Ready;
        applier.ahead += 1;
        applier.answer(answer);
        Arc::make_mut(&mut self.acknowledged).commit(StreamId::MAIN, at, attempt.row_version + 1);
    }

    /// Once no connection holds the statement's lock, the table is looked at.
    fn look(&mut self, scenario: &Scenario, target: &mut Target, at: u16) {
        let rules = scenario.rules;
        let Some(applier) = self.tasks.get_mut(usize::from(at)).map(Arc::make_mut) else { return };
        if !applier.is_alive(target) {
            return applier.abandon(target, InFlight::Nothing);
        }

        if let Some(Task::Ddl { run, transaction, .. }) = &mut applier.task
            && (rules.is(Mutant::LooksTooSoon) || !target.runs_ddl(*transaction))
        {
            if !rules.has_steps {
                return rules.looked(run, target.store.observe());
            }

            if !rules.is(Mutant::StepNotRevoked) {
                target.revoke(*transaction);
            }

            let is_done = target.has_intent(*transaction, IntentState::Done);
            run.answer(if is_done { DdlAnswer::Executed } else { DdlAnswer::NotExecuted });
        }
    }
}

impl Applier {
    /// Before each step of a DDL.
    fn report_connection(&mut self, rules: Rules) {
        if let (Stage::Ready, Some(id), Some(Task::Ddl { run, .. })) =
            (&self.stage, self.id(), &mut self.task)
            && !rules.is(Mutant::CompletesUnseen)
        {
            run.connected(id);
        }
    }

    fn answer(&mut self, answer: DdlAnswer) {
        if let Some(Task::Ddl { run, .. }) = &mut self.task {
            run.answer(answer);
        }
    }

    /// The packet was sent, or was about to be, and nothing comes back. Its connection is not
    /// killed: the statement may run on it.
    fn lose_ddl(&mut self, target: &mut Target, in_flight: InFlight, attempt: Attempt) {
        if let Some(session) = self.connection.take() {
            target.abandon(session.connection, in_flight);
        }
        self.stage = Stage::Resolving { attempt, n_lost_writes: 0 };
    }

    /// The transaction is not in the target: from BEGIN again.
    fn try_again(&mut self, rules: Rules) {
        self.stage = Stage::Ready;
        if let Some(Task::Ddl { run, .. }) = &mut self.task {
            if rules.is(Mutant::ForgetsDdl) {
                *run = DdlRun::new(None);
            } else if matches!(run.step(), DdlStep::Execute { .. }) {
                // Its packet did not arrive, and the fencing write keeps it from being committed
                // later.
                run.answer(DdlAnswer::NotExecuted);
            }
        }
    }
}

/// What a fence that failed does to the target ownership (as `ApplierOutcome::ends_ownership` has
/// it); `None` when it held.
fn of_fence(verdict: &FenceVerdict) -> Option<StepOutcome> {
    match verdict {
        FenceVerdict::Held => None,
        FenceVerdict::Fenced { .. } => Some(StepOutcome::Ended(End::Superseded)),
        FenceVerdict::RowVersionMismatch { .. }
        | FenceVerdict::RowMissing
        | FenceVerdict::Broken(_) => Some(StepOutcome::TakeOverAgain),
    }
}
