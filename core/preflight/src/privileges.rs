//! Finds all privileges that a migration will need, up to its cutover and a rollback, so that the
//! user has to ask an administrator only once. Only those that the copy or replication cannot start
//! without are an error.

use std::collections::BTreeSet;

use dm_migration::{
    Migration, Source,
    code::{NO_TABLES, PRIVILEGES, refusal},
    files::META_SCHEMA,
};
use dm_model::{
    TableName,
    error::Report,
    privilege::{Databases, Duty, Grants},
};
use dm_rules::pattern::grant_pattern;

use crate::server::Server;

const ONLY_FOR_OBJECTS: &str =
    "-- The next one is only for moving views, triggers, routines and events.";

/// One server's part.
struct Side<'a> {
    server: &'a mut Server,
    grants: Grants,
    has_performance_schema: bool,
    /// Creating a trigger or function will need a further privilege, because the server logs it.
    distrusts_creators: bool,
    databases: Databases,
    duties: Vec<Duty>,
    /// The missing privileges without which the task cannot start.
    essential: Vec<&'static str>,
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
    // The same output asks for each binlog that is needed, so the privileges are those of servers
    // that have it.
    let has_binlog = expects_reverse_task(migration, target)
        || (target.facts().log_bin && !target.facts().is_tidb);
    let is_reversible = is_reversible(migration);
    let mut sides = Vec::new();
    let mut unmatched = None;
    let mut may_have_objects = false;

    let with_tables = migration.sources.iter().zip(selected).filter(|(_, it)| !it.is_empty());
    let in_use: Vec<&str> = with_tables.flat_map(|(it, _)| it.database_patterns()).collect();

    for ((source, server), tables) in migration.sources.iter().zip(sources).zip(selected) {
        let mut side = Side::read(server, source.database_patterns(), tables).await?;
        side.plan_source(migration, is_reversible);
        if tables.is_empty() {
            unmatched = unmatched.or(side.unmatched(source, &in_use).await?);
        }
        may_have_objects |= !migration.copy_only && side.may_have_objects().await?;
        sides.push(side);
    }

    let patterns: Vec<String> =
        migration.sources.iter().flat_map(Source::target_database_patterns).collect();
    let mut side =
        Side::read(target, patterns.iter().map(String::as_str).collect(), wanted).await?;
    side.plan_target(migration, has_binlog, is_reversible);
    sides.push(side);

    let mut blocks = Vec::new();
    for side in &sides {
        blocks.extend(side.statements(may_have_objects));
    }

    let grants = blocks.join("\n");
    let lacking = sides.iter().filter(|side| !side.essential.is_empty());
    let lacking = lacking.map(|it| {
        format!("{} lacks {} on {}", it.grants.account(), it.essential.join(", "), it.server.title)
    });

    match (unmatched, lacking.collect::<Vec<_>>().join("; ")) {
        (Some(text), _) => {
            let fix = format!(
                "Check the name of the database. If it is correct, the user lacks privileges.\n\
                 {grants}"
            );
            Err(refusal(PRIVILEGES, text).with_workaround(fix))
        }
        (None, text) if text.is_empty() => Ok(grants),
        (None, text) => {
            let fix = format!("Grant everything that the migration needs.\n{grants}");
            Err(refusal(PRIVILEGES, text).with_workaround(fix))
        }
    }
}

/// Whether a cutover will by default start a task that reads the target's binlog.
pub(crate) fn expects_reverse_task(migration: &Migration, target: &Server) -> bool {
    is_reversible(migration) && !target.facts().is_tidb
}

/// Whether a rollback will block the target and write to the source, by reverse replication or by
/// comparison.
fn is_reversible(migration: &Migration) -> bool {
    !migration.copy_only && !migration.is_merge()
}

impl<'a> Side<'a> {
    async fn read(
        server: &'a mut Server,
        patterns: Vec<&str>,
        tables: impl IntoIterator<Item = &TableName>,
    ) -> Result<Self, Report> {
        let mut databases = Databases::named(tables.into_iter().map(|table| &table.schema))
            .with_meta_schema(META_SCHEMA);
        for pattern in patterns {
            match grant_pattern(pattern) {
                Some(granted) => databases.patterns.extend([granted]),
                None => databases.is_all = true,
            }

            // Without SELECT, the user does not even see the tables.
            let is_listed = databases.names.iter().any(|name| name.eq_ignore_ascii_case(pattern));
            if !is_listed && !pattern.contains(['*', '?', '[']) {
                databases.names.insert(pattern.to_owned());
            }
        }

        Ok(Self {
            grants: server.grants().await?,
            has_performance_schema: server.has_performance_schema().await?,
            distrusts_creators: !server.trusts_function_creators().await?,
            server,
            databases,
            duties: Vec::new(),
            essential: Vec::new(),
        })
    }

