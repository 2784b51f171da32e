//! A check that runs in the background, so that no request has to last as long as it does.
//!
//! The check is `dmctl check-statements`, which tries the application's statements in the target. A
//! log is a workload that dmctl has read from a server's log file and uploaded. `Proxied` is the
//! workload that the task's proxies have recorded.

use std::{
    collections::{BTreeMap, HashMap},
    io::{BufReader, Read},
    sync::{Arc, OnceLock},
    time::Duration,
};

use dm_config::task::throttle::Throttle;
use dm_cutover::{Address, Inventory, Migration, proof::TaskStatus};
use dm_model::{SourceId, TaskName, UnixMillis};
use dm_statement::verdict::Report;
use dm_workload::{Recorded, Workload};
use flate2::read::GzDecoder;
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use crate::{Proxied, Request};

/// The `throttle` section of each subtask's file.
pub type Throttles = BTreeMap<SourceId, Throttle>;

/// The last [`Job`] of each task, or its last [`Mirror`](crate::mirror::Mirror). Each has a token
/// that stops it.
pub struct Jobs<J = Job>(Mutex<HashMap<TaskName, Arc<J>>>);

/// One check of a task's statements.
pub struct Job {
    /// Identifies the job among those of all leaders.
    pub id: u64,
    /// `None`: the workload comes from the proxies or `performance_schema`.
    pub log: Option<Arc<Workload>>,
    /// Ends [`run`](Self::run), and closes its connections.
    pub cancel: CancellationToken,
    pub(crate) began_at: UnixMillis,
    pub(crate) progress: watch::Sender<String>,
    /// The report with the target's address, or the text of an error.
    pub(crate) outcome: OnceLock<Result<(Report, Address), String>>,
}

impl<J> Default for Jobs<J> {
    fn default() -> Self {
        Self(Mutex::default())
    }
}

impl<J: AsRef<CancellationToken>> Jobs<J> {
    /// Stops the task's previous job, so that at most one loads its servers.
    pub fn replace(&self, task: TaskName, job: Arc<J>) {
        if let Some(previous) = self.0.lock().insert(task, job) {
            J::as_ref(&previous).cancel();
        }
    }

    pub fn last(&self, task: &TaskName) -> Option<Arc<J>> {
        self.0.lock().get(task).cloned()
    }

    /// Stops the jobs of tasks that no longer exist, and discards their logs and reports.
    pub fn retain(&self, exists: impl Fn(&TaskName) -> bool) {
        self.0
            .lock()
            .extract_if(|task, _| !exists(task))
            .for_each(|(_, job)| J::as_ref(&job).cancel());
    }
}

impl AsRef<CancellationToken> for Job {
    fn as_ref(&self) -> &CancellationToken {
        &self.cancel
    }
}

impl Job {
    /// `progress` is the channel of the [`Migration`] that [`run`](Self::run) will get.
    pub fn new(
        id: u64,
        began_at: UnixMillis,
        log: Option<Arc<Workload>>,
        progress: watch::Sender<String>,
        cancel: CancellationToken,
    ) -> Self {
        Self { id, log, cancel, began_at, progress, outcome: OnceLock::new() }
    }

    /// Checks the statements for about `time_limit` at most, and keeps the report or the error.
    pub async fn run(
        &self,
        migration: &Migration,
        status: &impl TaskStatus,
        throttles: Throttles,
        proxied: Proxied,
        time_limit: Duration,
    ) {
        // A job without an outcome counts as running until it is cancelled, so a panic must cancel
        // it.
        let _ends = self.cancel.drop_guard_ref();
        let check = async {
            migration.say("the list of tables");
            let inventory = Inventory::read(migration).await?;
            let request = Request { workload: self.log.as_deref(), proxied, time_limit, throttles };
            crate::check(migration, &inventory, status, request).await
        };
        if let Some(result) = self.cancel.run_until_cancelled(Box::pin(check)).await {
            let result = result.map_err(|failure| failure.to_report().to_string());
            self.outcome.get_or_init(|| result.map(|report| (report, migration.target_address())));
        }
    }
}

/// Reads the `workload` of a request: gzipped JSON. `None` if it is malformed or too large; the
/// parser's message is dropped, because it can quote a value.
pub fn decode_log(bytes: &[u8]) -> Option<Workload> {
    serde_json::from_reader(unzip(bytes)).ok()
}

/// Merges the answers of the proxies, which are given by name. Each is a [`Recorded`] as gzipped
/// JSON.
pub fn decode_proxied(mut answers: Vec<(String, Option<impl AsRef<[u8]>>)>) -> Proxied {
    answers.sort_by(|a, b| a.0.cmp(&b.0));
    let mut proxied = Proxied::default();
    for (name, answer) in answers {
        let recorded: Option<Recorded> =
            answer.and_then(|bytes| serde_json::from_reader(unzip(bytes.as_ref())).ok());
        let Some(Recorded { workload, period_ms, follows_restart }) = recorded else {
            proxied.silent.push(name);
            continue;
        };

        let period = Duration::from_millis(period_ms);
        if follows_restart {
            proxied.restarted.push((name.clone(), period));
        }

        if workload.n_calls() > 0 {
            proxied.workload.merge(&workload);
            proxied.names.push(name);
            proxied.period = Some(proxied.period.map_or(period, |others| others.min(period)));
        }
    }

    proxied
}

fn unzip(bytes: &[u8]) -> impl Read {
    BufReader::new(GzDecoder::new(bytes).take(dm_proto::MAX_MESSAGE_BYTES as u64))
}
