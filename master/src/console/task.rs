//! Collects the data for a task's page in the web console: its status, its `Setup` (the servers and
//! the kind of migration), and the content of the selected tab.

use std::collections::BTreeMap;

use axum::response::{Html, Response};
use dm_config::{SourceConfig, TaskConfig, db::raw::Db, program::master::LOCAL_ADDR};
use dm_cutover_rules::rollback_plan;
use dm_model::TaskName;
use dm_mysql::connector::background;
use dm_proto::pb::{self, master_server::Master};
use dm_state::{State, verdicts::Preparation};
use dm_web::page::task::{self, Setup, Tab, TaskHistory, tables::Tables};

use super::{cutover, failure::Failure, servers, visit::ConsoleRequest};
use crate::{
    authorization::{Caller, Rpc},
    leader::fence::config_of,
    tables,
};

/// How many audit records a task's page shows. The page History has the older ones.
const MAX_COMMANDS: u32 = 200;

pub(super) async fn show(visit: ConsoleRequest) -> Response {
    visit.respond(Box::pin(render(&visit)).await.map(Html))
}

async fn render(visit: &ConsoleRequest) -> Result<String, Failure> {
    let name = visit.url.params.get("name");
    let unknown = || Failure::not_found(&format!("task {name}"));
    let task = TaskName::parse(name).map_err(|_| unknown())?;

    // Without a leader, each read waits for one, so they run together.
    let (status, tab) = tokio::try_join!(visit.status(name), tab(visit, &task))?;
    let frame = if status.result { visit.frame_after(&status.msg) } else { visit.frame() };
    let context = visit.context();
    let state = visit.context().cluster.local();
    let mut setup = setup(&state, &task).unwrap_or_default();
    let master_addrs = context.cluster.client_addresses();
    setup.master_addrs = master_addrs.join(",");
    // The dmctl commands on the page need `--master-addr` unless a master has the default address.
    setup.needs_master_addr = master_addrs.iter().all(|addr| addr != LOCAL_ADDR);

    if let Some(created_at) = state.task(&task).map(|it| it.created_at) {
        // The key changes when the task is created again or gets other servers.
        let key = format!("{name} {} {:?} {}", created_at.0, setup.sources, setup.target);
        let query = Box::pin(servers::describe(context.clone(), task.clone()));
        setup.servers = visit
            .console
            .servers
            .get(&context.tasks, &key, async move { Ok(query.await) })
            .await
            .value;
    }

    task::render(&frame, &status, &setup, &tab).ok_or_else(unknown)
}

