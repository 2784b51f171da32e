//! Waits for work while the validator has no session, and therefore no connection and no timer.
//!
//! Work comes from replication through the inbox, or from an operator through the meta tables. All
//! waiting validators of a process that have the same target share one poll of those tables. If it
//! fails, they open their sessions, which report the error. If the target is only slow, they keep
//! waiting: hundreds of logins would overload it further.
//!
//! An `Overview` is one answer of the poll: the settings, counts of differences and pending
//! departures of all subtasks in that meta schema.

use std::time::Duration;

use dm_config::{SubtaskConfig, db::DbConfig};
use dm_mysql::connector::background;
use dm_runtime::shared::{Publisher, Watches};
use dm_store::validation::{Overview, ValidationStore};
use dm_validation::record::Settings;
use futures::FutureExt;
use tokio::time::{sleep, timeout};

use crate::handle::Inbox;

/// As often as a session reads its settings.
const PERIOD: Duration = Duration::from_millis(500);
const ANSWER_LIMIT: Duration = Duration::from_secs(5);

/// By target and meta schema.
static OVERVIEWS: Watches<(DbConfig, String), Option<Overview>> =
    Watches::new("validation-standby");

/// Returns when a session may have work. `settings` are those under which the last session had
/// none.
pub(crate) async fn wait(config: &SubtaskConfig, settings: &Settings, inbox: &mut Inbox) {
    let key = (config.target.clone(), config.meta_schema.clone());
    let mut overviews = OVERVIEWS.subscribe(key, |publisher| poll(config.clone(), publisher));
    let shown_counts = {
        let status = inbox.status.borrow();
        status.is_in_use().then_some(status.differences)
    };
    let has_changed = |overview: &Overview| {
        overview.settings(&config.id) != *settings
            || shown_counts.is_some_and(|shown| shown != overview.difference_counts(&config.id))
    };

    let changed = async {
        overviews.values.wait_for(|found| found.as_ref().is_some_and(has_changed)).await.is_ok()
    };
    tokio::select! {
        _ = changed => {}
        () = inbox.wait_for_updates() => {}
    }
}

/// Waits until the subtask's task has a pending departure. Returns false if the poll fails.
pub async fn wait_for_departures(config: &SubtaskConfig) -> bool {
    let key = (config.target.clone(), config.meta_schema.clone());
    let mut overviews = OVERVIEWS.subscribe(key, |publisher| poll(config.clone(), publisher));
    let has_work = |overview: &Overview| overview.has_pending_departure(&config.id);

    overviews.values.wait_for(|found| found.as_ref().is_some_and(has_work)).await.is_ok()
}

async fn poll(config: SubtaskConfig, publisher: Publisher<Option<Overview>>) {
    loop {
        let mut store = match background::run(ValidationStore::connect(&config)).await {
            Ok(store) => store,
            Err(dm_mysql::Error::ConnectTimeout { .. }) => continue,
            Err(_) => return,
        };

        while let Ok(answer) = timeout(ANSWER_LIMIT, store.overview()).await {
            let Ok(overview) = answer else { return };

            // Every waiting validator is woken, so only a change is published.
            if publisher.values.borrow().as_ref() != Some(&overview) {
                publisher.values.send_replace(Some(overview));
            }
            sleep(PERIOD).await;

            // After a failover, the address may have led a new subscriber to another server than
            // this connection's.
            if publisher.joined.notified().now_or_never().is_some() {
                break;
            }
        }
    }
}
