//! The prechecks of a task that run queries of their own, such as those for binlog filters,
//! connection limits and the task file's start position (`meta`). They are called live checks. A
//! failed query gives a warning, unless the check protects rows.
//!
//! Of the task mode, `has_dump` means that the task reads existing rows from the source, `has_load`
//! that it writes existing rows to the target, `reads_dump` that these come from dump files, and
//! `has_sync` that it replicates the binlog.

mod account_limits;
mod addresses;
mod binlog;
mod database_defaults;
mod encrypted_tables;
mod foreign_keys;
mod old_formats;
mod read_replica;
mod replicas;
mod snapshots;
mod target_rows;

use std::collections::BTreeSet;

use dm_config::{
    SubtaskConfig,
    db::DbConfig,
    task::{Meta, extra_args::ExtraArgs},
};
use dm_ddl::table::{Column, Table};
use dm_model::{BinlogPosition, GtidSet, TableName, error::Report};
use dm_mysql::{Connector, Purpose, inquiry, inspector::Inspector, schema};
use futures::{FutureExt, future::BoxFuture};
use tokio::time::timeout;

use crate::{
    Checkpoints, collisions,
    gather::{GatheredServers, GatheredSource, LIMIT},
    notices, read_views,
    verdict::{Check, CheckState, Finding},
};

const ENCRYPTION_HEADER_BYTES: u64 = 512;

type Findings = dm_mysql::Result<Vec<Finding>>;

/// The name in `ignore-checking-items`, the name and the description in the answer, and the check.
type LiveCheck<'a> = (&'static str, &'static str, &'static str, BoxFuture<'a, Findings>);

