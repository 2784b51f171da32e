//! The rules that keep the cutovers of a task and of its reverse task apart.

#[path = "cutovers/standing.rs"]
mod standing;

use dm_cutover_machine::{
    Cause, CommitPoint, Discard, Event, EventRefusal, Options, Step,
    checklist::{Checklist, Item, Topic},
    options::Traffic,
    plan::Plan,
    rollback::Method,
};
use dm_proxy_gate::{Order, Side};
use dm_state::{
    apply::member::RestoredTasks,
    record::{Direction, Proxy, SubtaskFiles},
};

use super::*;

/// Tasks 1 and 2 are each other's reverse task.
fn begin(t: usize) -> Command {
    let options = Options::default();
    let subtasks = vec![servers(t).files];
    let target_address = servers(t).target_address;

    Command::BeginCutover(BeginCutover {
        task: task(t),
        opposite: task(3 - t),
        term: 1,
        options,
        subtasks,
        target_address,
    })
}

fn servers(t: usize) -> Direction {
    let file = ConfigText::new("");
    let files = SubtaskFiles {
        source: source(t),
        address: format!("db{t}"),
        source_file: file.clone(),
        task_file: file,
    };

    Direction { task: task(t), files, target_address: format!("db{}", 3 - t) }
}

/// All proxies have the same name.
fn attach(instance: &str, address: &str, servers: Option<Direction>) -> Command {
    let proxy = Proxy { name: "p".into(), instance_uuid: instance.into(), address: address.into() };
    Command::AttachProxy(AttachProxy {
        task: task(1),
        opposite: task(2),
        proxy,
        is_new: true,
        servers,
    })
}

fn held(instances: &[&str]) -> Event {
    Event::Held { attempt: 1, instances: instances.iter().map(|it| (*it).to_owned()).collect() }
}

impl World {
    fn with_both_directions() -> Self {
        let mut world = Self::new();
        world.ok(Command::SetClusterVersion(SetClusterVersion { version: 5 }));
        for t in 1..=2 {
            world.ok(create(t, &[t], DesiredStage::Running));
        }
        world
    }

    fn advance(&self, t: usize, event: Event) -> Command {
        let id = self.state.cutover(&task(t)).unwrap().cutover.id;
        Command::AdvanceCutover(AdvanceCutover { task: task(t), id, event })
    }

    /// Lets every remaining step succeed.
    fn finish(&mut self, t: usize) {
        self.run_until(t, None);
    }

    fn run_until(&mut self, t: usize, end: Option<Step>) {
        while let Some(step) =
            self.state.cutover(&task(t)).unwrap().cutover.step.filter(|it| Some(*it) != end)
        {
            // A cluster of version 5 has neither the item Mirror nor Readers.
            let topics = Topic::ALL
                .into_iter()
                .filter(|topic| !matches!(topic, Topic::Mirror | Topic::Readers));
            let items = topics.map(|topic| Item::new(topic, "", vec![])).collect();
            let event = if step == Step::Check {
                Event::Checked {
                    checklist: Checklist { items, ..Checklist::default() },
                    plan: Plan::default(),
                }
            } else if step == Step::Hold {
                held(&["a"])
            } else if step == Step::HandOver {
                Event::Commit(CommitPoint::default())
            } else {
                Event::Completed(step)
            };

            self.ok(self.advance(t, event));
        }
    }

    fn directive(&self) -> (Side, Order) {
        let directive = self.state.route(&task(2)).unwrap().directive(&self.state);
        (directive.side, directive.order)
    }

    fn forget(&self, t: usize) -> Command {
        Command::ForgetCutover(ForgetCutover {
            task: task(t),
            revision: self.state.cutover(&task(t)).unwrap().revision,
        })
    }

    fn in_force(&self) -> [bool; 2] {
        [1, 2].map(|t| self.state.cutover_in_force(&task(t)).is_some())
    }
}

