//! Generated lives of a migration. After each step, the primary, the late writes and the verdicts
//! that the records give must be those of a model that has no records.

use dm_cutover_machine::{
    LateWrites,
    checklist::{Finding, Severity},
};
use dm_state::{
    standing::Standing,
    verdicts::{Currency, Preparation},
};
use proptest::prelude::*;

use super::*;

#[derive(Debug, Clone, Copy)]
enum Action {
    /// A cutover if the source is the primary, and otherwise a rollback.
    Move(Ending),
    Discard(Replication),
    LateWrite,
    EndWatch,
    /// Stops the task if it exists, and starts it.
    CreateAgain,
    DryRun,
    Prepare,
    EditSource,
}

#[derive(Debug, Clone, Copy, PartialEq)]
enum Ending {
    Refused,
    UndoneAt(Step),
    Committed,
}

#[derive(Debug, Clone, Copy)]
enum Replication {
    Resumes,
    Ends,
}

/// What an observer knows who has seen all that happened.
#[derive(Debug, Default)]
struct Model {
    is_on_target: bool,
    /// The task, 1 or 2, of the move whose former primary is being watched.
    watched: Option<usize>,
    has_moved: bool,
    lacks_write: bool,
    /// The last rollback has had a late write. A discard of the next cutover puts that rollback in
    /// force again.
    had_write_after_rollback: bool,
    has_task: bool,
    is_prepared: bool,
    dry_run: Option<(Revision, Currency)>,
}

impl Model {
    fn outdate(&mut self) {
        if let Some((_, currency @ Currency::Current)) = &mut self.dry_run {
            *currency = Currency::Outdated;
        }
    }

    fn create_task(&mut self) {
        (self.has_task, self.is_prepared) = (true, false);
        self.dry_run = self.dry_run.map(|(revision, _)| (revision, Currency::OfEarlierTask));
    }
}

/// Proposes what the leader would, and tells the model.
struct Life {
    world: World,
    model: Model,
}

impl Life {
    fn new() -> Self {
        let mut world = World::new();
        world.ok(Command::SetClusterVersion(SetClusterVersion { version: 8 }));
        world.ok(create(1, &[1], DesiredStage::Running));
        Self { world, model: Model { has_task: true, ..Model::default() } }
    }

    fn act(&mut self, action: Action) {
        let Self { world, model } = self;
        let is_migrating = model.has_task && !model.is_on_target;
        match action {
            Action::Move(ending) if is_migrating || model.is_on_target => self.attempt(ending),
            Action::Discard(replication) if model.is_on_target => self.discard(replication),
            Action::LateWrite if model.watched.is_some() => {
                let late = Finding { code: 60970, ..finding(Severity::Fatal) };
                world.ok(world.advance(model.watched.unwrap(), Event::Found(vec![late])));
                model.lacks_write = true;
                model.had_write_after_rollback |= !model.is_on_target;
            }
            Action::EndWatch if model.watched.is_some() => {
                world.finish(model.watched.take().unwrap());
            }
            Action::CreateAgain if !model.is_on_target => {
                world.stop(1);
                world.ok(create(1, &[1], DesiredStage::Running));
                model.create_task();
            }
            Action::DryRun if is_migrating => {
                model.dry_run = Some((world.state.applied(), Currency::Current));
            }
            Action::Prepare if is_migrating => {
                world.ok(Preparation::Complete.to_command(&task(1)));
                model.is_prepared = true;
                model.outdate();
            }
            Action::EditSource if is_migrating => {
                let Command::PutSource(mut put) = put_source(1, Expect::Any) else { panic!() };
                put.config = ConfigText::new(format!("text {}", world.index));
                world.ok(Command::PutSource(put));
                model.outdate();
            }
            _ => {}
        }
    }