pub async fn of_task(
    subtasks: &[SubtaskConfig],
    seen: &[GatheredServers],
    checkpoints: Checkpoints,
    is_ignored: &(dyn Fn(&str) -> bool + Sync),
) -> Vec<Check> {
    let mut live_checks = Vec::new();
    for (subtask, both) in
        subtasks.iter().zip(seen).filter(|(subtask, _)| subtask.mode.has_source())
    {
        let Ok(source) = &both.source else { continue };

        live_checks.extend(
            of_source(subtask, source)
                .map(|live_check| (live_check, format!("source {}", subtask.id.source))),
        );

        live_checks.push((
            old_formats::live_check(subtask, both),
            format!("source {}", subtask.id.source),
        ));
        if subtask.mode.has_dump() && subtask.mode.has_sync() {
            let desc =
                "check whether tables without snapshots can be copied while they are written";
            let check = snapshots::find(subtask, source, seen, checkpoints).boxed();
            let live_check = (snapshots::ITEM, snapshots::NAME, desc, check);
            live_checks.push((live_check, format!("source {}", subtask.id.source)));
        }

        let tables = with_generated_keys(both);
        // DM's own copy transfers the source's values of the key. Rows that were loaded in another
        // way may have got other values.
        if !subtask.mode.has_load() && !tables.is_empty() {
            let desc = "check whether the target may have generated its own invisible primary keys";
            let live_check = (
                "invisible_primary_key",
                "invisible primary key check",
                desc,
                generated_keys(subtask, tables).boxed(),
            );
            live_checks.push((live_check, format!("source {}", subtask.id.source)));
        }
    }

    if let Some(first) = subtasks.first().filter(|it| it.mode.has_target()) {
        live_checks.extend(
            addresses::live_check(&first.target).map(|live_check| (live_check, String::new())),
        );
        if !first.target.accept_unencrypted_tables {
            let desc =
                "check whether the tables that a source encrypts are encrypted in the target";
            let check = encrypted_tables::find(subtasks, seen).boxed();
            live_checks.push((("encryption", encrypted_tables::NAME, desc, check), String::new()));
        }

        // Appliers are opened only when there is work for them, so a smaller limit may be enough.
        let n_needed =
            subtasks.iter().map(|subtask| u64::from(subtask.sync.worker_count) + 3).sum();
        let check = connections(&first.target, n_needed, CheckState::Warn).boxed();
        let desc = "check whether the target allows enough connections";
        live_checks
            .push((("conn_number", "loader_conn_number_checker", desc, check), String::new()));
    }

    if let Some(first) = subtasks.first().filter(|it| it.mode.has_load()) {
        let desc = "check whether the target tables are empty";
        let check = target_rows::find(&first.target, subtasks, seen, checkpoints).boxed();
        live_checks
            .push((("downstream_table_empty", target_rows::NAME, desc, check), String::new()));

        for (subtask, both) in subtasks.iter().zip(seen) {
            let desc = "check whether the target accepts the foreign keys";
            let check = foreign_keys::find(subtask, both).boxed();
            let source = format!("source {}", subtask.id.source);
            live_checks.push((("table_schema", "foreign key check", desc, check), source));
        }

        if first.mode.has_source() {
            let desc = "check whether the target's databases have the sources' default collations";
            let check = database_defaults::find(&first.target, subtasks, seen).boxed();
            live_checks
                .push((("table_schema", database_defaults::NAME, desc, check), String::new()));
        }
    }

    if subtasks.len() > 1 && subtasks.iter().all(|it| it.mode.has_source() && it.mode.has_target())
    {
        let desc = "check whether one source replicates the tables of another";
        let check = replicas::find(subtasks, seen).boxed();
        live_checks.push(((replicas::ITEM, replicas::NAME, desc, check), String::new()));
    }

    if subtasks.iter().any(|subtask| subtask.mode.has_target() && !subtask.mode.reads_dump()) {
        let desc = "check whether shards have the same keys";
        let check = collisions::find(subtasks, seen, checkpoints).boxed();
        live_checks.push((("auto_increment_ID", collisions::NAME, desc, check), String::new()));
    }

    live_checks.extend(account_limits::live_checks(subtasks));
    live_checks.retain(|((item, ..), _)| !is_ignored(item));
    let mut checks = Vec::new();
    for ((_, name, desc, check), extra) in live_checks {
        let severity =
            if [target_rows::NAME, encrypted_tables::NAME, snapshots::NAME].contains(&name) {
                CheckState::Fail
            } else {
                CheckState::Warn
            };
        let unchecked =
            |why: String| Finding::new(severity, format!("not checked ({name}): {why}"));
        let findings = match timeout(LIMIT, check).await {
            Ok(Ok(findings)) => findings,
            Ok(Err(error)) => {
                let Report { message, raw_cause, .. } = Report::of(&error, error.retry());
                vec![unchecked(format!("{message}. {raw_cause}"))]
            }
            Err(_) => vec![unchecked("the server does not answer".to_owned())],
        };

        // The warnings of these checks are shown even beyond the limit on the number of findings.
        let is_notice = [
            notices::OBJECTS,
            notices::RETENTION,
            read_views::NAME,
            target_rows::NAME,
            collisions::NAME,
            database_defaults::NAME,
        ]
        .contains(&name);
        checks.push(Check { is_notice, ..Check::new(name, desc, findings, "", extra) });
    }

    // A replica has the keys of its primary, and no advice for colliding shards applies to it.
    if checks.iter().any(|it| it.name == replicas::NAME && it.state() == CheckState::Fail) {
        checks.retain(|check| check.name != collisions::NAME);
    }

    checks
}

