//! The read-only checks before a cluster is involved. The first problem ends them, with its fix.
//!
//! They are stricter than the task's precheck, which follows: a task file may copy into tables that have rows, or within
//! one server, but without one that is usually a mistake.

use std::collections::BTreeSet;

use dm_migration::{
    Migration,
    code::{BINLOG, PRIVILEGES, SAME_SERVER, STALE_CHECKPOINT, TARGET_HAS_ROWS, refusal},
    files::META_SCHEMA,
    start::Intent,
};
use dm_model::{Flavor, TableName, error::Report, name::quote_identifier};
use dm_mysql::{privileges::PrivilegeNeed, text::literal};
use dm_store::fence::tables::{CHUNK, PROGRESS};

use crate::server::{Server, Servers};

type Result<T> = std::result::Result<T, Report>;

/// Checks the servers, given the selected tables of each source. Returns whether the target has a checkpoint of the task.
///
/// # Errors
/// The first problem, with a code of [`dm_migration::code`].
pub async fn check(
    migration: &Migration,
    servers: Servers,
    selected: &[Vec<TableName>],
    intent: Intent,
) -> Result<bool> {
    let Servers { mut sources, mut target } = servers;
    check_distinct(&sources, selected, &target)?;
    for ((source, server), tables) in migration.sources.iter().zip(&mut sources).zip(selected) {
        check_binlog(server, migration)?;
        // Without SELECT, the user does not even see the tables.
        let databases = if tables.is_empty() { Vec::from_iter(source.database_name()) } else { databases(tables) };
        check_source_privileges(server, migration, &databases).await?;
    }
    let wanted = migration.target_tables(selected)?;
    check_target_privileges(&mut target, databases(&wanted)).await?;
    let mut target = Target::read(target, &migration.name).await?;
    let has_checkpoint = !target.meta(PROGRESS, "source", "TRUE").await?.is_empty();
    if !has_checkpoint || intent == Intent::StartOver {
        migration.check_selection(selected)?;
        target.check_empty(&wanted).await?;
    } else {
        target.check_copy_exists(&wanted).await?;
        if intent == Intent::TakeOver {
            target.check_same_sources(migration, &sources).await?;
            target.check_same_tables(&wanted).await?;
        }
    }
    Ok(has_checkpoint)
}

fn databases<'a>(tables: impl IntoIterator<Item = &'a TableName>) -> Vec<&'a str> {
    tables.into_iter().map(|table| table.schema.as_str()).collect::<BTreeSet<_>>().into_iter().collect()
}

fn check_distinct(sources: &[Server], selected: &[Vec<TableName>], target: &Server) -> Result<()> {
    for (idx, (source, tables)) in sources.iter().zip(selected).enumerate() {
        if is_same_server(source, target) {
            return Err(refusal(SAME_SERVER, format!("{} and {} are the same server", source.title, target.title)));
        }
        let earlier = sources.iter().zip(selected).take(idx).filter(|(other, _)| is_same_server(source, other));
        let taken: BTreeSet<_> = earlier.flat_map(|(_, tables)| tables).collect();
        if let Some(table) = tables.iter().find(|table| taken.contains(table)) {
            return Err(refusal(SAME_SERVER, format!("two URLs select {table} of {}", source.title)));
        }
    }
    Ok(())
}

/// The UUID alone is not enough, because a server that was cloned from another one keeps it.
fn is_same_server(one: &Server, other: &Server) -> bool {
    let (one, other) = (one.facts(), other.facts());
    (&one.server_uuid, &one.hostname, one.port) == (&other.server_uuid, &other.hostname, other.port)
        && one.server_start.abs_diff(other.server_start) <= 5
}

