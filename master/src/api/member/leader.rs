//! Handles `transfer-leader` and `operate-leader`. A transfer is a failover drill, which the old
//! leader runs to its end and judges from the new leader's answers (see `dm_state::drill`).

pub(crate) mod inventory;
mod successor;
mod write_probe;

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use dm_model::{MasterName, human};
use dm_proto::pb::{
    DrillItem, LeaderOp, OperateLeaderRequest, TransferLeaderRequest, TransferLeaderResponse,
};
use dm_raft::node::TransferError;
use dm_state::{
    Command,
    command::SetEvicted,
    drill::{Inventory, Outcome},
};
use tokio::time::{Instant, sleep};
use tracing::info;

use self::{successor::Fitness, write_probe::WriteProbe};
use crate::{api::ApiError, context::Context, error::Error, leader_state::LeaderState};

/// Probe writes are sent for this long before and after the transfer, so that the *gap*, the time
/// in which no write succeeds, lies between two successful ones.
const MARGIN: Duration = Duration::from_millis(100);
/// How long a successor may take to catch up with the log, or to answer a heartbeat.
const CATCH_UP_LIMIT: Duration = Duration::from_secs(2);
/// How long the new leader may take to accept a write and to hear from the workers.
const DEFAULT_TIMEOUT: Duration = Duration::from_secs(30);
/// Well below dmctl's default `--rpc-timeout`.
const MAX_TIMEOUT: Duration = Duration::from_secs(300);

/// A transfer that has taken place.
struct Handover {
    /// Node id of the new leader. It is not the chosen master if another one won an election.
    leader: u64,
    /// The new leader's health, as the old one knew it.
    fitness: Fitness,
    begun: Instant,
    /// The workers, subtasks and locks as the old leader knew them just before the transfer.
    before: Inventory,
}

/// Transfers the leadership, and checks that workers, subtasks and shard-DDL locks have survived.
///
/// # Errors
/// [`ApiError::TransferIncomplete`] with the report, if the leadership has moved but the drill has
/// failed. Any other error means that no new leader is known.
pub(crate) async fn transfer(
    context: &Context,
    leading: &Arc<LeaderState>,
    request: TransferLeaderRequest,
) -> Result<TransferLeaderResponse, ApiError> {
    let limit = match request.timeout_ms {
        0 => DEFAULT_TIMEOUT,
        timeout_ms => Duration::from_millis(timeout_ms.into()).min(MAX_TIMEOUT),
    };
    let to = successor::choose(leading, &request).await?;

    let probe = WriteProbe::start(context);
    probe.wait_for_success(Instant::now(), MARGIN * 10).await;
    sleep(MARGIN).await;

    let handover = match hand_over(leading, &request, to).await {
        Ok(handover) => handover,
        Err(error) => {
            probe.stop().await;
            return Err(error.into());
        }
    };

    let until = Instant::now() + limit;
    let wrote = probe.wait_for_success(Instant::now(), limit).await;
    sleep(MARGIN).await;
    let successes = probe.stop().await;
    let gap = if wrote { successes.longest_gap(handover.begun) } else { handover.begun.elapsed() };

    let new_leader = context.cluster.node().name_of(handover.leader);
    info!(new_leader, gap_ms = gap.as_millis(), "leadership transferred");

    let mut problems = Vec::new();
    if !wrote {
        problems.push(format!("no write succeeded within {}", human::duration(limit)));
    }
    if !request.name.is_empty() && request.name != new_leader {
        problems.push(format!("{new_leader} was elected instead of {}", request.name));
    }

    let mut response = TransferLeaderResponse {
        old_leader: context.name.to_string(),
        new_leader: new_leader.clone(),
        write_gap_ms: gap.as_secs_f64() * 1000.0,
        ..TransferLeaderResponse::default()
    };
    match inventory::compare(context, handover.leader, &handover.before, until).await {
        Ok(outcomes) => {
            let failures = outcomes.failures();
            problems
                .extend(failures.map(|(name, outcome)| format!("{name}: {}", outcome.as_str())));

            response.checked = true;
            response.workers = items(outcomes.workers);
            response.subtasks = items(outcomes.subtasks);
            response.locks = items(outcomes.locks);
        }
        Err(reason) => problems.push(format!("{new_leader} has not confirmed it: {reason}")),
    }

    if !problems.is_empty() {
        let reason = Error::DrillFailed { problems: human::short_list_of_clauses(problems) }.text();
        return Err(ApiError::TransferIncomplete { reason, transfer: Box::new(response) });
    }

    if handover.fitness != Fitness::Healthy {
        response.msg = format!("Health of {new_leader}: {}.", handover.fitness);
    }

    Ok(TransferLeaderResponse { result: true, ..response })
}

/// Repeats the transfer while the successor is briefly behind, as is usual in a busy cluster.
async fn hand_over(
    leading: &LeaderState,
    request: &TransferLeaderRequest,
    to: u64,
) -> Result<Handover, Error> {
    let until = Instant::now() + CATCH_UP_LIMIT;
    let node = leading.cluster.node();
    info!(to = node.name_of(to), "transferring leadership");

    loop {
        let before = inventory::take(&leading.cluster.local(), leading);
        let fitness = Fitness::of(leading, to);

        // A cutover may have begun since the successor was chosen.
        successor::spare_cutover(leading, request)?;

        let begun = Instant::now();
        match node.transfer_leader(to).await {
            Ok(transfer) => {
                let fitness = if transfer.leader == to { fitness } else { Fitness::NotChecked };
                return Ok(Handover { leader: transfer.leader, fitness, begun, before });
            }
            Err(TransferError::Silent { .. } | TransferError::Lagging { .. }) if begun < until => {
                sleep(MARGIN).await;
            }
            Err(error) => return Err(error.into()),
        }
    }
}

fn items(outcomes: BTreeMap<String, Outcome>) -> Vec<DrillItem> {
    let item = |(name, outcome): (String, Outcome)| DrillItem {
        name,
        outcome: outcome.as_str().to_owned(),
        failed: outcome.is_failure(),
    };
    outcomes.into_iter().map(item).collect()
}

/// `operate-leader evict` and `cancel-evict`.
pub(crate) async fn operate(
    _context: &Context,
    leading: &Arc<LeaderState>,
    request: OperateLeaderRequest,
) -> Result<(), ApiError> {
    let name = request.name.clone();
    let name = MasterName::parse(name.clone())
        .map_err(|_| Error::BadArgument { what: "dm-master name", text: name })?;
    let evicted = match request.op() {
        LeaderOp::EvictLeaderOp => true,
        LeaderOp::CancelEvictLeaderOp => false,
        LeaderOp::InvalidLeaderOp => {
            let op = request.op().as_str_name().to_owned();
            return Err(Error::BadOperation { op, expected: "evict, cancel-evict" }.into());
        }
    };
    leading.propose(Command::SetEvicted(SetEvicted { name, evicted })).await?;

    Ok(())
}
