//! Chooses the master to which `transfer-leader` hands over, or refuses without any effect.

use std::{collections::BTreeSet, fmt, time::Duration};

use dm_model::{MasterName, human};
use dm_proto::pb::TransferLeaderRequest;
use dm_state::{Rejection, master_health::Health};
use tokio::time::{Instant, sleep};

use crate::{
    error::Error,
    leader::evict,
    leader_state::{
        LeaderState,
        survival::{Condition, Masters},
    },
};

/// How long a new leader may need for its first check of the masters' disks and routes. Each
/// master whose packets to a database vanish adds six seconds.
const CHECK_LIMIT: Duration = Duration::from_secs(30);
const CHECK_PERIOD: Duration = Duration::from_millis(20);

/// A master's health, as `list-member` reports it.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Fitness {
    Healthy,
    NotChecked,
    Unhealthy(String),
}

impl Fitness {
    pub(super) fn of(leading: &LeaderState, master: u64) -> Self {
        let report = Masters::assess(&leading.cluster, Some(leading));
        let listed = report.all.into_iter().find(|listed| listed.member.node == master);

        match listed.map(|listed| listed.condition) {
            Some(Condition::Healthy) => Self::Healthy,
            Some(Condition::NotChecked(_)) | None => Self::NotChecked,
            Some(fault @ (Condition::Unhealthy(_) | Condition::Unreachable)) => {
                Self::Unhealthy(fault.reason().to_owned())
            }
        }
    }
}

impl fmt::Display for Fitness {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Healthy => "healthy",
            Self::NotChecked => "not checked",
            Self::Unhealthy(reason) => reason,
        })
    }
}

/// The node id of the named master, or else of a healthy follower. Waits a bounded time for a
/// pending health check. It does not use the Raft log, so it works while the leader's disk hangs.
///
/// # Errors
/// The master is unknown or evicted, or there is no follower. Unless forced, also if the master is
/// unhealthy or a cutover is progressing.
pub(super) async fn choose(
    leading: &LeaderState,
    request: &TransferLeaderRequest,
) -> Result<u64, Error> {
    spare_cutover(leading, request)?;
    let until = Instant::now() + CHECK_LIMIT;

    loop {
        let chosen = if request.name.is_empty() {
            any_follower(leading, request)
        } else {
            named(leading, request)
        };
        // Whether waiting may still change the choice.
        let is_pending = match &chosen {
            Ok(to) => {
                let health = leading.cluster.node().health_of(*to);
                !request.force && (health == Health::NotChecked || !leading.routes.is_checked())
            }
            // A healthy follower is passed over while one of its heartbeats is late.
            Err(Error::NoHealthyFollower { .. }) => followers(leading)
                .difference(&evict::evicted_nodes(&leading.cluster))
                .any(|follower| !matches!(Fitness::of(leading, *follower), Fitness::Unhealthy(_))),
            Err(_) => false,
        };
        if !is_pending || Instant::now() >= until {
            return chosen;
        }

        leading
            .cancel
            .run_until_cancelled(sleep(CHECK_PERIOD))
            .await
            .ok_or(Error::LeadershipLost)?;
    }
}

/// Refuses an unforced transfer that would interrupt a cutover or a rollback.
///
/// # Errors
/// [`Error::CutoverProgressing`].
pub(super) fn spare_cutover(
    leading: &LeaderState,
    request: &TransferLeaderRequest,
) -> Result<(), Error> {
    match leading.progressing_cutover() {
        Some(task) if !request.force => Err(Error::CutoverProgressing { task }),
        Some(_) | None => Ok(()),
    }
}

fn named(leading: &LeaderState, request: &TransferLeaderRequest) -> Result<u64, Error> {
    let name = MasterName::parse(request.name.as_str())
        .map_err(|_| Error::BadArgument { what: "dm-master name", text: request.name.clone() })?;
    if evict::is_evicted(&leading.cluster.local(), &name) {
        return Err(Error::Evicted { name });
    }

    let Some(to) = leading.cluster.member_named(&name) else {
        return Err(Rejection::MasterUnknown { name }.into());
    };

    // Between two unhealthy masters the operator decides, as long as the successor can commit.
    let node = leading.cluster.node();
    let is_no_worse = matches!(Fitness::of(leading, node.node_id()), Fitness::Unhealthy(_))
        && node.health_of(to).can_commit();

    match Fitness::of(leading, to) {
        Fitness::Unhealthy(reason) if !request.force && !is_no_worse => {
            Err(Error::UnhealthySuccessor { name, reason })
        }
        Fitness::Unhealthy(_) | Fitness::NotChecked | Fitness::Healthy => Ok(to),
    }
}

fn any_follower(leading: &LeaderState, request: &TransferLeaderRequest) -> Result<u64, Error> {
    let node = leading.cluster.node();
    let followers = followers(leading);
    if followers.is_empty() {
        return Err(Error::NoFollower { leader: node.name_of(node.node_id()) });
    }

    let evicted = evict::evicted_nodes(&leading.cluster);
    let best = |is_eligible: fn(&Fitness) -> bool| {
        let others = followers.iter().filter(|id| !is_eligible(&Fitness::of(leading, **id)));
        node.healthy_successor(&others.chain(&evicted).copied().collect())
    };

    // One task with a refused password leaves the routes of all masters unchecked, which must not
    // prevent every drill.
    let chosen = best(|fitness| *fitness == Fitness::Healthy)
        .or_else(|| best(|fitness| *fitness == Fitness::NotChecked))
        .or_else(|| if request.force { node.best_successor(&evicted) } else { None });

    chosen.ok_or_else(|| {
        let reasons = followers.iter().map(|id| match Fitness::of(leading, *id) {
            _ if evicted.contains(id) => format!("{}: evicted", node.name_of(*id)),
            Fitness::Healthy => format!("{}: its last heartbeat is late", node.name_of(*id)),
            fitness => format!("{}: {fitness}", node.name_of(*id)),
        });
        Error::NoHealthyFollower { reasons: human::short_list_of_clauses(reasons) }
    })
}

fn followers(leading: &LeaderState) -> BTreeSet<u64> {
    let node = leading.cluster.node();
    let voters = node.members().into_iter().filter(|member| member.voter);

    voters.map(|member| member.node).filter(|id| *id != node.node_id()).collect()
}
