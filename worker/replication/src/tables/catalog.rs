//! Caches each source table's route, target definition and compiled column mapping. Also assigns
//! the resources of target tables and schemas.
//!
//! Entries are kept until a DDL invalidates them. The catalog does no I/O: the caller fetches
//! missing definitions.
//!
//! A mapping converts the rows of a source table to the columns of its target table. It is cached
//! with the table map event that it was checked against.

#![allow(clippy::result_large_err, reason = "an error comes once in a run")]

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use dm_ddl::table::Table;
use dm_model::{Flavor, NameRule, TableName};
use dm_row::mapping::{Mapping, Spec};
use dm_rules::{online_ddl::TableKind, reachability::Reachability};
use dm_schema::{
    changed_tables::{FreedNames, in_schema},
    is_schema,
};
use dm_translate::Feature;

use crate::{
    apply::{ddl_scope::DdlSubject, graph::Resource},
    config::Config,
    stop::Error,
};

/// The result of the rules for a source table.
#[derive(Debug, Clone)]
pub enum Route {
    /// Not in the block-allow list, or a table of an online schema change tool.
    Ignored,
    To(Arc<Routed>),
}

impl Route {
    fn routed(&self) -> Option<&Routed> {
        match self {
            Self::Ignored => None,
            Self::To(routed) => Some(routed),
        }
    }
}

/// A replicated source table.
#[derive(Debug)]
pub struct Routed {
    pub source: TableName,
    pub target: TableName,
    /// The (column, value) pairs that the route adds to each row, taken from the source, schema or
    /// table name.
    pub extracted: Vec<(String, String)>,
    /// The target's schema and the target table.
    pub uses: [Resource; 2],
}

/// The state of a target table's definition.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum TargetDefState {
    /// `None` if the target has no such table.
    Known(Option<Arc<Table>>),
    /// Requested from the target, and not received yet.
    Asked,
    Unknown,
}

#[derive(Debug, Default)]
pub struct Catalog {
    /// Map only key columns, for the replay of key changes before a table copy.
    needs_only_keys: bool,
    routes: BTreeMap<TableName, Route>,
    target_names: NameRule,
    /// The source tables in `routes`, by the folded name of their target.
    shards: BTreeMap<TableName, BTreeSet<TableName>>,
    targets: BTreeMap<TableName, Option<Arc<Table>>>,
    /// What may have to be discarded when a target table changes.
    dependents: BTreeMap<TableName, Dependents>,
    /// Each table whose definition is requested, with the tables that DDLs have changed since then.
    asked: BTreeMap<TableName, BTreeSet<TableName>>,
    mappings: BTreeMap<TableName, Compiled>,
    /// Definitions of source tables whose rows are postponed, until they change.
    table_defs: BTreeMap<TableName, (Arc<Table>, Arc<dm_binlog::MappedTable>)>,
    /// Targets that the shard-DDL lock knows as merged.
    merged: BTreeSet<TableName>,
    resources: BTreeMap<(String, Option<String>), Resource>,
    ddl_resources: BTreeMap<DdlSubject, Resource>,
}

/// The cache entries that were derived from a target table since it last changed.
#[derive(Debug, Default)]
struct Dependents {
    /// Target tables whose definition had a foreign key to it.
    children: BTreeSet<TableName>,
    /// Source tables with a mapping to it.
    sources: BTreeSet<TableName>,
}

/// A mapping with the table map for which its definition was checked.
#[derive(Debug, Clone)]
pub struct Compiled {
    pub mapping: Arc<Mapping>,
    pub map: Arc<dm_binlog::MappedTable>,
}

impl Catalog {
    pub(crate) fn new(config: &Config) -> Self {
        Self { target_names: config.target_names, ..Self::default() }
    }

    /// For the stream that runs before a table's copy.
    pub(crate) fn for_keys(config: &Config) -> Self {
        Self { needs_only_keys: true, ..Self::new(config) }
    }

