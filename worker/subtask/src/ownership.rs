//! Begins an [`Ownership`] of the target.
//!
//! An ownership starts with a takeover, and ends as soon as the target contradicts this worker's
//! state. The progress rows of the main stream belong to the binlog reader; those of the control
//! stream guard metadata writes and the DDL of merged tables.

mod cutover;
pub mod errant;
pub mod galera;
pub mod loaded_dump;
mod start_connections;
pub mod tool_tables;

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use dm_config::{SubtaskConfig, db::DbConfig, subtask::Rules};

use dm_feed::Source;
use dm_fence::{ProgressRow, Slicing, StreamId};
use dm_model::{
    ExponentialBackoff, Flavor, Location,
    error::{Chain, Retry},
};
use dm_mysql::{Purpose, batch, capabilities};
use dm_rules::{OtherSources, online_ddl::OnlineDdl};
use dm_runtime::shared::Answers;
use dm_store::fence::{
    Applier, FenceTarget, RowColumns, TakeoverOptions, TakeoverReport, appliers_present, take_over,
    task_fact,
};
use dm_translate::{Capabilities, Translator, encryption::Unencrypted};
use futures::{TryFutureExt as _, future::BoxFuture};
use tokio::sync::watch;
use tracing::{debug, info};

use self::{errant::ErrantGtids, loaded_dump::Markers, start_connections::StartConnections};
use crate::{
    config::{ResolvedSubtask, checks_foreign_keys, n_appliers},
    context::UnitContext,
    end::{EarlyEnd, Failure},
    target::{missing_applier, writer::Writer},
};

/// The period in which this worker may write to the target for a subtask, and what all its units
/// use.
#[derive(Debug)]
pub struct Ownership {
    pub context: UnitContext,
    /// When this start began, which is before it waited for a start slot.
    pub begun: Instant,
    pub config: SubtaskConfig,
    pub rules: Rules,
    pub online_ddl: Option<OnlineDdl>,
    /// The rules of the task's other sources, and of those that it has lost.
    pub others: OtherSources,
    pub source: Source,
    pub target: Arc<FenceTarget>,
    /// The result of the takeover. Its `rows` are only those of the main stream.
    pub takeover: TakeoverReport,
    /// The progress rows of [`StreamId::CONTROL`]. They are created when a table first needs them,
    /// so the list may be empty.
    pub control_rows: Vec<ProgressRow>,
    pub translator: Arc<Translator>,
    /// `None` if the task has no full copy.
    pub copy: Option<FullCopy>,
    pub validator: dm_validator::Handle,
    pub errant: ErrantGtids,
    connections: StartConnections,
}

/// What replication and validation have to know of the full copy.
#[derive(Debug)]
pub struct FullCopy {
    /// The snapshot position of the copy's first read view. It is empty only if the source has no
    /// binlog (mode `full`).
    pub location: Location,
    /// The copy was incomplete when this ownership began.
    pub is_fresh: bool,
    /// Rows or indexes are still missing. Replication runs the remaining rounds.
    pub is_running: bool,
}

