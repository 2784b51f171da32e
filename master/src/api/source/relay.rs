//! `start-relay`, `stop-relay`, `pause-relay`, `resume-relay` and `purge-relay`. The first four
//! change the replicated state and wait for the worker's report. A purge is a request to the
//! worker.

use std::time::Duration;

use dm_config::SourceConfig;
use dm_model::{SourceId, command, error::Retry};
use dm_mysql::connector::encryption::find_unencrypted;
use dm_proto::pb::{self, RelayOp, RelayOpV2, worker_client::WorkerClient};
use dm_state::{
    Command, State,
    command::SetRelay,
    record::{ConfigText, Source},
};
use futures::future::join_all;
use tokio::time::timeout;
use tonic::Status;

use super::with_key;
use crate::{
    api::{ApiError, PerSource, SourceOutcome, wait},
    authorization::members::to_worker,
    context::{Context, admission},
    error::Error,
    leader::heartbeat,
    leader_state::LeaderState,
};

/// Deleting many objects from a bucket is slow.
const PURGE_LIMIT: Duration = Duration::from_secs(300);

/// Refuses a relay log that would be the first to read the source's rows in plain text. No task's
/// precheck precedes it.
pub(super) async fn check_encryption(
    context: &Context,
    source: &SourceConfig,
) -> Result<(), Error> {
    let is_read_already = {
        let state = context.cluster.local();
        let stored = state.source(&source.source_id);
        stored.is_some_and(|stored| SourceConfig::enables_relay(stored.config.as_str()))
            || state.subtasks_of_source(&source.source_id).next().is_some()
    };
    if !source.enable_relay || is_read_already || context.access.options.settings.trusts_network {
        return Ok(());
    }

    match find_unencrypted(&source.database(context.secret_key.as_ref())?).await {
        Some(found) => Err(Error::Database(dm_mysql::Error::caller(Retry::Never, found))),
        None => Ok(()),
    }
}

/// `start-relay` and `stop-relay`: they edit `enable-relay` in the stored source file.
pub(crate) async fn switch(
    context: &Context,
    leading: &LeaderState,
    request: pb::OperateRelayRequest,
) -> Result<PerSource, ApiError> {
    let enables = match request.op() {
        RelayOpV2::StartRelayV2 => true,
        RelayOpV2::StopRelayV2 => false,
        op @ RelayOpV2::InvalidRelayOpV2 => {
            return Err(bad_operation(op.as_str_name(), "StartRelayV2, StopRelayV2"));
        }
    };

    let state = leading.read().await?;
    let source = find(&state, &request.source)?;
    let mut text = with_key(source.config.as_str(), "enable-relay", &enables.to_string());
    for (key, value) in [
        ("relay-binlog-name", request.relay_binlog_name),
        ("relay-binlog-gtid", request.relay_binlog_gtid),
        ("relay-dir", request.relay_dir),
    ] {
        if !value.is_empty() {
            // A JSON string is also a correctly quoted YAML string.
            text = with_key(&text, key, &serde_json::Value::from(value).to_string());
        }
    }

    let (config, _) = SourceConfig::parse(&text)?;
    if enables {
        crate::api::password::check_relay_dir(context, leading, &config)?;
        check_encryption(context, &config).await?;
    }

    let result = set(leading, SetRelay { config: ConfigText::new(text), ..resumed(source) }).await;
    let note = if request.worker.is_empty() {
        ""
    } else {
        "worker names are ignored: the source's worker writes its relay log"
    };

    Ok(PerSource { note: note.to_owned(), sources: vec![outcome(&state, &source.id, result)] })
}

/// `pause-relay` and `resume-relay`.
pub(crate) async fn operate(
    _: &Context,
    leading: &LeaderState,
    request: pb::OperateWorkerRelayRequest,
) -> Result<PerSource, ApiError> {
    let is_paused = match request.op() {
        RelayOp::PauseRelay => true,
        RelayOp::ResumeRelay => false,
        op @ (RelayOp::StopRelay | RelayOp::InvalidRelayOp) => {
            return Err(bad_operation(op.as_str_name(), "PauseRelay, ResumeRelay"));
        }
    };

    let state = &leading.read().await?;
    let outcomes = enabled(state, &request.sources)?.into_iter().map(|source| async move {
        outcome(state, &source.id, set(leading, SetRelay { is_paused, ..resumed(source) }).await)
    });

    Ok(PerSource::new(join_all(outcomes).await))
}

