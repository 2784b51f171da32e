//! Handles `transfer-leader` and `operate-leader`. During a transfer, a probe keeps proposing a
//! no-op write, so that the response can report how long the cluster accepted no writes. An
//! *evicted* master is one that an operator has barred from leading.

pub(crate) mod inventory;

use std::{sync::Arc, time::Duration};

use dm_model::{MasterName, error::Coded};
use dm_proto::pb::{LeaderOp, OperateLeaderRequest, TransferLeaderRequest, TransferLeaderResponse};
use dm_state::{Command, Rejection, command::SetEvicted};
use parking_lot::Mutex;
use tokio::time::{Instant, sleep, timeout};
use tokio_util::sync::CancellationToken;
use tracing::info;

use crate::{
    api::ApiError, context::Context, error::Error, leader::evict, leader_state::LeaderState,
};

/// Pause between two probe writes.
const PROBE_PERIOD: Duration = Duration::from_millis(2);
/// A probe without an answer after this time is given up, and the next one is sent.
const PROBE_LIMIT: Duration = Duration::from_millis(100);
/// Probes are sent for this long before and after the transfer, so that the gap has a beginning and
/// an end.
const MARGIN: Duration = Duration::from_millis(100);
/// How long the new leader may take to accept a write.
const AFTER_LIMIT: Duration = Duration::from_secs(5);

pub(crate) async fn transfer(
    context: &Context,
    leading: &Arc<LeaderState>,
    request: TransferLeaderRequest,
) -> Result<TransferLeaderResponse, ApiError> {
    let name = request.name.as_str();
    let name = MasterName::parse(name)
        .map_err(|_| Error::BadArgument { what: "dm-master name", text: name.to_owned() })?;
    if evict::is_evicted(&leading.read().await?, &name) {
        return Err(Error::Evicted { name }.into());
    }

    let to = leading.cluster.member_named(&name).ok_or(Rejection::MasterUnknown { name })?;
    let probe = WriteProbe::start(context);
    probe.wait_for_success(Instant::now(), MARGIN * 10).await;
    sleep(MARGIN).await;
    info!(to, "transferring leadership");

    let begun = Instant::now();
    let transferred = leading.cluster.node().transfer_leader(to).await;

    let (transfer, wrote) = match transferred {
        Ok(transfer) => {
            let wrote = probe.wait_for_success(Instant::now(), AFTER_LIMIT).await;
            sleep(MARGIN).await;
            (transfer, wrote)
        }
        Err(error) => {
            probe.stop().await;
            info!(code = error.code().number, "transfer refused");
            return Err(error.into());
        }
    };

    let gap = probe.stop().await.longest_gap(begun);
    let new_leader = context
        .cluster
        .node()
        .members()
        .into_iter()
        .find(|member| member.node == transfer.leader)
        .map(|member| member.master.name)
        .unwrap_or_default();
    info!(
        new_leader,
        gap_ms = gap.as_millis(),
        raft_gap_ms = transfer.gap.as_millis(),
        "leadership transferred"
    );

    let response = TransferLeaderResponse {
        result: true,
        msg: String::new(),
        old_leader: context.name.to_string(),
        new_leader,
        write_gap_ms: gap.as_secs_f64() * 1000.0,
        ..TransferLeaderResponse::default()
    };

    let reason = if !wrote {
        format!("no write succeeded within {} s after the transfer", AFTER_LIMIT.as_secs())
    } else if transfer.leader != to {
        "another dm-master than the asked one was elected".to_owned()
    } else {
        return Ok(response);
    };

    Err(ApiError::TransferIncomplete { reason, transfer: Box::new(response) })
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

/// When probe writes succeeded.
#[derive(Debug, Default, Clone)]
struct Successes(Vec<Instant>);

impl Successes {
    /// The longest time between two successful writes, of which the later one is after `from`.
    fn longest_gap(&self, from: Instant) -> Duration {
        self.0
            .windows(2)
            .filter(|pair| pair[1] >= from)
            .map(|pair| pair[1].duration_since(pair[0]))
            .max()
            .unwrap_or(Duration::ZERO)
    }
}

/// Writes through the leader until it is stopped.
struct WriteProbe {
    successes: Arc<Mutex<Successes>>,
    stop: CancellationToken,
    done: tokio::task::JoinHandle<()>,
}

impl WriteProbe {
    fn start(context: &Context) -> Self {
        let successes = Arc::new(Mutex::new(Successes::default()));
        let stop = CancellationToken::new();
        let done = context
            .tasks
            .spawn("leader probe", run(context.clone(), Arc::clone(&successes), stop.clone()));
        Self { successes, stop, done }
    }

    /// Whether a write succeeded after `from` within the limit.
    async fn wait_for_success(&self, from: Instant, limit: Duration) -> bool {
        let until = Instant::now() + limit;
        while Instant::now() < until {
            if self.read().0.last().is_some_and(|at| *at >= from) {
                return true;
            }
            sleep(PROBE_PERIOD).await;
        }

        false
    }

    async fn stop(self) -> Successes {
        self.stop.cancel();
        // it was cancelled or has panicked; what it has measured is used in both cases
        let _ = self.done.await;
        self.successes.lock().clone()
    }

    fn read(&self) -> Successes {
        self.successes.lock().clone()
    }
}

async fn run(context: Context, successes: Arc<Mutex<Successes>>, stop: CancellationToken) {
    loop {
        let wrote = tokio::select! {
            biased;
            () = stop.cancelled() => return,
            wrote = timeout(PROBE_LIMIT, context.cluster.node().write_own_entry()) => {
                wrote.unwrap_or(false)
            }
        };
        if wrote {
            successes.lock().0.push(Instant::now());
        }
        sleep(PROBE_PERIOD).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_gap_is_the_longest_pause_that_ends_after_the_start() {
        let at = |ms| Instant::now() + Duration::from_millis(ms);
        let base = at(0);
        let ms = |n| base + Duration::from_millis(n);
        let successes = Successes(vec![ms(0), ms(50), ms(52), ms(70), ms(72)]);
        assert_eq!(successes.longest_gap(ms(51)), Duration::from_millis(18));
        assert_eq!(Successes::default().longest_gap(base), Duration::ZERO);
    }
}
