//! Finds all privileges that a migration will need, up to its cutover and the way back, so that the user has to ask an
//! administrator only once. Only those that the copy or replication cannot start without are an error.

use std::collections::BTreeSet;

use dm_migration::{
    Migration, Source,
    code::{NO_TABLES, PRIVILEGES, refusal},
    files::META_SCHEMA,
};
use dm_model::{TableName, error::Report};
use dm_mysql::privileges::PrivilegeNeed;

use crate::{
    grants::{Account, Databases, Duty},
    server::Server,
};

const ONLY_FOR_OBJECTS: &str = "-- The next one is only for moving views, triggers, routines and events.";

/// One server's part.
struct Side<'a> {
    server: &'a mut Server,
    account: Account,
    databases: Databases,
    duties: Vec<Duty>,
    /// The missing privileges without which the task cannot start.
    essential: Vec<String>,
}

/// Returns the statements for what is missing, under a heading for each server.
///
/// # Errors
/// [`NO_TABLES`] for a misspelled database, or [`PRIVILEGES`] with all statements.
pub(crate) async fn check(
    migration: &Migration,
    sources: &mut [Server],
    selected: &[Vec<TableName>],
    target: &mut Server,
    wanted: &BTreeSet<TableName>,
) -> Result<String, Report> {
    let has_binlog = target.facts().log_bin && !target.facts().is_tidb;
    let is_reversible = has_binlog && !migration.copy_only && !migration.is_merge();
    let (mut sides, mut unmatched, mut may_have_objects) = (Vec::new(), None, false);
    for ((source, server), tables) in migration.sources.iter().zip(sources).zip(selected) {
        let mut side = Side::read(server, source.database_patterns(), tables).await?;
        side.plan_source(migration, is_reversible);
        if tables.is_empty() {
            unmatched = unmatched.or(side.unmatched(source).await?);
        }
        may_have_objects |= !migration.copy_only && side.may_have_objects().await?;
        sides.push(side);
    }
    let patterns: Vec<String> = migration.sources.iter().flat_map(Source::target_database_patterns).collect();
    let mut side = Side::read(target, patterns.iter().map(String::as_str).collect(), wanted).await?;
    side.plan_target(migration, has_binlog, is_reversible);
    sides.push(side);

    let mut blocks = Vec::new();
    for side in &sides {
        blocks.extend(side.statements(may_have_objects));
    }
    let grants = blocks.join("\n");
    let lacking = sides.iter().filter(|side| !side.essential.is_empty());
    let lacking =
        lacking.map(|it| format!("{} lacks {} on {}", it.account.name, it.essential.join(", "), it.server.title));
    match (unmatched, lacking.collect::<Vec<_>>().join("; ")) {
        (Some(text), _) => {
            let fix = format!("Check the spelling. If it is right, the user lacks privileges.\n{grants}");
            Err(refusal(PRIVILEGES, text).with_workaround(fix))
        }
        (None, text) if text.is_empty() => Ok(grants),
        (None, text) => {
            let fix = format!("Grant everything that the migration needs.\n{grants}");
            Err(refusal(PRIVILEGES, text).with_workaround(fix))
        }
    }
}

impl<'a> Side<'a> {
    async fn read(
        server: &'a mut Server,
        patterns: Vec<&str>,
        tables: impl IntoIterator<Item = &TableName>,
    ) -> Result<Self, Report> {
        let mut databases = Databases::new(META_SCHEMA);
        databases.names = tables.into_iter().map(|table| table.schema.clone()).collect();
        for pattern in patterns {
            databases.is_all |= !databases.add_pattern(pattern);
            // Without SELECT, the user does not even see the tables.
            let is_listed = databases.names.iter().any(|name| name.eq_ignore_ascii_case(pattern));
            if !is_listed && !pattern.contains(['*', '?', '[']) {
                databases.names.insert(pattern.to_owned());
            }
        }
        Ok(Self { account: server.account().await?, server, databases, duties: Vec::new(), essential: Vec::new() })
    }

    fn names(&self) -> Vec<&str> {
        self.databases.names.iter().map(String::as_str).collect()
    }

