use dm_model::{BinlogPosition, ClusterId, Location, Revision, TaskName, UnixMillis, WorkerName};
use dm_proto::pb;
use dm_state::{
    EntryMetadata, apply,
    apply::session::SessionTakeover,
    command::{
        Assign, BeginMove, Bootstrap, CreateTask, Expect, NewSubtask, OpenSession, PutOperator,
        PutSource, RegisterWorker, SetDesiredStage,
    },
    record::{ConfigText, OperatorAction, OperatorAt, StartArguments, WatermarkRecord},
};

use super::*;
use crate::{leader::assignments, leader_state::progress::ProgressQueue};

const SESSION: SessionId = SessionId(3);

fn id() -> SubtaskId {
    SubtaskId::new(TaskName::parse("t").unwrap(), SourceId::parse("s").unwrap())
}

fn run(state: &mut State, command: Command) -> Revision {
    let index = Revision(state.applied().0 + 1);
    let applied = apply(state, EntryMetadata::new(index, UnixMillis(0)), command);
    assert_eq!(applied.reply.rejection(), None);
    index
}

/// A worker with session 3 that owns one subtask with a start time and an operator.
fn state() -> State {
    let mut state = State::default();
    let worker = WorkerName::parse("w").unwrap();
    run(
        &mut state,
        Command::Bootstrap(Bootstrap {
            cluster_id: ClusterId("c".into()),
            initial_members: Vec::new(),
        }),
    );
    run(
        &mut state,
        Command::RegisterWorker(RegisterWorker {
            name: worker.clone(),
            addr: "h:1".into(),
            ephemeral: false,
        }),
    );

    let open = OpenSession {
        worker,
        instance_uuid: "i".into(),
        addr: "h:1".into(),
        version: String::new(),
        takeover: SessionTakeover::Refuse,
        keepalive_ms: 0,
    };
    run(&mut state, Command::OpenSession(open));

    let put = PutSource {
        source: id().source,
        config: ConfigText::new("source"),
        expect: Expect::Absent,
        keeps_rules: false,
    };

    run(&mut state, Command::PutSource(put));
    run(
        &mut state,
        Command::Assign(Assign { source: id().source, session: SESSION, expect: None }),
    );

    let start =
        StartArguments { start_time: Some("2026-01-01 00:00:00".into()), safe_mode_duration: None };
    let create = CreateTask {
        task: id().task,
        config: ConfigText::new("task"),
        subtasks: vec![NewSubtask { source: id().source, start: Some(start), take_over: false }],
        desired_stage: DesiredStage::Running,
        sharding: None,
    };
    run(&mut state, Command::CreateTask(create));

    let operator = PutOperator {
        subtask: id(),
        at: OperatorAt::Position(BinlogPosition::new("b.000001", 7)),
        action: OperatorAction::Skip,
    };
    run(&mut state, Command::PutOperator(operator));

    state
}

fn owner(state: &State) -> Epoch {
    state.subtask(&id()).unwrap().owner.unwrap().epoch
}

fn report(epoch: Epoch) -> ObservedSubtask {
    ObservedSubtask::new(id(), epoch)
}

/// What a worker says that has acted on the assignments of a revision.
fn heartbeat(revision: u64, subtasks: &[ObservedSubtask]) -> Heartbeat {
    Heartbeat { revision, subtasks: subtasks.to_vec(), ..Heartbeat::default() }
}

#[test]
fn an_assignment_has_all_a_worker_needs() {
    let state = state();
    let assignments = assignments::for_session(&state, SESSION);
    assert_eq!(assignments.revision, state.applied().0);

    let [one] = &assignments.subtasks[..] else { panic!("{assignments:?}") };

    assert_eq!((one.task_file.as_str(), one.source_file.as_str()), ("task", "source"));
    let one = &one.assignment;
    assert_eq!((one.epoch, one.start_time.as_str()), (owner(&state).0, "2026-01-01 00:00:00"));
    assert_eq!(one.operators[0].position, "b.000001:7");
}

