//! The work with servers that the web console's wizard for a new migration starts: the steps of
//! `dmctl migrate`. Only the start changes the cluster, through its API.
//!
//! The *preflight* is the check of `dmctl migrate` that precedes the precheck. `Intent` here says
//! whether a migration resumes or starts over; it is not the intent of a DDL.

use dm_config::{SourceConfig, SubtaskConfig, TaskConfig, secret};
use dm_migration::{
    Files, Migration,
    code::{LOGIN_REFUSED, NAME_IN_USE, NO_SOURCE_TABLES, refusal},
    draft::{Catalog, Draft, Login},
    start::{History, Intent, decide},
};
use dm_model::{TableName, command, error::Report};
use dm_precheck::{Check, CheckState, FindingCode, FindingLimits};
use dm_preflight::{Passed, Server, Servers};
use dm_proto::pb::{self, SourceOp, master_server::Master};
use dm_rules::block_allow::BlockAllowList;
use dm_web::wizard::{Finding, Job, Review, Severity, Wizard};
use futures::future::join_all;

use crate::{console::visit::ConsoleRequest, context::Context, error::Error, jobs::Dumps};

pub(super) async fn run(visit: &ConsoleRequest, job: Job, wizard: &mut Wizard) {
    match job {
        Job::Connect => Box::pin(connect(visit.context(), wizard)).await,
        Job::Check => match Box::pin(review(visit, &wizard.draft)).await {
            Ok(review) => wizard.review = Some(review),
            Err(error) => wizard.error = Some(error),
        },
        Job::Start => match Box::pin(start(visit, &wizard.draft)).await {
            // The passwords are not needed any more.
            Ok(()) => (wizard.is_started, wizard.draft) = (true, Draft::default()),
            Err(finding) => {
                if let Some(review) = &mut wizard.review {
                    review.findings.insert(0, finding);
                }
            }
        },
    }
}

async fn connect(context: &Context, wizard: &mut Wizard) {
    let draft = &mut wizard.draft;
    let mut catalog = Catalog::new();
    for (idx, server) in log_in_all(context, draft).await.into_iter().enumerate() {
        let result = match server {
            Ok(mut source) if idx < draft.sources.len() => {
                add_tables(&mut source, idx, &mut catalog).await.map(|()| source.product())
            }
            other => other.map(|target| target.product()),
        };

        // An empty field in the form keeps the stored password. A refused one is therefore cleared,
        // or it could not be replaced by an empty one.
        if result.as_ref().is_err_and(|error| error.code == LOGIN_REFUSED.number) {
            draft.sources.get_mut(idx).unwrap_or(&mut draft.target).password.0.clear();
        }
        wizard.connections.push(result);
    }

    if wizard.connections.iter().all(Result::is_ok) {
        draft.catalog = catalog.into();
    }
}

/// In the order of [`Draft::logins`].
async fn log_in_all(context: &Context, draft: &Draft) -> Vec<Result<Server, Report>> {
    let mut logins: Vec<_> =
        draft.sources.iter().map(|login| log_in(context, "source", login)).collect();
    logins.push(log_in(context, "target", &draft.target));
    join_all(logins).await
}

async fn log_in(context: &Context, role: &str, login: &Login) -> Result<Server, Report> {
    let mut config = login.config()?;
    config.password.0 = secret::decrypt_or_plain(context.secret_key.as_ref(), &config.password.0);
    Server::connect(format!("the {role} {}", login.address), config).await
}

async fn add_tables(
    source: &mut Server,
    source_idx: usize,
    catalog: &mut Catalog,
) -> Result<(), Report> {
    let mut entries = source.tables().await?;
    entries.retain(|entry| BlockAllowList::default().allows_table(&entry.name));

    if entries.is_empty() {
        return Err(refusal(
            NO_SOURCE_TABLES,
            "the login has succeeded, but the user sees no table",
        ));
    }

    let keyed = source.tables_with_key().await?;
    for entry in entries {
        let lacks_key = !keyed.contains(&entry.name);
        let table =
            catalog.entry(entry.name.schema).or_default().entry(entry.name.table).or_default();
        table.sources.push(source_idx);
        table.n_rows = table.n_rows.saturating_add(entry.rows);
        table.size_bytes = table.size_bytes.saturating_add(entry.data_bytes);
        table.lacks_key |= lacks_key;
    }

    Ok(())
}