async fn tab(visit: &ConsoleRequest, task: &TaskName) -> Result<Tab, Failure> {
    let ConsoleRequest { console, caller, url } = visit;
    let name = task.as_str();
    let tasks = &visit.context().tasks;

    // A task that its cutover has stopped has only this tab.
    let state = visit.context().cluster.local();
    let is_stopped = state.task(task).is_none() && state.cutover(task).is_some();

    Ok(match if is_stopped { "cutover" } else { url.params.get("tab") } {
        "" => Tab::Summary(history(visit, task).await?),
        "timeline" => Tab::Timeline(history(visit, task).await?),
        "cutover" => {
            let history = history(visit, task).await?;
            let details = cutover::details(visit, task, history.moves()).await;
            Tab::Cutover(history, details)
        }
        "tables" => {
            let (known, copying) = tokio::join!(
                console.tables.get(
                    tasks,
                    name,
                    Box::pin(known_tables(visit.clone(), task.clone()))
                ),
                console.copies.get(tasks, name, copy_progress(visit.clone(), name.to_owned())),
            );
            Tab::Tables(Tables { known, copying })
        }
        "differences" if caller.may(Rpc::GetValidationError) => Tab::Differences(Some(
            console.differences.get(tasks, name, differences(visit.clone(), name.to_owned())).await,
        )),
        "differences" => Tab::Differences(None),
        "shards" => {
            let (locks, grids) =
                tokio::try_join!(
                    visit.api().show_ddl_locks(caller.request(pb::ShowDdlLocksRequest {
                        task: name.into(),
                        sources: Vec::new()
                    })),
                    visit.api().get_shard_grid(
                        caller.request(pb::GetShardGridRequest { task: name.into() })
                    ),
                )?;
            Tab::Shards(locks.into_inner().locks, grids.into_inner().grids)
        }
        "statements" => {
            let with_statements = caller.may(Rpc::ShowStatements);
            let request =
                caller.request(pb::GetStatementCheckRequest { task: name.into(), with_statements });
            Tab::Statements(visit.api().get_statement_check(request).await?.into_inner().check)
        }
        "mirror" => {
            let with_statements = caller.may(Rpc::ShowStatements);
            let request =
                caller.request(pb::GetMirrorRequest { task: name.into(), with_statements });
            Tab::Mirror(visit.api().get_mirror(request).await?.into_inner().mirror)
        }
        "config" => {
            let request =
                pb::GetCfgRequest { r#type: pb::CfgType::TaskType.into(), name: name.into() };
            Tab::Config(visit.api().get_cfg(caller.request(request)).await?.into_inner().cfg)
        }
        _ => return Err(Failure::not_found("this tab")),
    })
}

fn setup(state: &State, task: &TaskName) -> Option<Setup> {
    let text = state.task(task)?.config.as_str();
    let (config, _) = TaskConfig::parse(text).ok()?;
    let address = |db: &Db| match db.port.and_then(|port| db.resolve("", port, None, None).ok()) {
        Some(resolved) => resolved.address(),
        None => db.host.clone().unwrap_or_default(),
    };
    let sources = state.subtasks_of_task(task).filter_map(|subtask| {
        let (source, _) =
            SourceConfig::parse(state.source(&subtask.id.source)?.config.as_str()).ok()?;
        Some((subtask.id.source.to_string(), address(&source.from)))
    });
    let references = config.reference_tables.iter().map(|rule| task::ReferenceTable {
        target: format!("{}.{}", rule.target_schema, rule.table_pattern),
        source: rule.source_id.clone(),
        database: rule.source_schema.clone(),
    });

    Some(Setup {
        copies: config.mode.has_dump() || config.mode.has_load(),
        dumps: !config.mode.has_target(),
        replicates: config.mode.has_sync(),
        merges_shards: config.shard_mode.is_some(),
        reference_tables: references.collect(),
        is_reverse: reversed_task(state, task).is_some(),
        n_proxies: state.route(task).map_or(0, |route| route.proxies.len()),
        target: if config.mode.has_target() {
            address(&config.target)
        } else {
            dump_directories(&config)
        },
        sources: sources.collect(),
        ..Setup::default()
    })
}

/// The task whose cutover has started `task` for reverse replication. The header alone does not
/// show that, because the task that a rollback starts has it, too.
fn reversed_task(state: &State, task: &TaskName) -> Option<TaskName> {
    let is_generated = state.task(task)?.config.as_str().starts_with(rollback_plan::HEADER);
    let record = state
        .cutovers()
        .find(|record| record.opposite == *task && !record.cutover.is_rollback())?;
    is_generated.then(|| record.subject().clone())
}

fn dump_directories(task: &TaskConfig) -> String {
    let mut all: Vec<_> =
        task.instances.iter().filter_map(|it| Some(it.load.address().ok()?.to_string())).collect();
    all.dedup();
    all.join(", ")
}

async fn history(visit: &ConsoleRequest, task: &TaskName) -> Result<TaskHistory, Failure> {
    // A reverse task shows the cutover that has started it, which belongs to the forward task.
    let state = visit.context().cluster.local();
    let moved = reversed_task(&state, task).unwrap_or_else(|| task.clone());
    let is_prepared = Preparation::of(&state, task) == Some(Preparation::Complete);
    let task = task.as_str();
    let audit =
        pb::ListAuditRequest { task: task.into(), limit: MAX_COMMANDS, ..Default::default() };

    let timeline = pb::GetTimelineRequest { task: task.into(), since_ms: 0 };
    let mirror = pb::GetMirrorRequest { task: task.into(), with_statements: false };
    let (mirror, timeline, audit, cutovers) = tokio::join!(
        visit.api().get_mirror(visit.caller.request(mirror)),
        visit.api().get_timeline(visit.caller.request(timeline)),
        visit.api().list_audit(visit.caller.request(audit)),
        cutover::list(visit, moved.as_str()),
    );
    let mirror = mirror?.into_inner().mirror.map(Box::new);

    Ok(TaskHistory {
        timeline: timeline?.into_inner(),
        commands: audit?.into_inner().records,
        cutovers: cutovers?,
        mirror,
        is_prepared,
    })
}

/// The tables of the validation report, and those that only replication knows.
async fn known_tables(
    visit: ConsoleRequest,
    task: TaskName,
) -> Result<Vec<pb::ReportedTable>, String> {
    let context = visit.context();
    let state = visit.context().cluster.local();

    check_passwords(&visit, task.as_str()).await?;

    // Viewers may not read the report because of the keys of its differences, which are dropped
    // here.
    let request = Caller::master(context)
        .request(pb::ValidationReportRequest { task_name: task.to_string() });
    let report = body(visit.api().validation_report(request).await)?;
    if !report.result {
        return Err(report.msg);
    }

    let mut all: BTreeMap<_, _> = report
        .tables
        .into_iter()
        .map(|it| ((it.source.clone(), it.src_table.clone()), it))
        .collect();

    for id in state.subtasks_of_task(&task).map(|it| it.id.clone()).collect::<Vec<_>>() {
        let config = config_of(context, &state, &id).map_err(|error| error.text())?;
        for table in tables::followed(&config).await.map_err(|error| error.text())? {
            all.entry((id.source.to_string(), table.to_string())).or_insert_with_key(
                |(source, table)| pb::ReportedTable {
                    source: source.clone(),
                    src_table: table.clone(),
                    ..Default::default()
                },
            );
        }
    }

    Ok(all.into_values().collect())
}

async fn copy_progress(
    visit: ConsoleRequest,
    task: String,
) -> Result<Vec<pb::CopyProgress>, String> {
    let response = body(
        visit
            .api()
            .list_copy_progress(visit.caller.request(pb::ListCopyProgressRequest { task }))
            .await,
    )?;
    if response.result { Ok(response.tables) } else { Err(response.msg) }
}

async fn differences(
    visit: ConsoleRequest,
    task_name: String,
) -> Result<pb::GetValidationErrorResponse, String> {
    check_passwords(&visit, &task_name).await?;

    let request = pb::GetValidationErrorRequest { task_name, ..Default::default() };
    let response = body(visit.api().get_validation_error(visit.caller.request(request)).await)?;
    if response.result { Ok(response) } else { Err(response.msg) }
}

/// Fails if a server is known to have refused its password. An open page repeats its queries, and
/// repeated failed logins could lock the account.
async fn check_passwords(visit: &ConsoleRequest, task: &str) -> Result<(), String> {
    let context = visit.context();
    let state = context.cluster.local();
    let Ok(task) = TaskName::parse(task) else { return Ok(()) };
    let configs: Vec<_> = state
        .subtasks_of_task(&task)
        .filter_map(|subtask| config_of(context, &state, &subtask.id).ok())
        .collect();

    for config in configs {
        for db in [config.from, config.target] {
            if let Err(error) = background::check(&db).await
                && error.is_refused_password()
            {
                return Err(crate::error::Error::from(error).text());
            }
        }
    }

    Ok(())
}

fn body<T>(response: tonic::Result<tonic::Response<T>>) -> Result<T, String> {
    response.map(tonic::Response::into_inner).map_err(|status| status.message().to_owned())
}