    /// Routes a source table and caches the result. From then on the table counts as existing,
    /// until `source_gone`.
    pub fn route(&mut self, config: &Config, source: &TableName) -> Result<Route, Error> {
        if let Some(route) = self.routes.get(source) {
            return Ok(route.clone());
        }

        let route = if is_replicated(config, source) {
            let target =
                config.router.route_table(source, config.source.as_str()).map_err(Error::Route)?;
            let uses =
                [self.schema_resource(&target.table.schema), self.table_resource(&target.table)];
            let routed = Routed {
                source: source.clone(),
                target: target.table,
                extracted: target.extracted,
                uses,
            };

            let folded = self.target_names.fold_table(&routed.target);
            self.shards.entry(folded).or_default().insert(source.clone());
            Route::To(Arc::new(routed))
        } else {
            Route::Ignored
        };

        self.routes.insert(source.clone(), route.clone());
        Ok(route)
    }

    /// The target of a source table, without storing it; `None` when it is not replicated.
    pub fn target_of(
        &self,
        config: &Config,
        source: &TableName,
    ) -> Result<Option<TableName>, Error> {
        match self.routes.get(source) {
            Some(Route::Ignored) => Ok(None),
            Some(Route::To(routed)) => Ok(Some(routed.target.clone())),
            None if !is_replicated(config, source) => Ok(None),
            None => {
                let routed = config
                    .router
                    .route_table(source, config.source.as_str())
                    .map_err(Error::Route)?;
                Ok(Some(routed.table))
            }
        }
    }

    pub(crate) fn schema_resource(&mut self, schema: &str) -> Resource {
        self.resource((self.target_names.fold(schema), None))
    }

    pub(crate) fn table_resource(&mut self, table: &TableName) -> Resource {
        let TableName { schema, table } = self.target_names.fold_table(table);
        self.resource((schema, Some(table)))
    }

    pub(crate) fn ddl_resource(&mut self, subject: &DdlSubject) -> Resource {
        let next = self.next_resource();
        *self.ddl_resources.entry(subject.clone()).or_insert(next)
    }

    /// The resources of a target table for which a route is known: its schema and the table itself.
    pub fn uses(&self, table: &TableName) -> Vec<Resource> {
        let table = self.target_names.fold_table(table);
        let schema = self.resources.get(&(table.schema.clone(), None));
        let own = self.resources.get(&(table.schema, Some(table.table)));
        schema.into_iter().chain(own).copied().collect()
    }

    pub fn target(&self, table: &TableName) -> TargetDefState {
        if let Some(table_def) = self.targets.get(table) {
            TargetDefState::Known(table_def.clone())
        } else if self.is_asked(table) {
            TargetDefState::Asked
        } else {
            TargetDefState::Unknown
        }
    }

    /// True while an answer from the target is expected.
    pub fn is_asked(&self, table: &TableName) -> bool {
        self.asked.contains_key(table)
    }

    /// Notes that the table definition is requested from the target. False when it already was.
    pub fn ask(&mut self, table: &TableName) -> bool {
        !self.is_asked(table) && self.asked.insert(table.clone(), BTreeSet::new()).is_none()
    }

    /// The target's answer. Ignored when nothing was requested, or when a DDL has changed the table
    /// or a parent of it in the meantime.
    pub fn answer(&mut self, table: TableName, table_def: Option<Table>) {
        let Some(changed) = self.asked.remove(&table) else { return };
        let is_old = |other: &TableName| {
            *other == table
                || table_def.as_ref().is_some_and(|table_def| refers_to(&table, table_def, other))
        };

        if !changed.iter().any(is_old) {
            for key in table_def.iter().flat_map(|it| &it.foreign_keys) {
                self.dependents
                    .entry(key.parent(&table))
                    .or_default()
                    .children
                    .insert(table.clone());
            }
            self.targets.insert(table, table_def.map(Arc::new));
        }
    }

