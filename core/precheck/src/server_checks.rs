//! The prechecks of a task for server versions, binlog settings and privileges. They are pure functions. `has_dump`
//! means that the task copies existing rows, and `has_sync` that it replicates the binlog. `meta` is the task file's
//! start position.

use std::collections::BTreeSet;

use dm_config::{SubtaskConfig, TaskConfig, db::DbConfig, task::Meta};
use dm_model::{Flavor, name::quote_identifier, server::check::Requirement};
use dm_mysql::{
    ServerFacts,
    privileges::{Grants, PrivilegeNeed},
};

use crate::{
    gather::{Both, GatheredSource, GatheredTarget, Unseen},
    verdict::{Check, Finding},
};

const GRANT: &str = "Please grant the missing privileges to the user.";
const NO_VISIBLE_TABLE: &str = "The user sees no table that the block-allow list selects. Check the spelling of its \
                                patterns. If it is right, grant SELECT on the databases to migrate.";
/// Each finding repeats its statements, so more databases get one on `*.*`.
const MAX_GRANTED_SCHEMAS: usize = 20;

/// The settings that replication requires. Each has its name in `ignore-checking-items`, and its name and description in
/// the report, all as in the original DM.
const REPLICATION_SETTINGS: [(&str, &str, &str, Requirement); 4] = [
    ("server_id", "mysql_server_id", "check whether mysql server_id has been greater than 0", Requirement::ServerId),
    ("binlog_enable", "mysql_binlog_enable", "check whether mysql binlog is enabled", Requirement::Binlog),
    ("binlog_format", "mysql_binlog_format", "check whether mysql binlog_format is ROW", Requirement::RowFormat),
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

/// All checks of one source, in DM's order.
pub fn of_source(
    task: &TaskConfig,
    subtask: &SubtaskConfig,
    seen: &Both,
    is_ignored: &dyn Fn(&str) -> bool,
) -> Vec<Check> {
    let extra = address(&subtask.from);
    let GatheredSource { facts, grants, account, tables, binlogs, prepared, .. } = match &seen.source {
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
    let check = |name, desc, findings, instruction| Check::new(name, desc, findings, instruction, extra.clone());
    let setting = |name, desc, requirement: Requirement| {
        let finding = requirement.check(facts).map(|violation| Finding::of_violation(&violation, facts.provider));
        check(name, desc, Vec::from_iter(finding), "")
    };
    add("version", setting("mysql_version", "check whether mysql version is satisfied", Requirement::TestedVersion));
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
                dump_privileges(facts, grants, account, &schemas),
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
                privileges(grants, account, PrivilegeNeed::Replication, &[]),
                GRANT,
            ),
        );
    }
    // Only the worker knows which files the relay log has.
    if let Some(meta) = subtask.meta.as_ref().filter(|_| !subtask.enable_relay) {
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
    if let Some(finding) = prepared_xa(prepared.as_deref()).filter(|_| task.mode.has_sync()) {
        checks.push(check(
            "prepared_xa",
            "check whether XA transactions are prepared in the source",
            vec![finding],
            "Please commit or roll back old XA transactions (`XA RECOVER` lists them), or keep their binlogs.",
        ));
    }
    if subtask.enable_gtid {
        // The original DM has no such item, so it is counted only if it fails.
        let gtids = setting("gtid_mode", "check whether the source has GTIDs", Requirement::Gtids);
        checks.extend((!gtids.findings.is_empty()).then_some(gtids));
    }
    checks
}

fn prepared_xa(names: Option<&[String]>) -> Option<Finding> {
    const MAX_NAMES: usize = 20;
    const RISK: &str =
        "If the binlog with the PREPARE of one is purged before the task has read it, its COMMIT stops the task";
    Some(Finding::warn(match names {
        Some([]) => return None,
        Some(names) => format!(
            "{} XA transactions are prepared, and a full copy waits for them: {}. {RISK}",
            names.len(),
            names[..names.len().min(MAX_NAMES)].join("; ")
        ),
        None => format!("lack of privileges: XA_RECOVER_ADMIN; prepared XA transactions cannot be listed. {RISK}"),
    }))
}