/// Checks the draft. Fails only for an error in the user's options; problems of the servers become
/// findings of the review.
async fn review(visit: &ConsoleRequest, draft: &Draft) -> Result<Review, Report> {
    let context = visit.context();
    let migration = plan(context, draft)?;
    let mut review = Review::new(draft, &migration, &context.cluster.client_addresses().join(","))?;
    review.findings = match Box::pin(preflight(context, draft, migration)).await {
        Ok((files, fix)) => {
            let found = Box::pin(check(context, &files))
                .await
                .unwrap_or_else(|error| vec![Finding::parse(&error.text())]);
            let text = "later steps, such as the cutover, need changes on the servers. \
                        You can make them after the start";
            let later = (!fix.is_empty()).then(|| Finding {
                severity: Severity::Note,
                fix,
                ..Finding::parse(text)
            });

            found.into_iter().chain(later).collect()
        }
        Err(error) => vec![error.into()],
    };
    review.findings.extend(require_worker(visit).await.err());
    review.findings.sort_by_key(|finding| finding.severity);

    Ok(review)
}

/// `start-task` accepts a task whose source has no worker, but nothing would be copied.
async fn require_worker(visit: &ConsoleRequest) -> Result<(), Finding> {
    let members = visit.members().await.map_err(|failure| Finding::parse(&failure.text))?;
    let Some(why) = members.no_room() else { return Ok(()) };

    let masters = visit.context().cluster.client_addresses().join(",");
    Err(Finding {
        fix: format!(
            "Cancel a drain on the Cluster page, or start a worker, and then check again:\n{}",
            command!("dm-worker --join={}", masters)
        ),
        ..Finding::parse(&format!("a new source would get no dm-worker: {why}"))
    })
}

/// The wizard never replaces a task or a source.
fn plan(context: &Context, draft: &Draft) -> Result<Migration, Report> {
    let migration = draft.migration()?;
    let state = context.cluster.local();
    if state.tasks().any(|task| task.name.as_str() == migration.name) {
        return Err(refusal(NAME_IN_USE, format!("task `{}` exists already", migration.name)));
    }
    let is_named = |id: &str| migration.sources.iter().any(|new| new.id == id);
    if let Some(id) = state.sources().map(|stored| &stored.id).find(|it| is_named(it.as_str())) {
        let text = match state.subtasks_of_source(id).next() {
            Some(_) => format!("source `{id}` exists already"),
            None => format!(
                "source `{id}` exists already, but has no task. Remove it on the Cluster page, or \
                 with `{}`",
                command!("dmctl operate-source stop {}", id)
            ),
        };
        return Err(refusal(NAME_IN_USE, text));
    }

    Ok(migration)
}

/// Returns the files for the cluster if the migration can begin with a new copy, and
/// [`Passed::later_fixes`].
async fn preflight(
    context: &Context,
    draft: &Draft,
    mut migration: Migration,
) -> Result<(Files, String), Report> {
    let mut sources =
        log_in_all(context, draft).await.into_iter().collect::<Result<Vec<_>, _>>()?;
    let target = sources.pop().expect("invariant: the last login is that of the target");
    let mut selected: Vec<Vec<TableName>> = Vec::new();
    for (source, server) in migration.sources.iter_mut().zip(&mut sources) {
        source.enable_gtid = server.facts().has_gtid();
        let tables = server.tables().await?;
        selected.push(
            tables.into_iter().map(|it| it.name).filter(|name| source.selects(name)).collect(),
        );
    }

    let Passed { has_checkpoint, later_fixes } =
        dm_preflight::check(&migration, Servers { sources, target }, &selected, Intent::Resume)
            .await?;
    decide(
        &migration,
        Intent::Resume,
        History { task: None, has_checkpoint, is_own_cluster: false },
    )?;

    Ok((draft.files(&migration), later_fixes))
}

