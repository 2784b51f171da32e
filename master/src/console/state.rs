//! What the web console of one master keeps in memory between requests. Only the drafts of the
//! wizard for a new migration depend on the caller.

use std::{
    sync::{
        Arc, Weak,
        atomic::{AtomicI64, Ordering},
    },
    time::Duration,
};

use dm_proto::pb::{self, master_server::Master};
use dm_runtime::clock;
use dm_web::{page::task::Servers, status::LastKnown};
use parking_lot::Mutex;

use super::{cache::Cache, drafts::Drafts, dry_runs::DryRuns, failure::Failure, servers};
use crate::{authorization::Caller, context::Context, grpc::ApiService};

/// The status is also fetched while no page is open, because people open the console after
/// something has broken.
const REFRESH_INTERVAL: Duration = Duration::from_secs(5);

pub(super) struct Console {
    pub(super) api: ApiService,
    /// The caches have the task's name as their key.
    pub(super) tables: Cache<Vec<pb::ReportedTable>>,
    pub(super) copies: Cache<Vec<pb::CopyProgress>>,
    pub(super) servers: Cache<Servers>,
    /// Contains row values.
    pub(super) differences: Cache<pb::GetValidationErrorResponse>,
    pub(super) dry_runs: DryRuns,
    pub(super) drafts: Drafts,
    last_known: Mutex<LastKnown>,
    /// When a leader last sent the status of all tasks, or else when this master started.
    confirmed_ms: AtomicI64,
}

impl Console {
    pub(super) fn start(context: &Context) -> Arc<Self> {
        let console = Arc::new(Self {
            api: ApiService { context: context.clone() },
            tables: Cache::default(),
            copies: Cache::default(),
            servers: Cache::resting(servers::REST),
            differences: Cache::default(),
            dry_runs: DryRuns::default(),
            drafts: Drafts::default(),
            last_known: Mutex::default(),
            confirmed_ms: AtomicI64::new(clock::wall().0),
        });

        context.tasks.spawn("console", keep_fresh(Arc::downgrade(&console)));
        console
    }

    /// `query-status` of one task, or of all if `task` is empty, with the last known reports in
    /// place of missing ones.
    pub(super) async fn status(
        &self,
        caller: &Caller,
        task: &str,
    ) -> Result<pb::QueryStatusListResponse, Failure> {
        let request = pb::QueryStatusListRequest { name: task.to_owned(), sources: Vec::new() };
        let request = || dm_proto::cached_status::allow(caller.request(request.clone()));
        let mut status = self.api.query_status(request()).await?.into_inner();

        // A successful answer has a `msg` only if it comes from this master's own, possibly stale
        // state. If there is a leader by now, an election has just ended, so the request is
        // repeated.
        if status.result && !status.msg.is_empty() && self.api.context.cluster.leader().is_some() {
            status = self.api.query_status(request()).await?.into_inner();
        }

        let mut last_known = self.last_known.lock();
        let now_ms = clock::wall().0;
        if task.is_empty() && status.result && status.msg.is_empty() {
            last_known.record(status.clone(), now_ms);
            self.confirmed_ms.store(now_ms, Ordering::Relaxed);
        }
        last_known.complete(&mut status, now_ms);

        Ok(status)
    }

    pub(super) fn confirmed_ms(&self) -> i64 {
        self.confirmed_ms.load(Ordering::Relaxed)
    }
}

async fn keep_fresh(console: Weak<Console>) {
    loop {
        tokio::time::sleep(REFRESH_INTERVAL).await;
        let Some(console) = console.upgrade() else { return };
        let _retried_next_time = console.status(&Caller::master(&console.api.context), "").await;

        console.tables.forget_idle();
        console.drafts.forget_idle();
        console.dry_runs.forget_old();
        console.servers.forget_idle();
        console.copies.forget_idle();
        console.differences.forget_idle();
    }
}
