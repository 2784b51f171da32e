//! The steps of a cutover, as in `handover.rs`, `completion.rs` and `undo.rs` of
//! `master/src/cutover`.

use std::time::Duration;

use dm_cutover_machine::{
    Cause, CommitPoint, Cutover, Event, Step,
    checklist::{Checklist, Item, Topic},
    plan::{Plan, ReverseTask},
};
use dm_model::{BinlogPosition, Location, Revision, TaskName};
use dm_state::{
    Command,
    command::{DeleteSubtasks, SetDesiredStage},
    record::DesiredStage,
};
use futures::future::{join_all, try_join_all};

use super::{
    Mutant, holds,
    log::{self, Failed, Leader, Result},
    session::{Session, Statement},
    world::{self, Direction, World, source_id},
};
use crate::runtime::sleep;

pub(super) const POLL: Duration = Duration::from_millis(10);
const MAX_FIRST_PASS: Duration = Duration::from_millis(300);

/// What the steps up to the commit point pass on.
pub(super) struct Prepared {
    sources: Vec<Session>,
    target: Session,
    /// The end of each source's binlog under the block.
    ends: Vec<usize>,
}

/// One step of a cutover under one leader.
pub(super) struct Run<'a> {
    pub leader: &'a Leader,
    pub direction: &'a Direction,
    pub cutover: &'a Cutover,
}