    fn attempt(&mut self, ending: Ending) {
        let Self { world, model } = self;
        let t = if model.is_on_target { 2 } else { 1 };
        let Command::BeginCutover(mut command) = begin(t) else { panic!("no cutover begins") };
        command.options.rollback = model.is_on_target.then_some(Method::Reverse);
        world.ok(Command::BeginCutover(command));

        match ending {
            Ending::Refused => {
                let items = vec![Item::new(Topic::Data, "", vec![finding(Severity::Blocks)])];
                let checklist = Checklist { items, ..Checklist::default() };
                world.ok(world.advance(t, Event::Checked { checklist, plan: Plan::default() }));
                world.finish(t);
            }
            Ending::UndoneAt(step) => {
                world.run_until(t, Some(step));
                world.ok(world.advance(t, Event::Undo(Cause::Cancelled)));
                world.finish(t);
            }
            Ending::Committed => {
                model.watched.inspect(|earlier| world.finish(*earlier));
                world.run_until(t, Some(Step::Watch));
                world.stop(t);
                world.ok(create(3 - t, &[3 - t], DesiredStage::Running));

                model.is_on_target = t == 1;
                (model.watched, model.has_moved, model.lacks_write) = (Some(t), true, false);
                model.has_task = false;
                model.outdate();
                if t == 2 {
                    model.had_write_after_rollback = false;
                    model.create_task();
                }
            }
        }
    }

    fn discard(&mut self, replication: Replication) {
        let Self { world, model } = self;
        let cause = match replication {
            Replication::Resumes => Cause::Abandoned,
            Replication::Ends => Cause::FellBack,
        };
        let discard = Discard { cause, traffic: Traffic::default(), accepts_partial_repair: false };
        world.ok(world.advance(1, Event::Discard(discard)));
        world.stop(2);
        if matches!(replication, Replication::Resumes) {
            world.ok(create(1, &[1], DesiredStage::Running));
            model.create_task();
        }
        world.finish(1);

        (model.is_on_target, model.watched, model.lacks_write) = (false, None, false);
    }

    fn check(&self) {
        let Self { world: World { state, .. }, model } = self;
        let standing = Standing::of(state, &task(1));
        let decided = standing.decided.map(|record| &record.cutover);

        let is_on_target = decided.is_some_and(|it| it.is_committed() && !it.is_rollback());
        assert_eq!(is_on_target, model.is_on_target);
        assert!(model.has_moved || decided.is_none());

        let is_found = |record: &&_| standing.late_writes(record) == Some(LateWrites::Found);
        let found: Vec<_> = state.cutovers().map(AsRef::as_ref).filter(is_found).collect();
        assert!(found.iter().all(|record| standing.is_decided_by(record)));
        if model.lacks_write {
            assert_eq!(found.len(), 1, "a late write is hidden");
        } else if !found.is_empty() {
            assert!(model.had_write_after_rollback && !model.is_on_target, "{found:?}");
        }

        if model.has_task {
            assert_eq!(Preparation::of(state, &task(1)).is_some(), model.is_prepared);
            if let Some((judged, currency)) = model.dry_run {
                assert_eq!(Currency::of(state, &task(1), judged), currency);
            }
        }
    }
}

impl World {
    fn stop(&mut self, t: usize) {
        if self.state.task(&task(t)).is_some() {
            self.ok(Command::DeleteSubtasks(DeleteSubtasks { task: task(t), sources: vec![] }));
        }
    }
}

fn finding(severity: Severity) -> Finding {
    let [text, fix, command] = [const { String::new() }; 3];
    Finding { severity, code: 1, text, fix, command, id: None }
}

fn action() -> impl Strategy<Value = Action> {
    let steps = [Step::Check, Step::Prepare, Step::Block, Step::Drain, Step::HandOver];
    let undone = prop::sample::select(steps.to_vec()).prop_map(Ending::UndoneAt);
    let ending = prop_oneof![Just(Ending::Refused), undone, Just(Ending::Committed)];

    prop_oneof![
        6 => ending.prop_map(Action::Move),
        1 => prop::sample::select(vec![Replication::Resumes, Replication::Ends])
            .prop_map(Action::Discard),
        2 => Just(Action::LateWrite),
        2 => Just(Action::DryRun),
        4 => prop::sample::select(vec![
            Action::EndWatch,
            Action::CreateAgain,
            Action::Prepare,
            Action::EditSource,
        ]),
    ]
}

proptest! {
    #[test]
    fn the_records_agree_with_what_has_happened(actions in prop::collection::vec(action(), 1..40)) {
        let mut life = Life::new();
        for action in actions {
            let before = Standing::of(&life.world.state, &task(1)).decided.cloned();
            life.act(action);
            life.check();

            // An attempt leaves the last committed record as it is.
            if matches!(action, Action::Move(ending) if ending != Ending::Committed)
                && let Some(before) = before.filter(|record| record.cutover.is_committed())
            {
                prop_assert_eq!(Standing::of(&life.world.state, &task(1)).decided, Some(&before));
            }
        }
    }
}
