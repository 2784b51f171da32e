//! The prechecks of single tables and of routes: whether rows can be identified, whether the table
//! fits its target table, and whether each table is routed to one target table.
//!
//! A table's `identity` is its primary key or a NOT NULL unique key. `seen` holds what was read
//! from the servers, and `trials` the results of creating the new tables in a scratch schema; both
//! have one entry for each subtask. `at` is the name of a table in the target. A finding with the
//! severity `Success` is a note.
//!
//! Of the task mode, `has_dump` means that the task reads existing rows from the source, `has_load`
//! that it writes existing rows to the target, `reads_dump` that these come from dump files, and
//! `has_sync` that it replicates the binlog.

mod twins;

use std::collections::BTreeMap;

use dm_config::{SubtaskConfig, TaskConfig};
use dm_ddl::table::{ForeignKey, Table, engine_without_transactions};
use dm_model::TableName;
use dm_mysql::{ServerFacts, session_setup::foreign_key_checks};
use dm_rules::table_ids::Rule;

use crate::{
    cascades,
    dry_run::Trials,
    gather::{GatheredServers, GatheredTarget, SourceTable},
    translation,
    verdict::{Check, CheckState, Finding, FindingCode},
};

const TABLE_DEF: &str = "table structure compatibility check";
const STRUCTURE_DESC: &str = "check compatibility of table structure";

const COPY_WITHOUT_SNAPSHOT: &str = "has no snapshots, so writes during the copy make it \
                                     inconsistent. Stop those writes until the copy ends, \
                                     or first run ALTER TABLE … ENGINE=InnoDB in the source";

pub fn of_task(
    task: &TaskConfig,
    subtasks: &[SubtaskConfig],
    seen: &[GatheredServers],
    trials: &[Trials],
    is_ignored: &dyn Fn(&str) -> bool,
) -> Vec<Check> {
    if !task.mode.has_target() {
        if is_ignored("table_schema") {
            return Vec::new();
        }

        let sources = subtasks.iter().zip(seen);
        return sources
            .filter_map(|(subtask, both)| {
                Some(of_dump(subtask, &both.source.as_ref().ok()?.tables))
            })
            .collect();
    }

    let mut checks = vec![routes(task, subtasks, seen)];
    if is_ignored("table_schema") {
        return checks;
    }

    for ((subtask, both), trials) in subtasks.iter().zip(seen).zip(trials) {
        let (Ok(source), Ok(target)) = (&both.source, &both.target) else { continue };
        let parents = Parents::of(subtask, &source.facts);
        let mut problems = Problems::default();
        for table in &source.tables {
            table_def(&mut problems, table, target, parents);
            if let Some(text) = few_ids(subtask, table, &source.tables, target) {
                problems.add(CheckState::Warn, FindingCode::FewIds, &table.name, text);
            }

            // For a copy that replication follows, `live_checks` has a check of its own.
            if let Some(engine) =
                table.table_def.as_ref().ok().and_then(engine_without_transactions)
                && subtask.mode.has_load()
                && !subtask.mode.has_sync()
                && !subtask.mode.reads_dump()
            {
                problems.add(
                    CheckState::Warn,
                    FindingCode::NoSnapshots,
                    &table.name,
                    format!("{engine} {COPY_WITHOUT_SNAPSHOT}"),
                );
            }
        }

        if parents == Parents::Replicated && subtask.mode.has_sync() {
            for (table, problem) in cascades::problems(task, subtask, both, seen) {
                problems.add(CheckState::Warn, FindingCode::Cascades, table, problem);
            }
        }

        for (table, difference) in translation::differences(trials) {
            problems.add(CheckState::Warn, FindingCode::ChangedDefinition, table, difference);
        }

        let mut findings = translation::refusals(trials);
        findings.extend(problems.findings());
        findings.extend(unmatched_binary_columns(subtask, seen));
        findings.extend(unmatched_id_rules(subtask, seen));
        findings.extend(triggers(target));

        // The check of the dump reports why it has found no table.
        if source.tables.is_empty() && !subtask.mode.reads_dump() {
            findings.push(
                Finding::warn(
                    "`block-allow-list` matches no table of the source: nothing would be migrated",
                )
                .with_code(FindingCode::NoTables),
            );
        }

        let extra = format!("source {}", subtask.id.source);
        checks.push(Check::new(TABLE_DEF, STRUCTURE_DESC, findings, "", extra));
    }

    checks
}