    /// A DDL changed the target table: its definition has to be read again before its next row.
    pub fn target_changed(&mut self, table: &TableName) {
        self.targets.remove(table);
        let Dependents { children, sources } = self.dependents.remove(table).unwrap_or_default();

        // A rename of the table or its columns also changes the foreign keys of its children.
        for child in &children {
            if self
                .targets
                .get(child)
                .and_then(Option::as_ref)
                .is_some_and(|it| refers_to(child, it, table))
            {
                self.targets.remove(child);
            }
        }

        for changed in self.asked.values_mut() {
            changed.insert(table.clone());
        }

        for source in &sources {
            self.mappings.remove(source);
        }
    }

    /// As [`target_changed`](Self::target_changed), for all tables of a schema.
    pub(crate) fn target_schema_changed(&mut self, schema: &str) {
        let cached: Vec<TableName> =
            in_schema(&self.targets, schema).map(|(table, _)| table.clone()).collect();
        for table in &cached {
            self.targets.remove(table);
        }

        for (table, changed) in self.asked.iter_mut().filter(|(table, _)| table.schema == schema) {
            changed.insert(table.clone());
        }

        for source in in_schema(&self.dependents, schema).flat_map(|(_, it)| &it.sources) {
            self.mappings.remove(source);
        }
    }

    /// The source table has another definition from here on.
    pub(crate) fn source_changed(&mut self, table: &TableName) {
        self.mappings.remove(table);
        self.table_defs.remove(table);
    }

    /// There is no such source table any more: it shares no target.
    pub fn source_gone(&mut self, table: &TableName) {
        let Some(Route::To(routed)) = self.routes.remove(table) else { return };
        let folded = self.target_names.fold_table(&routed.target);
        let Some(shards) = self.shards.get_mut(&folded) else { return };
        shards.remove(table);
        if shards.is_empty() {
            self.shards.remove(&folded);
        }
    }

    /// As [`source_gone`](Self::source_gone), for the names that a DDL frees. Returns those that
    /// were replicated.
    pub(crate) fn take_sources(&mut self, freed: &FreedNames) -> Vec<TableName> {
        let names: Vec<TableName> = freed.among(&self.routes).cloned().collect();
        let gone = names.iter().filter(|table| self.routed(table).is_some()).cloned().collect();
        names.iter().for_each(|table| self.source_gone(table));
        gone
    }

    /// The replicated tables of a source schema, as far as they are known.
    pub fn tables_of<'a>(&'a self, schema: &'a str) -> impl Iterator<Item = &'a Routed> {
        in_schema(&self.routes, schema).filter_map(|(_, route)| route.routed())
    }

