//! The precheck of `task-mode: load` and `load&sync`: reads the dump, and gives the other checks its table definitions
//! in place of the source's.
//!
//! The master may not see the worker's folder, and reads a large dump only in part. Neither fails the precheck, because
//! the worker checks all files before it writes the first row.

use std::{collections::BTreeSet, time::Duration};

use dm_config::{SubtaskConfig, storage::Address, task::Meta};
use dm_dumpreader::{Dump, Error, Start, Survey};
use dm_model::{TableName, error::Report};
use dm_mysql::{Connector, Purpose, schema, source_position};
use tokio::time::{sleep, timeout};

use super::{
    gather::{self, GatheredSource, LIMIT, SourceSchema, SourceTable},
    probes,
    verdict::{Check, Finding},
};

const READ_LIMIT: Duration = Duration::from_secs(10);
/// A master's CPU belongs to Raft first.
const N_THREADS: usize = 2;
const MAX_NAMES: usize = 10;
const WORKER_CHECKS: &str = "The worker checks the whole dump before it writes the first row.";

/// Checks the dump of `subtask`, and puts its tables into `source`. Returns `None` if the load is
/// already complete, because the files are then no longer needed.
pub(super) async fn check(subtask: &SubtaskConfig, source: &mut GatheredSource) -> Option<Check> {
    if matches!(timeout(LIMIT, is_loaded(subtask)).await, Ok(Ok(true))) {
        return None;
    }
    let mut survey = Survey::default();
    let mut findings = Vec::from_iter(read(subtask, &mut survey).await.err().map(|error| of_error(subtask, &error)));
    if survey.has_all_tables {
        findings.extend(match survey.start(subtask, source.facts.flavor) {
            Ok(start) if subtask.mode.has_sync() => of_start(subtask, source, &start).await,
            Ok(_) => Vec::new(),
            Err(error) => vec![of_error(subtask, &error)],
        });
        findings.extend(missing_tables(source, &survey));
    }
    findings.extend(of_contents(&survey));
    if survey.has_all_tables || !subtask.mode.has_sync() {
        use_definitions(subtask, source, &survey);
    }
    let (desc, extra) = ("check whether the dump can be loaded", format!("source {}", subtask.id.source));
    Some(Check::new("dump files check", desc, findings, "", extra))
}

async fn is_loaded(subtask: &SubtaskConfig) -> dm_mysql::Result<bool> {
    let target = gather::meta_tables(subtask).await?;
    let mut conn = target.connector().connect().await?;
    let resume = source_position::resume(&mut conn, &target).await;
    let _closed = conn.disconnect().await;
    Ok(resume?.is_some())
}

async fn read(subtask: &SubtaskConfig, survey: &mut Survey) -> Result<(), Error> {
    let dump = Dump::open(subtask, N_THREADS).await?;
    let mut reading = Box::pin(dump.survey(survey));
    tokio::select! {
        read = &mut reading => return read,
        () = sleep(READ_LIMIT) => dump.interrupt(),
    }
    reading.await
}

fn of_error(subtask: &SubtaskConfig, error: &Error) -> Finding {
    let report = Report::of(error, error.retry());
    let text =
        if report.raw_cause.is_empty() { report.message } else { format!("{}: {}", report.message, report.raw_cause) };
    let is_folder = matches!(subtask.load.address(), Ok(Address::Folder(_)));
    // Only the workers may have the folder or the credentials.
    if matches!(error, Error::Storage(_)) || (is_folder && matches!(error, Error::NotFound(_))) {
        Finding::warn(format!("dm-master cannot check the dump: {text}")).with_instruction(WORKER_CHECKS)
    } else if matches!(error, Error::Interrupted) {
        Finding::warn("the dump is large, so the precheck has read only a part of it").with_instruction(WORKER_CHECKS)
    } else {
        Finding::fail(format!("error {}: {text}", report.code)).with_instruction(report.workaround)
    }
}