/// A warning for each entry of `binary-columns` that matches no column of any source.
fn unmatched_binary_columns(subtask: &SubtaskConfig, seen: &[GatheredServers]) -> Vec<Finding> {
    let is_unmatched = |pattern: &&String| {
        let listed = dm_translate::BinaryColumns(vec![(*pattern).clone()]);
        !seen.iter().flat_map(|both| &both.source).flat_map(|source| &source.tables).any(|table| {
            table
                .table_def
                .iter()
                .flat_map(|table_def| &table_def.columns)
                .any(|column| listed.contains(&table.name, &column.name))
        })
    };

    let warn = |pattern| {
        Finding::warn(format!(
            "`{pattern}` in `binary-columns` matches no column of a replicated table"
        ))
        .with_code(FindingCode::UnmatchedBinaryColumn)
    };

    subtask.binary_columns.iter().filter(is_unmatched).map(warn).collect()
}

/// A warning for each entry of `table-ids` that matches no table of any source.
fn unmatched_id_rules(subtask: &SubtaskConfig, seen: &[GatheredServers]) -> Vec<Finding> {
    let tables = || seen.iter().flat_map(|both| &both.source).flat_map(|source| &source.tables);
    let warn = |rule: &Rule| {
        Finding::warn(format!("`{}` in `table-ids` matches no replicated table", rule.text()))
            .with_code(FindingCode::UnmatchedIdRule)
    };

    subtask
        .table_ids
        .0
        .iter()
        .filter(|rule| !tables().any(|table| rule.matches(&table.name)))
        .map(warn)
        .collect()
}

/// The warning for a table whose IDs TiDB would soon use up.
fn few_ids(
    subtask: &SubtaskConfig,
    source: &SourceTable,
    all: &[SourceTable],
    target: &GatheredTarget,
) -> Option<String> {
    if !target.facts.is_tidb {
        return None;
    }

    let at = source.target.as_ref().ok()?;
    let existing =
        target.tables.get(at).and_then(|table| table.as_ref().ok()).map(|table| (at, table));
    let mode = subtask.table_ids.chosen(&source.name).unwrap_or_default();
    if existing.is_some() {
        let tables =
            target.tables.iter().filter_map(|(name, table)| Some((name, table.as_ref().ok()?)));
        return translation::few_ids(&source.name, &source.create_sql, mode, existing, tables);
    }

    let tables = all.iter().filter_map(|table| Some((&table.name, table.table_def.as_ref().ok()?)));
    translation::few_ids(&source.name, &source.create_sql, mode, None, tables)
}

/// The check for a task that only writes dump files, and has no target.
fn of_dump(subtask: &SubtaskConfig, tables: &[SourceTable]) -> Check {
    const NO_SNAPSHOT: &str =
        "the storage engine has no snapshots, so writes during the dump make it inconsistent";

    let mut problems = Problems::default();
    for table in tables {
        if readable(&mut problems, table).and_then(engine_without_transactions).is_some() {
            problems.add(CheckState::Warn, FindingCode::NoSnapshots, &table.name, NO_SNAPSHOT);
        }
    }

    let mut findings = problems.findings();
    findings.extend(tables.is_empty().then(|| {
        Finding::warn("`block-allow-list` matches no table of the source")
            .with_code(FindingCode::NoTables)
    }));

    Check::new(TABLE_DEF, STRUCTURE_DESC, findings, "", format!("source {}", subtask.id.source))
}

/// The definition of a table that DM can read. For any other, it adds the problem.
fn readable<'a>(problems: &mut Problems, source: &'a SourceTable) -> Option<&'a Table> {
    let (code, problem) = match &source.table_def {
        Ok(table) if !table.is_system_versioned() => return Some(table),
        Ok(_) => (
            FindingCode::SystemVersioned,
            "system-versioned tables cannot be migrated. Exclude them with `ignore-tables` in \
             `block-allow-list`"
                .to_owned(),
        ),
        Err(error) => (
            FindingCode::UnparsableTable,
            format!("the table definition cannot be parsed: {error}"),
        ),
    };

    problems.add(CheckState::Fail, code, &source.name, problem);
    None
}

/// Problems of tables. Tables with the same problem are named together.
#[derive(Debug, Default)]
struct Problems(BTreeMap<(CheckState, String, FindingCode), Vec<String>>);

impl Problems {
    /// `problem` must read correctly for one table and for several.
    fn add(
        &mut self,
        severity: CheckState,
        code: FindingCode,
        table: impl ToString,
        problem: impl Into<String>,
    ) {
        self.0.entry((severity, problem.into(), code)).or_default().push(table.to_string());
    }