fn check_binlog(source: &Server, migration: &Migration) -> Result<()> {
    let (facts, title) = (source.facts(), &source.title);
    if !facts.log_bin {
        let report = refusal(BINLOG, format!("the binlog is off on {title}"));
        return Err(match facts.provider {
            Some(provider) => report.with_workaround(provider.enable_binlog()),
            None => report,
        });
    }
    // A master accepts no source with STATEMENT, whatever its tasks do.
    if migration.copy_only && facts.binlog_format != "STATEMENT" {
        return Ok(());
    }
    let settings = [("binlog_format", &facts.binlog_format, "ROW"), ("binlog_row_image", &facts.row_image, "FULL")];
    for (name, value, needed) in settings {
        if !value.is_empty() && !value.eq_ignore_ascii_case(needed) {
            let fix = match facts.provider {
                Some(provider) => format!("{}\nThen reconnect the applications.", provider.set(name, needed)),
                None => format!(
                    "Run this there, set it in the option file too, and reconnect the applications:\n  \
                     SET GLOBAL {name} = '{needed}';"
                ),
            };
            return Err(refusal(BINLOG, format!("{title} has {name}={value}, not {needed}")).with_workaround(fix));
        }
    }
    Ok(())
}

async fn check_source_privileges(source: &mut Server, migration: &Migration, databases: &[&str]) -> Result<()> {
    let grants = source.grants().await?;
    let mut missing = grants.missing(PrivilegeNeed::Dump { with_lock: false }, databases);
    let mut needed: Vec<String> = match databases {
        _ if missing.is_empty() => Vec::new(),
        [] => vec!["SELECT ON *.*".to_owned()],
        _ => databases.iter().map(|name| format!("SELECT ON {}.*", quote_identifier(name))).collect(),
    };
    // A copy reads the binlog position, but not the binlog.
    let replication = grants.missing(PrivilegeNeed::Replication, &[]).into_iter();
    missing.extend(replication.filter(|privilege| !migration.copy_only || privilege != "REPLICATION SLAVE"));
    // Without GTIDs, a consistent snapshot needs a lock.
    let can_lock = ["RELOAD", "FLUSH_TABLES"].iter().any(|privilege| grants.has_globally(privilege))
        || databases.iter().all(|database| grants.has_on_schema("LOCK TABLES", database));
    // A managed service may deny the global read lock in spite of RELOAD.
    let lock = if source.facts().provider.is_some() { "LOCK TABLES" } else { "RELOAD" };
    if !can_lock && !source.facts().has_gtid() {
        missing.push(lock.to_owned());
    }
    needed.push(format!("{lock}, PROCESS, REPLICATION SLAVE, REPLICATION CLIENT ON *.*"));
    require(source, &missing, &needed).await
}

async fn check_target_privileges(target: &mut Server, mut databases: Vec<&str>) -> Result<()> {
    const NEEDED: &str = "CREATE, SELECT, INSERT, UPDATE, DELETE, ALTER, DROP, INDEX, REFERENCES, TRIGGER, PROCESS";
    databases.push(META_SCHEMA);
    let missing = target.grants().await?.missing(PrivilegeNeed::Meta, &databases);
    require(target, &missing, &[format!("{NEEDED} ON *.*")]).await
}

/// `needed` includes the recommended privileges, so that the user has to ask an administrator only once.
async fn require(server: &mut Server, missing: &[String], needed: &[String]) -> Result<()> {
    if missing.is_empty() {
        return Ok(());
    }
    let account = server.column("SELECT CURRENT_USER()").await?.concat();
    let (user, host) = account.rsplit_once('@').unwrap_or((&account, "%"));
    let account = format!("{}@{}", literal(user), literal(host));
    let statements: Vec<String> = needed.iter().map(|what| format!("  GRANT {what} TO {account};")).collect();
    Err(refusal(PRIVILEGES, format!("{account} lacks {} on {}", missing.join(", "), server.title))
        .with_workaround(format!("Run this there as an administrator:\n{}", statements.join("\n"))))
}

/// The target with its tables.
struct Target<'a> {
    server: Server,
    task: &'a str,
    /// In lower case if the server ignores the case of names.
    existing: BTreeSet<TableName>,
}

impl<'a> Target<'a> {
    async fn read(mut server: Server, task: &'a str) -> Result<Self> {
        let existing = server.tables().await?.iter().map(|table| folded(&server, &table.name)).collect();
        Ok(Self { server, task, existing })
    }

    /// The distinct values of a column in the task's rows of a meta table.
    async fn meta(&mut self, table: &str, column: &str, condition: &str) -> Result<Vec<String>> {
        let (table, task) = (TableName::new(META_SCHEMA, table), literal(self.task));
        if !self.existing.contains(&table) {
            return Ok(Vec::new());
        }
        self.server.column(&format!("SELECT DISTINCT {column} FROM {table} WHERE task = {task} AND {condition}")).await
    }

