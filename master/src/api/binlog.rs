//! Handles `binlog skip|replace|revert|inject|list`, with which a user gets replication past a
//! failing DDL. Such a command stays in the replicated state until the subtask's owner has used it.
//! For a shard that waits in a shard-DDL lock, `skip` and `replace` become an unlock.
//!
//! A command without `--binlog-pos` is for the statement whose error has paused the subtask.

use std::{sync::Arc, time::Duration};

use dm_model::{BinlogPosition, SubtaskId, TaskName, UnitKind};
use dm_mysql::{Connector, Purpose, inquiry};
use dm_precheck::gather::meta_tables;
use dm_proto::{
    convert::lock_id,
    pb::{self, ErrorOp},
};
use dm_shard::Unlock;
use dm_state::{
    ClientSeq, Command, Reply, State,
    command::{PutOperator, RemoveOperators, Selection, SetDesiredStage, UnlockShards},
    record::{DesiredStage, Operator, OperatorAction, OperatorAt},
};
use dm_store::source_position;
use serde::Serialize;
use tracing::info;

use super::{
    ApiError, PerSource, client_seq_of_part, locks::unlock::command as unlock_command,
    task::select, wait,
};
use crate::{context::Context, error::Error, leader::fence::config_of, leader_state::LeaderState};

/// How long a command waits for the source or the target to confirm its position.
const SERVER_LIMIT: Duration = Duration::from_secs(5);

pub(crate) async fn handle(
    context: &Context,
    leading: &Arc<LeaderState>,
    request: pb::HandleErrorRequest,
) -> Result<PerSource, ApiError> {
    let task = TaskName::parse(request.task.as_str())
        .map_err(|_| ApiError::task_not_found(&request.task))?;
    let position = position(&request.binlog_pos)?;
    let _task_lock = context.task_locks.take(&task)?;
    let state = leading.read().await?;
    let selected = select(&state, &task, &request.sources)?;

    if request.op() != ErrorOp::List {
        wait::until_reported(leading, &state, &selected).await;
    }

    let mut sources = Vec::new();
    for id in &selected {
        let result =
            one(context, leading, &state, id, &selected, &request, position.as_ref()).await;
        sources.push(wait::element(&state, id, result));
    }

    Ok(PerSource::new(sources))
}

/// Parses `--binlog-pos`. `None` if it was not given.
fn position(text: &str) -> Result<Option<BinlogPosition>, Error> {
    if text.is_empty() {
        return Ok(None);
    }
    let bad = || Error::BadArgument { what: "binlog position (file:pos)", text: text.to_owned() };
    BinlogPosition::parse_given(text).map(Some).ok_or_else(bad)
}

/// Carries out the request for the subtask `id`. `selected` are all subtasks of the request.
async fn one(
    context: &Context,
    leading: &LeaderState,
    state: &State,
    id: &SubtaskId,
    selected: &[SubtaskId],
    request: &pb::HandleErrorRequest,
    position: Option<&BinlogPosition>,
) -> Result<String, ApiError> {
    // A retry of the request must know what an earlier attempt has done: `client` is remembered
    // with a change of the operators, and `of_shard` with the release of a shard.
    let client = client_seq_of_part(&request.request_id, &id.source);
    let of_shard = client_seq_of_part(&request.request_id, format!("{}/shard", id.source));
    let is_done = |client: &Option<ClientSeq>| {
        client.as_ref().is_some_and(|client| state.has_carried_out(client))
    };

    // After an earlier attempt, the subtask may stand at a later statement, for which the command
    // was not meant.
    if is_done(&client) {
        return resume(leading, id, position).await;
    }
    if is_done(&of_shard) {
        return Ok("the waiting shard was released".to_owned());
    }

    if request.op() != ErrorOp::List {
        check_unit(leading, id)?;
    }

    let action = match request.op() {
        ErrorOp::Skip => OperatorAction::Skip,
        ErrorOp::Replace => OperatorAction::Replace(statements(request)?),
        ErrorOp::Inject => OperatorAction::Inject(statements(request)?),
        ErrorOp::Revert => return revert(leading, state, id, position, client).await,
        ErrorOp::List => return Ok(list(state, id, position)),
        ErrorOp::InvalidErrorOp => {
            let expected = "skip, replace, revert, inject, list";
            return Err(Error::BadOperation {
                op: request.op().as_str_name().to_owned(),
                expected,
            }
            .into());
        }
    };

    // A command without a position that is meant for the error of one source must not release a
    // shard of another.
    let had_error = |id: &SubtaskId| {
        current_error(leading, state, id).is_ok()
            || is_done(&client_seq_of_part(&request.request_id, &id.source))
    };
    let is_for_error = position.is_none() && selected.iter().any(had_error);
    if !is_for_error
        && let Some(done) =
            release_shard(leading, state, id, selected, position, &action, of_shard).await?
    {
        return Ok(done);
    }

    let at = match position {
        Some(position) => position.clone(),
        None => current_error(leading, state, id)?,
    };
    if current_error(leading, state, id).ok().as_ref() != Some(&at) {
        check_position(context, state, id, &at).await?;
        check_event(context, state, id, &at).await?;
    }

    let command = PutOperator { subtask: id.clone(), at: OperatorAt::Position(at), action };
    leading.cluster.propose_once(leading.token, client, Command::PutOperator(command)).await?;
    resume(leading, id, position).await
}

