//! The assignments of one worker, made from the state. The list is always complete: the worker ends
//! every subtask that is not in it.
//!
//! `worker_stream` builds this list whenever the worker's session is woken. It also has the
//! configurations of each subtask's peers, which the worker reads to validate merged tables.

use std::{
    collections::{BTreeMap, BTreeSet},
    mem,
    sync::Arc,
};

use dm_config::SourceConfig;
use dm_model::{Revision, SessionId, SourceId, SubtaskId, TaskName};
use dm_proto::{
    pb, session as wire,
    text::Text,
    workload::{self, Workload},
};
use dm_state::{
    State,
    record::{
        ConfigText, DesiredStage, Operator, OperatorAction, OperatorAt, OperatorId,
        ReportedProgress, Source, Subtask, TableAction, TableCommand,
    },
};

use crate::leader_state::statuses::{Reported, Statuses};

/// Finds the relay logs of one worker. It reads each version of a source's file only once.
#[derive(Debug, Default)]
pub(crate) struct RelayLogs {
    is_enabled: BTreeMap<SourceId, (Revision, bool)>,
}

/// The workload of the worker of `session`. Subtasks that are finished or stopped, and those of a
/// source that is being moved away, are listed in `ending` instead of `subtasks`. The leader
/// releases a stopped or moving subtask when the worker no longer reports it.
///
/// The caller sets `raft_group` and `relays`.
pub fn for_session(state: &State, session: SessionId) -> Workload {
    let mut subtasks = Vec::new();
    let mut ending = Vec::new();
    let mut own_sources: BTreeMap<&TaskName, Vec<&SourceId>> = BTreeMap::new();

    for assignment in state.assignment_for(session) {
        for (epoch, subtask) in &assignment.owned {
            if assignment.draining
                || subtask.finished
                || subtask.desired_stage == DesiredStage::Stopped
            {
                ending.push(wire::Ending {
                    task: subtask.id.task.to_string(),
                    source: subtask.id.source.to_string(),
                    epoch: epoch.0,
                });
                continue;
            }

            own_sources.entry(&subtask.id.task).or_default().push(&subtask.id.source);
            let message = wire::Assignment {
                task: subtask.id.task.to_string(),
                source: subtask.id.source.to_string(),
                epoch: epoch.0,
                desired_stage: pb::Stage::from(subtask.desired_stage.stage()).into(),
                desired_revision: subtask.desired_revision.0,
                start_time: start_time(subtask),
                operators: subtask
                    .operators
                    .iter()
                    .filter_map(|(id, one)| operator(*id, one))
                    .collect(),
                take_over: subtask.take_over,
                task_submitted_ms: subtask.submitted_at.map_or(0, |time| time.0),
                source_submitted_ms: assignment.source.submitted_at.map_or(0, |time| time.0),
                former: subtask.progress.as_ref().map(former),
                created: subtask.created.0,
                table_commands: subtask
                    .table_commands
                    .iter()
                    .map(|(id, one)| table_command(*id, one))
                    .collect(),
                ..wire::Assignment::default()
            };
            subtasks.push(workload::Subtask {
                assignment: message,
                task_file: text_of(&subtask.config),
                source_file: text_of(&assignment.source.config),
            });
        }
    }

    // A worker's own source is a peer too if the worker has a second source of the same task.
    let mut peers = BTreeSet::new();
    for (task, own) in own_sources {
        let sources = state.subtasks_of_task(task).map(|peer| &peer.id.source);
        peers.extend(sources.filter(|source| own != [*source]));
    }
    let peers = peers.into_iter().filter_map(|id| state.source(id));

    Workload {
        revision: state.applied().0,
        subtasks,
        ending,
        peers: peers.map(|source| text_of(&source.config)).collect(),
        ..Workload::default()
    }
}

