//! Determines whether the servers have capacity to spare for validation, from the measurements of the copy's back-off.

use dm_config::{db::DbConfig, task::throttle::Throttle};
use futures::future::join_all;
use tokio::{
    sync::watch,
    time::{Instant, timeout},
};

use crate::{INTERVAL, limiter::Limiter, monitor::Server};

/// The current thresholds of a subtask. Clones share them. The default has none yet, and never reports headroom.
#[derive(Debug, Clone, Default)]
pub struct Headroom(pub(crate) watch::Sender<Option<Throttle>>);

impl Headroom {
    /// Reports at once, and then twice a second, whether `sources` and the replicas of `target` are within a quarter of
    /// their thresholds. A server that cannot be measured is not. The readers of `own` do not count as load.
    pub async fn watch(&self, sources: &[&DbConfig], target: &DbConfig, own: &Limiter, report: impl Fn(bool)) -> ! {
        let (mut settings, origin) = (self.0.subscribe(), Instant::now());
        loop {
            let mut servers = settings.borrow_and_update().as_ref().map(|it| Server::all(it, sources, target));
            loop {
                join_all(servers.iter_mut().flatten().map(|server| server.measure(own, origin))).await;
                report(servers.as_ref().is_some_and(|all| all.iter().all(|server| server.back_off.has_headroom())));
                if timeout(INTERVAL, settings.changed()).await.is_ok() {
                    break;
                }
            }
        }
    }
}
