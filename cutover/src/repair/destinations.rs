//! For a rollback to several former sources, decides to which of them each table and stored object
//! of the target returns, by the rules of [`dm_cutover_rules::destinations`]. It only reads.
//!
//! An object returns to the sources that have it (`Held`). One that no source has returns to the
//! source that it can be attributed to (`New`), or to none if there are several candidates
//! (`Undecided`). The target's own objects, which only it had before the cutover, stay there
//! (`Outside`).
//!
//! The operator chooses the destination of a new object by creating it, or its database, in a
//! former source. So the choice needs no record, and holds for every later attempt.

use std::collections::{BTreeMap, BTreeSet};

use dm_cutover_machine::{
    Cutover,
    checklist::{Finding, FindingId},
};
use dm_cutover_rules::{
    destinations::{self, Destination, Object, SourceContents, TABLE},
    writes::Scope,
};
use dm_ddl::table::of_collation;
use dm_model::{TableName, human::short_list, quoting::quote_identifier};
use dm_mysql::inspector::Inspector;
use dm_rules::{block_allow::is_system_schema, online_ddl::TableKind};

use super::problem::RepairProblem;
use crate::{Migration, Result, Source};

/// The key of [`Destinations::own_objects`] in `Cutover::files`.
pub const OWN_OBJECTS: &str = "own-objects";

/// Where the target's objects return. It is empty for a migration with one source, which gets all.
#[derive(Default)]
pub struct Destinations {
    /// By the names as the target spells them.
    destinations: BTreeMap<Object, Destination>,
    /// The target's databases that a former source has.
    databases: BTreeSet<String>,
    /// The default collation of each database of the target.
    collations: BTreeMap<String, String>,
    /// The lines for [`OWN_OBJECTS`].
    own: BTreeSet<String>,
    ignores_case: bool,
}

impl Destinations {
    /// `cutover` is the one that is rolled back. Without it, `migration` has not been cut over, so
    /// nothing in the target is new.
    ///
    /// # Errors
    /// Several sources have the same table, or a server does not answer.
    pub async fn read(migration: &Migration, cutover: Option<&Cutover>) -> Result<Self> {
        if migration.sources.len() == 1 {
            return Ok(Self::default());
        }

        let recorded: Option<BTreeSet<&str>> = cutover.map(|cutover| {
            cutover.files.get(OWN_OBJECTS).into_iter().flat_map(|text| text.lines()).collect()
        });
        let is_old = |line: &str| recorded.as_ref().is_none_or(|lines| lines.contains(line));

        // The target is read first. Otherwise an object that is created and replicated meanwhile
        // would seem to exist only there.
        let mut target = migration.connect_target().await?;
        let in_target = objects(&mut target).await?;
        let ignores_case = target.facts().lower_case_table_names != 0;
        let collations = target.database_collations().await?;
        let mut this = Self { collations, ignores_case, ..Self::default() };

        let mut source_contents = Vec::new();
        let mut databases = Vec::new();
        for source in &migration.sources {
            let mut server = source.connect().await?;
            let mut own: Vec<String> = server.query("SHOW DATABASES").await?;
            own.retain(|database| source.has_schema(database));

            source_contents.push(this.source_contents(source, &own, objects(&mut server).await?));
            databases.push(own);
        }

        for object in in_target {
            let covers =
                |idx: usize| this.covers(&migration.sources[idx], &databases[idx], &object);
            let key = Object { name: this.key(&object.name), ..object.clone() };
            let destination = match destinations::destination(&key, &source_contents, covers) {
                Destination::Held(holders) if holders.len() > 1 && object.is_table() => {
                    return Err(RepairProblem::Merged { table: object.name }.into());
                }
                Destination::New(_) | Destination::Undecided(_) if is_old(&line(&object)) => {
                    this.own.insert(line(&object));
                    Destination::Outside
                }
                destination => destination,
            };

            this.destinations.insert(object, destination);
            tokio::task::yield_now().await;
        }

        Ok(this)
    }

    /// What the target had before the cutover, and no source had. A rollback leaves it alone.
    pub fn own_objects(&self) -> String {
        self.own.iter().map(|line| format!("{line}\n")).collect()
    }

    /// The part of `migration` for each of its sources, in their order.
    pub fn split(&self, migration: &Migration) -> Vec<Migration> {
        let parts = migration.sources.iter().enumerate().map(|(source_idx, source)| {
            let tables = self.elsewhere(source_idx).filter(|object| object.is_table());
            let elsewhere = tables.map(|table| table.name.clone()).collect();
            Migration { elsewhere, ..migration.of_source(source) }
        });

        parts.collect()
    }

    /// The target's objects that do not return to this source.
    pub(crate) fn elsewhere(&self, source_idx: usize) -> impl Iterator<Item = &Object> {
        let others = self
            .destinations
            .iter()
            .filter(move |(_, destination)| !destination.includes(source_idx));
        others.map(|(object, _)| object)
    }