/// The precheck of `check-task`, for sources that the cluster does not have yet.
async fn check(context: &Context, files: &Files) -> Result<Vec<Finding>, Error> {
    let (task, warnings) = TaskConfig::parse(&files.task)?;
    let mut subtasks = Vec::new();
    for file in &files.sources {
        subtasks.push(SubtaskConfig::resolve(
            &task,
            &SourceConfig::parse(file)?.0,
            context.secret_key.as_ref(),
        )?);
    }

    let result = dm_precheck::run(
        &task,
        &subtasks,
        &warnings,
        FindingLimits::of(50, 50),
        dm_precheck::Checkpoints::Kept,
        &context.prechecks,
        &Dumps { context, task_yaml: &files.task },
    )
    .await?;

    Ok(result.shown().iter().flat_map(findings).collect())
}

fn findings(check: &Check) -> Vec<Finding> {
    let server = check.extra.trim_start_matches("address of db instance - ");
    let convert = |finding: &dm_precheck::Finding| {
        let mut parts = vec![
            server,
            finding.short_error.as_str(),
            finding.own.as_str(),
            finding.other.as_str(),
        ];
        parts.retain(|part| !part.is_empty());

        let fix = if finding.instruction.is_empty() {
            check.instruction
        } else {
            finding.instruction.as_str()
        };
        let fix = fix.replacen(" run: ", " run:\n", 1);

        let severity = match finding.severity {
            CheckState::Fail => Severity::Error,
            CheckState::Warn => Severity::Warning,
            CheckState::Success => Severity::Note,
        };
        let code =
            if let FindingCode::Error(number) = finding.code { number.cast_signed() } else { 0 };
        Finding { severity, code, text: parts.join(": "), fix }
    };

    check.findings.iter().map(convert).collect()
}

/// Checks again, because the review may be hours old. If the task is refused, its sources are
/// removed.
async fn start(visit: &ConsoleRequest, draft: &Draft) -> Result<(), Finding> {
    let migration = plan(visit.context(), draft)?;
    require_worker(visit).await?;
    let (Files { sources, task }, _) =
        Box::pin(preflight(visit.context(), draft, migration)).await?;
    operate_sources(visit, SourceOp::StartSource, sources.clone()).await?;

    // The empty plan never adopts a checkpoint of the original DM.
    let request =
        pb::StartTaskRequest { task, shown_plan: Some(String::new()), ..Default::default() };
    let response = visit
        .api()
        .start_task(visit.caller.request(request))
        .await
        .map(tonic::Response::into_inner);

    let started = accepted(response.map(|it| (it.result, it.msg)));
    if started.is_err() {
        // If this fails, the next check reports the sources.
        let _left = operate_sources(visit, SourceOp::StopSource, sources).await;
    }

    started
}

async fn operate_sources(
    visit: &ConsoleRequest,
    op: SourceOp,
    config: Vec<String>,
) -> Result<(), Finding> {
    let request = pb::OperateSourceRequest { op: op.into(), config, ..Default::default() };
    let response = visit
        .api()
        .operate_source(visit.caller.request(request))
        .await
        .map(tonic::Response::into_inner);

    accepted(response.map(|it| (it.result, it.msg)))
}

fn accepted(response: Result<(bool, String), tonic::Status>) -> Result<(), Finding> {
    match response {
        Ok((true, _)) => Ok(()),
        Ok((false, msg)) if msg.is_empty() => {
            Err(Finding::parse("the precheck has failed. Check again to see why."))
        }
        Ok((false, msg)) => Err(Finding::parse(&msg)),
        Err(status) => Err(Finding::parse(status.message())),
    }
}