async fn of_start(subtask: &SubtaskConfig, source: &GatheredSource, start: &Start) -> Vec<Finding> {
    let (mut findings, position) = (Vec::new(), &start.location.position);
    if subtask.meta.is_some() && !start.is_meta {
        findings
            .push(Finding::warn(format!("`meta` is ignored: replication starts at the dump's position {position}")));
    }
    if let Some(end) = &start.consistent_from {
        let text = format!("the dump was made without locks, so replication uses safe mode up to {}", end.position);
        findings.push(Finding::warn(text));
    }
    // Other checks cover `meta`, and report a source that does not answer or has no binlog.
    if !start.is_meta
        && !subtask.ignore_checking_items.iter().any(|item| item == "meta_position")
        && let Ok(Ok(Some(problem))) = timeout(LIMIT, position_problem(subtask, source, start)).await
    {
        let text = format!("replication cannot start at the dump's position {position}: {problem}");
        findings.push(Finding::fail(text).with_instruction(
            "Raise the source's binlog retention and create a new dump. A dump of a replica needs `enable-gtid: true`.",
        ));
    }
    findings
}

async fn position_problem(
    subtask: &SubtaskConfig,
    source: &GatheredSource,
    start: &Start,
) -> dm_mysql::Result<Option<String>> {
    let (position, gtids) = (&start.location.position, start.location.gtid.as_ref().filter(|_| subtask.enable_gtid));
    let mut conn = Connector::new(&subtask.from, Purpose::Check).connect().await?;
    let files = schema::binary_logs(&mut conn).await?;
    let _closed = conn.disconnect().await;
    if gtids.is_none() && files.iter().all(|file| file.name != position.file) {
        return Ok(Some("the source does not have this binlog file".to_owned()));
    }
    let binlog_gtid = gtids.map(ToString::to_string).unwrap_or_default();
    let meta = Meta { binlog_name: position.file.clone(), binlog_pos: position.offset, binlog_gtid };
    probes::start_problem(subtask, source, &meta, "the dump's GTID set").await
}

fn missing_tables(source: &GatheredSource, survey: &Survey) -> Option<Finding> {
    let names = source.tables.iter().map(|table| &table.name);
    let missing: BTreeSet<_> = names.filter(|name| !survey.contents.tables.contains_key(name)).collect();
    (!missing.is_empty()).then(|| {
        Finding::warn(format!("the task includes source tables that are not in the dump: {}", list(&missing)))
            .with_instruction(
                "Replication creates those that are newer than the dump. Exclude the others with `block-allow-list`.",
            )
    })
}

fn of_contents(survey: &Survey) -> Vec<Finding> {
    let losses = survey.contents.losses().into_iter().map(|(loss, tables)| {
        let (text, instruction) = loss.explanation();
        Finding::warn(format!("{text}: {}", list(&tables))).with_instruction(instruction)
    });
    let objects = survey.contents.has_other_objects.then(|| {
        Finding::warn("the dump has objects that are not loaded, such as views, triggers or stored routines")
            .with_instruction("Create them in the target after the migration.")
    });
    losses.chain(objects).collect()
}

fn list(tables: &BTreeSet<&TableName>) -> String {
    let more = (tables.len() > MAX_NAMES).then(|| format!("and {} more", tables.len() - MAX_NAMES));
    tables.iter().take(MAX_NAMES).map(ToString::to_string).chain(more).collect::<Vec<_>>().join(", ")
}

fn use_definitions(subtask: &SubtaskConfig, source: &mut GatheredSource, survey: &Survey) {
    let (Ok(rules), contents) = (subtask.rules(), &survey.contents) else { return };
    let tables = contents.tables.iter().map(|(name, definition)| {
        let target = rules.router.route_table(name, subtask.id.source.as_str());
        SourceTable {
            name: name.clone(),
            extracted: target.as_ref().map(|target| target.extracted.clone()).unwrap_or_default(),
            target: target.map(|target| target.table).map_err(|error| error.to_string()),
            create_sql: definition.create_sql.clone(),
            table_def: Ok(definition.table_def.clone()),
        }
    });
    let databases = contents.databases.keys().filter(|name| rules.block_allow.allows_schema(name)).filter_map(|name| {
        let (target, create_sql) = (rules.router.route_schema(name).ok()?, contents.create_database_sql(name));
        Some(SourceSchema { name: name.clone(), target, create_sql })
    });
    (source.tables, source.schemas) = (tables.collect(), databases.collect());
}