    /// The worst ones first.
    fn findings(self) -> Vec<Finding> {
        let text = |problem: String, tables: Vec<String>| match tables.as_slice() {
            [table] => format!("table {table}: {problem}"),
            tables => format!("{problem} ({} tables: {})", tables.len(), tables.join(", ")),
        };
        let finding = |((severity, problem, code), tables)| {
            Finding::new(severity, text(problem, tables)).with_code(code)
        };

        self.0.into_iter().rev().map(finding).collect()
    }
}

/// Fails if target tables have triggers. The source's triggers have fired already, and their
/// changes are in its binlog, so they would take effect twice.
fn triggers(target: &GatheredTarget) -> Option<Finding> {
    if target.triggers.is_empty() {
        return None;
    }

    let named =
        |(table, triggers): (&TableName, &Vec<String>)| format!("{table}: {}", triggers.join(", "));
    let all: Vec<String> = target.triggers.iter().map(named).collect();

    Some(
        Finding::fail(format!(
            "target tables have triggers, which would fire again on every row: \
             {}. Save their definitions (SHOW CREATE TRIGGER) and drop them; \
             recreate them when the application moves to the target",
            all.join("; ")
        ))
        .with_code(FindingCode::TargetTriggers),
    )
}

/// Who performs cascades in the target. That depends on whether the source logs cascaded changes,
/// and on whether DM's sessions have `foreign_key_checks` on.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Parents {
    /// The source logs the changes that its foreign keys make, and the target does not check
    /// foreign keys.
    Logged,
    /// The source logs them, and the target would make them once more.
    LoggedAndChecked,
    /// The source does not log cascaded changes, and the target checks no foreign keys, which is
    /// the default. DM replays the cascades.
    Replicated,
    /// The source does not log cascaded changes, and the target checks foreign keys. So the target
    /// performs the cascades, in the order of the source.
    InOrder,
}

impl Parents {
    fn of(subtask: &SubtaskConfig, source: &ServerFacts) -> Self {
        match (source.logs_cascades, foreign_key_checks(&subtask.target.session)) {
            (true, None) => Self::Logged,
            (true, Some(_)) => Self::LoggedAndChecked,
            (false, None) => Self::Replicated,
            (false, Some(_)) => Self::InOrder,
        }
    }
}

fn foreign_keys(table: &Table, parents: Parents) -> Option<String> {
    const ACTS: &str = "foreign keys use ON DELETE or ON UPDATE CASCADE or SET NULL";

    let acts = table.foreign_keys.iter().any(ForeignKey::changes_rows);
    Some(match parents {
        _ if table.foreign_keys.is_empty() => return None,
        Parents::LoggedAndChecked if acts => format!(
            "{ACTS}. The source logs cascaded changes before the parent's change, \
             and a target that checks foreign keys rejects that order. \
             Remove `foreign_key_checks` from `target-database.session`"
        ),
        Parents::Replicated | Parents::Logged => "foreign keys are not checked in the target: \
            DM writes with foreign_key_checks=0 and replicates cascades itself"
            .to_owned(),
        Parents::InOrder | Parents::LoggedAndChecked => return None,
    })
}

/// Adds the problems of one source table, including those with its target table.
fn table_def(
    problems: &mut Problems,
    source: &SourceTable,
    target: &GatheredTarget,
    parents: Parents,
) {
    let name = &source.name;
    let Some(table) = readable(problems, source) else { return };

    if table.identity().is_none() {
        let text = "no primary key or NOT NULL unique key, so each replicated UPDATE or DELETE may \
                    scan the target table. Add a primary key if the table is large";
        problems.add(CheckState::Warn, FindingCode::NoRowIdentity, name, text);
    }

    if let Some(text) = foreign_keys(table, parents) {
        let severity = if parents == Parents::LoggedAndChecked {
            CheckState::Warn
        } else {
            CheckState::Success
        };
        problems.add(severity, FindingCode::ForeignKeys, name, text);
    }

    let Ok(at) = &source.target else { return };
    let existing = target.tables.get(at).and_then(|it| it.as_ref().ok());
    if let Some((severity, text)) =
        target.facts.wants_primary_keys.and_then(|it| primary_key(it, table, existing))
    {
        problems.add(severity, FindingCode::PrimaryKeyRequired, name, text);
    }

    if target.facts.is_tidb {
        for text in translation::changed_values(table, existing) {
            problems.add(CheckState::Warn, FindingCode::ChangedValues, name, text);
        }
    }

    match target.tables.get(at) {
        None => {}
        Some(Err(error)) => {
            problems.add(
                CheckState::Fail,
                FindingCode::UnparsableTable,
                format!("{at} of the target"),
                format!("the table definition cannot be parsed: {error}"),
            );
        }
        Some(Ok(existing)) => against_target(problems, table, at, existing, target),
    }
}

