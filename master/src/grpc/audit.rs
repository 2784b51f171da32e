//! Writes the audit log: one Raft entry before a command, and one with its result.
//!
//! Without the first entry the command does not run. Records that need not or cannot be committed
//! at once wait in a backlog in memory. Each record also goes to this master's log file.

pub(super) mod scripts;
pub mod summary;

use std::time::Duration;

use dm_access::{
    Denial, Identity, Role,
    audit::{Outcome, Record},
};
use dm_proto::pb::{self, audit_log_client::AuditLogClient, audit_log_server::AuditLog};
use dm_raft::ProposeError;
use dm_runtime::clock;
use dm_state::{Command, Rejection, command::PutAuditRecord};
use prost::Message;
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;
use tonic::{Request, Response, Status};
use tracing::info;

use self::summary::Answer;
pub(super) use self::summary::outcome;
use super::ApiService;
use crate::{
    api::access::cutovers,
    authorization::{Caller, Rpc},
    cluster::cluster_version,
    context::Context,
    error::Error,
    forward::{self, RequestRoute, marked},
};

/// How long a client waits for a record that may also be committed later.
const COMMIT_WAIT: Duration = Duration::from_secs(1);
/// The pause between two records of the backlog. It limits the Raft writes that denied requests can
/// cause.
const BACKLOG_PAUSE: Duration = Duration::from_millis(100);
/// These commands are how an operator fixes a cluster whose leader is slow to commit, so they run
/// even if their first record cannot be committed.
const REPAIRS: [&str; 3] = ["transfer_leader", "operate_leader", "offline_member"];
/// These commands can replace or delete the record of a cutover, so its outcome is stored first.
const REPLACE_CUTOVERS: [&str; 3] = ["start_cutover", "rollback", "operate_cutover"];
/// How often the leader looks for cutovers that have ended.
const CONCLUDE_PERIOD: Duration = Duration::from_secs(1);

/// A command whose result is still to be recorded. `None` if the request is not audited.
#[must_use]
pub(super) struct Audit(Option<Record>);

impl Audit {
    /// Records that `caller` runs the gRPC `method`, unless the request is a dry run or a listing.
    pub(super) async fn begin(
        context: &Context,
        caller: &Caller,
        method: &str,
        request: &impl Message,
    ) -> Result<Self, Error> {
        let Some(record) = new_record(caller, method, request) else { return Ok(Self(None)) };
        if REPLACE_CUTOVERS.contains(&method) {
            cutovers::conclude(context).await.iter().for_each(log);
        }
        log(&record);

        if REPAIRS.contains(&method) {
            replicate_or_defer(context, record.clone()).await;
            return Ok(Self(Some(record)));
        }

        match replicate(context, record.clone()).await {
            Ok(()) => {}
            // Some master does not know audit records yet. Commands must work during a rolling
            // upgrade, so the record waits in the backlog.
            Err(Error::Rejected(Rejection::ClusterVersionTooLow { .. })) => {
                context.access.defer(record.clone())
            }
            Err(error) => {
                // It may be unknown whether the record was committed, but the command has certainly
                // not run. So the client must not get an error that means "outcome unknown".
                let is_unknown = matches!(error, Error::Propose(ProposeError::Unknown { .. }));
                let error = if is_unknown { ProposeError::NoQuorum.into() } else { error };
                conclude_later(
                    context,
                    Record { outcome: Outcome::Failed(error.report().code), ..record },
                );
                return Err(error);
            }
        }

        Ok(Self(Some(record)))
    }

    pub(super) async fn finish(self, context: &Context, answer: impl Into<Answer>) {
        let Some(record) = self.0 else { return };
        match answer.into() {
            Answer::Ended(outcome) => {
                let record = Record { outcome, ..record };
                log(&record);
                replicate_or_defer(context, record).await;
            }
            Answer::Continues { cutover } => cutovers::link(context, record, cutover).await,
        }
    }
}

/// Checks the role for an audited command, and records the refusal of a caller who has a name.
pub(super) fn admit(
    context: &Context,
    caller: &Caller,
    rpc: Rpc,
    method: &str,
    request: &impl Message,
) -> Result<(), Error> {
    caller.require(context, rpc).inspect_err(|_| {
        if let Some(record) = caller.name().and_then(|_| new_record(caller, method, request)) {
            conclude_later(context, Record { outcome: Outcome::Denied, ..record });
        }
    })
}

