//! Kills connections, many in one round trip.

use dm_inventory::Result;
use dm_model::Provider;
use dm_mysql::inspector::Inspector;

use crate::{activity, problem::Problem};

const UNKNOWN_THREAD: u16 = 1094;

/// Does not wait until they are gone. One that has ended already is skipped.
pub(crate) async fn connections(server: &mut Inspector, ids: &[u64]) -> Result<()> {
    let is_amazon = server.facts().provider.is_some_and(Provider::is_amazon);
    let statement = |id| if is_amazon { format!("CALL mysql.rds_kill({id})") } else { format!("KILL {id}") };
    let mut ids = ids.to_vec();
    while !ids.is_empty() {
        let sql = ids.iter().copied().map(statement).collect::<Vec<_>>().join(";");
        let Err(error) = server.execute(&sql).await else { break };
        if error.number() != Some(UNKNOWN_THREAD) {
            return Err(Problem::refused("end the application's sessions")(error).into());
        }
        // The server has skipped the rest of the packet.
        let (n_before, alive) = (ids.len(), activity::sessions(server).await?);
        ids.retain(|id| alive.iter().any(|it| it.id == *id));
        if ids.len() == n_before {
            // That thread is exiting, and still listed.
            tokio::time::sleep(activity::POLL).await;
        }
    }
    Ok(())
}