#[test]
fn a_successor_is_told_how_far_its_task_is() {
    let mut state = state();
    let location = Location::new(BinlogPosition::new("b.000001", 9), None);
    let report = ObservedSubtask {
        stage: Some(Stage::Running),
        unit: Some(UnitKind::Sync),
        seconds_behind: Some(70),
        low_watermark: Some(WatermarkRecord { sequence_number: 5, location }),
        ..report(owner(&state))
    };

    let heartbeat = heartbeat(0, &[report]);
    let reported = |state: &State, statuses: &Statuses| {
        let mut assignments = assignments::for_session(state, SESSION);
        assignments::report_lag(&mut assignments, statuses);
        assignments.subtasks.remove(0).assignment.former
    };
    let statuses = Statuses::default();
    assert_eq!(reported(&state, &statuses), None, "nobody has run it");

    let progress = progress(&state, SESSION, &heartbeat);
    run(
        &mut state,
        Command::ReportProgress(dm_state::command::ReportProgress { reports: progress }),
    );

    let former = reported(&state, &statuses).unwrap();
    assert_eq!(
        (former.unit(), former.low_watermark_file.as_str(), former.low_watermark_offset),
        (pb::UnitType::Sync, "b.000001", 9)
    );
    assert_eq!(former.seconds_behind, None, "a new leader has not heard it");

    statuses.take(&state, SESSION, &heartbeat);
    assert!(
        reported(&state, &statuses).unwrap().seconds_behind.is_some_and(|seconds| seconds >= 70)
    );
}

#[test]
fn what_is_used_up_is_forgotten_once_and_only_for_the_owner() {
    let state = state();
    let operator = *state.subtask(&id()).unwrap().operators.keys().next().unwrap();
    let used = |epoch| {
        let consumed_operators = vec![operator, OperatorId(Revision(999))];
        let report =
            ObservedSubtask { consumed_operators, start_time_consumed: true, ..report(epoch) };
        commands(&state, SESSION, &heartbeat(0, &[report]), &BTreeMap::new())
    };

    let epoch = owner(&state);
    assert_eq!(
        used(epoch),
        [
            Command::ConsumeOperators(ConsumeOperators {
                subtask: id(),
                epoch,
                ids: vec![operator]
            }),
            Command::ClearStartTime(ClearStartTime { subtask: id(), epoch }),
        ]
    );
    assert_eq!(used(Epoch(epoch.0 - 1)), []);
}

#[test]
fn a_stopped_subtask_is_released_when_its_worker_knows_and_reports_it_no_more() {
    let mut state = state();
    let epoch = owner(&state);
    let set = SetDesiredStage {
        task: id().task,
        sources: Vec::new(),
        desired_stage: DesiredStage::Stopped,
    };

    let reported = run(&mut state, Command::SetDesiredStage(set)).0;
    let assignments = assignments::for_session(&state, SESSION);
    assert_eq!(assignments.subtasks, []);

    let [ending] = &assignments.ending[..] else { panic!("{assignments:?}") };

    assert_eq!(
        (ending.task.as_str(), ending.source.as_str(), ending.epoch),
        ("t", "s", epoch.0),
        "it is owned still"
    );

    let release = [Command::Release(Release { subtask: id(), epoch })];
    let none = BTreeMap::new();
    assert_eq!(
        commands(&state, SESSION, &heartbeat(reported - 1, &[]), &none),
        [],
        "it does not know yet"
    );

    assert_eq!(
        commands(&state, SESSION, &heartbeat(reported, &[report(epoch)]), &none),
        [],
        "it is still at it"
    );
    assert_eq!(commands(&state, SESSION, &heartbeat(reported, &[]), &none), release);
}

#[test]
fn a_draining_source_is_released_after_assignments_without_it() {
    let mut state = state();
    let epoch = owner(&state);
    let other = WorkerName::parse("other").unwrap();
    run(
        &mut state,
        Command::RegisterWorker(RegisterWorker {
            name: other.clone(),
            addr: "h:2".into(),
            ephemeral: false,
        }),
    );

    let reported =
        run(&mut state, Command::BeginMove(BeginMove { source: id().source, to: Some(other) })).0;
    assert_eq!(assignments::for_session(&state, SESSION).subtasks, []);
    assert_eq!(
        commands(&state, SESSION, &heartbeat(reported, &[]), &BTreeMap::new()),
        [],
        "not told yet"
    );

    let noted = BTreeMap::from([(id().source, reported)]);
    assert_eq!(commands(&state, SESSION, &heartbeat(reported - 1, &[]), &noted), []);
    assert_eq!(
        commands(&state, SESSION, &heartbeat(reported, &[]), &noted),
        [Command::Release(Release { subtask: id(), epoch })]
    );
}