/// Records a completed action of the console that has no gRPC method.
pub(crate) async fn record_done(context: &Context, caller: &Caller, command: String, task: &str) {
    Audit(Some(started(caller, command, task.to_owned()))).finish(context, Outcome::Done).await;
}

/// Records an action that must not wait for its record.
pub(super) fn record_later(
    context: &Context,
    caller: &Caller,
    command: String,
    task: &str,
    outcome: Outcome,
) {
    conclude_later(context, Record { outcome, ..started(caller, command, task.to_owned()) });
}

/// Replicates the backlog, and completes the records of cutovers that have ended, until `stop`.
pub(crate) async fn drain_backlog(context: Context, stop: CancellationToken) {
    let drain = async {
        loop {
            sleep(BACKLOG_PAUSE).await;
            let Some(record) = context.access.backlog().front().cloned() else { continue };
            if replicate(&context, record).await.is_ok() {
                context.access.backlog().pop_front();
            }
        }
    };
    let conclude = async {
        loop {
            sleep(CONCLUDE_PERIOD).await;
            cutovers::conclude(&context).await.iter().for_each(log);
        }
    };

    stop.run_until_cancelled(futures::future::join(drain, conclude)).await;
}

fn new_record(caller: &Caller, method: &str, request: &impl Message) -> Option<Record> {
    let summary::Summary { command, task } = summary::of_request(method, &request.encode_to_vec())?;
    Some(started(caller, command, task))
}

fn started(caller: &Caller, command: String, task: String) -> Record {
    let record = Record {
        id: rand::random(),
        time: clock::wall(),
        caller: caller.name().unwrap_or("anonymous").to_owned(),
        role: caller.role(),
        address: caller.client.address.clone(),
        interface: caller.client.interface,
        command,
        task,
        outcome: Outcome::Started,
    };

    record.bounded()
}

fn log(Record { id, caller, address, interface, command, outcome, .. }: &Record) {
    info!(
        id,
        caller,
        address,
        interface = interface.as_str(),
        command,
        outcome = outcome.as_str(),
        code = outcome.code(),
        "audit"
    );
}

/// Logs a record that has its outcome, and leaves its replication to the backlog.
fn conclude_later(context: &Context, record: Record) {
    log(&record);
    context.access.defer(record);
}

async fn replicate_or_defer(context: &Context, record: Record) {
    if !matches!(timeout(COMMIT_WAIT, replicate(context, record.clone())).await, Ok(Ok(()))) {
        context.access.defer(record);
    }
}

/// Commits the record to the Raft log; a follower sends it to the leader for that.
async fn replicate(context: &Context, record: Record) -> Result<(), Error> {
    let command = Command::PutAuditRecord(PutAuditRecord { record: record.clone() });
    cluster_version::require_settled(&context.cluster, command.since()).await?;

    match forward::route(context, false).await? {
        RequestRoute::Here(leading) => leading.propose(command).await.map(drop),
        RequestRoute::There(leader) => {
            let record = serde_json::to_string(&record)
                .expect("invariant: a record consists of strings and numbers");
            let request =
                marked(context, &Caller::master(context), pb::PutRecordRequest { record });
            let answer =
                AuditLogClient::new(context.channel(&leader.api_addr)?).put_record(request).await;

            answer
                .map(drop)
                .map_err(|status| Error::NotAudited { reason: status.message().to_owned() })
        }
        RequestRoute::Nowhere => Err(Error::NotAudited { reason: "there is no leader".to_owned() }),
    }
}

#[tonic::async_trait]
impl AuditLog for ApiService {
    async fn put_record(
        &self,
        request: Request<pb::PutRecordRequest>,
    ) -> Result<Response<pb::PutRecordResponse>, Status> {
        // Not even an admin may write records.
        if !matches!(Caller::of(request.extensions()).client.identity, Identity::Master(_)) {
            return Err(Error::from(Denial::NotMember { needed: Role::Master }).into());
        }

        let record: Record = serde_json::from_str(&request.get_ref().record)
            .map_err(|error| Status::invalid_argument(error.to_string()))?;
        self.context
            .cluster
            .propose_for(None, Command::PutAuditRecord(PutAuditRecord { record: record.bounded() }))
            .await?;

        Ok(Response::new(pb::PutRecordResponse {}))
    }
}