impl Ownership {
    /// Connects to both sides and takes the target over. It waits for a start slot, and as long as
    /// an earlier owner holds its locks. No connection to the target is opened before
    /// `is_target_watched` is ready.
    pub async fn begin(
        context: &UnitContext,
        resolved: &ResolvedSubtask,
        validator: dm_validator::Handle,
        is_target_watched: impl Future<Output = ()> + Send,
    ) -> Result<Self, EarlyEnd> {
        let config = &resolved.config;
        let begun = Instant::now();
        let connections = StartConnections::new(resolved);

        let flavor = watch::Sender::new(None);
        let on_flavor = |found| {
            flavor.send_replace(Some(found));
        };
        let source = Box::pin(Source::connect_with(
            connections.source.clone(),
            config,
            &context.cluster_id,
            context.cell.relay().clone(),
            &on_flavor,
        ));

        // The takeover waits for the source's first answer, so a start whose source is unreachable
        // never holds a start slot.
        let takeover = Box::pin(async {
            is_target_watched.await;
            connections.prepare_target().await?;
            let flavor = when_known(&flavor).await;
            take_target(context, config, &connections, flavor, begun).await
        });

        let (source, (target, supported, mut takeover)) =
            futures::try_join!(source.err_into::<EarlyEnd>(), takeover)?;
        let translator = Translator::new(
            Capabilities::clone(&source.capabilities),
            supported,
            config.collation.into(),
        );
        let translator = Arc::new(
            translator
                .with_binary_columns(&config.binary_columns)
                .with_table_ids(&config.table_ids)
                .with_unencrypted(Unencrypted::accepted_if(
                    config.target.accept_unencrypted_tables,
                )),
        );

        let control_rows = takeover
            .taken
            .rows
            .iter()
            .filter(|row| row.stream == StreamId::CONTROL)
            .cloned()
            .collect();

        takeover.taken.rows.retain(|row| row.stream == StreamId::MAIN);
        info!(
            location = %takeover.taken.resume.location,
            low_watermark = %takeover.taken.resume.low_watermark,
            n_killed = takeover.taken.n_killed,
            "target taken over"
        );

        let ResolvedSubtask { config, rules, online_ddl, others, .. } = resolved.clone();
        let context = context.clone();

        Ok(Self {
            context,
            begun,
            config,
            rules,
            online_ddl,
            others,
            source,
            target,
            takeover,
            control_rows,
            translator,
            copy: None,
            errant: ErrantGtids::default(),
            validator,
            connections,
        })
    }

    /// Lets the next start of this worker begin, and closes the connections that only the start has
    /// needed. It may be called again.
    pub fn end_start(&self) {
        self.context.start_slot.end();
        self.connections.close();
    }

    /// Whether replication has to change child rows itself: the source does not log what its
    /// foreign keys change, and the target does not check foreign keys.
    pub fn applies_cascades(&self) -> bool {
        !self.source.facts.logs_cascades && !checks_foreign_keys(&self.config)
    }

    /// Writes through an applier of this ownership; `row` is its progress row as it is in the
    /// target.
    pub fn writer(&self, row: ProgressRow) -> Writer {
        Writer::new(
            Applier::new(Arc::clone(&self.target), row.stream, row.applier, &self.takeover),
            row,
        )
    }

    /// Replaces the main stream's progress rows, and the resume position that follows from them.
    /// Call it after a [`Writer`] has committed through one of them: the next applier must expect
    /// the new `row_version`, or its fence would fail.
    pub fn set_progress_rows(&mut self, rows: &[ProgressRow]) {
        if let Some(resume) = dm_fence::resume(rows, StreamId::MAIN) {
            self.takeover.taken.rows = rows.to_vec();
            self.takeover.taken.resume = resume;
        }
    }
}

async fn when_known(flavor: &watch::Sender<Option<Flavor>>) -> Flavor {
    let known = flavor.subscribe().wait_for(Option::is_some).await.ok().and_then(|it| *it);
    known.expect("invariant: the sender outlives this call")
}

/// Waits for a start slot, and takes the target over. Also returns what the target supports.
async fn take_target(
    context: &UnitContext,
    config: &SubtaskConfig,
    connections: &StartConnections,
    flavor: Flavor,
    begun: Instant,
) -> Result<(Arc<FenceTarget>, Capabilities, TakeoverReport), EarlyEnd> {
    let counts = Arc::clone(context.cell.metrics());
    let target = FenceTarget::new(
        &connections.target,
        config.meta_schema.clone(),
        context.id.clone(),
        context.cluster_id.clone(),
        context.assignment.epoch,
        instance_uuid(),
        flavor,
    );
    let target = target.issued_by(&context.assignment.issuer.raft_group);
    let target = Arc::new(target.on_lost_commit(move |outcome| counts.lost_commit(outcome)));
    let options = TakeoverOptions {
        n_appliers: n_appliers(config),
        slicing: Slicing::FIRST,
        from_foreign_cluster: context.assignment.take_over,
        contents: RowColumns::Trusted,
    };

    let steps = Box::pin(async {
        connections.open();
        let markers = inspect_target(&target, config, context).await?;

        let takeover = Box::pin(async {
            let since = Instant::now();
            let takeover = take_over(&target, options).await?;
            context.cell.metrics().taken_over(since.elapsed(), takeover.taken.n_killed);
            markers.renew(&target, takeover.facts.run().uuid, &context.cell).await?;
            Ok::<_, EarlyEnd>(takeover)
        });
        let supported = with_retries(context, || Box::pin(ask_capabilities(&target, begun)));
        futures::try_join!(takeover, supported.err_into())
    });

    let address = format!("{}:{}", config.target.host, config.target.port);
    let (takeover, supported) = context.start_slot.begin(&address, steps).await?;

    Ok((target, supported, takeover))
}