/// Carries out the command for a shard that waits in a lock, and describes the consequences. `None`
/// if it is for none.
///
/// All `selected` sources choose their DDLs from the same `state`, so a refusal to split a lock
/// holds for all of them.
async fn release_shard(
    leading: &LeaderState,
    state: &State,
    id: &SubtaskId,
    selected: &[SubtaskId],
    position: Option<&BinlogPosition>,
    action: &OperatorAction,
    client: Option<ClientSeq>,
) -> Result<Option<String>, ApiError> {
    let statements: &[String] = match action {
        OperatorAction::Skip => &[],
        OperatorAction::Replace(statements) => statements,
        OperatorAction::Inject(_) => return Ok(None),
    };

    let Some(locks) = state.task(&id.task).and_then(|task| task.locks.as_ref()) else {
        return Ok(None);
    };
    let Some((target, unlock)) = locks.unlock_for_binlog_command(&id.source, position, statements)
    else {
        return Ok(None);
    };

    let sources: Vec<_> = selected.iter().map(|subtask| &subtask.source).collect();
    if let Some(split) = locks.lock_split_by_binlog_command(&sources, position) {
        let command = unlock_command(&lock_id(&id.task, &split), &Unlock::Skip { member: None });
        return Err(ApiError::SplitsLock { command });
    }

    // The plan is not needed. Making it refuses an impossible unlock with the specific error code.
    locks.plan_unlock(&target, &unlock)?;
    info!(
        task = %id.task,
        source = %id.source,
        %target,
        "a binlog command releases a waiting shard"
    );

    let command = Command::UnlockShards(UnlockShards { task: id.task.clone(), target, unlock });
    match leading.cluster.propose_once(leading.token, client, command).await?.reply {
        Reply::Unlocked(done) => Ok(Some(done.join(" "))),
        reply => {
            Err(Error::Fatal { reason: format!("unexpected reply to an unlock: {reply:?}") }.into())
        }
    }
}

/// Refuses a position at which the worker will not look for an operator any more.
async fn check_position(
    context: &Context,
    state: &State,
    id: &SubtaskId,
    at: &BinlogPosition,
) -> Result<(), Error> {
    if let Some(locks) = state.task(&id.task).and_then(|task| task.locks.as_ref()) {
        locks.check_binlog_command(&id.source, at)?;
    }

    let watermark =
        state.subtask(id).and_then(|subtask| subtask.progress.as_ref()?.low_watermark.as_ref());
    let reported = watermark.map(|it| &it.location.position);
    let Some(reached) = reported.filter(|reached| at.is_before(reached)) else { return Ok(()) };

    // The position in the masters' state never decreases, but the target may have been restored to
    // an earlier one. So the position is accepted if the target's checkpoint has not passed it.
    let config = config_of(context, state, id)?;
    let read = async {
        let target = meta_tables(&config).await?;
        source_position::resume(&mut target.connector().connect().await?, &target).await
    };
    match tokio::time::timeout(SERVER_LIMIT, Box::pin(read)).await {
        Ok(Ok(Some(stored))) if at.has_reached(&stored.location.position) => Ok(()),
        Ok(_) | Err(_) => Err(Error::PositionPassed { reached: reached.clone() }),
    }
}

