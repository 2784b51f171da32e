//! Evaluates the checklist, for a dry run and for the first step of a cutover. Changes no table,
//! account or setting.
//!
//! A cutover's verdict comes from an evaluation after validation has finished, because accounts,
//! settings and sessions may change while that runs. An earlier evaluation serves only to refuse
//! early. The items share no cache of definitions: the schema's fingerprint notices only DDL that
//! follows it, and reading in batches makes a fresh read cheap.
//!
//! `Migration` is the subject of the cutover, and `migration.say` reports what it waits for. A
//! rollback is evaluated as a cutover of the opposite task, so its targets are the former sources;
//! a `Part` covers one of them. The fingerprint is a hash of the sources' definitions, by which a
//! later step notices DDL.

pub(super) mod comparison;
pub(super) mod mirror;
mod part;

use std::sync::Arc;

use dm_config::TaskConfig;
use dm_cutover::{
    Inventory, Migration, Result, checklist,
    proof::{self, Data, Effort, TaskStatus},
    reverse, write_block,
};
use dm_cutover_machine::{
    Cutover, Options, Step,
    checklist::{Checklist, Finding, Item, Topic},
    options::Reverse,
    plan::{Plan, Program},
    rollback::Method,
};
use dm_cutover_rules::{known_servers::Absent, rollback_plan::reverse_name};
use dm_model::{TaskName, error::Chain};
use dm_proto::pb;
use dm_state::{
    State,
    record::{CutoverRecord, DesiredStage},
};
use dm_statement_check::Throttles;
use tokio::sync::watch;

pub(super) use self::part::Part;
use self::part::{Merged, Reviewed};
use super::{
    revocable::{self, tidb_servers},
    run,
};
use crate::{
    api::{self, StateView},
    context::Context,
    leader::fence::config_of,
    leader_state::LeaderState,
};

pub(super) struct Evaluation {
    pub(super) checklist: Checklist,
    pub(super) tables: Vec<pb::ComparedTable>,
    /// The name and the SQL text of each script for the operator.
    pub(super) scripts: Vec<(String, String)>,
    pub(super) plan: Plan,
    /// The views and stored programs that the cutover creates, enables or drops.
    pub(super) programs: Vec<Program>,
    /// One for each target.
    pub(super) parts: Vec<Part>,
    pub(super) inventory: Arc<Inventory>,
    pub(super) target_only_accounts: Vec<String>,
    /// In a rollback from TiDB, the tidb-servers whose sessions DM cannot end.
    pub(super) absent: Absent,
}

/// The task's status as the leader has it.
pub(super) struct LocalStatus<'a> {
    pub(super) context: &'a Context,
    pub(super) leading: &'a Arc<LeaderState>,
    pub(super) task: &'a TaskName,
}

impl TaskStatus for LocalStatus<'_> {
    async fn status(&self) -> pb::QueryStatusListResponse {
        let view =
            StateView::Fresh { state: self.leading.cluster.local(), leading: self.leading.clone() };
        let request =
            pb::QueryStatusListRequest { name: self.task.to_string(), sources: Vec::new() };
        let status = api::status::query(self.context, &view, request);

        status.unwrap_or_else(|error| pb::QueryStatusListResponse {
            msg: Chain(&error).to_string(),
            ..Default::default()
        })
    }

    fn locks(&self) -> Vec<dm_shard::LockView> {
        let state = self.leading.cluster.local();
        let locks = state.task(self.task).and_then(|task| task.locks.as_ref());
        locks.map_or_else(Vec::new, |locks| locks.list())
    }

    async fn compare_idle(&self, source: &dm_cutover::Source) -> Result<()> {
        let compared = Box::pin(crate::jobs::compare_idle(self.context, &source.config.id)).await?;
        compared.map_err(|report| proof::not_compared(source, report.message))
    }
}

/// The item Data. It comes first, because it waits for replication to apply recent DDL.
pub(super) async fn data(
    status: &LocalStatus<'_>,
    migration: &Migration,
    effort: Effort,
) -> Result<Data> {
    migration.say("the list of tables");
    let inventory = Box::pin(Inventory::read(migration)).await?;
    let mut data = Box::pin(proof::check(migration, &inventory, status, effort)).await?;

    let state = status.leading.cluster.local();
    if let Some(task) = state.task(&migration.task)
        && let Ok((task, _)) = TaskConfig::parse(task.config.as_str())
    {
        data.add_unstarted(&api::task::membership::unstarted(&state, &task));
    }

    Ok(data)
}

