//! How a rollback by comparison catches up (ADR 110). `dm_cutover::repair` has the comparison
//! itself.
//!
//! Such a rollback has two migrations. Its own has the sides swapped, and blocks the target like
//! any cutover's source. The repair works with that of the cutover, whose rules say which tables
//! and columns were migrated.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use base64::{Engine, prelude::BASE64_STANDARD};
use dm_cutover::{
    Failure, Inventory, Migration, Result,
    proof::Data,
    repair::{self, Measurement, Recorded, Repair},
    reverse,
};
use dm_cutover_machine::{
    Event, Secret, Step,
    checklist::{Finding, Item, Severity, Topic},
};
use dm_cutover_rules::rollback_plan::{reverse_name, reverse_source_id};
use dm_model::{TableName, TaskName, human};
use dm_mysql::{addresses::locate, inspector::Inspector};
use dm_proto::pb;
use dm_state::{
    State,
    record::{ConfigText, CutoverRecord, SubtaskFiles},
};
use prost::Message;
use tokio::sync::watch;

use super::{LocalStatus, naming_blockers};
use crate::{
    context::Context,
    cutover::{
        acceptances,
        problem::DriverProblem,
        revocable::{self, tidb_servers},
        run::{self, Run},
        session,
    },
    jobs::Reconciler,
    leader::fence::{Foreign, remove_meta},
};

/// The file of a rollback's record with its plan.
const PLAN: &str = "repair-plan";
/// The file with the end of the former source's binlog before the first repair. It is in the record
/// of the cutover, because each attempt replaces that of the rollback.
const POSITION: &str = "before-repair";

/// The repair of one rollback, from its checklist to its commit point.
pub(in crate::cutover) struct Comparison {
    /// The cutover that is rolled back.
    record: Arc<CutoverRecord>,
    forward: Migration,
    repair: Repair,
}

/// Why the task of `forward` can never be rolled back by comparison.
pub(in crate::cutover) async fn obstacle(
    context: &Context,
    forward: &Migration,
) -> Result<Option<Failure>> {
    let inventory = Box::pin(Inventory::read(forward)).await?;
    Box::pin(reverse::incomparability(forward, &inventory, context.secret_key.as_ref())).await
}

/// The only subtask of the rollback's record: the target of `record` as a source.
pub(in crate::cutover) async fn swapped_files(
    context: &Context,
    record: &CutoverRecord,
) -> Result<SubtaskFiles> {
    let forward = revocable::migration(context, record)?;
    let baseline = record.cutover.files.get(repair::BASELINE).map_or("", String::as_str);
    let created = Box::pin(repair::created_tables(&forward, baseline)).await?;
    let mut files = Box::pin(swap(context, &forward, &created)).await?;

    // Any tidb-server can impose and lift the block, so the rollback must not depend on one.
    if tidb_servers::is_to_tidb(&record.cutover) {
        files.address = forward.target.address();
    }

    Ok(files)
}

/// As [`swapped_files`], if the target has got exactly the tables `created` since the cutover.
pub(super) async fn swap(
    context: &Context,
    forward: &Migration,
    created: &[TableName],
) -> Result<SubtaskFiles> {
    let task =
        Box::pin(reverse::swap_sides(forward, created, context.secret_key.as_ref())).await??;

    Ok(SubtaskFiles {
        source: task.source_id,
        address: locate(&forward.target).await?.address(),
        source_file: ConfigText::new(task.source_file),
        task_file: ConfigText::new(task.task_file),
    })
}

/// The plan of the rollback `record`, without misfits.
pub(in crate::cutover) fn stored_plan(record: &CutoverRecord) -> Option<pb::RepairPlan> {
    let bytes = BASE64_STANDARD.decode(record.cutover.files.get(PLAN)?).ok()?;
    pb::RepairPlan::decode(bytes.as_slice()).ok()
}

/// Where the binlog ended before the first repair, for a cutover or one of its rollbacks.
pub(in crate::cutover) fn stored_position(state: &State, record: &CutoverRecord) -> Option<String> {
    let forward = &state.cutover(record.subject())?.cutover;
    forward.files.get(POSITION).filter(|_| forward.id <= record.cutover.id).cloned()
}

/// The cutover that the rollback with this `migration` takes back.
pub(super) fn forward_record(state: &State, migration: &Migration) -> Result<Arc<CutoverRecord>> {
    let name = reverse_name(migration.task.as_str());
    let record = TaskName::parse(name.as_str())
        .ok()
        .and_then(|task| state.revocable_cutover(&task).cloned());
    Ok(record.ok_or(DriverProblem::NotCutOver { task: name })?)
}