    fn plan_source(&mut self, migration: &Migration, is_reversible: bool) {
        let (grants, facts, names) = (&self.account.grants, self.server.facts(), self.names());
        let mut essential = grants.missing(PrivilegeNeed::Dump { with_lock: false }, &names);
        essential.retain(|_| !names.is_empty());
        // A copy reads the binlog position, but not the binlog.
        let replication = grants.missing(PrivilegeNeed::Replication, &[]).into_iter();
        essential.extend(replication.filter(|privilege| !migration.copy_only || privilege != "REPLICATION SLAVE"));
        // Without GTIDs, a consistent snapshot needs a lock.
        let can_lock = ["RELOAD", "FLUSH_TABLES"].iter().any(|privilege| grants.has_globally(privilege))
            || names.iter().all(|database| grants.has_on_schema("LOCK TABLES", database));
        if !can_lock && !facts.has_gtid() {
            essential.push(if facts.provider.is_some() { "LOCK TABLES" } else { "RELOAD" }.to_owned());
        }
        self.duties = vec![Duty::Copy];
        if !migration.copy_only {
            self.duties.extend([Duty::ReadBinlog, Duty::BlockAccounts, Duty::ReadWorkload]);
            self.duties.extend(if is_reversible {
                &[Duty::Apply, Duty::MoveObjects][..]
            } else {
                &[Duty::ReadObjects]
            });
            self.duties.extend((is_reversible && facts.read_only).then_some(Duty::OverrideReadOnly));
        }
        self.essential = essential;
    }

    fn plan_target(&mut self, migration: &Migration, has_binlog: bool, is_reversible: bool) {
        let names = [self.names(), vec![META_SCHEMA]].concat();
        self.essential = self.account.grants.missing(PrivilegeNeed::Meta, &names);
        self.duties = vec![Duty::Apply, Duty::CreateTables];
        if !migration.copy_only {
            self.duties.extend([Duty::ReadAccounts, Duty::MoveObjects]);
            self.duties.extend(has_binlog.then_some(Duty::ReadBinlog));
            self.duties.extend(is_reversible.then_some(Duty::BlockAccounts));
            self.duties.extend(is_reversible.then_some(Duty::ReadWorkload));
        }
    }

    /// A sentence about a pattern that matches no visible database, which may be for lack of privileges.
    ///
    /// # Errors
    /// [`NO_TABLES`] if the user would see such a database.
    async fn unmatched(&mut self, source: &Source) -> Result<Option<String>, Report> {
        let visible = self.server.column("SHOW DATABASES").await?;
        let Some((pattern, similar)) = source.unmatched_pattern(&visible) else { return Ok(None) };
        let hint = similar.map(|name| format!("; the nearest name is `{name}`")).unwrap_or_default();
        let (title, Account { name, grants, .. }) = (&self.server.title, &self.account);
        if grants.has_globally("SHOW DATABASES") || grants.has_on_schema("SELECT", pattern) {
            let text = format!("no database of {title} matches `{pattern}`{hint}");
            return Err(refusal(NO_TABLES, text).with_workaround("Correct the name of the database."));
        }
        Ok(Some(format!("no database that {name} can see on {title} matches `{pattern}`{hint}")))
    }

    /// False only if the user can list the views and stored programs, and there are none.
    async fn may_have_objects(&mut self) -> Result<bool, Report> {
        let sees_all = self.account.missing(&[Duty::ReadObjects], &self.databases).is_empty();
        Ok(!sees_all || !self.server.databases_with_objects().await?.is_disjoint(&self.databases.names))
    }

    fn statements(&self, may_have_objects: bool) -> Option<String> {
        let mut lines = self.account.missing(&self.duties, &self.databases);
        let creates = self.duties.contains(&Duty::MoveObjects);
        let duties: &[Duty] = if creates { &[Duty::SetDefiners, Duty::CreatePrograms] } else { &[Duty::SetDefiners] };
        let for_definers = self.account.missing(duties, &self.databases);
        if may_have_objects && !for_definers.is_empty() {
            lines.push(ONLY_FOR_OBJECTS.to_owned());
            lines.extend(for_definers);
        }
        (!lines.is_empty())
            .then(|| format!("Run this on {} as an administrator:\n  {}", self.server.title, lines.join("\n  ")))
    }
}
