//! Counts elections while all masters are alive, and the network between them loses packets or
//! refuses connections.

use std::time::Duration;

use anyhow::Result;
use tokio::time::sleep;

use super::{
    deployment::{Deployment, RECOVERY_LIMIT, port},
    netns,
    samples::{Limit, Samples, Table},
};

/// Longer than any election timeout.
const FAULT_TIME: Duration = Duration::from_millis(700);
const CALM_TIME: Duration = Duration::from_millis(300);

/// Injects each fault `n` times.
///
/// # Errors
/// The packet filter refuses, or nobody leads afterwards.
pub async fn run(n: usize, env: &mut Deployment, table: &mut Table) -> Result<()> {
    // In the first case, one follower has wrong evidence: it does not hear the leader, and is
    // refused by it.
    let faults = [
        (
            "the leader and a follower refuse connections",
            2,
            "reject with tcp reset",
            Limit::max(0.0),
        ),
        (
            "10 % of packets reset their connection",
            3,
            "numgen random mod 10 0 reject with tcp reset",
            Limit::NONE,
        ),
        ("10 % of packets are dropped", 3, "numgen random mod 10 0 drop", Limit::NONE),
    ];

    for (what, n_masters, statement, gate) in faults {
        let n_before = n_elections(env);
        for _ in 0..n {
            netns::filter(&peer_ports(env).await?[..n_masters], statement)?;
            sleep(FAULT_TIME).await;
            netns::heal()?;
            sleep(CALM_TIME).await;
        }

        env.wait_whole().await?;
        let mut elections = Samples::new(format!("elections: {what}"), "", gate);
        elections.push((n_elections(env) - n_before) as f64, Duration::ZERO);
        table.add(elections);
    }

    Ok(())
}

/// The leader's comes first.
async fn peer_ports(env: &mut Deployment) -> Result<Vec<u16>> {
    let leader = env.cluster.wait_leader(RECOVERY_LIMIT).await?;
    let mut names = env.cluster.master_names();
    names.sort_by_key(|name| *name != leader);
    names.iter().map(|name| port(&env.cluster.peer_addr(name)?)).collect()
}

fn n_elections(env: &Deployment) -> usize {
    env.cluster.log_lines_with("this dm-master leads").len()
}
