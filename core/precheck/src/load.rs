//! The precheck of `task-mode: load` and `load&sync`, which take the existing rows from dump files.
//! A worker reads the dump and returns a `Summary`. The other checks then get the dump's table
//! definitions instead of the source's.
//!
//! A dump that is unavailable, or is large and read only in part, causes a warning. It does not
//! fail the precheck, because the subtask checks all files before it writes the first row.
//!
//! `has_sync` means that the task replicates after the load. It does so from `Start`: the position
//! that the dump records, or else (`is_meta`) the one under `meta` in the task file.

use std::collections::BTreeSet;

use dm_config::{SubtaskConfig, task::Meta};
use dm_ddl::{SqlMode, table::parse_create};
use dm_model::{
    Flavor, SourceId, command,
    dump::{Notice, Start, Summary},
    error::Report,
    human,
    quoting::quote_identifier,
};
use dm_mysql::{Connector, Purpose, schema};
use dm_store::source_position;
use futures::future::BoxFuture;
use tokio::time::timeout;

use crate::{
    Checkpoints, gather,
    gather::{GatheredServers, GatheredSource, LIMIT, SourceSchema, SourceTable},
    live_checks,
    verdict::{Check, Finding, FindingCode},
};

const MAX_NAMES: usize = 10;

/// Reads the dumps of the task that is checked.
pub trait DumpReader: Sync {
    /// `flavor` is that of `source`. The error says why the dump was not checked.
    fn summarize<'a>(
        &'a self,
        source: &'a SourceId,
        flavor: Flavor,
    ) -> BoxFuture<'a, Result<Summary, Report>>;
}

/// Reads the dump of `subtask`, and puts its tables into `source`. Returns `None` if the load is
/// already complete, because the files are then no longer needed.
pub(super) async fn read(
    subtask: &SubtaskConfig,
    source: &mut GatheredSource,
    checkpoints: Checkpoints,
    dumps: &dyn DumpReader,
) -> Option<Vec<Finding>> {
    if checkpoints == Checkpoints::Kept
        && matches!(timeout(LIMIT, is_loaded(subtask)).await, Ok(Ok(true)))
    {
        return None;
    }

    let summary = dumps.summarize(&subtask.id.source, source.facts.flavor).await;
    let summary = summary
        .unwrap_or_else(|report| Summary { unreachable: Some(report), ..Summary::default() });
    source.is_dump_refused = !summary.errors.is_empty();

    let mut findings = of_summary(&summary);
    if subtask.mode.has_sync()
        && let Some(start) = &summary.start
    {
        findings.extend(of_start(subtask, source, start).await);
    }

    if summary.has_all_tables {
        findings.extend(missing_tables(subtask, source, &summary));
    }
    // If the dump was read only in part, a task that replicates keeps the source's definitions. A
    // task that only loads has no others.
    if summary.has_all_tables || !subtask.mode.has_sync() {
        use_definitions(subtask, source, summary);
    }

    Some(findings)
}

/// Completes the `findings` of [`read`] with those that depend on the target.
pub(super) fn check(
    subtask: &SubtaskConfig,
    seen: &GatheredServers,
    mut findings: Vec<Finding>,
) -> Check {
    findings.extend(unknown_collations(seen));
    let desc = "check whether the dump can be loaded";
    let extra = format!("source {}", subtask.id.source);
    Check::new("dump files check", desc, findings, "", extra)
}

async fn is_loaded(subtask: &SubtaskConfig) -> dm_mysql::Result<bool> {
    let target = gather::meta_tables(subtask).await?;
    let mut conn = target.connector().connect().await?;
    let resume = source_position::resume(&mut conn, &target).await;
    let _closed = conn.disconnect().await;
    Ok(resume?.is_some())
}

fn of_summary(summary: &Summary) -> Vec<Finding> {
    let text = |Report { message, raw_cause, .. }: &Report| {
        if raw_cause.is_empty() { message.clone() } else { format!("{message}: {raw_cause}") }
    };
    let errors = summary.errors.iter().map(|report| {
        Finding::fail(format!("error {}: {}", report.code, text(report)))
            .with_code(FindingCode::Error(report.code))
            .with_instruction(&report.workaround)
    });

    let unreachable = summary.unreachable.iter().map(|report| {
        Finding::warn(format!("the dump was not checked: error {}: {}", report.code, text(report)))
            .with_code(FindingCode::Error(report.code))
            .with_instruction(&report.workaround)
    });

    let notices = summary.notices.iter().map(|Notice { text, tables, instruction }| {
        let text = if tables.is_empty() {
            text.clone()
        } else {
            format!("{text}: {}", human::first_of(MAX_NAMES, tables))
        };
        Finding::warn(text).with_code(FindingCode::DumpNotice).with_instruction(instruction)
    });

    errors.chain(unreachable).chain(notices).collect()
}

async fn of_start(subtask: &SubtaskConfig, source: &GatheredSource, start: &Start) -> Vec<Finding> {
    let mut findings = Vec::new();
    let position = describe(start);
    if subtask.meta.is_some() && !start.is_meta {
        findings.push(Finding::warn(format!(
            "`meta` is ignored: replication starts at the dump's position {position}"
        )));
    }

    if let Some(end) = &start.consistent_from {
        let text = format!(
            "the dump was made without locks, so replication uses safe mode up to {}",
            end.position
        );
        findings.push(Finding::warn(text));
    }

    // Other checks cover `meta`, and report a source that does not answer or has no binlog.
    if !start.is_meta
        && !subtask.ignore_checking_items.iter().any(|item| item == "meta_position")
        && let Ok(Ok(Some(problem))) =
            timeout(LIMIT, position_problem(subtask, source, start)).await
    {
        findings.push(problem);
    }

    findings
}