#[test]
fn only_one_direction_changes_the_servers() {
    let mut world = World::with_both_directions();
    world.ok(begin(1));
    for t in 1..=2 {
        assert_eq!(world.refused(begin(t)), Rejection::CutoverRunning { task: task(1) });
    }
    world.finish(1);
    assert_eq!(world.refused(begin(1)), Rejection::CutOver { task: task(1) });

    world.ok(begin(2));
    let fall_back = world.advance(1, Event::Undo(Cause::FellBack));
    assert_eq!(world.refused(fall_back.clone()), Rejection::CutoverRunning { task: task(1) });
    assert_eq!(world.in_force(), [true, false]);
    world.finish(2);
    assert_eq!(world.in_force(), [false, true]);
    assert_eq!(
        world.refused(fall_back),
        Rejection::CutoverRefuses { task: task(1), refusal: EventRefusal::NotCommitted }
    );

    // The superseded cutover does not come into force again.
    let revision = world.state.cutover(&task(2)).unwrap().revision;
    world.ok(Command::ForgetCutover(ForgetCutover { task: task(2), revision }));
    assert_eq!(world.in_force(), [false, false]);
}

#[test]
fn a_discard_ends_a_rollback_whose_undo_waits_for_the_dead_target() {
    let mut world = World::with_both_directions();
    world.ok(begin(1));
    world.finish(1);
    world.ok(begin(2));
    world.run_until(2, Some(Step::Drain));
    world.ok(world.advance(2, Event::Undo(Cause::Failed(Step::Drain))));
    let abandon = world.advance(1, Event::Undo(Cause::Abandoned));
    assert_eq!(world.refused(abandon), Rejection::CutoverRunning { task: task(1) });

    world.ok(world.advance(1, Event::Undo(Cause::FellBack)));
    assert!(world.state.cutover(&task(2)).is_none());
}

#[test]
fn an_event_of_an_earlier_attempt_is_refused() {
    let mut world = World::with_both_directions();
    world.ok(begin(1));

    let abort = world.advance(1, Event::Undo(Cause::Cancelled));
    world.ok(abort.clone());
    world.ok(begin(1));
    assert_eq!(
        world.refused(abort),
        Rejection::CutoverRefuses { task: task(1), refusal: EventRefusal::Outdated }
    );
}

#[test]
fn a_cutover_from_a_backup_needs_a_decision() {
    let mut world = World::with_both_directions();
    world.ok(begin(1));
    world.run_until(1, Some(Step::Prepare));

    let needs_decision = |world: &World| {
        world.state.cutover(&task(1)).unwrap().cutover.needs_decision(1, UnixMillis(1 << 40))
    };
    assert!(!needs_decision(&world));

    world.ok(Command::BumpIncarnation(BumpIncarnation { tasks: RestoredTasks::Pause }));
    assert!(needs_decision(&world));
}

#[test]
fn the_side_changes_at_the_commit_point_and_outlives_the_task_its_cutover_and_its_proxies() {
    let mut world = World::with_both_directions();
    world.ok(attach("a", "host1", Some(servers(1))));
    world.ok(begin(1));
    world.run_until(1, Some(Step::HandOver));
    assert_eq!(world.directive(), (Side::Source, Order::Wait));
    assert_eq!(
        world.refused(world.forget(1)),
        Rejection::CutoverRefuses { task: task(1), refusal: EventRefusal::ProxiesAttached }
    );

    world.run_until(1, Some(Step::Open));
    assert_eq!(world.directive(), (Side::Target, Order::Wait));

    world.finish(1);
    world.ok(Command::DeleteSubtasks(DeleteSubtasks { task: task(1), sources: vec![] }));
    world.ok(world.forget(1));
    world.ok(Command::DetachProxies(DetachProxies { instances: vec!["a".into()] }));

    // The leader has read these servers before the task ended.
    world.ok(attach("b", "host1", Some(servers(1))));
    assert_eq!(world.directive(), (Side::Target, Order::Forward));
}

