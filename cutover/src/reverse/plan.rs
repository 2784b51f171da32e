//! Decides whether a cutover has a reverse task, and reports in the checklist item Rollback which
//! method a rollback will have.

use dm_config::SecretKey;
use dm_cutover_machine::{
    checklist::{Finding, Item, Severity, Topic},
    options::Reverse,
    plan::ReverseTask,
    rollback::Method,
};
use dm_cutover_rules::{
    inverse::{Catalog, Coverage, Inverse, invert},
    rollback_plan::reverse_name,
};
use dm_model::{
    Location, TableName,
    human::{short_list, short_list_of_clauses},
    shell_word,
};
use dm_mysql::inspector::Inspector;
use dm_rules::{block_allow::is_meta_schema, online_ddl::TableKind};

use crate::{
    Failure, Inventory, Migration, Result, Source, repair,
    reverse::{
        files,
        problem::{Obstacle, ReverseProblem},
        readiness::{self, Candidate, Privileges},
    },
};

/// What a rollback will do without a reverse task.
const COMPARE: &str = "A rollback will use the method `compare`: it loses nothing, \
                       and pauses writes while it compares all rows.";
const DISCARD: &str =
    "A rollback will have only the method `discard`, which loses the writes to the target.";

/// The result of [`plan`].
#[derive(Debug)]
pub struct RollbackPlan {
    pub item: Item,
    /// `None` if a finding rules it out, even an accepted one.
    pub task: Option<ReverseTask>,
    /// The best method that a rollback will have.
    pub method: Method,
}

/// Plans the reverse task, and runs its precheck. `irreversible` says why triggers or events cannot
/// leave the source; `key` encrypts the passwords.
///
/// A table that only the target has counts as foreign, so replication should have caught up. Under
/// [`Reverse::Never`] the task is planned for a later `cutover reverse`, and [`check_late_start`]
/// checks the privileges and runs the precheck.
///
/// # Errors
/// A server does not answer.
pub async fn plan(
    migration: &Migration,
    inventory: &Inventory,
    irreversible: &[String],
    key: Option<&SecretKey>,
) -> Result<RollbackPlan> {
    let mut way = Box::pin(plan_task(migration, inventory, irreversible, key)).await?;
    if way.task.is_some() && migration.options.reverse != Reverse::Never {
        return Ok(way);
    }

    let is_comparable = Box::pin(incomparability(migration, inventory, key)).await?.is_none();
    let source = migration.sources.first().filter(|_| is_comparable);
    way.method = if is_comparable { Method::Compare } else { Method::Discard };
    way.item.summary =
        format!("{} {}", way.item.summary, if is_comparable { COMPARE } else { DISCARD });

    // The fix of a finding that blocks brings the reverse task back, so the comparison may never be
    // needed.
    if let Some(source) = source.filter(|_| way.item.severity() <= Some(Severity::Warning)) {
        let lacking = Box::pin(readiness::of_comparison(migration, source, inventory)).await?;
        way.item
            .findings
            .extend(lacking.into_iter().map(|obstacle| finding(Severity::Warning, obstacle)));
    }

    Ok(way)
}

async fn plan_task(
    migration: &Migration,
    inventory: &Inventory,
    irreversible: &[String],
    key: Option<&SecretKey>,
) -> Result<RollbackPlan> {
    let refused = |problem: ReverseProblem| {
        Ok(RollbackPlan::refused(migration, vec![(problem, String::new())]))
    };
    let mut target = migration.connect_target().await?;
    if target.facts().is_tidb {
        return refused(ReverseProblem::TiDb);
    }

    let [source] = migration.sources.as_slice() else {
        return refused(ReverseProblem::SeveralSources { n_sources: migration.sources.len() });
    };
    if let Some(problem) = omission(source, inventory) {
        return refused(problem);
    }

    let mut server = source.connect().await?;
    let config = &source.config;
    let inverse = match inverse_of(source, &[], &mut server, &mut target).await? {
        Ok(inverse) => inverse,
        Err(problem) => return refused(problem),
    };

    // Under `Never`, the operator can still convert the tables before a late start.
    if migration.options.reverse != Reverse::Never
        && let Some(obstacle) = readiness::of_engines(source, inventory)
    {
        return Ok(RollbackPlan::refused(migration, vec![obstacle]));
    }

    let task = match files::reverse_task(config, &inverse, target.facts().has_gtid(), key) {
        Ok(task) => task,
        Err(reason) => return refused(ReverseProblem::Precheck { reason }),
    };

    let mut obstacles = readiness::of_servers(migration, &mut server, target.facts()).await?;
    if !irreversible.is_empty() {
        obstacles.push((
            ReverseProblem::Irreversible { reasons: short_list_of_clauses(irreversible) },
            String::new(),
        ));
    }

    let mut warnings = Vec::new();
    if migration.options.reverse != Reverse::Never {
        let do_dbs = &inverse.coverage.list.do_dbs;
        let privileges =
            Privileges::read(migration, source, inventory, do_dbs, &mut server, &mut target)
                .await?;
        obstacles.extend(privileges.for_task);
        warnings.extend(privileges.for_going_back.map(|it| finding(Severity::Warning, it)));

        if obstacles.is_empty() {
            obstacles = match Candidate::parse(&task.task_file, &task.source_file, key) {
                Ok(candidate) => Box::pin(candidate.precheck_with_tables()).await?,
                Err(problem) => vec![(problem, String::new())],
            };
        }
    }

    if !obstacles.is_empty() {
        return Ok(RollbackPlan::refused(migration, obstacles));
    }

    Ok(RollbackPlan {
        item: Item::new(Topic::Rollback, summary(migration, &inverse), warnings),
        task: Some(task),
        method: Method::Reverse,
    })
}