/// The other items, and the plan. It lists the tables again, because hours may have passed.
pub(super) async fn evaluate(
    status: &LocalStatus<'_>,
    migration: &Migration,
    mut data: Data,
) -> Result<Evaluation> {
    migration.say("the comparison of schemas, objects, accounts and settings");
    let state = status.leading.cluster.local();
    let mut reviewed = Vec::new();
    for part in Box::pin(comparison::parts(status.context, &state, migration)).await? {
        reviewed.push(Box::pin(Reviewed::read(status, &state, part, &mut data)).await?);
    }

    // The findings of the item Writers, which is about who can write to the servers.
    let mut of_writers: Vec<Finding> =
        reviewed.iter().flat_map(|target| target.of_writers.clone()).collect();

    // The first target's review suffices below: a reverse task and proxies need a single target,
    // and only a cutover, which has one target, records target-only accounts.
    let Reviewed { inventory, review, own_locks, .. } = &mut reviewed[0];
    let inventory = if migration.has_several_targets() {
        Arc::new(Box::pin(Inventory::read(migration)).await?)
    } else {
        Arc::clone(inventory)
    };

    let opposite = TaskName::parse(reverse_name(migration.task.as_str())).ok();
    // This move lifts the write block that the move in the other direction has imposed.
    if let Some(lifted) = opposite.as_ref().and_then(|task| state.cutover_in_force(task)) {
        of_writers.extend(Box::pin(shared_locks(status.context, &state, lifted)).await?);
    }

    let key = status.context.secret_key.as_ref();
    let mut rollback_plan = if migration.options.rollback == Some(Method::Compare) {
        reverse::RollbackPlan {
            item: Item::new(Topic::Rollback, "No task replicates after this rollback.", Vec::new()),
            task: None,
            method: Method::Compare,
        }
    } else {
        migration.say("the precheck of reverse replication");
        Box::pin(reverse::plan(migration, &inventory, &review.irreversible, key)).await?
    };

    if opposite.is_some_and(|task| state.task(&task).is_some()) {
        rollback_plan = rollback_plan.with_name_taken(migration);
    }

    if migration.options.rollback.is_none() {
        Box::pin(rollback_plan.add_cost(migration, &inventory, &data.tables)).await?;
    }

    let absent = tidb_servers::absent_from_block(status.context, status.leading, migration).await?;
    of_writers.extend(tidb_servers::finding(&absent));

    let starts_reverse =
        rollback_plan.task.is_some() && migration.options.reverse != Reverse::Never;
    migration.say("the list of accounts and sessions that write");

    let assessment = Box::pin(write_block::assess(migration, &inventory, starts_reverse)).await?;
    let proxies = Box::pin(super::proxies::survey(status.leading, migration)).await?;
    for census in proxies.iter().flat_map(|(_, census)| census) {
        review.credit_logins(census);
    }

    // Look for sessions that bypass the proxies. That needs every proxy's census, because the
    // sessions of a silent proxy cannot be distinguished from them.
    if !proxies.is_empty() && proxies.iter().all(|(_, census)| census.is_ok()) {
        let proxied = proxies.iter().flat_map(|(_, census)| census).flat_map(|it| &it.sessions);
        let proxied = proxied.map(|it| it.connection).collect();
        of_writers.extend(Box::pin(assessment.bypassers(migration, &proxied)).await?);
    }

    of_writers.extend(Box::pin(super::proxies::foreign(status.leading, migration)).await?);

    let writers = Item::new(
        Topic::Writers,
        assessment.item.summary,
        [assessment.item.findings, of_writers].concat(),
    )
    .with_evidence("the write block, but not every session");

    // The items Data and Readers are checked against the cluster's other tasks too.
    let others = state.subtasks().filter(|subtask| subtask.id.task != migration.task);
    let others: Vec<_> =
        others.filter_map(|subtask| config_of(status.context, &state, &subtask.id).ok()).collect();
    data.add_unmigrated_tables(migration, &inventory, &others);
    let readers =
        Box::pin(write_block::readers(migration, &inventory, &others, starts_reverse)).await?;

    let mut items = vec![data.item, writers, readers, rollback_plan.item];
    items.extend(
        Box::pin(checklist::review_proxies(
            migration,
            &inventory,
            own_locks,
            &review.update,
            &proxies,
        ))
        .await?,
    );

    if migration.options.rollback.is_none() {
        items.extend(mirror::checklist_item(status.leading, migration));
    }

    let target_only_accounts = std::mem::take(&mut review.target_only_accounts);
    let mut merged = Merged::of(reviewed);
    items.append(&mut merged.items);
    items.sort_by_key(|item| item.topic);
    merged.pass_super_read_only(&mut items);

    let running = state
        .subtasks_of_task(&migration.task)
        .filter(|it| it.desired_stage == DesiredStage::Running && !it.finished);

    Ok(Evaluation {
        checklist: Checklist::new(items, &migration.options.accepted),
        tables: data.tables,
        scripts: merged.scripts,
        plan: Plan {
            blocks: assessment.blocks,
            running: running.map(|it| it.id.source.clone()).collect(),
            reverse: rollback_plan.task,
            ..merged.plan
        },
        programs: merged.programs,
        parts: merged.parts,
        inventory,
        target_only_accounts,
        absent,
    })
}

