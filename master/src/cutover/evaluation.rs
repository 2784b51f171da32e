//! Evaluates the checklist, for a dry run and for the first step of a cutover. Changes no table,
//! account or setting.

pub(super) mod comparison;
pub(super) mod mirror;

use dm_config::TaskConfig;
use dm_cutover::{
    Inventory, Migration, Result,
    checklist::{self, Fingerprint, ObjectUpdate},
    proof::{self, Data, Effort, TaskStatus},
    repair, reverse, write_block,
};
use dm_cutover_machine::{
    Cutover, Options, Step,
    checklist::{Checklist, Finding, Item, Topic},
    options::Reverse,
    plan::{Plan, Program, Restriction, Role},
    rollback::Method,
};
use dm_cutover_rules::{known_servers::Absent, rollback_plan::reverse_name};
use dm_model::{TaskName, error::Chain, quoting::quote_identifier};
use dm_proto::pb;
use dm_state::{
    State,
    record::{CutoverRecord, DesiredStage},
};
use dm_statement_check::Throttles;
use tokio::sync::watch;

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
    pub(super) scripts: Vec<(String, String)>,
    pub(super) plan: Plan,
    pub(super) programs: Vec<Program>,
    pub(super) update: ObjectUpdate,
    pub(super) inventory: Inventory,
    pub(super) fingerprint: Fingerprint,
    pub(super) strangers: Vec<String>,
    pub(super) absent: Absent,
}

/// The task's status as the leader has it.
pub(super) struct LocalStatus<'a> {
    pub(super) context: &'a Context,
    pub(super) leading: &'a std::sync::Arc<LeaderState>,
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
    let inventory = Box::pin(Inventory::read(migration)).await?;
    let state = status.leading.cluster.local();
    let (mut target_restrictions, mut of_writers) =
        Box::pin(write_block::assess_target(migration, inherited(&state, migration))).await?;
    let opposite = TaskName::parse(reverse_name(migration.task.as_str())).ok();
    if let Some(lifted) = opposite.as_ref().and_then(|task| state.cutover_in_force(task)) {
        of_writers.extend(Box::pin(shared_locks(status.context, &state, lifted)).await?);
    }

    let own_locks = target_restrictions.iter().filter_map(|restriction| match restriction {
        Restriction::LockedAccount(account) => Some(account.clone()),
        Restriction::ReadOnly | Restriction::SuperReadOnly | Restriction::DisabledEvent { .. } => {
            None
        }
    });

    let own_locks: Vec<_> = own_locks.collect();
    let last = status.leading.statements.last(&migration.task);
    let throttles = throttles(&state, &migration.task);
    let proxied = status.leading.proxies.workloads(&state, &migration.task).await;
    let compares = migration.options.rollback == Some(Method::Compare);
    let (statements, recorded) = if compares {
        (
            Item::new(
                Topic::Statements,
                "The application has run on the former source before.",
                Vec::new(),
            ),
            Default::default(),
        )
    } else {
        dm_statement_check::checklist_item(
            migration,
            &inventory,
            status,
            throttles,
            proxied,
            last.as_deref(),
        )
        .await
    };

    let covers_writes_to = |name: &str| recorded.covers_writes_to(name);

    // The statements take seconds, and the review's fingerprint notices only the DDL that follows
    // it.
    let mut inventory = Box::pin(Inventory::read(migration)).await?;
    data.add_locks(migration, &mut inventory, status);

    // A rollback compares the settings as `known_findings` has, so that it recognizes them.
    let usage = match migration.options.rollback {
        Some(_) => checklist::Recorded::default(),
        None => dm_statement_check::recorded(&recorded),
    };

    let mut review =
        Box::pin(checklist::review(migration, &inventory, &own_locks, &usage, &covers_writes_to))
            .await?;
    let arrival = opposite.as_ref().and_then(|task| state.revocable_cutover(task));
    if let Some(known) = arrival.and_then(|record| record.cutover.files.get(run::KNOWN)) {
        checklist::discount_known(&mut review.items, known);
    }

    let key = status.context.secret_key.as_ref();
    let mut rollback_plan = if compares {
        // The repair knows how the two sides differed at the cutover, so only its verdict on the
        // tables counts.
        review.items.retain(|item| item.topic != Topic::Schema);
        review.scripts.retain(|(name, _)| name != "schema");
        review.items.push(Item::new(
            Topic::Schema,
            "The plan has the schema changes since the cutover.",
            Vec::new(),
        ));

        let cutover = &comparison::forward_record(&state, migration)?.cutover;
        repair::restore_programs(cutover, &inventory, &mut review, &mut target_restrictions);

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
        Box::pin(rollback_plan.add_price(migration, &inventory, &data.tables)).await?;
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

    // The sessions of a silent proxy cannot be told from those that bypass it.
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

    let others = state.subtasks().filter(|subtask| subtask.id.task != migration.task);
    let others: Vec<_> =
        others.filter_map(|subtask| config_of(status.context, &state, &subtask.id).ok()).collect();
    let readers =
        Box::pin(write_block::readers(migration, &inventory, &others, starts_reverse)).await?;

    let mut items =
        [vec![data.item, statements, writers, readers, rollback_plan.item], review.items].concat();
    items.extend(
        Box::pin(checklist::review_proxies(
            migration,
            &inventory,
            &own_locks,
            &review.update,
            &proxies,
        ))
        .await?,
    );

    if migration.options.rollback.is_none() {
        items.extend(mirror::checklist_item(status.leading, migration));
    }
    items.sort_by_key(|item| item.topic);

    if target_restrictions.contains(&Restriction::SuperReadOnly) {
        for finding in items.iter_mut().flat_map(|item| &mut item.findings) {
            finding.command = migration.target_address().past_super_read_only(&finding.command);
        }
    }

    let running = state
        .subtasks_of_task(&migration.task)
        .filter(|it| it.desired_stage == DesiredStage::Running && !it.finished);

    Ok(Evaluation {
        checklist: Checklist::new(items, &migration.options.accepted),
        tables: data.tables,
        scripts: review.scripts,
        plan: Plan {
            blocks: assessment.blocks,
            target_restrictions,
            running: running.map(|it| it.id.source.clone()).collect(),
            reverse: rollback_plan.task,
        },
        programs: review.programs,
        update: review.update,
        inventory,
        fingerprint: review.fingerprint,
        strangers: review.strangers,
        absent,
    })
}