/// Why the task can never be rolled back by comparison. The item Rollback and the rollback itself
/// both ask this.
///
/// # Errors
/// A server does not answer.
pub async fn incomparability(
    migration: &Migration,
    inventory: &Inventory,
    key: Option<&SecretKey>,
) -> Result<Option<Failure>> {
    match repair::ineligibility(migration, inventory) {
        Some(finding) => Ok(Some(Failure(vec![finding]))),
        None => Ok(Box::pin(swap_sides(migration, &[], key)).await?.err()),
    }
}

/// The files of a task with the sides of `migration` swapped. A rollback by comparison never starts
/// it, but learns from it which tables of the target to block. The inner error says why there is no
/// such task. It also covers the tables that the rollback will have `created` in the source.
///
/// # Errors
/// A server does not answer.
pub async fn swap_sides(
    migration: &Migration,
    created: &[TableName],
    key: Option<&SecretKey>,
) -> Result<Result<ReverseTask>> {
    let [source] = migration.sources.as_slice() else {
        return Ok(Err(
            ReverseProblem::SeveralSources { n_sources: migration.sources.len() }.into()
        ));
    };

    let (mut server, mut target) = tokio::try_join!(source.connect(), migration.connect_target())?;
    let task = inverse_of(source, created, &mut server, &mut target).await?.and_then(|inverse| {
        let task = files::reverse_task(&source.config, &inverse, target.facts().has_gtid(), key);
        task.map_err(|reason| ReverseProblem::Precheck { reason })
    });

    Ok(task.map_err(Failure::from))
}

/// Checks that a reverse task which the cutover did not start can still start at `start`, its
/// commit point. Once the master has begun to start it, it only retries.
///
/// # Errors
/// The obstacles, each with its fix; or a server does not answer.
pub async fn check_late_start(
    migration: &Migration,
    task: &ReverseTask,
    start: &Location,
    key: Option<&SecretKey>,
) -> Result<()> {
    let [source] = migration.sources.as_slice() else {
        return Err(ReverseProblem::SeveralSources { n_sources: migration.sources.len() }.into());
    };

    let candidate = Candidate::parse(&files::task_file(task, start), &task.source_file, key)?;
    let (mut server, mut target) = tokio::try_join!(source.connect(), migration.connect_target())?;
    let mut obstacles = readiness::of_servers(migration, &mut server, target.facts()).await?;

    let inventory = Box::pin(Inventory::read(migration)).await?;
    let do_dbs = &candidate.subtask.block_allow_list.do_dbs;
    let privileges =
        Privileges::read(migration, source, &inventory, do_dbs, &mut server, &mut target).await?;
    obstacles.extend(privileges.for_task);
    obstacles.extend(readiness::of_engines(source, &inventory));

    if obstacles.is_empty() {
        // The precheck would notice it, too, but the task may have switched that off.
        if !readiness::has_binlog(&mut target, start).await? {
            return Err(ReverseProblem::Purged { start: start.position.to_string() }.into());
        }
        obstacles = Box::pin(candidate.precheck()).await?;
    }

    Failure::unless_empty(obstacles.into_iter().map(|it| finding(Severity::Fatal, it)).collect())
}