/// The problem of a table without a primary key, in a target whose variable `setting` requires one.
/// `existing` is the target's table, if it exists.
fn primary_key(
    setting: &str,
    source: &Table,
    existing: Option<&Table>,
) -> Option<(CheckState, String)> {
    let table = existing.unwrap_or(source);

    // InnoDB takes a unique key without NULL columns as the primary key. See the MySQL manual,
    // "Clustered and Secondary Indexes".
    let takes_unique_key = setting != "sql_require_primary_key";
    if table.primary_key().is_some() || takes_unique_key && table.identity().is_some() {
        return None;
    }

    let lack = format!("no primary key, which `{setting}` requires in the target");

    // Only Group Replication refuses rows. The other settings refuse DDL.
    Some(match (existing, setting) {
        (None, _) => {
            (CheckState::Fail, format!("{lack}. Add one in the source, or disable the setting"))
        }
        (Some(_), "group_replication_group_name") => {
            (CheckState::Fail, format!("the target table has {lack}. Add one there"))
        }
        (Some(_), _) => {
            (CheckState::Warn, format!("the target table has {lack}, so ALTER TABLE may fail"))
        }
    })
}

/// Warns of what keeps the `existing` target table from taking the rows of the source's `table`.
fn against_target(
    problems: &mut Problems,
    table: &Table,
    at: &TableName,
    existing: &Table,
    target: &GatheredTarget,
) {
    let at = format!("{at} of the target");
    let mut warn = |code, problem: String| problems.add(CheckState::Warn, code, &at, problem);
    let engine = existing.engine.as_deref().filter(|engine| dm_ddl::is_not_transactional(engine));
    if !target.facts.is_tidb
        && let Some(engine) = engine
    {
        warn(
            FindingCode::TargetWithoutTransactions,
            format!(
                "the {engine} engine has no transactions, so DM will not write to it. \
                 Convert the table to InnoDB"
            ),
        );
    }

    let has = |table: &Table, column: &str| {
        table.columns.iter().any(|one| one.name.eq_ignore_ascii_case(column))
    };

    for column in table.columns.iter().filter(|column| !has(existing, &column.name)) {
        let code = if column.is_optional_in_target() {
            FindingCode::MissingOptionalColumn
        } else {
            FindingCode::MissingColumn
        };
        warn(code, format!("column `{}` of the source is missing", column.name));
    }

    for column in existing.columns.iter().filter(|column| !has(table, &column.name)) {
        if !column.nullable
            && column.default.is_none()
            && column.generated.is_none()
            && !column.auto_increment
        {
            warn(
                FindingCode::ExtraColumn,
                format!("column `{}` is not in the source and has no default", column.name),
            );
        }
    }

    if table.identity().is_some() && existing.identity().is_none() {
        warn(
            FindingCode::TargetWithoutKey,
            "no primary or unique key, although the source table has one".to_owned(),
        );
    }
}

/// Each table is routed to one target table, and only shards share one.
fn routes(task: &TaskConfig, subtasks: &[SubtaskConfig], seen: &[GatheredServers]) -> Check {
    let mut sources_by_target: BTreeMap<TableName, Vec<String>> = BTreeMap::new();
    let mut findings = Vec::new();
    for (subtask, both) in subtasks.iter().zip(seen) {
        let Ok(source) = &both.source else { continue };
        for table in &source.tables {
            match &table.target {
                Ok(at) => sources_by_target
                    .entry(at.clone())
                    .or_default()
                    .push(format!("{} of {}", table.name, subtask.id.source)),
                Err(error) => findings
                    .push(Finding::fail(format!("[code=40080] table {}: {error}", table.name))),
            }
        }
    }

    findings.extend(without_one_origin(subtasks, seen, &sources_by_target));
    findings.extend(merges(task.shard_mode.is_some(), &sources_by_target));
    findings.extend(twins::findings(seen));
    Check::new(
        "table route check",
        "check whether tables are routed to one target table each",
        findings,
        "Please check `routes`.",
        String::new(),
    )
}