/// There is one target for the whole task, so it is checked once.
pub fn of_target(subtasks: &[SubtaskConfig], seen: &[Both], is_ignored: &dyn Fn(&str) -> bool) -> Vec<Check> {
    let (Some(subtask), Some(first)) = (subtasks.first(), seen.first()) else { return Vec::new() };
    let extra = address(&subtask.target);
    match &first.target {
        Err(_) if !subtask.mode.has_target() => Vec::new(),
        Err(error) => vec![cannot_connect("target", error, extra)],
        Ok(_) if is_ignored("target_privilege") => Vec::new(),
        Ok(target) => {
            let has_foreign_keys = seen.iter().flat_map(|both| &both.source).any(|source| {
                source.tables.iter().any(|one| one.table_def.as_ref().is_ok_and(|table| !table.foreign_keys.is_empty()))
            });
            let sources = || seen.iter().flat_map(|both| &both.source);
            let of_tables = sources().flat_map(|it| &it.tables).flat_map(|it| &it.target).map(|it| it.schema.as_str());
            let of_schemas = sources().flat_map(|it| &it.schemas).map(|it| it.target.as_str());
            let schemas = Vec::from_iter(of_tables.chain(of_schemas).collect::<BTreeSet<_>>());
            let findings = target_privileges(target, &subtask.meta_schema, &schemas, has_foreign_keys);
            let desc = "check privileges of target DB";
            vec![Check::new("target db privilege checker", desc, findings, GRANT, extra)]
        }
    }
}

/// The task cannot begin without its own tables. Other privileges may never be needed, or may be granted on single
/// tables.
fn target_privileges(
    target: &GatheredTarget,
    meta_schema: &str,
    schemas: &[&str],
    has_foreign_keys: bool,
) -> Vec<Finding> {
    let lacking = |privilege: &String| {
        let mut letters = privilege.chars();
        let first = letters.next().into_iter();
        let name: String = first.chain(letters.flat_map(char::to_lowercase)).collect();
        format!("lack of {name} global (*.*) privilege")
    };
    let own = target.grants.missing(PrivilegeNeed::Meta, &[meta_schema]);
    let account = &target.account;
    let fix = grant("target", &own.join(", "), &format!("{}.*", quote_identifier(meta_schema)), account);
    let mut findings: Vec<Finding> = own
        .iter()
        .map(|privilege| Finding::fail(format!("{}, nor is it granted on `{meta_schema}`", lacking(privilege))))
        .map(|finding| finding.with_instruction(&fix))
        .collect();
    let denied = |table: &str, effect: &str| {
        format!("lack of Select privilege on {table}, so {effect}: GRANT SELECT ON {table} TO {account}")
    };
    findings.extend(target.denied.jobs.iter().map(|table| Finding::fail(denied(table, "no DDL can be replicated"))));
    let unnamed = "query-status cannot name a transaction that blocks a DDL";
    findings.extend(target.denied.blockers.iter().map(|table| Finding::warn(denied(table, unnamed))));
    let setters = ["SESSION_VARIABLES_ADMIN", "SYSTEM_VARIABLES_ADMIN", "SUPER"];
    if target.facts.generates_primary_keys && !setters.iter().any(|it| target.grants.has_globally(it)) {
        findings.push(
            Finding::warn(format!(
                "sql_generate_invisible_primary_key is ON, so tables without a primary key get an extra column or are \
             refused: GRANT SESSION_VARIABLES_ADMIN ON *.* TO {account}",
            ))
            .on_provider(target.facts.provider, |provider| {
                format!(
                    "The service may deny that privilege. {}",
                    provider.set("sql_generate_invisible_primary_key", "OFF")
                )
            }),
        );
    }
    let needs_references = has_foreign_keys && target.facts.flavor == Flavor::MySql;
    let needs = [
        (PrivilegeNeed::Target, true),
        (PrivilegeNeed::References, needs_references),
        (PrivilegeNeed::Triggers, true),
        (PrivilegeNeed::TableIds, true),
    ];
    let missing =
        needs.into_iter().filter(|(_, needed)| *needed).flat_map(|(need, _)| target.grants.missing(need, schemas));
    let missing: Vec<String> = missing.collect();
    let fix = grant_on_schemas("target", &missing, schemas, account);
    let others = missing.iter().filter(|one| !own.contains(one));
    findings.extend(others.map(|one| Finding::warn(lacking(one)).with_instruction(&fix)));
    findings
}