impl RelayLogs {
    /// The relay logs of the sources of `session` that have `enable-relay`.
    pub(crate) fn of(&mut self, state: &State, session: SessionId) -> Vec<workload::Relay> {
        let former = mem::take(&mut self.is_enabled);
        let mut relays = Vec::new();
        for source in state.sources_on(session) {
            let is_enabled = match former.get(&source.id) {
                Some((revision, is_enabled)) if *revision == source.config_revision => *is_enabled,
                Some(_) | None => SourceConfig::enables_relay(source.config.as_str()),
            };

            self.is_enabled.insert(source.id.clone(), (source.config_revision, is_enabled));
            if is_enabled {
                relays.push(relay(state, source));
            }
        }

        relays
    }
}

/// The relay log that the worker keeps for `source`, with the subtasks that read it.
fn relay(state: &State, source: &Source) -> workload::Relay {
    let consumer = |subtask: &Subtask| workload::Consumer {
        task: subtask.id.task.to_string(),
        task_file: text_of(&subtask.config),
        has_start_time: !start_time(subtask).is_empty(),
    };

    workload::Relay {
        source_file: text_of(&source.config),
        is_paused: source.is_relay_paused,
        revision: source.config_revision.0,
        consumers: state
            .subtasks_of_source(&source.id)
            .filter(|subtask| !subtask.finished)
            .map(consumer)
            .collect(),
    }
}

/// It shares the state's memory, by which a stream recognizes the files that it has sent.
fn text_of(file: &ConfigText) -> Text {
    Arc::clone(&file.0).into()
}

/// Adds the last reported lag of each subtask. Only this leader's memory has it.
pub fn report_lag(workload: &mut Workload, statuses: &Statuses) {
    for subtask in workload.subtasks.iter_mut().map(|it| &mut it.assignment) {
        let names =
            (TaskName::parse(subtask.task.as_str()), SourceId::parse(subtask.source.as_str()));
        if let (Some(former), (Ok(task), Ok(source))) = (&mut subtask.former, names) {
            former.seconds_behind =
                statuses.inspect(&SubtaskId::new(task, source), Reported::seconds_behind).flatten();
        }
    }
}

/// The progress that the subtask's former owners have reported. [`report_lag`] adds the lag.
fn former(progress: &ReportedProgress) -> wire::Former {
    let location =
        progress.low_watermark.as_ref().map(|low| low.location.clone()).unwrap_or_default();
    wire::Former {
        unit: pb::UnitType::from(progress.unit).into(),
        low_watermark_file: location.position.file,
        low_watermark_offset: location.position.offset,
        low_watermark_gtid: location.gtid.map(|set| set.to_string()).unwrap_or_default(),
        seconds_behind: None,
    }
}

fn start_time(subtask: &Subtask) -> String {
    subtask.start.as_ref().and_then(|start| start.start_time.clone()).unwrap_or_default()
}

/// `None` for an operator without a position: the leader finds the position before it stores the
/// operator.
fn operator(id: OperatorId, operator: &Operator) -> Option<wire::Operator> {
    let OperatorAt::Position(at) = &operator.at else { return None };

    let (op, sqls) = match &operator.action {
        OperatorAction::Skip => (pb::ErrorOp::Skip, Vec::new()),
        OperatorAction::Replace(sqls) => (pb::ErrorOp::Replace, sqls.clone()),
        OperatorAction::Inject(sqls) => (pb::ErrorOp::Inject, sqls.clone()),
    };

    Some(wire::Operator {
        id: id.0.0,
        op: op.into(),
        position: format!("{}:{}", at.file, at.offset),
        sqls,
    })
}

fn table_command(id: OperatorId, command: &TableCommand) -> wire::TableCommand {
    let op = match command.action {
        TableAction::Suspend => pb::TableOp::SuspendTable,
        TableAction::Resume => pb::TableOp::ResumeTable,
        TableAction::Copy => pb::TableOp::CopyTable,
        TableAction::Add => pb::TableOp::AddTable,
    };
    let name = command.table.clone();
    wire::TableCommand { id: id.0.0, op: op.into(), schema: name.schema, table: name.table }
}