impl RollbackPlan {
    /// The result if the cluster already has a task with the name of the reverse task.
    #[must_use]
    pub fn with_name_taken(self, migration: &Migration) -> Self {
        if self.task.is_none() || migration.options.reverse == Reverse::Never {
            return self;
        }

        let name = reverse_name(migration.task.as_str());
        let command = format!("dmctl stop-task {}", shell_word(&name));
        let mut way = Self::refused(migration, vec![(ReverseProblem::NameTaken { name }, command)]);
        way.item.summary = format!("{} {COMPARE}", way.item.summary);
        way
    }

    fn refused(migration: &Migration, obstacles: Vec<Obstacle>) -> Self {
        let severity = |problem: &ReverseProblem| match migration.options.reverse {
            Reverse::Never => None,
            Reverse::IfPossible if problem.is_inherent() => Some(Severity::Warning),
            Reverse::IfPossible => Some(Severity::Blocks),
            Reverse::Required => Some(Severity::Fatal),
        };

        let findings =
            obstacles.into_iter().filter_map(|it| Some(finding(severity(&it.0)?, it))).collect();
        let summary = match migration.options.reverse {
            Reverse::Never => "No reverse task, as requested, and it cannot be added later.",
            Reverse::IfPossible | Reverse::Required => "No reverse task.",
        };

        Self {
            item: Item::new(Topic::Rollback, summary, findings),
            task: None,
            method: Method::Compare,
        }
    }
}

fn finding(severity: Severity, (problem, command): Obstacle) -> Finding {
    let mut finding = Finding::new(severity, &problem).with_command(command);
    if let ReverseProblem::TargetSetting { advice, .. } = problem {
        finding.fix = format!("Change the target's setting, or add `--no-reverse`. {advice}");
    }
    finding
}

fn summary(migration: &Migration, inverse: &Inverse) -> String {
    if migration.options.reverse == Reverse::Never {
        return "No reverse task, as requested. `dmctl cutover reverse TASK` can add it later."
            .to_owned();
    }

    let name = reverse_name(migration.task.as_str());
    let mut text = format!(
        "A rollback will use the method `reverse`: task {name} replicates the target's changes \
         to the source."
    );
    if !inverse.foreign.is_empty() {
        text += &format!(
            " It leaves out what did not come from the source: {}.",
            short_list(&inverse.foreign)
        );
    }

    text
}

/// Why the target does not have all data of the migrated tables. A reverse task would apply its
/// changes to other rows than the source has, and its repair would delete the only copy of the
/// omitted ones.
fn omission(source: &Source, inventory: &Inventory) -> Option<ReverseProblem> {
    if !source.is_replicated() {
        return Some(ReverseProblem::CopyOnly);
    }
    if let Some(column) = inventory.ignored_columns.first() {
        return Some(ReverseProblem::IgnoredColumns { column: column.clone() });
    }

    let mut tables =
        inventory.tables.values().flat_map(|table| &table.shards).map(|shard| &shard.name);
    let filtered = tables.find(|table| source.omits_rows(table));

    filtered.map(|table| ReverseProblem::FilteredRows { table: table.clone() })
}

/// The inner error says why the task's rules have no inverse.
async fn inverse_of(
    source: &Source,
    created: &[TableName],
    server: &mut Inspector,
    target: &mut Inspector,
) -> Result<std::result::Result<Inverse, ReverseProblem>> {
    // The target first: a table that is created meanwhile must not look foreign.
    let in_target = catalog(target, source).await?;
    let config = &source.config;
    let task = Coverage {
        list: config.block_allow_list.clone(),
        routes: config.routes.clone(),
        case: config.case,
    };

    let mut in_source = catalog(server, source).await?;
    in_source.databases.extend(created.iter().map(|table| table.schema.clone()));
    in_source.tables.extend(created.iter().cloned());

    Ok(invert(&task, &in_source, &in_target).map_err(ReverseProblem::from))
}

async fn catalog(server: &mut Inspector, source: &Source) -> Result<Catalog> {
    let is_data = |schema: &str| !is_meta_schema(schema, &source.config.meta_schema);
    let databases: Vec<String> =
        server.query("SELECT schema_name FROM information_schema.schemata").await?;
    let tables = server.tables().await?.into_iter().filter(|it| it.is_table()).map(|it| it.name);

    Ok(Catalog {
        databases: databases.into_iter().filter(|it| is_data(it)).collect(),
        tables: tables
            .filter(|it| is_data(&it.schema) && source.kind(it) == TableKind::Real)
            .collect(),
        lowers_names: server.facts().lower_case_table_names == 1,
    })
}