/// What the checklist of a rollback would find now, before the cutover of `record`, whose review
/// has found `target_only_accounts`. Returns the name and the text of a file for each source.
pub(super) async fn known_findings(
    context: &Context,
    record: &CutoverRecord,
    target_only_accounts: Vec<String>,
) -> Result<Vec<(String, String)>> {
    let forward = revocable::migration(context, record)?;
    let files = [Box::pin(comparison::swap(context, &forward, None)).await?];
    let options = Options { rollback: Some(Method::Reverse), ..Options::default() };
    let mut back =
        run::migration(context, &record.opposite, &files, options, watch::Sender::default())?;
    back.sources[0].target_only_accounts = target_only_accounts;

    let mut known = Vec::new();
    for part in Box::pin(reverse::parts(&back, &forward, None)).await? {
        known.push((part.file_name(run::KNOWN), Box::pin(checklist::list_known(&part)).await?));
    }

    Ok(known)
}

/// Runs `work`, and meanwhile adds the open transactions that block it to the migration's progress
/// text. The *driver*, the leader's loop that runs a cutover's steps, does that only for its own
/// migration. That covers neither a dry run nor a repair, which reports its waits through the
/// migration of the cutover that it takes back.
pub(super) async fn naming_blockers<T>(migration: &Migration, work: impl Future<Output = T>) -> T {
    tokio::select! {
        biased;
        outcome = work => outcome,
        never = Box::pin(dm_cutover::name_blockers(migration)) => match never {},
    }
}

/// The fatal findings if the write block of `lifted` has account locks that another cutover needs,
/// too.
pub(super) async fn shared_locks(
    context: &Context,
    state: &State,
    lifted: &CutoverRecord,
) -> Result<Vec<Finding>> {
    let migration = |record: &CutoverRecord| {
        let Cutover { task, options, .. } = &record.cutover;
        run::migration(context, task, &record.subtasks, options.clone(), watch::Sender::default())
    };

    let needs_block = |other: &CutoverRecord| {
        let is_blocking = other.cutover.step.is_some_and(Step::precedes_commit);
        let is_own = [&lifted.cutover.task, &lifted.opposite].contains(&&other.cutover.task);
        !is_own && (is_blocking || state.cutover_in_force(&other.cutover.task).is_some())
    };

    let others: Vec<_> = state.cutovers().filter(|other| needs_block(other)).collect();
    let own = migration(lifted)?;
    let mut findings = Vec::new();

    for other in others {
        let blocks = &lifted.cutover.plan.blocks;
        let other_blocks = &other.cutover.plan.blocks;
        let other = migration(other)?;
        findings.extend(
            Box::pin(write_block::shared_locks((&own, blocks), (&other, other_blocks))).await?,
        );
    }

    Ok(findings)
}

/// The `throttle` settings of each source of `task`.
pub(super) fn throttles(state: &State, task: &TaskName) -> Throttles {
    let subtasks = state.subtasks_of_task(task);
    subtasks
        .filter_map(|subtask| {
            Some((
                subtask.id.source.clone(),
                TaskConfig::parse(subtask.config.as_str()).ok()?.0.throttle,
            ))
        })
        .collect()
}