/// The target is not queried if another subtask has done so since `begun`.
async fn ask_capabilities(target: &FenceTarget, begun: Instant) -> dm_mysql::Result<Capabilities> {
    /// Subtasks that start together share the lists of collations and the trials of the parser.
    static SUPPORTED: Answers<DbConfig, Capabilities> = Answers::new();

    let ask = Box::pin(async {
        let mut conn = target.connector().for_purpose(Purpose::Check).borrow().await?;
        let facts = conn.facts().await?;
        let supported = capabilities::of_target(&mut conn, &facts).await?;
        conn.give_back().await;
        Ok(supported)
    });

    let key = target.connector().config().clone();
    SUPPORTED.get(key, begun.elapsed(), ask).await.map(Arc::unwrap_or_clone)
}

/// Repeats a read of the target after errors that may pass.
async fn with_retries<'a, T>(
    context: &UnitContext,
    read: impl Fn() -> BoxFuture<'a, dm_mysql::Result<T>>,
) -> dm_mysql::Result<T> {
    /// The same number of attempts as a takeover makes to connect.
    const TRIES: u32 = 10;

    let mut n_tries = 0;
    let mut backoff = ExponentialBackoff::new(Duration::from_millis(100), Duration::from_secs(1));
    loop {
        n_tries += 1;
        match read().await {
            Err(error) if n_tries < TRIES && error.retry() == Retry::Backoff => {
                debug!(error = %Chain(&error), n_tries, "cannot inspect the target, trying again");
            }
            answer => return answer,
        }

        context.start_slot.let_other_targets_pass();
        tokio::time::sleep(backoff.after_failure()).await;
    }
}

/// Makes the checks that must precede a takeover, and returns the subtask's markers.
///
/// It fails if a cutover has ended the subtask, if a dump was loaded into the target, or if
/// progress rows were deleted. A takeover creates missing rows, so that could not be detected
/// afterwards.
async fn inspect_target(
    target: &FenceTarget,
    config: &SubtaskConfig,
    context: &UnitContext,
) -> Result<Markers, EarlyEnd> {
    let (present, cutover_refusal, facts, markers) = with_retries(context, || {
        Box::pin(async {
            let mut borrowed = target.connector().borrow().await?;
            let conn = &mut borrowed;
            let found = batch!(conn =>
                appliers_present(conn, target),
                cutover::refusal(conn, config),
                task_fact::load(conn, target),
                Markers::read(conn, target, &context.cell),
            )?;

            borrowed.give_back().await;
            Ok(found)
        })
    })
    .await?;

    if let Some(report) = cutover_refusal.or_else(|| markers.refusal(target)) {
        return Err(report.into());
    }

    // Otherwise the subtask would start over, and write into tables that it has already filled.
    if present.is_empty() && context.cell.read().has_seen_checkpoint() {
        return Err(Failure::new(super::target::no_checkpoint(&target.meta_schema)).into());
    }

    match missing_applier(&present, facts.n_appliers) {
        None => Ok(markers),
        Some(report) => Err(Failure::new(report).into()),
    }
}

/// One UUID for each process, for people who read the table of sessions.
fn instance_uuid() -> &'static str {
    use std::sync::OnceLock;
    static INSTANCE: OnceLock<String> = OnceLock::new();
    INSTANCE.get_or_init(|| uuid::Uuid::new_v4().to_string())
}
