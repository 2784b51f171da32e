//! Sends the unsent events of all timelines to the webhook, one at a time, and marks them as sent
//! (ADR 50).
//!
//! If the leadership ends between a request and its mark, the next leader repeats the request with
//! the same ID. The settings are secrets: no log line or error may contain them.
//!
//! The recorder (`recorder.rs`) adds the events, and publishes the keys that have unsent ones.

mod endpoint;

use std::{fmt, sync::Arc, time::Duration};

use dm_config::program::webhook::WebhookConfig;
use dm_insight::{
    notification::{DEFAULT_TEMPLATE, Template},
    timeline::{Event, EventKind, Timeline},
};
use dm_model::ExponentialBackoff;
use dm_runtime::clock;
use jiff::Timestamp;
use tokio::{sync::watch, time::sleep};
use tracing::{error, info, warn};

use self::endpoint::{Endpoint, invalid};
use crate::{cluster::history, error::Error, leader_state::LeaderState, metrics::MasterMetrics};

const RETRIES: ExponentialBackoff =
    ExponentialBackoff::new(Duration::from_secs(1), Duration::from_secs(30));
const MARK_RETRIES: ExponentialBackoff =
    ExponentialBackoff::new(Duration::from_millis(10), Duration::from_secs(1));
/// An event of this age is dropped when its request fails.
const MAX_AGE_MS: i64 = 24 * 3_600_000;

/// A checked `[webhook]` section.
#[derive(Clone)]
pub struct Webhook {
    endpoint: Endpoint,
    template: Template,
    pub(super) events: Vec<EventKind>,
}

impl Webhook {
    /// Checks the settings, without contacting the receiver.
    ///
    /// # Errors
    /// A value is not valid, or `ssl-ca` cannot be read.
    pub fn new(config: &WebhookConfig) -> Result<Self, Error> {
        let kind = |name: &String| {
            let known = EventKind::OF_TASK.into_iter().find(|kind| kind.as_str() == name);
            let all = EventKind::OF_TASK.map(EventKind::as_str).join(", ");
            known.ok_or_else(|| invalid("events", format!("`{name}` is not one of {all}")))
        };
        let template = config.template.as_deref().unwrap_or(DEFAULT_TEMPLATE);
        let template = Template::parse(template).map_err(|error| invalid("template", error))?;

        Ok(Self {
            endpoint: Endpoint::new(config)?,
            events: match &config.events {
                Some(names) => names.iter().map(kind).collect::<Result<_, _>>()?,
                None => template.default_events(),
            },
            template,
        })
    }

    /// Runs until the leadership ends. `outbox` has the keys of the timelines that may have unsent
    /// events.
    pub(super) async fn run(
        self,
        leading: Arc<LeaderState>,
        metrics: MasterMetrics,
        mut outbox: watch::Receiver<Vec<String>>,
    ) {
        let mut backoff = RETRIES;
        let rounds = async {
            while outbox.changed().await.is_ok() {
                let keys = outbox.borrow_and_update().clone();
                for key in keys {
                    // The read is linearizable, so a deposed leader sends nothing.
                    let Ok(state) = leading.read().await else { break };
                    let Some(timeline) = history::timeline(&state, &key) else { continue };
                    let Some(event) = timeline.next_unsent() else { continue };

                    if self.send(&timeline, event, &metrics).await {
                        mark_sent(&leading, &key, event.number).await;
                        backoff.reset();
                    } else {
                        sleep(backoff.after_failure()).await;
                    }
                }
            }
        };

        leading.cancel.run_until_cancelled(rounds).await;
    }

    /// Returns false if the event has to be sent again.
    async fn send(&self, timeline: &Timeline, event: &Event, metrics: &MasterMetrics) -> bool {
        let task = timeline.task();
        let kind = event.kind.as_str();
        let id = timeline.id_of(event);
        let time = Timestamp::from_second(event.time.0 / 1_000).unwrap_or_default().to_string();
        match self.endpoint.post(&id, self.template.render(timeline, event, &time)).await {
            Ok(()) => {
                info!(%task, event = kind, id, "webhook notified");
                metrics.webhook_request("sent");
            }
            Err(error) if error.is_transient() && clock::wall().0 - event.time.0 < MAX_AGE_MS => {
                warn!(
                    %task,
                    event = kind,
                    id,
                    %error,
                    "webhook request failed and will be retried"
                );
                metrics.webhook_request("retried");

                return false;
            }
            Err(error) => {
                error!(
                    %task,
                    event = kind,
                    id,
                    %error,
                    "webhook event dropped: check the section [webhook]"
                );
                metrics.webhook_request("dropped");
            }
        }

        true
    }
}

impl fmt::Debug for Webhook {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Webhook").finish_non_exhaustive()
    }
}

/// Retries for as long as this master leads, because the event would otherwise be sent again.
async fn mark_sent(leading: &LeaderState, key: &str, number: u64) {
    let mut backoff = MARK_RETRIES;
    loop {
        let state = leading.cluster.local();
        let Some(mut timeline) = history::timeline(&state, key) else { return };
        timeline.mark_sent(|event| event.number == number);
        if leading.propose(history::replace_timeline(&state, key, &timeline)).await.is_ok() {
            return;
        }
        sleep(backoff.after_failure()).await;
    }
}
