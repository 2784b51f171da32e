//! Reads the masters' counters of elections and lost leases, for checker 17.

use std::{collections::BTreeMap, time::Duration};

use anyhow::{Context, Result, ensure};
use dm_tests::{http, wait};

use crate::{check::stability::Counters, environment::Environment};

/// A lease of 2 s that is no longer renewed expires within this time, and the masters refresh their
/// gauges.
const SETTLE: Duration = Duration::from_secs(3);
const LIMIT: Duration = Duration::from_secs(30);

/// The counters of each master, once the consequences of earlier events are in them: all workers
/// are online, and all masters are in the same term.
///
/// # Errors
/// The cluster does not reach that state.
pub async fn observe(env: &Environment) -> Result<BTreeMap<String, Counters>> {
    tokio::time::sleep(SETTLE).await;
    wait::until("a steady cluster", LIMIT, || async {
        let members = env.dmctl().members().await?;
        ensure!(
            members.msg.is_empty() && members.workers().all(|worker| worker.is_online()),
            "{members:?}"
        );

        let masters = env.nodes().masters();
        let mut all = BTreeMap::new();
        for master in masters {
            all.insert(master.name, counters(&http::get(master.api, "/metrics").await?)?);
        }

        let terms: Vec<u64> = all.values().map(|counters| counters.term).collect();
        ensure!(terms.iter().min() == terms.iter().max(), "{all:?}");

        Ok(Some(all))
    })
    .await
}

fn counters(metrics: &http::Answer) -> Result<Counters> {
    let number = |name: &str| {
        metrics.metric(name).map(|value| value as u64).with_context(|| format!("find {name}"))
    };

    // There is one line for each reason that has occurred.
    let expired = metrics.body.lines().filter(|line| line.starts_with("dm_session_expired{"));

    Ok(Counters {
        term: number("dm_raft_term")?,
        n_leaderships: number("dm_master_start_leader_counter")?,
        n_expired_sessions: expired
            .filter_map(|line| line.rsplit(' ').next()?.parse::<u64>().ok())
            .sum(),
    })
}
