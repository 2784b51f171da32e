//! Suspends tables while the target executes a long DDL on them, such as `ADD INDEX`, so that the
//! other tables keep replicating. The tables resume when the DDL has finished.
//!
//! Suspending tables restarts the stream, but the applier with the DDL is left behind to wait for
//! it. The DDL of a merged table may belong to another worker, so it is found by its intent. `core`
//! is the coordinator.

use std::{collections::BTreeSet, time::Duration};

use dm_fence::{SequenceNumber, StreamId};
use dm_model::{TableName, error::Chain};
use dm_mysql::{Purpose, connector::background};
use dm_replication::{
    coordinator::{Coordinator, FIRST_EXECUTION_NUMBER, LONG_DDL},
    engine::Blocked,
};
use dm_store::fence::intent;
use dm_subtask::{end::EarlyEnd, log_field, ownership::Ownership};
use tokio::{
    sync::mpsc,
    time::{Instant, timeout},
};
use tracing::{debug, info};

use super::Streams;
use crate::applier::LeftDdl;

/// The interval at which the DDLs of merged tables are polled, and the timeout of one poll.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

#[derive(Debug)]
pub(super) struct LongDdls {
    pub(super) left_tx: mpsc::UnboundedSender<LeftDdl>,
    left_rx: mpsc::UnboundedReceiver<LeftDdl>,
    left: Vec<LeftDdl>,
    /// The DDLs for which tables wait: those of streams, and those of merged tables.
    awaited: BTreeSet<SequenceNumber>,
    awaited_merged: BTreeSet<SequenceNumber>,
    polled_at: Option<Instant>,
}

impl LongDdls {
    pub(super) fn new() -> Self {
        let (left_tx, left_rx) = mpsc::unbounded_channel();
        Self {
            left_tx,
            left_rx,
            left: Vec::new(),
            awaited: BTreeSet::new(),
            awaited_merged: BTreeSet::new(),
            polled_at: None,
        }
    }

    /// Adds to `query-status` the DDLs of left-behind appliers, unless a running stream already
    /// lists them.
    pub(super) fn show(&self, texts: &mut Vec<String>) {
        for ddl in &self.left {
            if !texts.iter().any(|text| text.starts_with(&ddl.shown.statement)) {
                texts.extend(ddl.text());
            }
        }
    }

    /// Closes the connections that wait for DDLs of these target tables.
    pub(super) async fn give_up(&mut self, is_given_up: impl Fn(&TableName) -> bool) {
        self.receive();
        for ddl in
            self.left.extract_if(.., |ddl| is_given_up(&ddl.shown.target)).collect::<Vec<_>>()
        {
            ddl.end().await;
        }
    }

    /// Closes all waiting connections. A running DDL continues in the target, and the next owner
    /// adopts it.
    pub(super) async fn close(&mut self) {
        self.give_up(|_| true).await;
    }

    /// Collects newly left-behind appliers, and drops the finished ones. A restarted stream adopts
    /// a running DDL; that second waiter is dropped.
    fn receive(&mut self) {
        self.left.retain_mut(|ddl| !ddl.is_over());
        while let Ok(ddl) = self.left_rx.try_recv() {
            let is_same = |known: &LeftDdl| {
                (known.shown.number, &known.shown.statement)
                    == (ddl.shown.number, &ddl.shown.statement)
            };
            if !(ddl.shown.is_adopted && self.left.iter().any(is_same)) {
                self.left.push(ddl);
            }
        }
    }
}

impl Streams {
    /// Suspends the tables that a long DDL blocks, and releases those whose DDL has finished.
    pub(super) async fn steer_long_ddls(&mut self) -> Result<(), EarlyEnd> {
        let is_main_awaited = self
            .running
            .handles()
            .any(|it| matches!(it.status.blocked_on, Some(Blocked::SchemaDdl(_))));
        for stream in self.running.ids() {
            self.leave_stream(stream, is_main_awaited).await?;
        }

        self.long_ddls.receive();
        let LongDdls { left, awaited, .. } = &mut self.long_ddls;
        end_waits(&mut self.core, awaited, left.iter().map(|ddl| ddl.shown.number).collect());

        self.follow_merged_tables().await
    }