/// Refuses a position at which the source has no statement. A source that does not answer is no
/// obstacle: the worker may have the event in its relay log.
async fn check_event(
    context: &Context,
    state: &State,
    id: &SubtaskId,
    at: &BinlogPosition,
) -> Result<(), Error> {
    let source = Connector::new(&config_of(context, state, id)?.from, Purpose::Check);
    let ask = async { inquiry::may_start_statement(&mut source.connect().await?, at).await };
    match tokio::time::timeout(SERVER_LIMIT, Box::pin(ask)).await {
        Ok(Ok(false)) => Err(Error::NoStatement { at: at.clone() }),
        Ok(_) | Err(_) => Ok(()),
    }
}

/// The operators reach the worker with its assignment. If the subtask is paused by the error for
/// which they are, it is resumed. If it is paused by another error, it stays paused.
async fn resume(
    leading: &LeaderState,
    id: &SubtaskId,
    position: Option<&BinlogPosition>,
) -> Result<String, ApiError> {
    let state = leading.cluster.local();
    if position
        .is_some_and(|position| current_error(leading, &state, id).ok().as_ref() != Some(position))
    {
        return Ok(String::new());
    }

    let command = SetDesiredStage {
        task: id.task.clone(),
        sources: vec![id.source.clone()],
        desired_stage: DesiredStage::Running,
    };
    leading.propose(Command::SetDesiredStage(command)).await?;

    Ok(String::new())
}

fn statements(request: &pb::HandleErrorRequest) -> Result<Vec<String>, Error> {
    let sqls: Vec<String> = request
        .sqls
        .iter()
        .flat_map(|text| dm_ddl::statements(text))
        .map(ToOwned::to_owned)
        .collect();
    if sqls.is_empty() {
        return Err(Error::BadArgument {
            what: "list of statements",
            text: request.sqls.join("; "),
        });
    }

    match sqls.iter().find(|sql| !is_qualified_ddl(sql)) {
        Some(bad) => Err(Error::BadArgument {
            what: "DDL whose tables all name their schema",
            text: bad.clone(),
        }),
        None => Ok(sqls),
    }
}

/// Whether a worker can execute the statement in place of another: it must name the schema of each
/// table.
fn is_qualified_ddl(sql: &str) -> bool {
    dm_ddl::parse(sql, &dm_ddl::ParseContext::default()).is_ok_and(|statement| {
        statement.treatment() == dm_ddl::Treatment::Ddl
            && statement.tables.iter().all(|table| table.schema.is_some())
    })
}

/// Refuses a subtask that does not replicate yet. Replication begins after the first round of the
/// full copy, while the reported unit is still `Load`.
pub(super) fn check_unit(leading: &LeaderState, id: &SubtaskId) -> Result<(), Error> {
    let unit = leading.statuses.latest(id).and_then(|latest| latest.report.unit);
    match unit {
        Some(UnitKind::Load) if leading.statuses.replication(id).is_some() => Ok(()),
        Some(unit @ (UnitKind::Check | UnitKind::Dump | UnitKind::Load)) => {
            Err(Error::NotReplicating { unit })
        }
        Some(UnitKind::Sync | UnitKind::Relay) | None => Ok(()),
    }
}

/// The position of the error by which the subtask is paused.
fn current_error(
    leading: &LeaderState,
    state: &State,
    id: &SubtaskId,
) -> Result<BinlogPosition, ApiError> {
    let owner = state.subtask(id).and_then(|subtask| subtask.owner);
    let report = leading.statuses.latest(id).map(|latest| latest.report);
    let report = report.filter(|report| Some(report.epoch) == owner.map(|owner| owner.epoch));
    let Some(report) = report.filter(|report| !report.errors.is_empty()) else {
        return Err(ApiError::NoErrorToHandle { source_id: id.source.clone() });
    };

    report.error_position.ok_or(ApiError::NotDdlError)
}