    /// The names of the privileges that `duties` lack on the known databases. Later databases do
    /// not prevent a start.
    fn lacking_now(&self, duties: &[Duty]) -> Vec<&'static str> {
        self.grants
            .missing(duties, &Databases::named(&self.databases.names).with_meta_schema(META_SCHEMA))
            .names()
    }

    fn plan_source(&mut self, migration: &Migration, is_reversible: bool) {
        let facts = self.server.facts();
        let platform = facts.platform();
        let is_read_only = facts.read_only;
        let mut essential = self.lacking_now(&[Duty::ReadTables]);
        if !migration.copy_only {
            essential.extend(self.lacking_now(Duty::STREAM));
        } else if facts.log_bin {
            // A copy reads the binlog position, but not the binlog.
            essential.extend(self.lacking_now(&[Duty::ReadBinlogPosition]));
        }

        self.essential = essential;
        self.duties = Duty::to_copy(platform);
        if migration.copy_only {
            return;
        }

        self.duties.extend(Duty::REPLICATE);
        self.plan_leaving();

        if is_reversible {
            self.duties.extend([Duty::APPLY, Duty::READ_OBJECTS, Duty::CREATE_OBJECTS].concat());
            self.duties.extend(is_read_only.then_some(Duty::OverrideReadOnly));
        } else {
            self.duties.extend(Duty::READ_OBJECTS);
        }
    }

    fn plan_target(&mut self, migration: &Migration, has_binlog: bool, is_reversible: bool) {
        self.essential = self.lacking_now(&[Duty::WriteTables, Duty::StoreCheckpoints]);
        self.duties =
            [Duty::APPLY, &[Duty::TryTables, Duty::FollowDdlJobs, Duty::ListDdlBlockers]].concat();
        self.duties.extend(
            self.server.facts().generates_primary_keys.then_some(Duty::DisableGeneratedKeys),
        );

        if migration.copy_only {
            return;
        }

        self.duties
            .extend([&[Duty::ReadAccounts][..], Duty::READ_OBJECTS, Duty::CREATE_OBJECTS].concat());
        self.distrusts_creators &= has_binlog;

        if has_binlog {
            self.duties.extend(Duty::REPLICATE);
        }
        if is_reversible {
            self.plan_leaving();
        }
    }

    /// Adds the duties of a cutover that moves the application away from this server.
    fn plan_leaving(&mut self) {
        self.duties.extend(Duty::to_block_accounts(self.grants.platform()));
        if self.has_performance_schema {
            self.duties.extend([Duty::ReadDigests, Duty::FindProxies]);
        }
    }

    /// A sentence about a pattern that matches no visible database, which may be for lack of
    /// privileges.
    ///
    /// # Errors
    /// [`NO_TABLES`] if the user would see such a database, unless the pattern is `in_use` on
    /// another source: all shards may have moved there.
    async fn unmatched(
        &mut self,
        source: &Source,
        in_use: &[&str],
    ) -> Result<Option<String>, Report> {
        let visible = self.server.column("SHOW DATABASES").await?;
        let Some((pattern, similar)) = source.unmatched_pattern(&visible) else { return Ok(None) };

        let hint =
            similar.map(|name| format!("; the nearest name is `{name}`")).unwrap_or_default();
        let title = &self.server.title;
        let name = self.grants.account();
        let grants = &self.grants;
        if grants.allow(Duty::ListDatabases) || grants.allow_on_database(Duty::ReadTables, pattern)
        {
            if in_use.contains(&pattern) {
                return Ok(None);
            }

            let text = format!("no database of {title} matches `{pattern}`{hint}");
            return Err(
                refusal(NO_TABLES, text).with_workaround("Correct the name of the database.")
            );
        }

        Ok(Some(format!("no database that {name} can see on {title} matches `{pattern}`{hint}")))
    }

    /// False only if the user can list the views and stored programs, and there are none.
    async fn may_have_objects(&mut self) -> Result<bool, Report> {
        let sees_all = self.grants.missing(Duty::READ_OBJECTS, &self.databases).is_empty();
        Ok(!sees_all
            || !self.server.databases_with_objects().await?.is_disjoint(&self.databases.names))
    }

    fn statements(&self, may_have_objects: bool) -> Option<String> {
        let mut lines = self.grants.statements_for(&self.duties, &self.databases);
        let creates = self.distrusts_creators && self.duties.contains(&Duty::CreateTriggers);
        let mut duties = Duty::KEEP_ANY_DEFINER.to_vec();
        duties.extend(creates.then_some(Duty::CreateLoggedPrograms));
        let for_definers = self.grants.statements_for(&duties, &self.databases);

        // A managed service grants none of these.
        if may_have_objects && !for_definers.is_empty() && self.grants.platform().provider.is_none()
        {
            lines.push(ONLY_FOR_OBJECTS.to_owned());
            lines.extend(for_definers);
        }

        (!lines.is_empty()).then(|| {
            format!(
                "Run this on {} as an administrator:\n  {}",
                self.server.title,
                lines.join("\n  ")
            )
        })
    }
}
