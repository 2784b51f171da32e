//! The prechecks of a task for server versions, binlog settings and privileges. They are pure
//! functions of what `gather` has read (`seen`). `meta` is the task file's start position.
//!
//! Of the task mode, `has_dump` means that the task reads existing rows from the source, `has_load`
//! that it writes existing rows to the target, `reads_dump` that these come from dump files, and
//! `has_sync` that it replicates the binlog.

mod privileges;

use std::collections::BTreeSet;

use dm_config::{SubtaskConfig, TaskConfig, db::DbConfig, task::Meta};
use dm_model::server::check::Requirement;

use crate::{
    gather::{GatheredServers, GatheredSource, Unseen},
    verdict::{Check, Finding},
};

const GRANT: &str = "Please grant the missing privileges to the user.";

/// The settings that replication requires. Each has its name in `ignore-checking-items`, and its
/// name and description in the report, all as in the original DM.
const REPLICATION_SETTINGS: [(&str, &str, &str, Requirement); 4] = [
    (
        "server_id",
        "mysql_server_id",
        "check whether mysql server_id has been greater than 0",
        Requirement::ServerId,
    ),
    (
        "binlog_enable",
        "mysql_binlog_enable",
        "check whether mysql binlog is enabled",
        Requirement::Binlog,
    ),
    (
        "binlog_format",
        "mysql_binlog_format",
        "check whether mysql binlog_format is ROW",
        Requirement::RowFormat,
    ),
    (
        "binlog_row_image",
        "mysql_binlog_row_image",
        "check whether mysql binlog_row_image is FULL",
        Requirement::FullRowImage,
    ),
];

fn address(db: &DbConfig) -> String {
    format!("address of db instance - {}", db.address())
}

/// All checks of one source, in the order of the original DM. `is_ignored` takes a name from
/// `ignore-checking-items`.
pub fn of_source(
    task: &TaskConfig,
    subtask: &SubtaskConfig,
    seen: &GatheredServers,
    is_ignored: &dyn Fn(&str) -> bool,
) -> Vec<Check> {
    let extra = address(&subtask.from);
    let GatheredSource { facts, grants, tables, binlogs, prepared, .. } = match &seen.source {
        Ok(source) => source,
        Err(error) => return vec![cannot_connect("source", error, extra)],
    };
    let schemas: BTreeSet<&str> = tables.iter().map(|table| table.name.schema.as_str()).collect();
    let schemas: Vec<&str> = schemas.into_iter().collect();

    let mut checks = Vec::new();
    let mut add = |item: &str, check: Check| {
        if !is_ignored(item) {
            checks.push(check);
        }
    };

    let check = |name, desc, findings, instruction| {
        Check::new(name, desc, findings, instruction, extra.clone())
    };
    let setting = |name, desc, requirement: Requirement| {
        let finding = requirement
            .check(facts)
            .map(|violation| Finding::of_violation(&violation, facts.provider));
        check(name, desc, finding.into_iter().collect::<Vec<_>>(), "")
    };

    add(
        "version",
        setting(
            "mysql_version",
            "check whether mysql version is satisfied",
            Requirement::TestedVersion,
        ),
    );

    if task.mode.has_sync() {
        for (item, name, desc, requirement) in REPLICATION_SETTINGS {
            add(item, setting(name, desc, requirement));
        }
    }

    if task.mode.has_dump() {
        add(
            "dump_privilege",
            check(
                "source db dump privilege checker",
                "check dump privileges of source DB",
                privileges::to_copy(grants, &schemas),
                GRANT,
            ),
        );
    }

    if task.mode.reads_dump() && task.mode.has_sync() {
        add(
            "dump_privilege",
            check(
                "source db read privilege checker",
                "check whether the dump's tables can be read in the source DB",
                privileges::to_validate(grants, tables.iter().map(|table| &table.name)),
                GRANT,
            ),
        );
    }

    if task.mode.has_sync() {
        add(
            "replication_privilege",
            check(
                "source db replication privilege checker",
                "check replication privileges of source DB",
                privileges::to_replicate(grants),
                GRANT,
            ),
        );
    }

    // Only the worker knows which files the relay log has. A start by GTID needs no file name.
    let starts_in_file =
        |meta: &Meta| !meta.is_beginning() && (!subtask.enable_gtid || meta.binlog_gtid.is_empty());
    if !subtask.enable_relay
        && let Some(meta) = &subtask.meta
        && starts_in_file(meta)
    {
        add(
            "meta_position",
            check(
                "meta position check",
                "check whether meta position is valid for db",
                meta_position(meta, binlogs),
                "Please check `meta` in the task file; the binlog may have been purged.",
            ),
        );
    }

    if task.mode.has_sync()
        && let Some(finding) = prepared_xa(prepared.as_deref())
    {
        checks.push(check(
            "prepared_xa",
            "check whether XA transactions are prepared in the source",
            vec![finding],
            "Please commit or roll back old XA transactions (`XA RECOVER` lists them), \
             or keep their binlogs.",
        ));
    }

    if subtask.enable_gtid {
        // The original DM has no such item, so it is counted only if it fails.
        let gtids = setting("gtid_mode", "check whether the source has GTIDs", Requirement::Gtids);
        checks.extend((!gtids.findings.is_empty()).then_some(gtids));
    }

    checks
}