/// What the checklist of a rollback would find now, before the cutover of `record`, whose review
/// has found `strangers`.
pub(super) async fn known_findings(
    context: &Context,
    record: &CutoverRecord,
    strangers: Vec<String>,
) -> Result<String> {
    let forward = revocable::migration(context, record)?;
    let files = [Box::pin(comparison::swap(context, &forward, &[])).await?];
    let options = Options { rollback: Some(Method::Reverse), ..Options::default() };
    let mut back =
        run::migration(context, &record.opposite, &files, options, watch::Sender::default())?;
    back.sources[0].strangers = strangers;

    Box::pin(checklist::list_known(&back)).await
}

/// Names the transactions that hold up `work`. The driver does that only for the waits of its own
/// migration, and so neither for a dry run nor for a repair, which waits in the name of the cutover
/// that it takes back.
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

/// What the cutover in the other direction has imposed on this target. Its migrated events return
/// as programs, unless the other server never got them, as TiDB cannot.
fn inherited(state: &State, migration: &Migration) -> Vec<Restriction> {
    let opposite = TaskName::parse(reverse_name(migration.task.as_str())).ok();
    let Some(record) = opposite.and_then(|task| state.cutover_in_force(&task)) else {
        return Vec::new();
    };

    let target = migration.target.address();
    let source = record.subtasks.iter().find(|it| it.address == target).map(|it| &it.source);
    let blocks = record.cutover.plan.blocks.iter().filter(|block| Some(&block.source) == source);
    let restrictions = blocks.flat_map(|block| &block.restrictions);
    let has_moved = |restriction: &Restriction| {
        let Restriction::DisabledEvent { name, is_migrated: true, .. } = restriction else {
            return false;
        };
        let mut events =
            record.cutover.programs.iter().filter(|program| program.role == Role::Event);
        events.any(|event| event.title.ends_with(&quote_identifier(&name.table)))
    };

    restrictions.filter(|restriction| !has_moved(restriction)).cloned().collect()
}

pub(super) fn throttles(state: &State, task: &TaskName) -> Throttles {
    let subtasks = state.subtasks_of_task(task);
    subtasks
        .filter_map(|it| {
            Some((it.id.source.clone(), TaskConfig::parse(it.config.as_str()).ok()?.0.throttle))
        })
        .collect()
}