async fn revert(
    leading: &LeaderState,
    state: &State,
    id: &SubtaskId,
    position: Option<&BinlogPosition>,
    client: Option<ClientSeq>,
) -> Result<String, ApiError> {
    let selection = match position {
        Some(position) => Selection::From(position.clone()),
        None => Selection::From(current_error(leading, state, id)?),
    };
    let command = RemoveOperators { subtask: id.clone(), selection };
    leading.cluster.propose_once(leading.token, client, Command::RemoveOperators(command)).await?;

    resume(leading, id, position).await
}

#[derive(Serialize)]
struct ListedOperator<'a> {
    op: &'static str,
    #[serde(rename = "binlogPos")]
    binlog_pos: String,
    sqls: &'a [String],
}

/// The operators at or after a position as a JSON array; all of them when there is no position.
fn list(state: &State, id: &SubtaskId, from: Option<&BinlogPosition>) -> String {
    let operators = state
        .subtask(id)
        .map(|subtask| subtask.operators.values().collect::<Vec<_>>())
        .unwrap_or_default();
    let listed: Vec<ListedOperator<'_>> = operators
        .into_iter()
        .filter(|operator| match (&operator.at, from) {
            (OperatorAt::Position(at), Some(from)) => at >= from,
            (OperatorAt::CurrentError, Some(_)) => false,
            (_, None) => true,
        })
        .map(show)
        .collect();

    serde_json::to_string(&listed).unwrap_or_else(|error| format!("\"{error}\""))
}

fn show(operator: &Operator) -> ListedOperator<'_> {
    let (op, sqls): (_, &[String]) = match &operator.action {
        OperatorAction::Skip => ("SKIP", &[]),
        OperatorAction::Replace(sqls) => ("REPLACE", sqls),
        OperatorAction::Inject(sqls) => ("INJECT", sqls),
    };

    let binlog_pos = match &operator.at {
        OperatorAt::Position(at) => format!("{}:{}", at.file, at.offset),
        OperatorAt::CurrentError => "current error".to_owned(),
    };

    ListedOperator { op, binlog_pos, sqls }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn positions_are_read_with_and_without_a_relay_suffix() {
        let expected = Some(BinlogPosition::new("mysql-bin.000003", 3270));
        assert_eq!(position("mysql-bin|000001.000003:3270").unwrap(), expected);
        assert_eq!(position("mysql-bin.000003:3270").unwrap(), expected);
        assert_eq!(position("").unwrap(), None);

        for bad in ["mysql-bin.000003", "x", ":4"] {
            assert!(position(bad).is_err(), "{bad}");
        }
    }

    #[test]
    fn statements_lose_their_semicolons_and_none_is_refused() {
        let request = |sqls: &[&str]| pb::HandleErrorRequest {
            sqls: sqls.iter().map(|sql| (*sql).to_owned()).collect(),
            ..pb::HandleErrorRequest::default()
        };
        assert_eq!(
            statements(&request(&[" ALTER TABLE a.b ADD c INT; ", ""])).unwrap(),
            ["ALTER TABLE a.b ADD c INT"]
        );

        let two = request(&["ALTER TABLE a.b COMMENT 'x;\\';y'; ALTER TABLE a.b ADD `d;` INT;"]);
        assert_eq!(
            statements(&two).unwrap(),
            ["ALTER TABLE a.b COMMENT 'x;\\';y'", "ALTER TABLE a.b ADD `d;` INT"]
        );

        for bad in ["INSERT INTO a.b VALUES (1)", "ALTER TABLE b ADD c INT", "nonsense"] {
            assert!(statements(&request(&[bad])).unwrap_err().text().contains("DDL"), "{bad}");
        }
        assert!(statements(&request(&[" ; "])).unwrap_err().text().starts_with("[code="));
    }
}