async fn position_problem(
    subtask: &SubtaskConfig,
    source: &GatheredSource,
    start: &Start,
) -> dm_mysql::Result<Option<Finding>> {
    let position = &start.location.position;
    let gtids = if subtask.enable_gtid { start.location.gtid.as_ref() } else { None };
    let mut conn = Connector::new(&subtask.from, Purpose::Check).connect().await?;
    let files = schema::binary_logs(&mut conn).await?;
    let _closed = conn.disconnect().await;

    let failure = |problem: &str| {
        let start = describe(start);
        let text = format!("replication cannot start at the dump's position {start}: {problem}");
        Finding::fail(text)
            .with_code(FindingCode::DumpPosition)
            .with_instruction("Raise the source's binlog retention and create a new dump.")
    };

    if gtids.is_none() && files.iter().all(|file| file.name != position.file) {
        // Only the worker knows which files the relay log has.
        return Ok(Some(if subtask.enable_relay {
            Finding::warn(format!(
                "the source no longer has the dump's position {position}, \
                 so the relay log must have it"
            ))
            .with_code(FindingCode::DumpPosition)
            .with_instruction(format!(
                "To see its `oldestBinlog`, run: {}",
                command!("dmctl query-status -s {}", subtask.id.source)
            ))
        } else {
            failure("the source does not have this binlog file")
        }));
    }

    let binlog_gtid = gtids.map(ToString::to_string).unwrap_or_default();
    let meta =
        Meta { binlog_name: position.file.clone(), binlog_pos: position.offset, binlog_gtid };

    Ok(live_checks::start_problem(subtask, source, &meta, "the dump's GTID set")
        .await?
        .as_deref()
        .map(failure))
}

fn describe(start: &Start) -> String {
    match &start.location.gtid {
        Some(gtids) if start.location.position.is_empty() => gtids.to_string(),
        Some(_) | None => start.location.position.to_string(),
    }
}

fn missing_tables(
    subtask: &SubtaskConfig,
    source: &GatheredSource,
    summary: &Summary,
) -> Option<Finding> {
    let dumped: BTreeSet<_> = summary.tables.iter().map(|(name, _)| name).collect();
    let names = source.tables.iter().map(|table| &table.name);
    let missing: Vec<_> = names.filter(|name| !dumped.contains(name)).collect();

    (!missing.is_empty()).then(|| {
        Finding::warn(format!(
            "the task includes source tables that are not in the dump: {}",
            human::first_of(MAX_NAMES, &missing)
        ))
        .with_code(FindingCode::TablesNotInDump)
        .with_instruction(format!(
            "Replication creates those that are newer than the dump. Copy each of the others \
             after the load, with `{}`.",
            command!("dmctl table copy {} DATABASE.TABLE", subtask.id.task)
        ))
    })
}

/// The databases that the load creates although neither the dump nor the source defines them.
fn unknown_collations(seen: &GatheredServers) -> Option<Finding> {
    let (Ok(source), Ok(target)) = (&seen.source, &seen.target) else { return None };
    let defined: BTreeSet<&String> = source.schemas.iter().map(|schema| &schema.name).collect();
    let tables = source.tables.iter().filter(|table| !defined.contains(&table.name.schema));
    let databases: BTreeSet<&String> =
        tables.flat_map(|table| &table.target).map(|name| &name.schema).collect();
    let new = databases.into_iter().filter(|name| !target.schemas.contains(name));
    let names: Vec<_> = new.map(|name| quote_identifier(name)).collect();

    (!names.is_empty()).then(|| {
        Finding::warn(format!(
            "the dump has no CREATE DATABASE, so the target's default collation applies to {}",
            human::first_of(MAX_NAMES, &names)
        ))
        .with_code(FindingCode::UnknownCollation)
        .with_instruction(
            "This affects only tables that are created later. Set the \
             source's collation with ALTER DATABASE.",
        )
    })
}

/// Replaces the tables and databases in `source` with those of the dump.
fn use_definitions(subtask: &SubtaskConfig, source: &mut GatheredSource, summary: Summary) {
    let Ok(rules) = subtask.rules() else { return };
    let Summary { databases, tables, has_all_tables, .. } = summary;

    // As in the worker, the source defines the databases that the dump uses without creating them.
    let used: BTreeSet<&String> = tables.iter().map(|(name, _)| &name.schema).collect();
    source
        .schemas
        .retain(|schema| used.contains(&schema.name) && !databases.contains_key(&schema.name));

    let databases = databases.into_iter().filter(|(name, _)| rules.block_allow.allows_schema(name));
    source.schemas.extend(databases.filter_map(|(name, create_sql)| {
        Some(SourceSchema { target: rules.router.route_schema(&name).ok()?, name, create_sql })
    }));

    let tables = tables.into_iter().map(|(name, create_sql)| {
        let target = rules.router.route_table(&name, subtask.id.source.as_str());
        let parsed = parse_create(&create_sql, SqlMode::default());

        SourceTable {
            shard_column: rules.router.shard_column(&name).map(|column| column.name.clone()),
            name,
            extracted: target.as_ref().map(|target| target.extracted.clone()).unwrap_or_default(),
            target: target.map(|target| target.table).map_err(|error| error.to_string()),
            create_sql,
            table_def: parsed.map(|(_, _, table)| table).map_err(|error| error.to_string()),
        }
    });
    (source.tables, source.has_all_tables) = (tables.collect(), has_all_tables);
}