/// `names` is `None` if the source uses XA, but does not list its prepared transactions for this
/// user.
fn prepared_xa(names: Option<&[String]>) -> Option<Finding> {
    const MAX_NAMES: usize = 20;
    const RISK: &str = "If the binlog with the PREPARE of one is purged before the task has read \
                        it, its COMMIT stops the task";

    Some(Finding::warn(match names {
        Some([]) => return None,
        Some(names) => format!(
            "{} XA transactions are prepared, and a full copy waits for them: {}. {RISK}",
            names.len(),
            names[..names.len().min(MAX_NAMES)].join("; ")
        ),
        None => format!(
            "lack of privileges: XA_RECOVER_ADMIN; prepared XA transactions cannot be listed. \
             {RISK}"
        ),
    }))
}

/// There is one target for the whole task, so it is checked once.
pub fn of_target(
    subtasks: &[SubtaskConfig],
    seen: &[GatheredServers],
    is_ignored: &dyn Fn(&str) -> bool,
) -> Vec<Check> {
    let (Some(subtask), Some(first)) = (subtasks.first(), seen.first()) else { return Vec::new() };
    let extra = address(&subtask.target);
    match &first.target {
        Err(_) if !subtask.mode.has_target() => Vec::new(),
        Err(error) => vec![cannot_connect("target", error, extra)],
        Ok(_) if is_ignored("target_privilege") => Vec::new(),
        Ok(target) => {
            let has_foreign_keys = seen.iter().flat_map(|both| &both.source).any(|source| {
                source.tables.iter().any(|one| {
                    one.table_def.as_ref().is_ok_and(|table| !table.foreign_keys.is_empty())
                })
            });

            let sources = || seen.iter().flat_map(|both| &both.source);
            let of_tables = sources()
                .flat_map(|it| &it.tables)
                .flat_map(|it| &it.target)
                .map(|it| it.schema.as_str());
            let of_schemas = sources().flat_map(|it| &it.schemas).map(|it| it.target.as_str());
            let schemas: Vec<_> =
                of_tables.chain(of_schemas).collect::<BTreeSet<_>>().into_iter().collect();

            let findings =
                privileges::of_target(target, &subtask.meta_schema, &schemas, has_foreign_keys);
            let desc = "check privileges of target DB";
            vec![Check::new("target db privilege checker", desc, findings, GRANT, extra)]
        }
    }
}

pub(super) fn cannot_connect(side: &str, error: &Unseen, extra: String) -> Check {
    let text = format!("[code=26002] cannot query the {side} database: {error}");
    Check::failed("connection", "check whether the database answers", text, extra)
}

/// Checks that the source has the binlog file of `meta`. The offset and the GTID set need further
/// queries, so `live_checks` checks them.
fn meta_position(meta: &Meta, binlogs: &[String]) -> Vec<Finding> {
    if meta.binlog_name.is_empty() || binlogs.contains(&meta.binlog_name) {
        return Vec::new();
    }

    let range = match (binlogs.first(), binlogs.last()) {
        (Some(first), Some(last)) => format!("{first} to {last}"),
        _ => "none".to_owned(),
    };

    vec![Finding::fail(format!(
        "binlog {} is not on the server, which has {range}",
        meta.binlog_name
    ))]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn prepared_transactions_that_cannot_be_listed_are_a_warning() {
        assert_eq!(prepared_xa(Some(&[])), None);
        assert!(format!("{:?}", prepared_xa(None)).contains("XA_RECOVER_ADMIN"));
    }

    #[test]
    fn a_start_in_a_purged_binlog_fails() {
        let meta = |name: &str| Meta {
            binlog_name: name.into(),
            binlog_pos: 4,
            binlog_gtid: String::new(),
        };

        let binlogs = ["b.000002".to_owned(), "b.000003".to_owned()];
        assert_eq!(meta_position(&meta("b.000003"), &binlogs), []);
        assert_eq!(meta_position(&meta(""), &binlogs), []);

        let findings = meta_position(&meta("b.000001"), &binlogs);
        assert_eq!(
            findings[0].short_error,
            "binlog b.000001 is not on the server, which has b.000002 to b.000003"
        );
    }
}