/// The reference tables that would get no rows, or those of several tables. `sources_by_target` has
/// the source tables of each target.
fn without_one_origin(
    subtasks: &[SubtaskConfig],
    seen: &[GatheredServers],
    sources_by_target: &BTreeMap<TableName, Vec<String>>,
) -> Vec<Finding> {
    let is_complete =
        |both: &GatheredServers| both.source.as_ref().is_ok_and(|source| source.has_all_tables);
    if !seen.iter().all(is_complete) {
        return Vec::new();
    }

    let rules = subtasks.first().and_then(|subtask| subtask.rules().ok());
    let Some(rules) = rules else { return Vec::new() };

    let mut n_origins: BTreeMap<&TableName, usize> =
        sources_by_target.iter().map(|(target, tables)| (target, tables.len())).collect();
    for source in seen.iter().flat_map(|both| &both.source) {
        for (_, target) in &source.reference_copies {
            n_origins.entry(target).or_default();
        }
    }

    let finding = |(target, n_tables): (&TableName, usize)| {
        if n_tables == 1 {
            return None;
        }

        let rule = rules.router.reference_rule(target)?;
        Some(Finding::fail(format!(
            "[code=60633] reference table {rule}: that shard has {n_tables} tables for {target}, \
             and needs one"
        )))
    };
    n_origins.into_iter().filter_map(finding).collect()
}

/// Several tables go to one table without a shard mode.
fn merges(is_sharded: bool, sources_by_target: &BTreeMap<TableName, Vec<String>>) -> Vec<Finding> {
    let mut findings = Vec::new();
    for (at, tables) in
        sources_by_target.iter().filter(|(_, tables)| tables.len() > 1 && !is_sharded)
    {
        findings.push(Finding::warn(format!(
            "{} tables are merged into {at}: {}",
            tables.len(),
            tables.join(", ")
        )));
    }

    findings
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sources_by_target(names: &[(&str, usize)]) -> BTreeMap<TableName, Vec<String>> {
        names
            .iter()
            .map(|(name, n)| (TableName::new("a", *name), vec!["x".to_owned(); *n]))
            .collect()
    }

    #[test]
    fn each_setting_wants_its_own_kind_of_key() {
        let table = |sql| dm_ddl::table::parse_create(sql, dm_ddl::SqlMode::default()).unwrap().2;
        let keyless = table("CREATE TABLE t (v INT, UNIQUE KEY (v))");
        let unique = table("CREATE TABLE t (v INT NOT NULL, UNIQUE KEY (v))");
        let primary = table("CREATE TABLE t (v INT PRIMARY KEY)");
        let judged = |source, existing| {
            ["sql_require_primary_key", "innodb_force_primary_key", "group_replication_group_name"]
                .map(|setting| primary_key(setting, source, existing).map(|(severity, _)| severity))
        };

        let fail = Some(CheckState::Fail);
        let warn = Some(CheckState::Warn);
        assert_eq!(judged(&keyless, None), [fail; 3]);
        assert_eq!(judged(&unique, None), [fail, None, None]);
        assert_eq!(judged(&keyless, Some(&primary)), [None; 3]);
        assert_eq!(judged(&primary, Some(&keyless)), [warn, warn, fail]);
    }

    #[test]
    fn foreign_keys_that_change_rows_are_told_with_the_way_to_have_them() {
        let reported = |actions: &str, parents| {
            let create =
                format!("CREATE TABLE c (p INT, FOREIGN KEY (p) REFERENCES p (id) {actions})");
            let table = dm_ddl::table::parse_create(&create, dm_ddl::SqlMode::default()).unwrap().2;
            foreign_keys(&table, parents)
        };

        for acts in ["ON DELETE CASCADE", "ON UPDATE SET NULL"] {
            assert!(!reported(acts, Parents::Replicated).unwrap().contains("LOST"));
            assert_eq!(reported(acts, Parents::InOrder), None);
            assert!(
                reported(acts, Parents::LoggedAndChecked)
                    .unwrap()
                    .contains("Remove `foreign_key_checks`")
            );
            assert!(!reported(acts, Parents::Logged).unwrap().contains("LOST"));
        }

        assert!(
            reported("ON DELETE RESTRICT", Parents::Replicated).unwrap().contains("not checked")
        );
        assert_eq!(reported("", Parents::InOrder), None);
    }

    #[test]
    fn all_tables_of_one_problem_come_in_one_finding() {
        let mut problems = Problems::default();
        for table in ["a.x", "a.y", "b.z"] {
            problems.add(CheckState::Warn, FindingCode::NoRowIdentity, table, "no key");
        }

        problems.add(CheckState::Fail, FindingCode::UnparsableTable, "a.y", "it cannot be read");
        let texts: Vec<String> =
            problems.findings().into_iter().map(|finding| finding.short_error).collect();
        assert_eq!(texts, ["table a.y: it cannot be read", "no key (3 tables: a.x, a.y, b.z)"]);
    }

    #[test]
    fn merging_without_a_shard_mode_warns() {
        let sources_by_target = sources_by_target(&[("t", 2)]);
        assert_eq!(merges(false, &sources_by_target)[0].severity, CheckState::Warn);
        assert_eq!(merges(true, &sources_by_target), []);
    }
}