impl Run<'_> {
    /// The memory is taken, so that a step which fails or is dropped closes its connections.
    pub(super) async fn execute(&self, step: Step, memory: &mut Option<Prepared>) -> Result<Event> {
        match (step, memory.take()) {
            (Step::Check, _) => return Ok(self.check()),
            (Step::Repair, _) => self.first_pass().await?,
            (Step::Prepare, _) => *memory = Some(self.prepare().await?),
            (Step::Hold, Some(prepared)) => {
                let event = holds::hold(self).await?;
                *memory = Some(prepared);
                return Ok(event);
            }
            (Step::Block, Some(mut prepared)) => {
                try_join_all(prepared.sources.iter().map(|it| it.execute(Statement::Block)))
                    .await?;
                let marks =
                    try_join_all(prepared.sources.iter().map(|it| it.execute(Statement::Read)))
                        .await?;
                prepared.ends = marks.iter().map(|it| it.binlog_end).collect();
                *memory = Some(prepared);
            }
            (Step::Drain, Some(prepared)) => {
                if !self.cutover.compares() {
                    self.drain(&prepared.ends).await;
                } else if !world::is(Mutant::NoFinalRepair) {
                    let last_write = prepared.sources[0].execute(Statement::Read).await?.last_write;
                    prepared.target.execute(Statement::Repair { last_write }).await?;
                }
                *memory = Some(prepared);
            }
            (Step::HandOver, Some(prepared)) => {
                let point = self.hand_over(&prepared).await?;
                *memory = Some(prepared);
                return Ok(Event::Commit(point));
            }
            (Step::PauseTraffic | Step::Hold | Step::Block | Step::Drain | Step::HandOver, _) => {
                return Ok(Event::Undo(Cause::LeaderChanged));
            }
            (Step::Open, Some(prepared)) => {
                prepared.target.execute(Statement::Unblock).await.map(drop)?
            }
            (Step::Open, None) => {
                if world::is(Mutant::UndoAfterCommit) && self.leader.term != self.cutover.term {
                    self.unblock().await?;
                }
                self.session(self.direction.target).await?.execute(Statement::Unblock).await?;
            }
            (Step::Finish, _) => {
                let _for_events = self.session(self.direction.target).await?;
                self.stop_task(&self.direction.task).await?;
            }
            (Step::Reverse, _) => self.reverse().await?,
            (Step::Watch, _) => sleep(Duration::from_millis(self.cutover.options.watch_ms)).await,
            (Step::Recall, _) => holds::recall(self).await,
            (Step::Restore, _) => self.restore().await?,
            (Step::Unblock, _) => self.unblock().await?,
            (Step::Revert, _) => self.revert().await?,
        }

        Ok(Event::Completed(step))
    }

    pub(super) async fn unblock(&self) -> Result<()> {
        let lift =
            async |idx: usize| self.session(idx).await?.execute(Statement::Unblock).await.map(drop);
        join_all(self.direction.sources.iter().copied().map(&lift)).await.into_iter().collect()
    }

    fn check(&self) -> Event {
        let items = Topic::ALL.map(|topic| Item::new(topic, "", Vec::new())).into();
        let source_id = source_id(self.direction.target);
        let reverse =
            ReverseTask { source_id, source_file: String::new(), task_file: String::new() };
        let has_reverse = self.direction.sources.len() == 1 && !self.cutover.compares();
        let plan = Plan { reverse: has_reverse.then_some(reverse), ..Plan::default() };

        Event::Checked { checklist: Checklist { items, ..Checklist::default() }, plan }
    }

    async fn first_pass(&self) -> Result<()> {
        self.stop_task(&self.direction.task).await?;

        // An earlier attempt may have deleted the task, whose worker has not noticed that yet.
        let target = self.session(self.direction.target).await?;
        let epoch = self.leader.advance(self.cutover, Event::Found(Vec::new())).await?.0;
        target.execute(Statement::RemoveCheckpoints { epoch }).await?;
        target.execute(Statement::DropTriggers).await?;

        let source = Session::connect(self.leader.term, self.direction.sources[0]);
        let last_write = source.execute(Statement::Read).await?.last_write;
        sleep(world::up_to(MAX_FIRST_PASS)).await;
        target.execute(Statement::Repair { last_write }).await.map(drop)
    }

    async fn prepare(&self) -> Result<Prepared> {
        let target = self.session(self.direction.target).await?;
        let sources =
            try_join_all(self.direction.sources.iter().map(|idx| self.session(*idx))).await?;
        Ok(Prepared { sources, target, ends: Vec::new() })
    }

    async fn drain(&self, ends: &[usize]) {
        let Direction { sources, target, .. } = self.direction;
        let n_sources = if world::is(Mutant::DrainsFirstSource) { 1 } else { sources.len() };
        for (source, end) in sources.iter().zip(ends).take(n_sources) {
            wait(|world| world.servers[*target].checkpoints[*source] >= Some(*end)).await;
        }
    }

    async fn hand_over(&self, prepared: &Prepared) -> Result<CommitPoint> {
        if !self.cutover.compares() {
            obeyed(self.set_stage(DesiredStage::Paused).await?).await;
        }
        prepared.target.execute(Statement::CreateTriggers).await?;

        let verified =
            try_join_all(prepared.sources.iter().map(|it| it.execute(Statement::Read))).await?;
        if verified
            .iter()
            .zip(&prepared.ends)
            .any(|(source, end)| !source.is_blocked || source.binlog_end != *end)
        {
            return Err(Failed);
        }

        let offset = prepared.target.execute(Statement::Read).await?.binlog_end as u64;
        if world::is(Mutant::OpenBeforeCommit) && !self.cutover.options.is_rehearsal {
            prepared.target.execute(Statement::Unblock).await?;
        }

        let target = Location::new(BinlogPosition { file: String::new(), offset }, None);
        Ok(CommitPoint { target: Some(target), ..CommitPoint::default() })
    }

    async fn reverse(&self) -> Result<()> {
        let Direction { task, opposite, sources, target } = self.direction.clone();
        let back =
            Direction { task: opposite, opposite: task, sources: vec![target], target: sources[0] };

        if !world::is(Mutant::StaleTaskList) {
            self.leader.advance(self.cutover, Event::Found(Vec::new())).await?;
        }

        if self.leader.local(|state| state.task(&back.task).is_some()) {
            return Ok(());
        }

        let source = self.session(back.target).await?;
        source.execute(Statement::DropTriggers).await?;
        self.stop_task(&back.task).await?;

        let mut offset = self.cutover.target_position().ok_or(Failed)?.position.offset as usize;
        if world::is(Mutant::ReverseFromNow) {
            offset = Session::connect(self.leader.term, target)
                .execute(Statement::Read)
                .await?
                .binlog_end;
        }

        // `start-task --remove-meta` takes an epoch from the log, and uses a connection of its own.
        let epoch = self.leader.advance(self.cutover, Event::Found(Vec::new())).await?.0;
        Session::connect(self.leader.term, back.target)
            .execute(Statement::RemoveCheckpoints { epoch })
            .await?;
        obeyed(self.leader.propose(log::create_task(&back, offset)).await?).await;

        Ok(())
    }

    async fn restore(&self) -> Result<()> {
        // The session's proposal also decides a start of the reverse task that was under way.
        let source = self.session(self.direction.sources[0]).await?;
        self.stop_task(&self.direction.opposite).await?;
        source.execute(Statement::CreateTriggers).await.map(drop)
    }

    async fn revert(&self) -> Result<()> {
        let target = self.session(self.direction.target).await?;
        if self.cutover.has_entered(Step::HandOver) {
            if world::is(Mutant::ResumeBeforeDrop) && !self.cutover.compares() {
                self.set_stage(DesiredStage::Running).await?;
            }
            target.execute(Statement::DropTriggers).await?;
            if !self.cutover.compares() {
                self.set_stage(DesiredStage::Running).await?;
            }
        }

        Ok(())
    }

    async fn session(&self, server: usize) -> Result<Session> {
        Session::fenced(self.leader, self.cutover, server).await
    }

    async fn set_stage(&self, desired_stage: DesiredStage) -> Result<Revision> {
        let set = SetDesiredStage {
            task: self.direction.task.clone(),
            sources: Vec::new(),
            desired_stage,
        };
        self.leader.propose(Command::SetDesiredStage(set)).await
    }

    async fn stop_task(&self, task: &TaskName) -> Result<()> {
        if self.leader.local(|state| state.task(task).is_some()) {
            let delete = DeleteSubtasks { task: task.clone(), sources: Vec::new() };
            obeyed(self.leader.propose(Command::DeleteSubtasks(delete)).await?).await;
        }
        Ok(())
    }
}

/// Waits until the worker has carried out the entry.
async fn obeyed(entry: Revision) {
    wait(|world| world.worker_index >= entry.0).await;
}

async fn wait(holds: impl Fn(&World) -> bool) {
    while !world::with(|world| holds(world)) {
        sleep(POLL).await;
    }
}