pub(crate) async fn purge(
    context: &Context,
    leading: &LeaderState,
    request: pb::PurgeWorkerRelayRequest,
) -> Result<PerSource, ApiError> {
    let state = leading.read().await?;
    let mut outcomes = Vec::new();
    for Source { id, .. } in enabled(&state, &request.sources)? {
        let request =
            pb::PurgeWorkerRelayRequest { sources: vec![id.to_string()], ..request.clone() };
        let result = match ask_worker(context, &state, id, request).await {
            Ok(answer) if answer.result => Ok(answer.msg),
            Ok(answer) => Err(answer.msg),
            Err(status) => {
                Err(format!("cannot ask the worker of source {id}: {}", status.message()))
            }
        };
        outcomes.push(outcome(&state, id, result.map_err(|text| ApiError::RelayFailed { text })));
    }

    Ok(PerSource::new(outcomes))
}

async fn ask_worker(
    context: &Context,
    state: &State,
    id: &SourceId,
    request: pb::PurgeWorkerRelayRequest,
) -> Result<pb::CommonWorkerResponse, Status> {
    let worker =
        state.worker_of(id).ok_or_else(|| Status::unavailable("the source is not bound"))?;
    let mut client = WorkerClient::new(context.worker_channel(&worker.addr)?);
    let answer =
        timeout(PURGE_LIMIT, client.purge_relay(to_worker(state, &worker.name, request))).await;

    Ok(answer
        .map_err(|_| Status::deadline_exceeded("the purge has not finished; repeat the command"))??
        .into_inner())
}

/// Proposes the command, and waits until the worker has carried it out or reports an error.
async fn set(leading: &LeaderState, command: SetRelay) -> Result<String, ApiError> {
    let source_id = command.source.clone();
    let is_enabled = SourceConfig::enables_relay(command.config.as_str());
    let revision = leading.propose(Command::SetRelay(command)).await?.revision;
    admission::release_slot();

    let mut heartbeats = leading.statuses.version();
    let reported = async {
        loop {
            let state = leading.cluster.local();
            if state.worker_of(&source_id).is_none() {
                return Ok("this takes effect when the source is bound to a worker".to_owned());
            }

            let report = leading.statuses.of_source(&state, &source_id).unwrap_or_default();
            if report.relay_revision >= revision.0 || (!is_enabled && report.relay.is_none()) {
                let text =
                    heartbeat::errors(&report.relay.and_then(|it| it.result).unwrap_or_default())
                        .join("; ");
                return if text.is_empty() {
                    Ok(text)
                } else {
                    Err(ApiError::RelayFailed { text })
                };
            }

            heartbeats.changed().await.map_err(|_| Error::LeadershipLost)?;
        }
    };

    match timeout(wait::LIMIT, reported).await {
        Ok(outcome) => outcome,
        Err(_) if wait::is_worker_heard(leading, &source_id) => Ok(format!(
            "the worker is still applying the change; `{}` shows the relay log",
            command!("dmctl query-status -s {}", source_id)
        )),
        Err(_) => Err(Error::WorkerTimeout { source_id, seconds: wait::LIMIT.as_secs() }.into()),
    }
}

/// The command that keeps the source file and lets the relay run. Callers override what they
/// change.
fn resumed(source: &Source) -> SetRelay {
    SetRelay {
        source: source.id.clone(),
        config: source.config.clone(),
        changed_at: source.config_revision,
        is_paused: false,
    }
}

fn find<'a>(state: &'a State, name: &str) -> Result<&'a Source, ApiError> {
    let found = state.sources().find(|source| source.id.as_str() == name);
    found.ok_or_else(|| ApiError::SourcesNotFound { sources: vec![name.to_owned()] })
}

fn enabled<'a>(state: &'a State, names: &[String]) -> Result<Vec<&'a Source>, ApiError> {
    let check = |name: &String| match find(state, name)? {
        source if SourceConfig::enables_relay(source.config.as_str()) => Ok(source),
        source => Err(ApiError::RelayDisabled { source_id: source.id.clone() }),
    };
    names.iter().map(check).collect()
}

fn outcome(state: &State, id: &SourceId, result: Result<String, ApiError>) -> SourceOutcome {
    let worker = state.worker_of(id).map(|worker| worker.name.to_string()).unwrap_or_default();
    SourceOutcome { source: id.to_string(), worker, result }
}

fn bad_operation(op: &str, expected: &'static str) -> ApiError {
    Error::BadOperation { op: op.to_owned(), expected }.into()
}