impl Comparison {
    /// Evaluates the safeguards and compares all rows, for the item Data. Changes nothing.
    pub(in crate::cutover) async fn check(
        status: &LocalStatus<'_>,
        migration: &Migration,
        progress: watch::Sender<String>,
    ) -> Result<(Self, Data)> {
        let record = forward_record(&status.leading.cluster.local(), migration)?;
        let cutover = &record.cutover;
        let point = record.cutover.commit_point.clone().unwrap_or_default();

        let forward = run::migration(
            status.context,
            &cutover.task,
            &record.subtasks,
            cutover.options.clone(),
            progress,
        )?;
        let baseline = cutover.files.get(repair::BASELINE).map_or("", String::as_str);
        let identity = cutover.files.get(repair::IDENTITY).map(String::as_str);
        let recorded = Recorded { point: &point, programs: &cutover.programs, baseline, identity };
        let mut repair =
            Box::pin(Repair::plan(&forward, recorded, &migration.options.losses)).await?;

        let mut findings = Vec::new();
        let mut summary = "The rows were not compared.".to_owned();

        // The operator needs the plan to decide about a loss.
        let allows_plan = |finding: &Finding| {
            finding.severity != Severity::Fatal || finding.open_loss().is_some()
        };
        if repair.findings().iter().all(allows_plan) {
            let worker = worker(status.context, &record)?;
            let Measurement { tally, elapsed } =
                Box::pin(repair.measure(&forward, &worker)).await?;
            let pause = human::duration(elapsed);
            summary = format!(
                "The former source needs {tally}. The comparison took {pause}; \
                 writes will pause about as long."
            );
            findings.extend(too_slow(migration, elapsed));
        }

        findings.extend_from_slice(repair.findings());
        let item = Item::new(Topic::Data, summary, findings)
            .with_evidence("the differences, but not every safeguard");

        let data = Data { item, tables: Vec::new() };
        Ok((Self { record, forward, repair }, data))
    }

    /// The plan of the rollback `back`. Its misfits contain row values.
    pub(in crate::cutover) fn to_plan(&self, back: &Migration) -> pb::RepairPlan {
        let mut plan = self.repair.to_plan();
        if !plan.losses.is_empty() {
            plan.lose_command =
                acceptances::compare_command(back, back.options.max_downtime_ms, &plan.losses);
        }
        plan
    }

    /// Row values stay out of the Raft log.
    pub(in crate::cutover) async fn store_plan(&self, run: &Run<'_>) -> Result<()> {
        let plan = pb::RepairPlan { misfits: Vec::new(), ..self.to_plan(&run.migration) };
        run.store(PLAN, &BASE64_STANDARD.encode(plan.encode_to_vec())).await
    }

    /// [`Step::Repair`]. Whatever else writes to the former source is stopped first.
    pub(in crate::cutover) async fn first_pass(&mut self, run: &Run<'_>) -> Result<()> {
        let cutover = &self.record.cutover;
        let back = &run.migration;
        if cutover.has_entered(Step::Reverse) {
            back.say("reverse replication to stop");
            run.stop_task(&back.task, &reverse_source_id(cutover.task.as_str())).await?;
            // Its worker may not have noticed that, if an earlier attempt has deleted the task.
            let subtasks: Vec<_> =
                back.sources.iter().map(|source| source.config.clone()).collect();
            Box::pin(remove_meta(run.leading, &subtasks, Foreign::Refuse)).await?;

            // Restored masters would start it at the commit point again.
            run.mark_cut_over(true).await?;
        }

        let block = cutover.plan.blocks.first().ok_or(DriverProblem::Reconfigured)?;
        let mut session = session::target(run).await?;
        if !cutover.files.contains_key(POSITION)
            && let Some(end) = session.binlog_end().await?
        {
            let gtids = end.gtid.as_ref().map(ToString::to_string).unwrap_or_default();
            let text = Secret(format!("{} {gtids}", end.position).trim_end().to_owned());
            let file = Event::File { name: POSITION.to_owned(), offset: 0, text };
            run::propose(run.leading, cutover, file).await?;
        }

        naming_blockers(
            &self.forward,
            Box::pin(self.repair.begin(&self.forward, &mut session, block, &BTreeSet::new())),
        )
        .await?;

        let worker = worker(run.context, &self.record)?;
        naming_blockers(
            &self.forward,
            Box::pin(self.repair.first_pass(&self.forward, &mut session, &worker)),
        )
        .await
        .map(drop)
    }

    /// [`Step::Drain`]. `session` is the fenced one on the former source.
    pub(in crate::cutover) async fn finish(
        &mut self,
        run: &Run<'_>,
        session: &mut Inspector,
    ) -> Result<()> {
        let worker = worker(run.context, &self.record)?;
        naming_blockers(
            &self.forward,
            Box::pin(self.repair.finish(&self.forward, session, &worker)),
        )
        .await
        .map(drop)
    }
}

fn worker<'a>(context: &'a Context, record: &'a CutoverRecord) -> Result<Reconciler<'a>> {
    Ok(Reconciler { context, files: record.subtasks.first().ok_or(DriverProblem::Reconfigured)? })
}

/// The finding if a comparison that takes `elapsed` exceeds `--max-downtime`. It suggests twice
/// that time.
fn too_slow(migration: &Migration, elapsed: Duration) -> Option<Finding> {
    let limit = Duration::from_millis(migration.options.max_downtime_ms);
    let problem =
        DriverProblem::TooSlow { took: human::duration(elapsed), limit: human::duration(limit) };
    let suggested_ms = (2 * elapsed.as_secs() + 2) * 1000;
    let command = acceptances::compare_command(migration, suggested_ms, &[]);
    (elapsed >= limit).then(|| Finding::new(Severity::Fatal, &problem).with_command(command))
}
