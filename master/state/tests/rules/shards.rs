//! The rules of the state about shard-DDL locks and table commands.

use dm_shard::{Locks, Mode, Unlock};
use dm_state::{apply::member::RestoredTasks, state::limits::MAX_TABLE_COMMANDS};

use super::{
    reports::{table, waiting},
    *,
};

fn update(sources: &[usize]) -> UpdateTask {
    let sharding = Sharding {
        mode: Mode::Pessimistic,
        sources: sources.iter().copied().map(source).collect(),
    };
    UpdateTask {
        task: task(1),
        config: ConfigText::new("new"),
        expect: None,
        sharding: Some(sharding),
        added: [].into(),
        keeps_rules: false,
    }
}

fn stop(s: usize) -> Command {
    Command::DeleteSubtasks(DeleteSubtasks { task: task(1), sources: vec![source(s)] })
}

fn restore() -> Command {
    Command::BumpIncarnation(BumpIncarnation { tasks: RestoredTasks::Keep })
}

fn copies(n: usize) -> Command {
    let commands = vec![TableCommand { table: table(), action: TableAction::Copy }; n];
    Command::PutTableCommands(PutTableCommands { subtask: subtask(1, 1), commands })
}

impl World {
    /// Task 1 merges sources 1 and 2. The shard of source 1 waits at a DDL.
    fn sharded() -> Self {
        let mut world = Self::new();
        world.ok(assign(1, W1, None));
        world.ok(assign(2, W2, None));
        world.ok(create(1, &[1, 2], DesiredStage::Running));
        assert_eq!(world.refused(Command::UpdateTask(update(&[1, 2]))).code().number, 60418);

        world.ok(Command::SetClusterVersion(SetClusterVersion { version: 3 }));
        assert_eq!(world.refused(world.waiting(1, 5)).code().number, 60620);

        world.ok(Command::UpdateTask(update(&[1, 2])));
        world.ok(world.waiting(1, 5));
        world
    }

    fn waiting(&self, s: usize, version: u64) -> Command {
        waiting(subtask(1, s), Epoch(self.epoch(1, s).unwrap()), version)
    }

    fn locks(&self) -> &Locks {
        self.state.locks(&task(1)).unwrap()
    }

    fn n_executions(&self) -> usize {
        (1..=2).map(|s| self.locks().answer(&source(s)).executions.len()).sum()
    }

    fn command_ids(&self) -> Vec<OperatorId> {
        self.state.subtask(&subtask(1, 1)).unwrap().table_commands.keys().copied().collect()
    }
}

#[test]
fn only_a_new_report_of_the_present_owner_counts() {
    let mut world = World::sharded();
    for version in [4, 5] {
        assert!(world.apply(world.waiting(1, version)).touched.is_empty());
    }

    let of_former_owner = world.waiting(2, 9);
    world.ok(Command::UpdateTask(update(&[1, 2])));
    assert_eq!(world.refused(of_former_owner).code().number, 60407);
    assert_eq!(world.n_executions(), 0);

    world.ok(world.waiting(2, 1));
    assert_eq!(world.n_executions(), 1);
}

#[test]
fn a_stopped_source_is_waited_for_until_it_leaves_the_task_file() {
    let mut world = World::sharded();
    world.ok(stop(2));
    assert_eq!(world.locks().list()[0].missing_sources, [source(2)]);

    world.ok(Command::UpdateTask(update(&[1])));
    assert_eq!(world.n_executions(), 1);

    world.ok(stop(1));
    assert_eq!(world.state.locks(&task(1)), None);
}

#[test]
fn a_snapshot_keeps_a_decision_and_a_restore_forgets_it() {
    let mut world = World::sharded();
    let unlock = |s| {
        Command::UnlockShards(UnlockShards {
            task: task(1),
            target: table(),
            unlock: Unlock::SourceGone(source(s)),
        })
    };
    assert_eq!(world.refused(unlock(9)).code().number, 60621);

    let tasks_before = world.state.to_parts().tasks;
    world.ok(unlock(2));
    let undecided = dm_state::state::Parts { tasks: tasks_before, ..world.state.to_parts() };
    assert_ne!(State::from_parts(undecided).unwrap().digest(), world.state.digest());

    world.state = State::from_parts(world.state.to_parts()).unwrap();
    assert_eq!(world.n_executions(), 1);

    world.ok(restore());
    assert_eq!(world.n_executions(), 0);
}

#[test]
fn ids_of_table_commands_grow_also_after_a_stop_and_a_restore() {
    let mut world = World::sharded();
    let mut restored = World { state: world.state.clone(), index: world.index };
    world.ok(copies(100));

    let mut ids = world.command_ids();
    let epoch = Epoch(world.epoch(1, 1).unwrap());
    world.ok(Command::ConsumeOperators(ConsumeOperators {
        subtask: subtask(1, 1),
        epoch,
        ids: ids[..99].to_vec(),
    }));
    assert_eq!(world.command_ids(), ids[99..]);

    world.ok(stop(1));
    world.ok(create(1, &[1], DesiredStage::Running));
    restored.ok(restore());

    for mut world in [world, restored] {
        world.ok(copies(1));
        ids.extend(world.command_ids());
    }
    assert!(ids.len() == 102 && ids.is_sorted_by(|a, b| a < b), "{ids:?}");
}

#[test]
fn a_new_text_and_its_new_tables_come_together_or_not_at_all() {
    let mut world = World::sharded();
    let add = Command::UpdateTask(UpdateTask {
        added: [(source(1), [table()].into())].into(),
        ..update(&[1, 2])
    });
    world.ok(add.clone());
    assert_eq!(world.command_ids().len(), 1);

    world.ok(copies(MAX_TABLE_COMMANDS - 1));
    assert_eq!(world.refused(add).code().number, 60422);
}