    /// The known source tables that go to a target table.
    pub(crate) fn shards_of<'a>(
        &'a self,
        target: &'a TableName,
    ) -> impl Iterator<Item = &'a Routed> {
        self.in_any_spelling(target).filter(move |routed| routed.target == *target)
    }

    /// The known source tables that go to the same target table, but by another spelling.
    pub(crate) fn twins_of<'a>(
        &'a self,
        target: &'a TableName,
    ) -> impl Iterator<Item = &'a Routed> {
        self.in_any_spelling(target).filter(move |routed| routed.target != *target)
    }

    /// The known source tables that go to a target database, in any spelling of its name.
    pub(crate) fn in_target_schema(&self, schema: &str) -> Vec<&Routed> {
        let folded = self.target_names.fold(schema);
        let sources = in_schema(&self.shards, &folded).flat_map(|(_, sources)| sources);
        sources.filter_map(|source| self.routed(source)).collect()
    }

    fn in_any_spelling<'a>(&'a self, target: &TableName) -> impl Iterator<Item = &'a Routed> {
        let sources = self.shards.get(&self.target_names.fold_table(target));
        sources.into_iter().flatten().filter_map(|source| self.routed(source))
    }

    /// The table definition that was kept for rows with this table map.
    pub fn table_def(
        &self,
        source: &TableName,
        map: &Arc<dm_binlog::MappedTable>,
    ) -> Option<&Arc<Table>> {
        self.table_defs
            .get(source)
            .filter(|(_, kept)| Arc::ptr_eq(kept, map))
            .map(|(table_def, _)| table_def)
    }

    /// Keeps a definition while rows of its table are postponed.
    pub(crate) fn keep_table_def(
        &mut self,
        source: &TableName,
        table_def: Arc<Table>,
        map: Arc<dm_binlog::MappedTable>,
    ) {
        self.table_defs.insert(source.clone(), (table_def, map));
    }

    pub fn mapping(&self, source: &TableName) -> Option<&Compiled> {
        self.mappings.get(source)
    }

    /// Builds the mapping between two definitions, and caches it for rows with the table map `map`.
    pub fn compile(
        &mut self,
        config: &Config,
        routed: &Routed,
        source: &Table,
        target: &Table,
        map: Arc<dm_binlog::MappedTable>,
    ) -> Result<Arc<Mapping>, Error> {
        let mapping = match self.needs_only_keys {
            true => Mapping::of_keys(&spec(config, routed, source, target)),
            false => build(config, routed, source, target),
        };
        let mapping =
            mapping.map_err(|source| Error::Map { table: routed.source.clone(), source })?;
        let compiled = Compiled { mapping: Arc::clone(&mapping), map };

        self.dependents
            .entry(routed.target.clone())
            .or_default()
            .sources
            .insert(routed.source.clone());
        self.mappings.insert(routed.source.clone(), compiled);

        Ok(mapping)
    }

    /// The target holds rows of several shards, even if all but one are dropped. The lock may have
    /// changed it.
    pub(crate) fn merged_target_changed(&mut self, table: TableName) {
        self.target_changed(&table);
        self.merged.insert(table);
    }

    /// Whether the shard-DDL lock knows the target as merged.
    pub(crate) fn is_known_to_lock(&self, target: &TableName) -> bool {
        self.merged.contains(target)
    }

    /// The targets that the shard-DDL lock knows as merged.
    pub(crate) fn known_to_lock(&self) -> impl Iterator<Item = &TableName> {
        self.merged.iter()
    }

    /// The replicated tables that this stream has seen and that still exist.
    pub(crate) fn replicated(&self) -> impl Iterator<Item = &Routed> {
        self.routes.values().filter_map(Route::routed)
    }

    fn routed(&self, source: &TableName) -> Option<&Routed> {
        self.routes.get(source)?.routed()
    }

    fn resource(&mut self, name: (String, Option<String>)) -> Resource {
        let next = self.next_resource();
        *self.resources.entry(name).or_insert(next)
    }

    fn next_resource(&self) -> Resource {
        Resource((self.resources.len() + self.ddl_resources.len()) as u32)
    }
}

fn refers_to(child: &TableName, table_def: &Table, parent: &TableName) -> bool {
    table_def.foreign_keys.iter().any(|key| key.parent(child) == *parent)
}

/// Whether the rows of a source table go to the target.
pub fn is_replicated(config: &Config, source: &TableName) -> bool {
    !is_schema(source)
        && config.block_allow.allows_table(source)
        && config
            .online_ddl
            .as_ref()
            .is_none_or(|patterns| patterns.kind_of(source) == TableKind::Real)
}

/// The name by which the target's foreign keys refer to a source table. One that is not replicated
/// keeps its name, unless it is a copy of a reference table.
pub fn name_in_target(config: &Config, source: &TableName) -> TableName {
    let is_routed = is_replicated(config, source) || config.block_allow.is_reference_copy(source);
    match config.router.route_table(source, config.source.as_str()) {
        Ok(routed) if is_routed => routed.table,
        Ok(_) | Err(_) => source.clone(),
    }
}

/// `None` for a table that is not replicated, or has no route. That stops the run at its first
/// change.
pub(crate) fn target_of(config: &Config, source: &TableName) -> Option<TableName> {
    let routed = config.router.route_table(source, config.source.as_str()).ok()?;
    is_replicated(config, source).then_some(routed.table)
}

