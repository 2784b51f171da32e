//! Reads which tables the target and the former source have, and their definitions.
//!
//! The two sides may differ from the start: a type was translated, or the target has tables of its
//! own. So the cutover stores the same reading as its baseline, and only what has changed in the
//! target since then is repeated in the former source by a rollback by comparison.

use std::collections::{BTreeMap, BTreeSet};

use dm_cutover_rules::{
    schema::alteration::{Baseline, body},
    writes::Scope,
};
use dm_ddl::{
    SqlMode,
    table::{Table, parse_create},
};
use dm_model::{TableName, quoting::quote_identifier};
use dm_rules::online_ddl::TableKind;
use dm_validation::reconciliation::TablePair;

use crate::{Inventory, Migration, Result, Source, tidb};

/// These begin the lines of the baseline for a table that only the target has, for one that it
/// lacks, and for the default collation of one of its databases.
const CREATED: &str = "created ";
const DROPPED: &str = "dropped ";
const DATABASE: &str = "database ";

/// The tables of a task with one source, and without merged tables.
pub(super) struct Definitions<'a> {
    pub(super) source: &'a Source,
    inventory: &'a Inventory,
    /// Without those that the cutover has skipped, or that only one side had then.
    pub(super) entries: Vec<Entry>,
    /// The default collation of each database of the former source that the task covers.
    pub(super) databases: BTreeMap<String, String>,
    /// The default collation of each database of the target.
    target_databases: BTreeMap<String, String>,
    /// The former source's name of each table of the inventory.
    origins: BTreeMap<&'a TableName, &'a TableName>,
}

/// One table, with the [`body`] of its definition on each side that has it: its SHOW CREATE TABLE
/// without the name and the counters.
pub(super) struct Entry {
    pub(super) pair: TablePair,
    /// In the former source.
    pub(super) former: Option<String>,
    /// In the target.
    pub(super) current: Option<String>,
}

/// The target's definitions for which a repair was planned.
#[derive(Clone)]
pub(super) struct Planned {
    baseline: BTreeSet<String>,
    /// By the former source's names.
    bodies: BTreeMap<TableName, String>,
}

impl<'a> Definitions<'a> {
    /// `baseline` are the [lines](Self::to_baseline) of the cutover.
    pub(super) async fn read(
        migration: &'a Migration,
        inventory: &'a Inventory,
        baseline: &BTreeSet<String>,
    ) -> Result<Self> {
        let source = &migration.sources[0];
        let mut databases = source.connect().await?.database_collations().await?;
        databases.retain(|database, _| source.has_schema(database));
        let mut target = migration.connect_target().await?;
        let target_databases = target.database_collations().await?;

        let mut origins = BTreeMap::new();
        let mut entries = Vec::new();
        for (key, table) in &inventory.tables {
            let Some(shard) = table.shards.first() else { continue };
            origins.insert(key, &shard.name);

            let pair = TablePair { source: shard.name.clone(), target: table.name.clone() };
            let current = table.create_sql.as_deref().map(body);
            let was_missing = current.is_none() && baseline.contains(&line(DROPPED, &pair.target));
            if !was_missing && !migration.skips(&table.name) {
                entries.push(Entry { pair, former: Some(body(&shard.create_sql)), current });
            }
            tokio::task::yield_now().await;
        }

        // The target's tables that the task would have migrated if the former source had them.
        let mut this = Self { source, inventory, entries, databases, target_databases, origins };
        for entry in target.table_names().await? {
            let is_known = this.origins.contains_key(&inventory.key(&entry.name))
                || migration.elsewhere.contains(&entry.name)
                || baseline.contains(&line(CREATED, &entry.name));
            if is_known || !entry.is_table() || source.kind(&entry.name) != TableKind::Real {
                continue;
            }

            let Some(origin) = this.origin_of(&entry.name) else { continue };
            let mut shown = tidb::create_tables(&mut target, &[&entry.name]).await?;
            let Some(sql) = shown.pop().flatten() else { continue };
            let pair = TablePair { source: origin, target: entry.name };
            this.entries.push(Entry { pair, former: None, current: Some(body(&sql)) });
        }

        this.entries.sort_by_cached_key(|entry| inventory.key(&entry.pair.target));
        Ok(this)
    }

    /// The tables that both sides have or will have.
    pub(super) fn tables(&self) -> Vec<TablePair> {
        let kept = self.entries.iter().filter(|entry| entry.current.is_some());
        kept.map(|entry| entry.pair.clone()).collect()
    }

    /// The former source's tables that the target has dropped.
    pub(super) fn dropped(&self) -> impl Iterator<Item = &TableName> {
        self.entries.iter().filter(|entry| entry.current.is_none()).map(|entry| &entry.pair.source)
    }

