//! Sends jobs to workers: single requests that need a subtask's dump or rows, which a master never
//! reads (ADR 76). They summarize a dump for the precheck, compare the rows of an idle subtask, or
//! compare and repair the former source's rows in a rollback.
//!
//! The source's worker runs the job, or any live worker if the source is not bound. Dropping the
//! future ends the job.

use std::{error::Error as _, iter::successors, sync::Arc, time::Duration};

use dm_cutover::repair;
use dm_model::{
    Flavor, SourceId, SubtaskId,
    dump::Summary,
    error::{Report, Retry},
};
use dm_precheck::DumpReader;
use dm_proto::{
    pb::{
        JobRequest,
        job_request::{CompareIdle, CompareIdlePacked, Job, Reconcile, SummarizeDump},
        worker_client::WorkerClient,
    },
    text::{self, Text},
};
use dm_runtime::channel::{ChannelLimits, Dialer};
use dm_state::{Rejection, record::SubtaskFiles};
use futures::future::BoxFuture;
use serde::de::DeserializeOwned;
use tokio::time::timeout;
use tonic::Status;

use crate::{
    authorization::members::to_worker,
    context::{Context, SESSION_TTL},
    error::Error,
};

/// A worker reads a dump for ten seconds. Before that it lists the files, and S3 may be slow or
/// need retries.
const DUMP_LIMIT: Duration = Duration::from_secs(120);
/// A summary has up to 64 MiB of definitions, which grow in JSON.
const MAX_RESULT_BYTES: usize = 128 << 20;
/// Up to this size, the files of peers are sent in the form that earlier releases understand. The
/// rest of a message is for the subtask's own files.
const MAX_UNPACKED_BYTES: usize = dm_proto::MAX_MESSAGE_BYTES - (4 << 20);

/// The dumps of a task file.
pub(crate) struct Dumps<'a> {
    pub(crate) context: &'a Context,
    pub(crate) task_yaml: &'a str,
}

impl DumpReader for Dumps<'_> {
    fn summarize<'a>(
        &'a self,
        source: &'a SourceId,
        flavor: Flavor,
    ) -> BoxFuture<'a, Result<Summary, Report>> {
        let job = Job::SummarizeDump(SummarizeDump { flavor: flavor.as_str().to_owned() });
        Box::pin(async move {
            let answer = timeout(DUMP_LIMIT, run(self.context, self.task_yaml, source, job)).await;
            let silence =
                |_| unavailable(source, format!("no answer within {} s", DUMP_LIMIT.as_secs()));
            answer
                .map_err(silence)
                .and_then(|it| it)
                .map_err(|error| Report::of(&error, Retry::Backoff))?
        })
    }
}

/// Compares all rows of a paused or finished subtask in a new pass, and returns when the results
/// are stored in the target. The source must take no writes. There is no time limit as long as the
/// worker answers pings.
///
/// # Errors
/// The outer error: no worker has answered. The inner one: the worker could not compare.
pub(crate) async fn compare_idle(
    context: &Context,
    id: &SubtaskId,
) -> Result<Result<(), Report>, Error> {
    let state = context.cluster.local();
    let unknown =
        || Rejection::SubtasksUnknown { task: id.task.clone(), sources: vec![id.source.clone()] };
    let subtask = state.subtask(id).ok_or_else(unknown)?;
    let sources = state.subtasks_of_task(&id.task).filter_map(|peer| state.source(&peer.id.source));
    let peers: Vec<Text> =
        sources.filter(|it| it.id != id.source).map(|it| Arc::clone(&it.config.0).into()).collect();

    let job = if peers.iter().map(|file| file.len()).sum::<usize>() <= MAX_UNPACKED_BYTES {
        let peer_source_yamls = peers.iter().map(|file| file.as_str().to_owned()).collect();
        Job::CompareIdle(CompareIdle { peer_source_yamls })
    } else {
        Job::CompareIdlePacked(CompareIdlePacked { peer_sources: text::pack(&peers) })
    };

    run(context, subtask.config.as_str(), &id.source, job).await
}

/// The jobs of a rollback by comparison. `files` are those of the cutover's only subtask, which no
/// longer exists.
pub(crate) struct Reconciler<'a> {
    pub(crate) context: &'a Context,
    pub(crate) files: &'a SubtaskFiles,
}

impl repair::Worker for Reconciler<'_> {
    async fn reconcile(
        &self,
        request: repair::Request,
    ) -> dm_cutover::Result<Result<repair::Reconciliation, Report>> {
        let SubtaskFiles { source, source_file, task_file, .. } = self.files;
        let request_json =
            serde_json::to_string(&request).expect("invariant: all keys are strings");
        let request = JobRequest {
            task_yaml: task_file.as_str().to_owned(),
            source_yaml: source_file.as_str().to_owned(),
            job: Some(Job::Reconcile(Reconcile { request_json })),
        };

        Ok(Box::pin(send(self.context, source, request)).await?)
    }
}

/// Why a request to a member has failed. The innermost cause distinguishes a dead member from a
/// frozen one.
pub(crate) fn reason(status: &Status) -> String {
    let cause = successors(status.source(), |&error| error.source()).last();
    cause.map_or_else(|| status.message().to_owned(), ToString::to_string)
}

/// Runs `job` for the stored source `id`. The outer error means that no worker has answered; the
/// inner one is the job's own.
async fn run<T: DeserializeOwned>(
    context: &Context,
    task_yaml: &str,
    id: &SourceId,
    job: Job,
) -> Result<Result<T, Report>, Error> {
    let state = context.cluster.local();
    let source =
        state.source(id).ok_or_else(|| dm_config::Error::NoSource { source_id: id.to_string() })?;
    let request = JobRequest {
        task_yaml: task_yaml.to_owned(),
        source_yaml: source.config.as_str().to_owned(),
        job: Some(job),
    };

    send(context, id, request).await
}

/// Prefers the worker of the source `id`, which need not exist.
async fn send<T: DeserializeOwned>(
    context: &Context,
    id: &SourceId,
    request: JobRequest,
) -> Result<Result<T, Report>, Error> {
    let state = context.cluster.local();
    let worker =
        state.worker_of(id).or_else(|| state.workers().find(|worker| worker.session.is_some()));
    let worker = worker.ok_or_else(|| unavailable(id, "none is online".to_owned()))?;
    let failed =
        |why: String| unavailable(id, format!("{} at {}: {why}", worker.name, worker.addr));

    // A busy worker may be silent for as long as its lease lasts, so the connection's limits are
    // the lease's duration.
    let dialer = Dialer::to_workers(
        ChannelLimits { connect: SESSION_TTL, keepalive: SESSION_TTL },
        context.worker_tls(),
    );
    let channel = dialer.lazy(&worker.addr).map_err(|error| failed(error.to_string()))?;
    let mut client = WorkerClient::new(channel).max_decoding_message_size(MAX_RESULT_BYTES);
    let response = client
        .run_job(to_worker(&state, &worker.name, request))
        .await
        .map_err(|it| failed(reason(&it)))?;

    serde_json::from_slice(&response.into_inner().result).map_err(|error| failed(error.to_string()))
}

fn unavailable(source: &SourceId, why: String) -> Error {
    Error::WorkerUnavailable { source_id: source.clone(), why }
}
