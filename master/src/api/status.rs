//! `query-status`: made from the newest reports in memory and from the state. Only
//! [`confirmation`] asks the workers.
//!
//! Reports arrive with the workers' heartbeats; those of an earlier epoch are stale. An *unresolved
//! group* is a merged table whose DDL waits for some of its source tables (shards).

pub(crate) mod confirmation;
pub(crate) mod copy_progress;
pub(crate) mod explain;
pub(crate) mod timeline;

use std::collections::{BTreeMap, BTreeSet};

use dm_model::{SourceId, SubtaskId, TaskName, human};
use dm_proto::{pb, state::SILENCE_MS};
use dm_shard::{DdlKind, LockView, Locks, Shard};
use dm_state::{State, record::Subtask};

use super::{ApiError, StateView};
use crate::{
    context::Context,
    leader_state::{statuses::Statuses, subtask_status},
};

pub(crate) fn query(
    _context: &Context,
    view: &StateView,
    request: pb::QueryStatusListRequest,
) -> Result<pb::QueryStatusListResponse, ApiError> {
    let task = match request.name.as_str() {
        "" => None,
        name => Some(
            TaskName::parse(name)
                .map_err(|_| ApiError::TaskStatusNotFound { task: name.to_owned() })?,
        ),
    };

    let state = view.state();
    let sources = sources(state, task.as_ref(), &request.sources)?;
    let statuses = view.leading().map(|leading| &leading.statuses);
    let mut locks = BTreeMap::new();
    let sources = sources
        .iter()
        .map(|source| {
            let mut shown = of_source(state, source, task.as_ref(), statuses);
            if let Some(status) = &mut shown.source_status
                && let Some(report) =
                    view.leading().and_then(|leading| leading.statuses.of_source(state, source))
            {
                (status.result, status.relay_status) = (report.result, report.relay);
            }

            if let (Some(status), Some(leading)) = (&mut shown.source_status, view.leading()) {
                status.move_reason = leading.logins.move_reason(state, source);
                status.password_warning = leading.credentials.password_warning(source);
            }

            for status in &mut shown.sub_task_status {
                if let (Ok(task), Some(sync)) =
                    (TaskName::parse(status.name.as_str()), status.replication_mut())
                {
                    complete(sync, state, &SubtaskId::new(task, source.clone()), &mut locks);
                }
            }

            shown
        })
        .collect();

    Ok(pb::QueryStatusListResponse { result: true, msg: view.note(), sources })
}

/// Adds what the shard-DDL locks know. `locks` keeps the list of each task for its other sources.
fn complete(
    sync: &mut pb::SyncStatus,
    state: &State,
    id: &SubtaskId,
    locks: &mut BTreeMap<TaskName, Vec<LockView>>,
) {
    let own = |shards: &[Shard]| -> Vec<String> {
        shards
            .iter()
            .filter(|shard| shard.source == id.source)
            .map(|shard| shard.table.to_string())
            .collect()
    };

    for group in &mut sync.unresolved_groups {
        let locks = locks
            .entry(id.task.clone())
            .or_insert_with(|| state.locks(&id.task).map(Locks::list).unwrap_or_default());
        let Some(lock) = locks.iter().find(|lock| lock.target.to_string() == group.target) else {
            continue;
        };

        (group.synced, group.unsynced) = (own(&lock.arrived), own(&lock.missing));
        // The original DM's fields for a conflict show a DDL at which all shards must wait.
        if lock.kind == DdlKind::Switch && sync.conflict_msg.is_empty() {
            let first = lock.arrived.iter().find(|shard| shard.source == id.source);
            sync.block_ddl_owner = first.map(ToString::to_string).unwrap_or_default();
            sync.conflict_msg.clone_from(&lock.reason);
        }
    }
}

/// The sources to show: the named ones, or those of the task, or all.
fn sources(
    state: &State,
    task: Option<&TaskName>,
    named: &[String],
) -> Result<BTreeSet<SourceId>, ApiError> {
    if !named.is_empty() {
        let find = |name: &String| {
            SourceId::parse(name.clone()).ok().filter(|id| state.source(id).is_some())
        };
        let unknown: Vec<String> =
            named.iter().filter(|name| find(name).is_none()).cloned().collect();
        if !unknown.is_empty() {
            return Err(ApiError::SourcesNotFound { sources: unknown });
        }

        return Ok(named.iter().filter_map(find).collect());
    }

    match task {
        None => Ok(state.sources().map(|source| source.id.clone()).collect()),
        Some(task) => {
            let sources: BTreeSet<_> =
                state.subtasks_of_task(task).map(|subtask| subtask.id.source.clone()).collect();
            if sources.is_empty() {
                Err(ApiError::TaskStatusNotFound { task: task.to_string() })
            } else {
                Ok(sources)
            }
        }
    }
}

