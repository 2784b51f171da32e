//! The leader's duty to find missing routes before a command needs them: every master logs in to
//! each distinct server of the tasks that are not paused, however many tasks use it.
//!
//! The result appears in the masters' health, and influences the choice of a successor.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use dm_config::db::DbConfig;
use dm_model::{Revision, SubtaskId};
use dm_mysql::connector::background;
use dm_state::{master_routes::Logins, record::DesiredStage};
use futures::{StreamExt, stream};
use tokio::{
    task::yield_now,
    time::{sleep, timeout},
};

use super::Prober;
use crate::{context::Context, leader::fence::config_of, leader_state::LeaderState};

/// The pause between two checks. It is short enough that a fault is reported within a minute.
const PERIOD: Duration = Duration::from_secs(20);
/// How long the first check waits for the workers.
const WORKERS_LIMIT: Duration = Duration::from_secs(2);
const WORKERS_POLL: Duration = Duration::from_millis(100);
const MAX_CONCURRENT_SERVERS: usize = 64;

/// The databases of each subtask, with the revisions of the files that they were parsed from.
type Parsed = BTreeMap<SubtaskId, ([Revision; 2], Vec<DbConfig>)>;

/// Runs until the leadership ends.
pub(crate) async fn run(context: Context, leading: Arc<LeaderState>) {
    let prober = Prober::new(&context);
    let mut parsed = Parsed::new();

    let checks = async {
        let _some_are_silent = timeout(WORKERS_LIMIT, hear_workers(&leading)).await;

        loop {
            let servers = servers(&context, &mut parsed).await;
            let peers = prober.peers(|_| true);

            let mut comparisons = Vec::new();
            for (address, db) in &servers {
                let logins = Box::pin(prober.compare(db, &peers, Logins::default()));
                comparisons.push(async move { (address.clone(), logins.await) });
            }

            let results = stream::iter(comparisons).buffer_unordered(MAX_CONCURRENT_SERVERS);
            leading.routes.publish(results.collect().await);
            sleep(PERIOD).await;
        }
    };

    leading.cancel.run_until_cancelled(background::run(checks)).await;
}

/// Waits until all workers have attached, so that the check does not repeat a refused password and
/// lock the account. After a restart of all masters, only the workers know which passwords were
/// refused. They report that right after attaching, which the last sleep leaves time for.
async fn hear_workers(leading: &LeaderState) {
    loop {
        let have_attached = leading.sessions.unattached(&leading.cluster.local()).is_empty();
        sleep(WORKERS_POLL).await;
        if have_attached {
            return;
        }
    }
}

/// The servers to check, with one account for each address. Empty in a cluster of one master, which
/// has no other master to be compared with.
async fn servers(context: &Context, parsed: &mut Parsed) -> BTreeMap<String, DbConfig> {
    if context.cluster.node().members().len() == 1 {
        return BTreeMap::new();
    }

    let state = context.cluster.local();
    parsed.retain(|id, _| {
        state.subtask(id).is_some_and(|subtask| subtask.desired_stage == DesiredStage::Running)
    });

    let subtasks: Vec<_> =
        state.subtasks().filter(|it| it.desired_stage == DesiredStage::Running).collect();
    for subtask in subtasks {
        let Some(source) = state.source(&subtask.id.source) else { continue };
        let revisions = [subtask.config_revision, source.config_revision];
        if parsed.get(&subtask.id).is_some_and(|(known, _)| *known == revisions) {
            continue;
        }

        let mut databases = Vec::new();
        if let Ok(config) = config_of(context, &state, &subtask.id) {
            databases.extend(config.mode.has_source().then_some(config.from));
            databases.extend(config.mode.has_target().then_some(config.target));
        }
        parsed.insert(subtask.id.clone(), (revisions, databases));

        // A new leader parses the files of all tasks, and must not block its thread for that long.
        yield_now().await;
    }

    let databases = parsed.values().flat_map(|(_, databases)| databases);
    databases.map(|db| (db.address(), db.clone())).collect()
}