#[test]
fn a_leaving_worker_releases_what_it_reports_no_more_without_being_told() {
    let state = state();
    let epoch = owner(&state);
    let leaving =
        |subtasks: &[ObservedSubtask]| Heartbeat { leaving: true, ..heartbeat(0, subtasks) };
    assert_eq!(
        commands(&state, SESSION, &leaving(&[report(epoch)]), &BTreeMap::new()),
        [],
        "it is still at it"
    );

    let release = [Command::Release(Release { subtask: id(), epoch })];
    assert_eq!(commands(&state, SESSION, &leaving(&[]), &BTreeMap::new()), release);
    assert_eq!(
        commands(&state, SessionId(77), &leaving(&[]), &BTreeMap::new()),
        [],
        "it is not its subtask"
    );
}

#[test]
fn a_new_leader_writes_only_progress_that_the_state_lacks() {
    let mut state = state();
    let epoch = owner(&state);
    let at = |state: &State, sequence_number: u64| {
        let low_watermark =
            Some(WatermarkRecord { sequence_number, location: Location::default() });
        let observed =
            ObservedSubtask { stage: Some(Stage::Running), low_watermark, ..report(epoch) };
        progress(state, SESSION, &heartbeat(0, &[observed]))
    };

    let n_written = |state: &State, sequence_number: u64| {
        let queue = ProgressQueue::default();
        queue.inherit(state);
        for report in at(state, sequence_number) {
            queue.put(report);
        }
        queue.drain().len()
    };
    assert_eq!(n_written(&state, 5), 1);

    let reports = at(&state, 5);
    run(&mut state, Command::ReportProgress(dm_state::command::ReportProgress { reports }));
    assert_eq!((n_written(&state, 5), n_written(&state, 6)), (0, 1));
}

#[test]
fn reports_of_other_sessions_and_of_other_epochs_are_ignored() {
    let state = state();
    let epoch = owner(&state);
    let present = heartbeat(0, &[ObservedSubtask { start_time_consumed: true, ..report(epoch) }]);
    let forged = heartbeat(0, &[report(Epoch(epoch.0 + 1)), report(Epoch(epoch.0 - 1))]);

    assert_eq!(n_ignored(&state, SESSION, &present), 0);
    assert_eq!(n_ignored(&state, SESSION, &forged), 2);
    assert_eq!(n_ignored(&state, SessionId(77), &present), 1);
    assert!(progress(&state, SessionId(77), &present).is_empty());
    assert_eq!(commands(&state, SessionId(77), &present, &BTreeMap::new()), []);
}

#[test]
fn a_forged_report_hides_nothing_and_is_not_kept() {
    let state = state();
    let statuses = Statuses::default();
    let epoch = owner(&state);

    let unknown = SubtaskId::new(TaskName::parse("nope").unwrap(), id().source);
    let forged = report(Epoch(u64::MAX));
    let foreign = [forged.clone(), report(epoch), ObservedSubtask::new(unknown.clone(), epoch)];
    statuses.take(&state, SessionId(77), &heartbeat(0, &foreign));
    statuses.take(&state, SESSION, &heartbeat(0, &[forged]));
    assert!(statuses.latest(&id()).is_none() && statuses.latest(&unknown).is_none());

    statuses.take(&state, SESSION, &heartbeat(0, &[report(epoch)]));
    assert_eq!(
        statuses.latest(&id()).map(|latest| (latest.session, latest.report.epoch)),
        Some((SESSION, epoch))
    );
}

#[test]
fn a_goodbye_does_not_settle_what_a_target_has_not_answered() {
    let mut state = state();
    let statuses = Statuses::default();
    let epoch = owner(&state);
    let command_after = |state: &State, report: ObservedSubtask| {
        statuses.take(state, SESSION, &heartbeat(0, &[report]));
        end_session_command(state, SESSION, &statuses)
    };
    let close = command_after(&state, report(epoch));
    assert_eq!(close, Command::CloseSession(CloseSession { session: SESSION }));

    let expire = command_after(&state, ObservedSubtask { unsettled: true, ..report(epoch) });
    run(&mut state, expire);
    assert_eq!(
        state.subtask(&id()).unwrap().unfenced,
        Some(epoch),
        "its successor has to fence it"
    );
}