    async fn check_empty(&mut self, wanted: &BTreeSet<TableName>) -> Result<()> {
        const MAX_NAMES: usize = 5;
        let tables: Vec<_> = wanted.iter().filter(|it| self.existing.contains(&folded(&self.server, it))).collect();
        let found = self.server.have_rows(&tables).await?.into_iter().zip(tables);
        let filled: Vec<String> = found.filter(|(has_rows, _)| *has_rows).map(|(_, it)| it.to_string()).collect();
        let names = match filled.len() {
            0 => return Ok(()),
            1..=MAX_NAMES => filled.join(", "),
            n_tables => format!("{} and {} more", filled[..MAX_NAMES].join(", "), n_tables - MAX_NAMES),
        };
        Err(refusal(TARGET_HAS_ROWS, format!("tables of {} already have rows: {names}", self.server.title)))
    }

    /// Notices a target that was dropped or emptied for a second attempt. Single tables may be missing legitimately: the
    /// source may have created or renamed them since.
    async fn check_copy_exists(&mut self, wanted: &BTreeSet<TableName>) -> Result<()> {
        let wanted: BTreeSet<TableName> = wanted.iter().map(|table| folded(&self.server, table)).collect();
        for table in wanted.intersection(&self.existing) {
            if self.server.has_rows(table).await? {
                return Ok(());
            }
        }
        let copied = if wanted.is_disjoint(&self.existing) { "state <> 'planned'" } else { "row_count > 0" };
        if wanted.is_empty() || self.meta(CHUNK, "source", copied).await?.is_empty() {
            return Ok(());
        }
        let text =
            format!("{} has a checkpoint of task {}, but its tables are empty or gone", self.server.title, self.task);
        Err(refusal(STALE_CHECKPOINT, text))
    }

    /// A finished copy is not repeated, so a table that the earlier run did not select would never get its rows.
    async fn check_same_tables(&mut self, wanted: &BTreeSet<TableName>) -> Result<()> {
        let is_copied = self.meta(CHUNK, "state", "TRUE").await? == ["done"];
        let missing = wanted.iter().find(|table| !self.existing.contains(&folded(&self.server, table)));
        let Some(table) = missing.filter(|_| is_copied) else { return Ok(()) };
        let text = format!("task {} has finished its copy, but the target has no table {table}", self.task);
        Err(refusal(STALE_CHECKPOINT, text).with_workaround(
            "Select the same tables as the earlier run, and migrate others under another --name. If the source has \
             created the table since, let the earlier run catch up first.",
        ))
    }

    /// Source IDs follow the order of the URLs, so a checkpoint could otherwise be applied to the wrong binlog. The GTIDs
    /// of MySQL name their server; the worker checks those, and accepts a promoted replica.
    async fn check_same_sources(&mut self, migration: &Migration, servers: &[Server]) -> Result<()> {
        let ids = self.meta(PROGRESS, "source", "TRUE").await?;
        let mut fits = ids.len() == servers.len();
        for (source, server) in migration.sources.iter().zip(servers) {
            let facts = server.facts();
            let condition = format!("source = {} AND source_uuid <> ''", literal(&source.id));
            let uuids = self.meta(PROGRESS, "source_uuid", &condition).await?;
            let has_unique_gtids = facts.flavor == Flavor::MySql && source.enable_gtid;
            fits &= ids.contains(&source.id)
                && (has_unique_gtids || uuids.is_empty() || uuids.contains(&facts.server_uuid));
        }
        if fits {
            return Ok(());
        }
        Err(refusal(STALE_CHECKPOINT, format!("the checkpoint of task {} belongs to other sources", self.task))
            .with_workaround("Give the original source URLs in their original order, or use another --name."))
    }
}

fn folded(server: &Server, name: &TableName) -> TableName {
    match server.facts().lower_case_table_names {
        0 => name.clone(),
        _ => TableName::new(name.schema.to_lowercase(), name.table.to_lowercase()),
    }
}
