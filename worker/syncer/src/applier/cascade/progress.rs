//! Measures the cascades of one attempt to commit a batch, for the status and for their time limit.
//!
//! Finished statements report their rows. During a long statement, a second connection asks the
//! target whether it still executes it, and how many rows it has changed. A failed query is
//! repeated later, and never fails the attempt.

use std::{
    collections::BTreeMap,
    sync::{Arc, Weak},
    time::Duration,
};

use dm_fence::StreamId;
use dm_insight::cascade::{CascadeMeter, RunningCascade};
use dm_mysql::{Purpose, connector::background, packet::Observer};
use dm_row::cascade::Link;
use dm_runtime::clock;
use dm_store::fence::activity;
use mysql_async::Conn;
use parking_lot::Mutex;
use tokio::time::{sleep, timeout};

use crate::applier::Shared;

/// How often a running attempt is checked for a long statement.
const POLL: Duration = Duration::from_secs(1);
const ANSWER_LIMIT: Duration = Duration::from_secs(20);

/// The attempts of a stream that have lasted for a [`POLL`], by applier.
#[derive(Debug, Default)]
pub(crate) struct RunningCascades(Mutex<BTreeMap<u16, Weak<CascadeProgress>>>);

#[derive(Debug, Default)]
pub(crate) struct CascadeProgress(Mutex<CascadeMeter>);

#[derive(Debug)]
struct StepObserver {
    progress: Arc<CascadeProgress>,
    link: Arc<Link>,
}

impl RunningCascades {
    /// The long cascade with the most rows.
    pub(crate) fn largest(&self) -> Option<RunningCascade> {
        let attempts = self.0.lock();
        attempts
            .values()
            .filter_map(|progress| progress.upgrade()?.0.lock().running(now()))
            .max_by_key(|cascade| cascade.n_rows)
    }
}

impl CascadeProgress {
    /// For a statement on the child table of `link`.
    pub(crate) fn observer(self: &Arc<Self>, link: Arc<Link>) -> Arc<dyn Observer> {
        Arc::new(StepObserver { progress: Arc::clone(self), link })
    }

    /// Runs beside the attempt. One that is shorter than a [`POLL`] pays only for a timer.
    pub(crate) async fn watch(
        self: &Arc<Self>,
        shared: &Shared,
        stream: StreamId,
        applier: u16,
    ) -> ! {
        sleep(POLL).await;
        shared.running_cascades.0.lock().insert(applier, Arc::downgrade(self));

        let mut idle = None;
        loop {
            let needs_sample = self.0.lock().needs_sample(now());
            if needs_sample {
                let sample =
                    Box::pin(background::run(self.sample(idle, shared, (stream, applier))));
                idle = timeout(ANSWER_LIMIT, sample).await.ok().flatten();
            }

            sleep(POLL).await;
        }
    }

    /// Asks the target how many rows the applier's running statement has changed. Returns the
    /// connection for the next sample, or `None` after a failure.
    async fn sample(
        &self,
        idle: Option<Conn>,
        shared: &Shared,
        applier: (StreamId, u16),
    ) -> Option<Conn> {
        let product = shared.ownership.upgrade()?.takeover.facts.product();
        let mut conn = match idle {
            Some(conn) => conn,
            None => shared.target.connector().for_purpose(Purpose::Check).connect().await.ok()?,
        };

        let (id, _) = activity::statement_of(&mut conn, product, &shared.target, applier).await?;
        let n_finished = self.0.lock().n_finished();
        let n_rows = activity::changed_rows(&mut conn, product, id, n_finished).await;
        self.0.lock().on_sample(n_rows, now());

        Some(conn)
    }
}

impl Observer for StepObserver {
    fn on_begin(&self) {
        self.progress.0.lock().on_begin(&self.link.target, now());
    }

    fn on_end(&self, n_affected: u64) {
        self.progress.0.lock().on_end(n_affected, now());
    }

    fn was_running_within(&self, period: Duration) -> bool {
        self.progress.0.lock().was_running_within(period, now())
    }
}

fn now() -> Duration {
    Duration::from_millis(clock::monotonic_ms())
}

#[cfg(test)]
mod tests {
    use dm_ddl::{SqlMode, table::parse_create};
    use dm_model::TableName;

    use super::*;

    #[test]
    fn only_a_sample_of_the_current_statement_extends_its_time_limit() {
        const LIMIT: Duration = Duration::from_secs(3600);

        let sql = "CREATE TABLE c (p INT, FOREIGN KEY (p) REFERENCES p (id) ON DELETE CASCADE)";
        let table_def = parse_create(sql, SqlMode::default()).unwrap().2;
        let link = Link::all(&TableName::new("s", "c"), &table_def).remove(0);
        let progress = Arc::new(CascadeProgress::default());
        let observer = progress.observer(Arc::new(link));

        observer.on_begin();
        assert!(!observer.was_running_within(LIMIT), "the target has not confirmed it");

        progress.0.lock().on_sample(None, now());
        assert!(observer.was_running_within(LIMIT));
        assert!(!observer.was_running_within(Duration::ZERO), "the sample is too old");

        observer.on_end(1);
        observer.on_begin();
        assert!(!observer.was_running_within(LIMIT), "the sample is of the previous statement");
    }
}