fn of_source<'a>(
    subtask: &'a SubtaskConfig,
    source: &'a GatheredSource,
) -> impl Iterator<Item = LiveCheck<'a>> {
    let mut live_checks = Vec::new();
    if subtask.mode.has_sync() {
        live_checks.extend(binlog::live_checks(subtask, source));
    }

    if subtask.read_replica.is_some() && (subtask.mode.has_dump() || subtask.scans_replica) {
        let desc = "check whether rows can be read from the replica";
        live_checks.push((
            "read_replica",
            "read replica check",
            desc,
            read_replica::find(subtask, source).boxed(),
        ));
    }

    if subtask.meta.is_some() {
        let desc = "check whether the binlog can be read from `meta` on";
        live_checks.push((
            "meta_position",
            "meta position check",
            desc,
            meta(subtask, source).boxed(),
        ));
    }

    if subtask.mode.has_dump() {
        let extra = ExtraArgs::parse(&subtask.dump.extra_args).unwrap_or_default();
        let n_needed = u64::from(extra.threads.unwrap_or(subtask.dump.threads)) + 2;
        let desc = "check whether the source allows enough connections";
        let check = connections(subtask.copy_from(), n_needed, CheckState::Fail);
        live_checks.push(("conn_number", "dumper_conn_number_checker", desc, check.boxed()));

        if subtask.mode.has_load() {
            let desc = "check whether the copy needs a read view for a long time";
            live_checks.push((
                "table_schema",
                read_views::NAME,
                desc,
                read_views::check(subtask, source).boxed(),
            ));
        }

        if let Ok(Some(filter)) = subtask.dump.filter() {
            let desc = "check whether `where` fits every table";
            live_checks.push((
                "table_schema",
                "dump condition check",
                desc,
                condition(subtask, source, filter).boxed(),
            ));
        }
    }

    let desc = "check whether the source has views, triggers, stored routines or events";
    live_checks.push((
        "table_schema",
        notices::OBJECTS,
        desc,
        notices::objects(subtask, source).boxed(),
    ));

    if subtask.mode.has_sync() && source.facts.log_bin && !subtask.enable_relay {
        let desc = "check whether the source keeps its binlogs long enough";
        live_checks.push((
            "binlog_enable",
            notices::RETENTION,
            desc,
            notices::retention(subtask, source).boxed(),
        ));
    }

    live_checks.extend(addresses::live_check(&subtask.from));
    live_checks.into_iter()
}

/// The target tables that have a generated invisible primary key, as their source table has.
fn with_generated_keys(both: &GatheredServers) -> BTreeSet<&TableName> {
    let (Ok(source), Ok(target)) = (&both.source, &both.target) else { return BTreeSet::new() };
    let has_key = |table: &Result<Table, String>| {
        table
            .as_ref()
            .is_ok_and(|table_def| table_def.columns.iter().any(Column::is_generated_invisible_key))
    };
    let tables = source.tables.iter().filter(|it| has_key(&it.table_def)).flat_map(|it| &it.target);
    tables.filter(|at| target.tables.get(*at).is_some_and(has_key)).collect()
}

/// Reports the `tables` that have rows, whose `my_row_id` the target may have generated itself. If
/// the source hides that column, a dump of it lacks the column, so this is a failure. Otherwise a
/// dump lacks it only on request, so it is a warning.
async fn generated_keys(subtask: &SubtaskConfig, tables: BTreeSet<&TableName>) -> Findings {
    const HIDDEN: &str = "SHOW GLOBAL VARIABLES WHERE variable_name = \
                          'show_gipk_in_create_table_and_information_schema' AND value = 'OFF'";

    let is_hidden = Inspector::connect(&subtask.from).await?.read_rows(HIDDEN, |_| ()).await? > 0;
    let mut target = Inspector::connect(&subtask.target).await?;
    let mut findings = Vec::new();

    for table in tables {
        if target.read_rows(&format!("SELECT 1 FROM {table} LIMIT 1"), |_| ()).await? > 0 {
            let text = format!(
                "if {table} was loaded without the source's `my_row_id`, the target has numbered \
                 its rows itself, and the task would change the wrong ones. Drop that column \
                 in the target (in a session with sql_generate_invisible_primary_key = OFF), \
                 or empty the table and use `task-mode: all`. If the values are the source's, \
                 add `invisible_primary_key` to `ignore-checking-items`"
            );
            findings.push(if is_hidden { Finding::fail(text) } else { Finding::warn(text) });
        }
    }

    Ok(findings)
}