pub(super) fn cannot_connect(side: &str, error: &Unseen, extra: String) -> Check {
    let text = format!("[code=26002] cannot query the {side} database: {error}");
    Check::failed("connection", "check whether the database answers", text, extra)
}

/// Only the file: the offset and the GTID set need questions to the server.
fn meta_position(meta: &Meta, binlogs: &[String]) -> Vec<Finding> {
    if meta.binlog_name.is_empty() || binlogs.contains(&meta.binlog_name) {
        return Vec::new();
    }
    let range = match (binlogs.first(), binlogs.last()) {
        (Some(first), Some(last)) => format!("{first} to {last}"),
        _ => "none".to_owned(),
    };
    vec![Finding::fail(format!("binlog {} is not on the server, which has {range}", meta.binlog_name))]
}

/// Privileges without which a copy still works. The warning says what each is good for.
fn dump_privileges(facts: &ServerFacts, grants: &Grants, account: &str, schemas: &[&str]) -> Vec<Finding> {
    let mut findings = privileges(grants, account, PrivilegeNeed::Dump { with_lock: false }, schemas);
    if schemas.is_empty() {
        findings = findings.into_iter().map(|finding| finding.with_instruction(NO_VISIBLE_TABLE)).collect();
    }
    let warning = |missing: &str, without: &str| {
        Finding::warn(format!("lack of privileges: {missing}; without it, {without}"))
            .with_instruction(grant("source", missing, "*.*", account))
    };
    for missing in grants.missing(PrivilegeNeed::Resume, &[]) {
        findings.push(warning(&missing, "the copy cannot see InnoDB's history list or detect a truncated table"));
    }
    if facts.flavor == Flavor::MariaDb {
        let fix = |provider| format!("If {provider} denies that privilege, run no DDL on the source during the copy.");
        for missing in grants.missing(PrivilegeNeed::Release, &[]) {
            let finding = warning(&missing, "DDL on a source table is blocked until the full copy ends");
            findings.push(finding.on_provider(facts.provider, fix));
        }
    } else if let Some(provider) = facts.provider
        && !schemas.iter().all(|schema| grants.has_on_schema("LOCK TABLES", schema))
    {
        let without = format!("the copy may not start, because {provider} can deny FLUSH TABLES WITH READ LOCK");
        findings.push(warning("LOCK TABLES", &without));
    }
    findings
}

fn privileges(grants: &Grants, account: &str, need: PrivilegeNeed, schemas: &[&str]) -> Vec<Finding> {
    let missing = grants.missing(need, schemas);
    if missing.is_empty() {
        return Vec::new();
    }
    let fix = grant_on_schemas("source", &missing, schemas, account);
    vec![Finding::fail(format!("lack of privileges: {}", missing.join(", "))).with_instruction(fix)]
}

/// Without `schemas`, the privileges are granted globally. PROCESS always is.
fn grant_on_schemas(server: &str, privileges: &[String], schemas: &[&str], account: &str) -> String {
    let is_limited = (1..=MAX_GRANTED_SCHEMAS).contains(&schemas.len());
    let (limited, global): (Vec<&str>, Vec<&str>) =
        privileges.iter().map(String::as_str).partition(|it| is_limited && *it != "PROCESS");
    let on_schemas = schemas.iter().map(|name| (&limited, quote_identifier(name)));
    let levels = on_schemas.chain([(&global, "*".to_owned())]).filter(|(names, _)| !names.is_empty());
    let statements = levels.map(|(names, level)| format!("GRANT {} ON {level}.* TO {account};", names.join(", ")));
    format!("On the {server}, run: {}", statements.collect::<Vec<_>>().join(" "))
}