#[test]
fn a_hold_needs_every_process_except_one_whose_port_a_successor_has_bound() {
    let mut world = World::with_both_directions();
    world.ok(attach("a", "host1", Some(servers(1))));
    world.ok(begin(1));
    world.run_until(1, Some(Step::Hold));
    world.ok(attach("b", "host2", None));
    world.refused(world.advance(1, held(&["a"])));
    world.refused(world.advance(1, held(&["b"])));

    world.ok(attach("c", "host1", None));
    world.ok(world.advance(1, held(&["b", "c"])));
}

#[test]
fn a_first_proxy_waits_for_the_end_of_a_cutover_and_is_recalled_when_that_is_abandoned() {
    let mut world = World::with_both_directions();
    world.ok(begin(1));
    assert_eq!(
        world.refused(attach("a", "host1", Some(servers(1)))),
        Rejection::CutoverRunning { task: task(1) }
    );

    world.finish(1);
    world.ok(attach("a", "host1", Some(servers(1))));
    assert_eq!(world.directive(), (Side::Target, Order::Forward));

    world.ok(world.advance(1, Event::Undo(Cause::Abandoned)));
    assert_eq!(world.directive(), (Side::Source, Order::Close));

    world.finish(1);
    assert_eq!(world.directive(), (Side::Source, Order::Forward));
}

#[test]
fn a_task_with_other_servers_neither_redirects_nor_moves_attached_proxies() {
    let mut world = World::with_both_directions();
    world.ok(attach("a", "host1", Some(Direction { target_address: "old".into(), ..servers(1) })));
    world.ok(attach("b", "host1", Some(servers(1))));
    assert_eq!(
        world.refused(begin(1)),
        Rejection::RouteDiffers { task: task(1), from: "db1".into(), to: "old".into() }
    );

    world.ok(Command::DetachProxies(DetachProxies { instances: vec!["b".into()] }));
    world.ok(attach("c", "host1", Some(servers(1))));
    world.ok(begin(1));
}

#[test]
fn a_repair_outlives_its_rollback_and_keeps_the_former_source_closed() {
    let roll_back = |method| {
        let Command::BeginCutover(mut command) = begin(2) else { panic!("no cutover begins") };
        command.options.rollback = Some(method);
        Command::BeginCutover(command)
    };

    let discard = |accepts_partial_repair| {
        Event::Discard(Discard {
            cause: Cause::FellBack,
            traffic: Traffic::default(),
            accepts_partial_repair,
        })
    };

    let refusal = |refusal| Rejection::CutoverRefuses { task: task(1), refusal };
    let mut world = World::with_both_directions();
    world.ok(Command::SetClusterVersion(SetClusterVersion { version: 8 }));
    assert_eq!(world.refused(roll_back(Method::Compare)), refusal(EventRefusal::NotCommitted));

    world.ok(begin(1));
    world.finish(1);
    world.ok(Command::DeleteSubtasks(DeleteSubtasks { task: task(2), sources: vec![] }));

    // The second attempt replaces the record of the first, and ends before its own repair.
    for last_step in [Step::Repair, Step::Check] {
        world.ok(roll_back(Method::Compare));
        world.run_until(2, Some(last_step));
        world.ok(world.advance(2, Event::Undo(Cause::LeaderChanged)));
    }

    assert!(world.state.last_move(&task(1)).unwrap().cutover.compares());
    assert_eq!(world.refused(roll_back(Method::Reverse)), refusal(EventRefusal::PartlyRepaired));
    assert_eq!(
        world.refused(world.advance(1, discard(false))),
        refusal(EventRefusal::PartlyRepaired)
    );

    world.ok(world.advance(1, discard(true)));
    assert!(world.state.last_move(&task(1)).unwrap().cutover.is_discarded());
}