/// Warns if fewer than `n_needed` connections are free. `too_few` is the severity if even
/// `max_connections` is less than that. A limit of 0 means unlimited.
async fn connections(server: &DbConfig, n_needed: u64, too_few: CheckState) -> Findings {
    let mut conn = Connector::new(server, Purpose::Check).connect().await?;
    let (limit, n_used) = inquiry::connections(&mut conn).await?;
    let provider = dm_mysql::facts(&mut conn).await?.provider;
    let _closed = conn.disconnect().await;

    if limit == 0 || n_used + n_needed <= limit {
        return Ok(Vec::new());
    }

    let text = format!(
        "the task opens up to {n_needed} connections; max_connections is {limit}, \
         and {n_used} are in use"
    );
    let finding = Finding::new(if n_needed > limit { too_few } else { CheckState::Warn }, text);

    Ok(vec![finding.on_provider(provider, |it| it.set("max_connections", limit + n_needed))])
}

/// Checks the offset or GTID set of the task file's start position. Another check reports a missing
/// binlog file.
async fn meta(subtask: &SubtaskConfig, source: &GatheredSource) -> Findings {
    let Some(meta) = &subtask.meta else { return Ok(Vec::new()) };
    Ok(start_problem(subtask, source, meta, "`binlog-gtid`")
        .await?
        .map(Finding::fail)
        .into_iter()
        .collect())
}

/// Why the binlog cannot be read from `meta` on. `gtids` names its GTID set in the message.
pub(super) async fn start_problem(
    subtask: &SubtaskConfig,
    source: &GatheredSource,
    meta: &Meta,
    gtids: &str,
) -> dm_mysql::Result<Option<String>> {
    let flavor = source.facts.flavor;
    let mut conn = Connector::new(&subtask.from, Purpose::Check).connect().await?;
    let text = if meta.is_beginning() { "" } else { &meta.binlog_gtid };
    let problem = match GtidSet::parse(flavor, text) {
        Err(error) => Some(format!("{gtids} is not valid: {error}")),
        Ok(set) if subtask.enable_gtid && (meta.is_beginning() || !set.is_empty()) => {
            let executed = schema::gtid_executed(&mut conn, flavor).await?;
            let purged = schema::gtid_purged(&mut conn, flavor).await?;
            let is_executed = schema::has_executed(&mut conn, &set).await?;
            // The relay log may have what the source has purged. Only the worker knows.
            let may_be_available = subtask.enable_relay || set.contains_set(&purged);
            match (is_executed, may_be_available) {
                (false, _) => Some(format!(
                    "{gtids} has transactions that the source lacks: {}",
                    set.minus(&executed)
                )),
                (true, false) => Some(format!(
                    "the source has purged transactions after {gtids}: {}",
                    purged.minus(&set)
                )),
                (true, true) => None,
            }
        }
        Ok(_) => {
            let offset = meta.binlog_pos.max(BinlogPosition::FIRST_OFFSET);
            let file = schema::binary_logs(&mut conn)
                .await?
                .into_iter()
                .find(|file| file.name == meta.binlog_name);
            let is_wrong = match file {
                // The end of the file is a valid start, although no event begins there. The size of
                // an encrypted file includes a header, which positions do not count.
                Some(file)
                    if [offset, offset + ENCRYPTION_HEADER_BYTES].contains(&file.n_bytes) =>
                {
                    false
                }
                Some(file) => !inquiry::is_event_start(&mut conn, &file.name, offset).await?,
                None => false,
            };

            is_wrong.then(|| format!("no event begins at {offset} of {}", meta.binlog_name))
        }
    };

    let _closed = conn.disconnect().await;
    Ok(problem)
}

/// Tries the full copy's `where` condition on each table.
async fn condition(
    subtask: &SubtaskConfig,
    source: &GatheredSource,
    filter: dm_ddl::Condition,
) -> Findings {
    let mut conn = Connector::new(subtask.copy_from(), Purpose::Check).connect().await?;
    let mut findings = Vec::new();
    for table in &source.tables {
        let error = inquiry::condition_error(&mut conn, &table.name, &filter).await?;
        findings.extend(
            error.map(|error| {
                Finding::fail(format!("`where` does not fit {}: {error}", table.name))
            }),
        );
    }

    let _closed = conn.disconnect().await;

    Ok(findings)
}