fn grant(server: &str, privileges: &str, object: &str, account: &str) -> String {
    format!("On the {server}, run: GRANT {privileges} ON {object} TO {account};")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::CheckState;

    fn facts() -> ServerFacts {
        ServerFacts {
            flavor: Flavor::MySql,
            version: "8.0.36".into(),
            version_number: (8, 0, 36),
            is_tidb: false,
            provider: None,
            server_uuid: String::new(),
            server_start: 0,
            server_id: 1,
            connection_id: 1,
            hostname: String::new(),
            port: 3306,
            gtid_mode: None,
            log_bin: true,
            binlog_format: "ROW".into(),
            row_image: "FULL".into(),
            time_zone: String::new(),
            explicit_defaults_for_timestamp: true,
            default_engine: None,
            logs_cascades: false,
            wants_primary_keys: None,
            generates_primary_keys: false,
            sql_mode: String::new(),
            lower_case_table_names: 0,
            max_allowed_packet: 0,
            collation: String::new(),
            read_only: false,
        }
    }

    #[test]
    fn prepared_transactions_that_cannot_be_listed_are_a_warning() {
        assert_eq!(prepared_xa(Some(&[])), None);
        assert!(format!("{:?}", prepared_xa(None)).contains("XA_RECOVER_ADMIN"));
    }

    #[test]
    fn a_start_in_a_purged_binlog_fails() {
        let meta = |name: &str| Meta { binlog_name: name.into(), binlog_pos: 4, binlog_gtid: String::new() };
        let binlogs = ["b.000002".to_owned(), "b.000003".to_owned()];
        assert_eq!(meta_position(&meta("b.000003"), &binlogs), []);
        assert_eq!(meta_position(&meta(""), &binlogs), []);
        let findings = meta_position(&meta("b.000001"), &binlogs);
        assert_eq!(findings[0].short_error, "binlog b.000001 is not on the server, which has b.000002 to b.000003");
    }

    #[test]
    fn what_a_copy_can_do_without_is_warned_of() {
        let severities = |flavor, grants: &str| -> Vec<CheckState> {
            let findings = dump_privileges(&ServerFacts { flavor, ..facts() }, &Grants::parse(&[grants]), "u", &["s"]);
            findings.iter().map(|finding| finding.severity).collect()
        };
        assert_eq!(severities(Flavor::MySql, "GRANT SELECT, PROCESS ON *.* TO `u`@`%`"), []);
        assert_eq!(severities(Flavor::MySql, "GRANT SELECT ON *.* TO `u`@`%`"), [CheckState::Warn]);
        assert_eq!(severities(Flavor::MySql, "GRANT RELOAD ON *.* TO `u`@`%`"), [CheckState::Fail, CheckState::Warn]);
        assert_eq!(severities(Flavor::MariaDb, "GRANT SELECT, PROCESS ON *.* TO `u`@`%`"), [CheckState::Warn]);
        assert_eq!(severities(Flavor::MariaDb, "GRANT SELECT, PROCESS, BINLOG ADMIN ON *.* TO `u`@`%`"), []);
    }

    #[test]
    fn tables_are_not_granted_globally() {
        let grants = Grants::parse(&["GRANT SELECT ON `shop`.* TO `u`@`%`"]);
        assert_eq!(dump_privileges(&facts(), &grants, "u", &[])[0].instruction, NO_VISIBLE_TABLE);
        assert_eq!(
            grant_on_schemas("target", &["DROP".to_owned(), "PROCESS".to_owned()], &["a", "b"], "u"),
            "On the target, run: GRANT DROP ON `a`.* TO u; GRANT DROP ON `b`.* TO u; GRANT PROCESS ON *.* TO u;"
        );
    }

    #[test]
    fn missing_privileges_are_named() {
        let grants = Grants::parse(&["GRANT SELECT, REPLICATION SLAVE ON *.* TO `u`@`%`"]);
        assert_eq!(privileges(&grants, "u", PrivilegeNeed::Dump { with_lock: false }, &[]), []);
        let findings = privileges(&grants, "u", PrivilegeNeed::Replication, &[]);
        assert_eq!(findings[0].short_error, "lack of privileges: REPLICATION CLIENT");
    }
}