/// Whether the task has a `shard-mode`, and a route could send two tables of this source to
/// `target`. It is then merged whatever its number of shards, so that the DROP or TRUNCATE of a
/// lone shard cannot remove the rows of former ones.
pub(crate) fn is_merged_by_route(config: &Config, target: &TableName) -> bool {
    config.merges.is_sharded
        && config.router.may_merge(target, &config.block_allow)
        && !dm_fence::Mutant::LoneShardOwnsItsTarget.is_chosen()
}

/// Whether the table can become a candidate. A copy would also bring the changes that a filter of
/// rows leaves out, so a filtered shard replicates from its CREATE TABLE instead.
pub fn may_join(config: &Config, source: &TableName) -> bool {
    // The table is no reference table, and is routed to another name or may share its name with a
    // table of another source.
    let may_be_merged = |target: TableName| {
        config.router.reference_rule(&target).is_none()
            && (target != *source
                || config.merges.others.reachability_of(&target) != Reachability::None)
    };

    // A candidate's DDL is not read, so it could give an ignored column a name that no rule covers.
    config.merges.is_reconciled
        && config.ignored_columns.is_empty()
        && target_of(config, source).is_some_and(may_be_merged)
        && !config.filters_rows_of(source)
}

/// Whether a DDL of the schema may change the target of `name`, which is a table or another schema.
pub fn is_reached_by_schema(config: &Config, schema: &str, name: &TableName) -> bool {
    let target = match is_schema(name) {
        true => config.router.route_schema(&name.schema).ok(),
        false => config
            .router
            .route_table(name, config.source.as_str())
            .ok()
            .map(|routed| routed.table.schema),
    };
    let both = target.zip(config.router.route_schema(schema).ok());

    name.schema == schema
        || both.is_some_and(|(one, other)| one.to_lowercase() == other.to_lowercase())
}

/// Builds the mapping from the source's definition to the target's. With a filter of rows, the
/// target lacks some rows on purpose, so an UPDATE must not be written as an upsert.
pub fn build(
    config: &Config,
    routed: &Routed,
    source: &Table,
    target: &Table,
) -> Result<Arc<Mapping>, dm_row::mapping::Error> {
    let is_filtered = config.filters_rows_of(&routed.source);
    let build = if config.merges.is_sharded { Mapping::of_shard } else { Mapping::build };
    build(&spec(config, routed, source, target))
        .map(|mapping| if is_filtered { mapping.without_upserts() } else { mapping })
}

pub(crate) fn spec<'a>(
    config: &'a Config,
    routed: &'a Routed,
    source: &'a Table,
    target: &'a Table,
) -> Spec<'a> {
    Spec {
        source: &routed.source,
        source_table_def: source,
        target: &routed.target,
        target_table_def: target,
        extracted: &routed.extracted,
        ignored_columns: &config.ignored_columns,
        dialect: config.dialect,
        parent_keys: config.parent_keys,
        // MariaDB may omit generated columns from row images, and MySQL 5.7 may print the JSON
        // number `1.0` as `1`. `Spec` names the tests.
        logs_generated: config.flavor != Flavor::MariaDb,
        rewrites_json_doubles: config.flavor == Flavor::MySql
            && config.source_version.is_some_and(|it| it < 80_000),
        ends_in_2038: config.translator.servers.target_lacks(Feature::LateTimestamp),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::engine::testbed::table_def;

    #[test]
    fn two_children_of_a_changed_table_do_not_keep_each_other_unknown() {
        let mut catalog = Catalog::default();
        let children = ["a", "b"].map(|name| TableName::new("s", name));
        let child = table_def("CREATE TABLE c (p INT, FOREIGN KEY (p) REFERENCES parent (id))");
        assert!(children.iter().all(|table| catalog.ask(table)));

        catalog.target_changed(&TableName::new("s", "parent"));
        for table in &children {
            catalog.answer(table.clone(), Some(child.clone()));
            assert!(catalog.ask(table) && matches!(catalog.target(table), TargetDefState::Asked));
        }

        for table in &children {
            catalog.answer(table.clone(), Some(child.clone()));
            assert!(matches!(catalog.target(table), TargetDefState::Known(Some(_))));
        }
    }
}
