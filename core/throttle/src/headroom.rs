//! Determines whether the servers have capacity to spare for validation, from the measurements of
//! the copy's back-off.
//!
//! The *thresholds* are `max-threads-running` of a source and `max-replica-lag` of the target's
//! replicas. The copy slows down (backs off) above them; headroom means being far below them.

use std::collections::VecDeque;

use dm_config::{db::DbConfig, task::throttle::Throttle};
use dm_mysql::{connector::background, inspector::Inspector};
use futures::future::join_all;
use tokio::{
    sync::watch,
    time::{Instant, timeout},
};

use crate::{INTERVAL, limiter::Limiter, monitor::Server};

/// The statements of applications. DM's own sessions have no default database. Without the PROCESS
/// privilege, those of other accounts are hidden.
const OTHER_STATEMENTS: &str = "SELECT COUNT(*) FROM information_schema.processlist \
                                WHERE command IN ('Query', 'Execute') AND (db IS NOT NULL OR user \
                                <> SUBSTRING_INDEX(USER(), '@', 1)) AND user <> 'system user'";

/// A source is idle if at most one of this many samples has found such a statement.
const N_SAMPLES: usize = 8;

/// The current thresholds of a subtask. Clones share them. The default has none yet, and never
/// reports headroom.
#[derive(Debug, Clone, Default)]
pub struct Headroom(pub(crate) watch::Sender<Option<Throttle>>);

impl Headroom {
    /// Reports at once, and then twice a second, whether `sources` and the replicas of `target` are
    /// within a quarter of their thresholds, and the sources are idle. A server that cannot be
    /// measured is neither. The readers of `own` do not count as load.
    pub async fn watch(
        &self,
        sources: &[&DbConfig],
        target: &DbConfig,
        own: &Limiter,
        report: impl Fn(bool),
    ) -> ! {
        let mut settings = self.0.subscribe();
        let origin = Instant::now();
        let mut activities: Vec<_> = sources.iter().map(|_| Activity::default()).collect();

        loop {
            let mut servers =
                settings.borrow_and_update().as_ref().map(|it| Server::all(it, sources, target));
            loop {
                join_all(servers.iter_mut().flatten().map(|server| server.measure(own, origin)))
                    .await;

                let is_low = servers
                    .as_ref()
                    .is_some_and(|all| all.iter().all(|server| server.back_off.has_headroom()));
                let mut samples = Vec::new();
                for (activity, db) in activities.iter_mut().zip(sources) {
                    samples.push(activity.is_idle(db));
                }

                report(is_low && !join_all(samples).await.contains(&false));
                if timeout(INTERVAL, settings.changed()).await.is_ok() {
                    // The settings were replaced, so the servers are listed again.
                    break;
                }
            }
        }
    }
}

/// Whether an application was running a statement in the last samples. `Threads_running` cannot
/// show that: it also counts idle system threads, and two clients already saturate a small server.
#[derive(Default)]
struct Activity {
    inspector: Option<Inspector>,
    samples: VecDeque<bool>,
}

impl Activity {
    async fn is_idle(&mut self, db: &DbConfig) -> bool {
        background::run(self.sample(db)).await.is_ok()
            && self.samples.iter().filter(|is_busy| **is_busy).count() <= 1
    }

    /// An error or a cancellation drops the connection.
    async fn sample(&mut self, db: &DbConfig) -> dm_mysql::Result<()> {
        let mut inspector = match self.inspector.take() {
            Some(inspector) => inspector,
            None => Inspector::connect(db).await?,
        };

        // The first call takes all samples at once, and each later call replaces the oldest.
        self.samples.pop_front();
        while self.samples.len() < N_SAMPLES {
            self.samples.push_back(inspector.query::<u64>(OTHER_STATEMENTS).await? != [0]);
        }

        self.inspector = Some(inspector);
        Ok(())
    }
}
