//! Begins an [`Ownership`] of the target.
//!
//! An ownership starts with a takeover, and ends as soon as the target contradicts this worker's
//! state. The progress rows of the main stream belong to the binlog reader; those of the *control
//! stream* guard metadata writes and the DDL of merged tables.

mod cutover;
pub mod errant;
pub mod galera;
pub mod loaded_dump;
pub mod tool_tables;

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use dm_config::{SubtaskConfig, db::DbConfig, subtask::Rules};

use dm_feed::Source;
use dm_fence::{ProgressRow, Slicing, StreamId};
use dm_model::{
    ExponentialBackoff, Location,
    error::{Chain, Report, Retry},
};
use dm_mysql::{Connector, Purpose, capabilities, facts};
use dm_rules::{OtherSources, online_ddl::OnlineDdl};
use dm_runtime::shared::Answers;
use dm_store::fence::{
    Applier, FenceTarget, RowColumns, TakeoverOptions, TakeoverReport, appliers_present, take_over,
    task_fact,
};
use dm_translate::{Capabilities, Translator, encryption::Unencrypted};
use tracing::{debug, info};

use self::{errant::ErrantGtids, loaded_dump::Markers};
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
    /// an earlier owner holds its locks.
    pub async fn begin(
        context: &UnitContext,
        resolved: &ResolvedSubtask,
        validator: dm_validator::Handle,
    ) -> Result<Self, EarlyEnd> {
        let config = &resolved.config;
        let begun = Instant::now();
        let source =
            Source::connect(config, &context.cluster_id, context.cell.relay().clone()).await?;
        let target = Connector::new(&config.target, Purpose::Applier);
        let counts = Arc::clone(context.cell.metrics());

        let target = FenceTarget::new(
            &target,
            config.meta_schema.clone(),
            context.id.clone(),
            context.cluster_id.clone(),
            context.assignment.epoch,
            instance_uuid(),
            source.flavor,
        );
        let target = target.issued_by(&context.assignment.issuer.raft_group);
        let target = Arc::new(target.on_lost_commit(move |outcome| counts.lost_commit(outcome)));
        let options = TakeoverOptions {
            n_appliers: n_appliers(config),
            slicing: Slicing::FIRST,
            from_foreign_cluster: context.assignment.take_over,
            contents: RowColumns::Trusted,
        };

        // The source has answered already, so a start whose source is unreachable never holds a
        // start slot.
        let steps = Box::pin(async {
            let (supported, markers) = inspect_target(&target, config, context, begun).await?;
            let since = Instant::now();
            let takeover = take_over(&target, options).await?;
            context.cell.metrics().taken_over(since.elapsed(), takeover.taken.n_killed);
            markers.renew(&target, takeover.facts.run().uuid, &context.cell).await?;
            Ok::<_, EarlyEnd>((supported, takeover))
        });

        let address = format!("{}:{}", config.target.host, config.target.port);
        let (supported, mut takeover) = context.start_slot.begin(&address, steps).await?;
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
        })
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

/// What is read from the target before a takeover changes it.
struct Inspection {
    cutover_refusal: Option<Report>,
    /// The appliers of the main stream that have a progress row.
    present: Vec<u16>,
    /// How many progress rows the main stream must have, according to `dm_task_fact`.
    n_known: u16,
    supported: Capabilities,
    markers: Markers,
}

/// Makes the checks that must precede a takeover, and returns what the target supports and the
/// subtask's markers.
///
/// It fails if a cutover has ended the subtask, if a dump was loaded into the target, or if
/// progress rows were deleted. A takeover creates missing rows, so that could not be detected
/// afterwards. The target's capabilities are not queried if another subtask has done so since
/// `begun`.
async fn inspect_target(
    target: &FenceTarget,
    config: &SubtaskConfig,
    context: &UnitContext,
    begun: Instant,
) -> Result<(Capabilities, Markers), EarlyEnd> {
    /// The same number of attempts as a takeover makes to connect.
    const TRIES: u32 = 10;
    /// Subtasks that start together share the lists of collations and the probes of the parser.
    static SUPPORTED: Answers<DbConfig, Capabilities> = Answers::new();

    let mut n_tries = 0;
    let mut backoff = ExponentialBackoff::new(Duration::from_millis(100), Duration::from_secs(1));
    let Inspection { cutover_refusal, present, n_known, supported, markers } = loop {
        n_tries += 1;

        let asked = async {
            let mut conn = target.connector().for_purpose(Purpose::Check).connect().await?;
            let inspection = async {
                let present = appliers_present(&mut conn, target).await?;
                let ask = Box::pin(async {
                    let facts = facts(&mut conn).await?;
                    capabilities::of_target(&mut conn, &facts).await
                });
                let key = target.connector().config().clone();
                let supported =
                    Arc::unwrap_or_clone(SUPPORTED.get(key, begun.elapsed(), ask).await?);

                Ok::<_, dm_mysql::Error>(Inspection {
                    cutover_refusal: Box::pin(cutover::refusal(&mut conn, config)).await?,
                    present,
                    n_known: task_fact::load(&mut conn, target).await?.n_appliers,
                    supported,
                    markers: Box::pin(Markers::read(&mut conn, target, &context.cell)).await?,
                })
            }
            .await;

            // if the connection does not close, the server ends it
            let _ = conn.disconnect().await;
            inspection
        };

        match asked.await {
            Ok(inspection) => break inspection,
            Err(error) if n_tries < TRIES && error.retry() == Retry::Backoff => {
                debug!(
                    error = %Chain(&error),
                    n_tries,
                    "cannot inspect the target before the takeover, trying again"
                );
                context.start_slot.let_other_targets_pass();
                tokio::time::sleep(backoff.after_failure()).await;
            }
            Err(error) => return Err(error.into()),
        }
    };

    if let Some(report) = cutover_refusal.or_else(|| markers.refusal(target)) {
        return Err(report.into());
    }

    // Otherwise the subtask would start over, and write into tables that it has already filled.
    if present.is_empty() && context.cell.read().has_seen_checkpoint() {
        return Err(Failure::new(super::target::no_checkpoint(&target.meta_schema)).into());
    }

    match missing_applier(&present, n_known) {
        None => Ok((supported, markers)),
        Some(report) => Err(Failure::new(report).into()),
    }
}

/// One UUID for each process, for people who read the table of sessions.
fn instance_uuid() -> &'static str {
    use std::sync::OnceLock;
    static INSTANCE: OnceLock<String> = OnceLock::new();
    INSTANCE.get_or_init(|| uuid::Uuid::new_v4().to_string())
}