    /// Suspends the tables that the long DDLs of `stream` block, if the coordinator selects any.
    /// `is_main_awaited`: a catch-up stream is waiting for the main stream's progress, and so for
    /// these DDLs too.
    async fn leave_stream(
        &mut self,
        stream: StreamId,
        is_main_awaited: bool,
    ) -> Result<(), EarlyEnd> {
        let Some(handle) = self.running.get(stream) else { return Ok(()) };
        let ddls = handle.waits.long_ddls.clone();
        if self.core.long_ddl_planner().leaving(stream, &ddls, is_main_awaited).is_empty() {
            return Ok(());
        }

        // Suspending needs the control connection. Creating it loads table definitions, which may
        // reveal more foreign keys, so the tables are selected again.
        self.begin_control().await?;
        let mut tables = Vec::new();
        for wait in self.core.long_ddl_planner().leaving(stream, &ddls, is_main_awaited) {
            info!(
                tables = log_field::list(&wait.tables),
                number = %wait.number,
                "tables wait alone for a long DDL"
            );
            tables.extend(wait.tables.iter().cloned());
            self.long_ddls.awaited.insert(wait.number);
            self.core.wait_for_ddl(wait);
        }

        self.take_out(tables).await
    }

    /// Suspends shards that a DDL on their merged table blocks. In MySQL and MariaDB, its table
    /// lock blocks their writes and so their whole batches. TiDB only blocks the rows that a step
    /// of the DDL has locked.
    async fn follow_merged_tables(&mut self) -> Result<(), EarlyEnd> {
        let is_held_up = self.running.handles().any(|handle| handle.waits.has_slow_batch);
        let may_be_locked = is_held_up && self.config.merges.is_sharded;
        let is_due = self.long_ddls.polled_at.is_none_or(|at| at.elapsed() >= POLL_INTERVAL);

        // Poll only if a slow batch suggests a lock, or if suspended shards wait for a DDL to
        // finish.
        if !is_due || !may_be_locked && self.long_ddls.awaited_merged.is_empty() {
            return Ok(());
        }

        // A poll that no table waits for is a background login, which is not sent while the
        // password is known to be refused.
        let is_optional = self.long_ddls.awaited_merged.is_empty();
        let running = background::run_if(is_optional, merged_ddls(&self.ownership)).await;
        self.long_ddls.polled_at = Some(Instant::now());
        let Some(running) = running else { return Ok(()) };

        end_waits(
            &mut self.core,
            &mut self.long_ddls.awaited_merged,
            running.iter().map(|it| it.0).collect(),
        );

        if !may_be_locked {
            return Ok(());
        }

        let mut tables = Vec::new();
        for (number, target, statement) in running {
            let wait = self.core.long_ddl_planner().shards_behind(number, statement, &target);
            if wait.tables.is_empty() {
                continue;
            }

            info!(%target, "shards wait alone for a long DDL of their target");
            tables.extend(wait.tables.iter().cloned());
            self.long_ddls.awaited_merged.insert(number);
            self.core.wait_for_ddl(wait);
        }

        self.take_out(tables).await
    }

    /// Suspends those of `tables` that a stream is still applying.
    async fn take_out(&mut self, mut tables: Vec<TableName>) -> Result<(), EarlyEnd> {
        tables.retain(|table| self.core.stream_of(table).is_some());
        if tables.is_empty() {
            Ok(())
        } else {
            Box::pin(self.suspend(&tables, Vec::new(), |_| {})).await
        }
    }
}

/// Lets the tables resume whose `awaited` DDL is no longer `running`.
fn end_waits(
    core: &mut Coordinator,
    awaited: &mut BTreeSet<SequenceNumber>,
    running: BTreeSet<SequenceNumber>,
) {
    awaited.difference(&running).for_each(|number| core.ddl_ended(*number));
    awaited.retain(|number| running.contains(number));
}

/// The long-running DDLs of merged tables. `None` if the query fails; handling an outage is left to
/// the appliers.
async fn merged_ddls(ownership: &Ownership) -> Option<Vec<(SequenceNumber, TableName, String)>> {
    let target = &ownership.target;
    let poll = async {
        let mut conn = target.connector().for_purpose(Purpose::Check).connect().await?;
        let product = ownership.takeover.facts.product();
        let running = intent::running_in_task(
            &mut conn,
            target,
            product,
            FIRST_EXECUTION_NUMBER,
            LONG_DDL / 2,
        )
        .await;
        let _closed = conn.disconnect().await;

        running
    };

    let polled = timeout(POLL_INTERVAL, poll).await.ok()?;
    polled
        .inspect_err(|error| debug!(error = %Chain(error), "cannot look for DDLs of merged tables"))
        .ok()
}