    /// The lines that are stored in the record of a cutover.
    pub(super) fn to_baseline(&self) -> BTreeSet<String> {
        let mut lines = BTreeSet::new();
        for Entry { pair, former, current } in &self.entries {
            match (former, current) {
                (Some(former), Some(current)) => {
                    lines.extend(Baseline::lines(&pair.source, [former, current]));
                    lines.extend(self.database_line(&pair.target.schema));
                }
                (Some(_), None) => lines.extend([line(DROPPED, &pair.target)]),
                (None, _) => lines.extend([line(CREATED, &pair.target)]),
            }
        }

        lines
    }

    /// The former source's databases whose default collation the target has changed or set since
    /// the cutover, each with the target's present one.
    pub(super) fn altered_databases(&self, baseline: &BTreeSet<String>) -> BTreeMap<&str, &str> {
        let mut altered = BTreeMap::new();
        for TablePair { source, target } in self.entries.iter().map(|entry| &entry.pair) {
            let Some(collation) = self.target_collation(&target.schema) else { continue };
            let prefix = line(DATABASE, &format!("{} ", quote_identifier(&target.schema)));
            // The lines are sorted, so a line with this prefix is the first one that is not below
            // it.
            let recorded = baseline.range(prefix.clone()..).next();
            if recorded.and_then(|it| it.strip_prefix(&prefix)).is_none_or(|it| it != collation) {
                altered.insert(source.schema.as_str(), collation);
            }
        }

        altered
    }

    /// The default collation of a database of the target.
    pub(super) fn target_collation(&self, database: &str) -> Option<&str> {
        let key = |database: &str| self.inventory.key(&TableName::new(database, ""));
        let same = self.target_databases.get(database).or_else(|| {
            self.target_databases
                .iter()
                .find(|(name, _)| key(name) == key(database))
                .map(|entry| entry.1)
        });
        same.map(String::as_str)
    }

    /// `baseline` is that of [`read`](Self::read).
    pub(super) fn to_planned(&self, baseline: &BTreeSet<String>) -> Planned {
        let body = |entry: &Entry| Some((entry.pair.source.clone(), entry.current.clone()?));
        Planned {
            baseline: baseline.iter().filter(|line| line.starts_with(CREATED)).cloned().collect(),
            bodies: self.entries.iter().filter_map(body).collect(),
        }
    }

    /// The former source's name for a table of the target: the one that the task covers and routes
    /// to it.
    pub(super) fn origin_of(&self, table: &TableName) -> Option<TableName> {
        if let Some(known) = self.origins.get(&self.inventory.key(table)) {
            return Some((*known).clone());
        }

        let schemas = self.databases.keys().chain([&table.schema]);
        schemas.map(|schema| TableName::new(schema.as_str(), table.table.as_str())).find(|origin| {
            let routed = self.source.rules.router.route_table(origin, self.source.id().as_str());
            self.source.has_table(origin)
                && routed.is_ok_and(|route| {
                    self.inventory.key(&route.table) == self.inventory.key(table)
                })
        })
    }

    fn database_line(&self, database: &str) -> Option<String> {
        let collation = self.target_collation(database)?;
        Some(line(DATABASE, &format!("{} {collation}", quote_identifier(database))))
    }
}

impl Planned {
    /// Whether the target still has exactly these tables and definitions. The former source is not
    /// checked here, because the scan of its binlog finds any change.
    pub(super) async fn holds(&self, migration: &Migration, inventory: &Inventory) -> Result<bool> {
        let definitions = Box::pin(Definitions::read(migration, inventory, &self.baseline)).await?;
        Ok(definitions.to_planned(&self.baseline).bodies == self.bodies)
    }
}

/// The former source's names for the tables that the target has got since the cutover with this
/// `baseline`.
///
/// # Errors
/// A server does not answer.
pub async fn created_tables(migration: &Migration, baseline: &str) -> Result<Vec<TableName>> {
    let baseline = baseline.lines().map(str::to_owned).collect();
    let inventory = Box::pin(Inventory::read(migration)).await?;
    let definitions = Box::pin(Definitions::read(migration, &inventory, &baseline)).await?;

    let created = definitions.entries.into_iter().filter(|entry| entry.former.is_none());
    Ok(created.map(|entry| entry.pair.source).collect())
}

/// `None` if the text is no CREATE TABLE that DM understands.
pub(super) fn parse(create_sql: &str) -> Option<Table> {
    parse_create(create_sql, SqlMode::default()).ok().map(|(.., table)| table)
}

fn line(kind: &str, name: &impl ToString) -> String {
    format!("{kind}{}", name.to_string().replace(char::is_control, " "))
}