fn of_source(
    state: &State,
    source: &SourceId,
    task: Option<&TaskName>,
    statuses: Option<&Statuses>,
) -> pb::QueryStatusResponse {
    let mut response = pb::QueryStatusResponse {
        result: true,
        source_status: Some(pb::SourceStatus {
            source: source.to_string(),
            ..pb::SourceStatus::default()
        }),
        ..pb::QueryStatusResponse::default()
    };

    let worker = state.worker_of(source).map(|worker| worker.name.to_string());
    response.result = worker.is_some();

    if worker.is_none() {
        response.msg = format!("source {source} is not bound to a dm-worker");
    }
    if let Some(status) = &mut response.source_status {
        status.worker = worker.unwrap_or_else(|| "source not bound".to_owned());
    }

    let subtasks: Vec<&Subtask> = state
        .subtasks_of_source(source)
        .filter(|subtask| task.is_none_or(|task| subtask.id.task == *task))
        .collect();
    if subtasks.is_empty() {
        if response.msg.is_empty() {
            response.msg = match task {
                Some(task) => format!("no sub task with name {task} has started"),
                None => "no sub task started".to_owned(),
            };
        }
        return response;
    }

    response.sub_task_status =
        subtasks.into_iter().map(|subtask| subtask_status::of(state, subtask, statuses)).collect();

    let oldest_ms =
        response.sub_task_status.iter().map(|status| status.report_age_ms).max().unwrap_or(0);
    if let (Some(status), true) =
        (&response.source_status, oldest_ms > SILENCE_MS && response.msg.is_empty())
    {
        let silence = human::millis(oldest_ms);
        response.msg = format!(
            "dm-worker {} has been silent for {silence}: this is its last report",
            status.worker
        );
    }

    response
}

#[cfg(test)]
mod tests {
    use dm_model::{ClusterId, Revision, UnixMillis, WorkerName};
    use dm_state::{
        Command, EntryMetadata, apply,
        command::{
            Bootstrap, CreateTask, Expect, NewSubtask, OpenSession, PutSource, RegisterWorker,
        },
        record::{ConfigText, DesiredStage},
    };

    use super::*;

    fn state(commands: Vec<Command>) -> State {
        let mut state = State::default();
        let first = Command::Bootstrap(Bootstrap {
            cluster_id: ClusterId("c".into()),
            initial_members: Vec::new(),
        });
        for (index, command) in (1..).zip(std::iter::once(first).chain(commands)) {
            let applied =
                apply(&mut state, EntryMetadata::new(Revision(index), UnixMillis(0)), command);
            assert_eq!(applied.reply.rejection(), None);
        }

        state
    }

    fn source(name: &str) -> Command {
        Command::PutSource(PutSource {
            source: SourceId::parse(name).unwrap(),
            config: ConfigText::new("source-id: s"),
            expect: Expect::Absent,
            keeps_rules: false,
        })
    }

    fn shown(state: &State, task: Option<&str>) -> pb::QueryStatusResponse {
        let task = task.map(|task| TaskName::parse(task).unwrap());
        of_source(state, &SourceId::parse("s").unwrap(), task.as_ref(), Some(&Statuses::default()))
    }

    #[test]
    fn an_unbound_source_says_so() {
        let shown = shown(&state(vec![source("s")]), None);
        assert!(!shown.result);
        assert_eq!(shown.source_status.unwrap().worker, "source not bound");
    }

    #[test]
    fn a_source_without_subtasks_answers_with_dms_words() {
        let worker = WorkerName::parse("w").unwrap();
        let state = state(vec![
            source("s"),
            Command::RegisterWorker(RegisterWorker {
                name: worker.clone(),
                addr: "h:1".into(),
                ephemeral: false,
            }),
            Command::OpenSession(OpenSession {
                worker,
                instance_uuid: "u".into(),
                addr: "h:1".into(),
                version: String::new(),
                takeover: dm_state::apply::session::SessionTakeover::Refuse,
                keepalive_ms: 0,
            }),
            Command::Assign(dm_state::command::Assign {
                source: SourceId::parse("s").unwrap(),
                session: dm_model::SessionId(4),
                expect: None,
            }),
        ]);

        let msg = |shown: pb::QueryStatusResponse| {
            assert!(shown.result && shown.sub_task_status.is_empty());
            shown.msg
        };
        assert_eq!(msg(shown(&state, None)), "no sub task started");
        assert_eq!(msg(shown(&state, Some("t"))), "no sub task with name t has started");
    }

    #[test]
    fn an_unknown_task_is_refused_with_dms_words() {
        let state = state(vec![source("s")]);
        let task = TaskName::parse("t").unwrap();
        assert_eq!(
            sources(&state, Some(&task), &[]).unwrap_err().to_string(),
            "task t has no source or not exist"
        );
    }

    #[test]
    fn unknown_sources_are_refused_with_dms_words() {
        let state = state(vec![source("s")]);
        let named = |names: &[&str]| {
            sources(&state, None, &names.iter().map(ToString::to_string).collect::<Vec<_>>())
        };
        assert_eq!(named(&["s"]).unwrap().len(), 1);
        assert_eq!(
            named(&["mysql-O1", "s", ""]).unwrap_err().to_string(),
            "sources [mysql-O1 ] haven't been added"
        );
    }

    #[test]
    fn a_subtask_nobody_reports_is_shown_from_the_state() {
        let task = TaskName::parse("t").unwrap();
        let state = state(vec![
            source("s"),
            Command::CreateTask(CreateTask {
                task,
                config: ConfigText::new("name: t"),
                subtasks: vec![NewSubtask::new(SourceId::parse("s").unwrap())],
                desired_stage: DesiredStage::Running,
                sharding: None,
            }),
        ]);

        let status = &shown(&state, Some("t")).sub_task_status[0];
        assert_eq!((status.name.as_str(), status.stage()), ("t", pb::Stage::New));
        assert_eq!(
            status.status,
            Some(pb::sub_task_status::Status::Msg("waiting for a dm-worker".into()))
        );
    }
}
