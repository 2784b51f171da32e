//! Runs a job for a master: checks a dump, compares a subtask that does not replicate, or repairs a
//! former source (ADR 76).
//!
//! A job has threads of its own, so that it delays no heartbeat. It ends when its request is
//! dropped.

use dm_config::SubtaskConfig;
use dm_dump::reader;
use dm_model::{Flavor, error::Report};
use dm_proto::{
    pb::{JobRequest, JobResponse, job_request::Job},
    text::{self, Text},
};
use dm_runtime::isolated;
use dm_store::fence::task_fact::recall_real_tables;
use dm_subtask::{
    assignment::{PasswordKey, PeerFiles},
    config::ResolvedSubtask,
};
use serde::Serialize;
use tonic::Status;

pub(super) async fn run(request: JobRequest, key: PasswordKey) -> Result<JobResponse, Status> {
    let ended = isolated::run("job", Box::pin(execute(request, key))).await;
    ended.map_err(|error| Status::internal(error.to_string()))?
}

async fn execute(request: JobRequest, key: PasswordKey) -> Result<JobResponse, Status> {
    let JobRequest { task_yaml, source_yaml, job } = request;
    let mut config = match ResolvedSubtask::parse(&task_yaml, &source_yaml, &key) {
        Ok(resolved) => resolved.config,
        Err(report) => return respond::<()>(&Err(report)),
    };

    if matches!(job, Some(Job::CompareIdle(_) | Job::CompareIdlePacked(_) | Job::Reconcile(_)))
        && let Err(error) = Box::pin(recall_real_tables(&mut config)).await
    {
        return respond::<()>(&Err(Report::of(&error, error.retry())));
    }

    match job
        .ok_or_else(|| Status::unimplemented("this version of dm-worker does not know the job"))?
    {
        Job::SummarizeDump(job) => {
            let flavor = Flavor::parse(&job.flavor)
                .ok_or_else(|| Status::invalid_argument("unknown flavor"))?;
            respond(&Ok(Box::pin(reader::summarize(&config, flavor)).await))
        }
        Job::CompareIdle(job) => {
            let files = job.peer_source_yamls.into_iter().map(Text::from).collect();
            compare_idle(config, &task_yaml.into(), files, &key).await
        }
        Job::CompareIdlePacked(job) => {
            let files = text::unpack(&job.peer_sources)
                .map_err(|error| Status::invalid_argument(error.to_string()))?;
            compare_idle(config, &task_yaml.into(), files, &key).await
        }
        // A rollback by comparison; unrelated to the *reconciled tasks* of the shard-DDL lock.
        Job::Reconcile(job) => {
            let request = serde_json::from_str(&job.request_json)
                .map_err(|error| Status::invalid_argument(error.to_string()))?;
            respond(&Box::pin(dm_validator::reconcile(config, request)).await)
        }
    }
}

/// The peers are the task's other subtasks, whose rows a merged table has too.
async fn compare_idle(
    config: SubtaskConfig,
    task_file: &Text,
    peer_files: Vec<Text>,
    key: &PasswordKey,
) -> Result<JobResponse, Status> {
    let peers = PeerFiles::default().replaced_by(peer_files).resolve(task_file, key, &config);
    respond(&Box::pin(dm_validator::compare_idle(config, peers)).await)
}

fn respond<T: Serialize>(result: &Result<T, Report>) -> Result<JobResponse, Status> {
    let json = serde_json::to_vec(result).map_err(|error| Status::internal(error.to_string()))?;
    Ok(JobResponse { result: json.into() })
}