    /// The findings about what has no single destination. The operator has `consented` to these
    /// losses.
    pub fn findings(&self, migration: &Migration, consented: &BTreeSet<FindingId>) -> Vec<Finding> {
        let mut undecided: BTreeMap<(&str, &[usize]), Vec<&Object>> = BTreeMap::new();
        for (object, destination) in &self.destinations {
            if let Destination::Undecided(candidates) = destination {
                let group = (object.name.schema.as_str(), candidates.as_slice());
                undecided.entry(group).or_default().push(object);
            }
        }

        let mut findings = Vec::new();
        for ((name, candidates), objects) in undecided {
            let address = |idx: &usize| migration.sources[*idx].address();
            let database = quote_identifier(name);
            let servers = short_list(candidates.iter().map(address));
            let objects = short_list(objects);

            if self.databases.contains(&self.fold(name)) {
                let problem = RepairProblem::HomelessObjects { database, servers, objects };
                findings.push(Finding::of_loss(&problem, consented));
            } else {
                // The server may lack the collation, which the plan then reports. A command can be
                // for only one server.
                let charset = self.collations.get(name).and_then(|it| of_collation(it));
                let clause = charset.map_or_else(String::new, |it| format!(" CHARACTER SET {it}"));
                let create =
                    format!("CREATE DATABASE {database}{clause};").replace(char::is_control, " ");
                let command = address(&candidates[0]).script([create]);
                let problem = RepairProblem::HomelessDatabase { database, servers, objects };
                let finding = Finding::of_loss(&problem, consented);
                let is_open = finding.open_loss().is_some();
                findings.push(if is_open { finding.with_command(command) } else { finding });
            }
        }

        findings
    }

    /// Translates the migrated `databases` and the `objects` of `source` to the target's names.
    fn source_contents(
        &mut self,
        source: &Source,
        databases: &[String],
        objects: Vec<Object>,
    ) -> SourceContents {
        let router = &source.rules.router;
        let mut source_contents = SourceContents::default();
        let (tables, others): (Vec<_>, Vec<_>) = objects.into_iter().partition(Object::is_table);

        // Views and routines follow the tables of their database.
        let mut routed_databases: BTreeMap<&str, BTreeSet<String>> = BTreeMap::new();
        for database in databases {
            let routed = router.route_schema(database).map(|name| self.fold(&name));
            routed_databases.entry(database).or_default().extend(routed);
        }

        for Object { name, .. } in tables.iter().filter(|table| source.has_table(&table.name)) {
            if let Ok(route) = router.route_table(name, source.id().as_str()) {
                let key = self.key(&route.table);
                routed_databases.entry(&name.schema).or_default().insert(key.schema.clone());
                source_contents.add(Object::new(TABLE, key));
            }
        }

        for Object { name, kind } in others {
            for database in routed_databases.get(name.schema.as_str()).into_iter().flatten() {
                let routed = TableName::new(database.as_str(), self.fold(&name.table));
                source_contents.add(Object::new(&kind, routed));
            }
        }

        for database in routed_databases.into_values().flatten() {
            source_contents.add_database(database.clone());
            self.databases.insert(database);
        }

        source_contents
    }

    /// Whether `source`, which has `databases`, would have migrated a table named as `object`.
    fn covers(&self, source: &Source, databases: &[String], object: &Object) -> bool {
        let name = &object.name;
        let schemas = [&name.schema].into_iter().chain(databases);
        let mut origins =
            schemas.map(|schema| TableName::new(schema.as_str(), name.table.as_str()));

        source.kind(name) == TableKind::Real
            && origins.any(|origin| {
                let route = || source.rules.router.route_table(&origin, source.id().as_str());
                source.has_table(&origin)
                    && route().is_ok_and(|route| self.key(&route.table) == self.key(name))
            })
    }

    fn key(&self, name: &TableName) -> TableName {
        TableName::new(self.fold(&name.schema), self.fold(&name.table))
    }

    /// The name in lower case, if the target ignores case.
    fn fold(&self, name: &str) -> String {
        if self.ignores_case { name.to_lowercase() } else { name.to_owned() }
    }
}

/// All that the server has, except triggers and its own schemas.
async fn objects(server: &mut Inspector) -> Result<Vec<Object>> {
    let tables = server.table_names().await?.into_iter().filter(|entry| entry.is_table());
    let mut all: Vec<Object> = tables.map(|entry| Object::new(TABLE, entry.name)).collect();

    let others = server.objects().await?.into_iter().filter(|(kind, _)| kind != "trigger");
    all.extend(others.map(|(kind, name)| Object::new(&kind, name)));
    all.retain(|object| !is_system_schema(&object.name.schema));

    Ok(all)
}

fn line(text: impl ToString) -> String {
    text.to_string().replace(char::is_control, " ")
}
