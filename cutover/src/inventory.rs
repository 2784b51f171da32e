//! What the sources and the target contain, read once for the checks of a cutover or rollback: each
//! target table with the source tables that are routed to it, and the sequences and packages, which
//! DM does not migrate. It only has what the task's accounts may see.
//!
//! The source tables of a target table are called its `shards` even if there is only one.

use std::collections::{BTreeMap, BTreeSet};

use dm_cutover_machine::rollback::Method;
use dm_cutover_rules::writes::Scope;
use dm_ddl::{SqlMode, table::parse_create};
use dm_model::TableName;
use dm_mysql::inspector::Inspector;
use dm_projection::Projection;
use dm_rules::{online_ddl::TableKind, route::RouteTarget};

use crate::{Migration, Result, Source, tidb};

/// A request has a time limit, which must suffice for any number of tables.
const TABLES_PER_REQUEST: usize = 500;

#[derive(Debug, Default)]
pub struct Inventory {
    /// By name, in lower case if the target ignores case.
    pub tables: BTreeMap<TableName, TargetTable>,
    /// The shards' copies of reference tables, other than the origins. Each is paired with the name
    /// of its target table.
    pub copies: Vec<(TableName, InventoryTable)>,
    /// Tables in the same schemas of the target that have no source table.
    pub foreign_tables: Vec<TableName>,
    /// The source tables that the task excludes, each with the index of its source, by the key of
    /// the name that it would have in the target.
    pub(crate) excluded: BTreeMap<TableName, Vec<(usize, TableName)>>,
    /// Sequences that both sides have.
    pub sequences: Vec<Sequence>,
    /// Sequences and packages that the target lacks. Unlike views and stored programs, they are not
    /// in the SQL script that the checklist generates.
    pub unscripted_objects: Vec<String>,
    /// Source tables that are left out because they are named like the temporary tables of gh-ost
    /// or pt-online-schema-change.
    pub tool_tables: Vec<TableName>,
    /// The source columns that `ignore-columns` leaves out, with their tables.
    pub ignored_columns: BTreeSet<String>,
    /// The keys of the tables whose shard-DDL lock blocks the cutover.
    pub(crate) locked: BTreeSet<TableName>,
    ignores_case: bool,
}

#[derive(Debug, Clone)]
pub struct TargetTable {
    pub name: TableName,
    /// `None`: the target lacks the table.
    pub create_sql: Option<String>,
    /// In the order of the migration's sources.
    pub shards: Vec<InventoryTable>,
}

#[derive(Debug, Clone)]
pub struct InventoryTable {
    pub source_idx: usize,
    pub name: TableName,
    pub create_sql: String,
    /// Name and value of each extracted column.
    pub extracted: Vec<(String, String)>,
    /// Which columns `ignore-columns` leaves out.
    pub projection: Projection,
}

/// A sequence of a MariaDB source, and its counterpart in the target.
#[derive(Debug, Clone)]
pub struct Sequence {
    pub source_idx: usize,
    pub name: TableName,
    pub target: TableName,
}

impl Inventory {
    pub async fn read(migration: &Migration) -> Result<Self> {
        let mut target = migration.connect_target().await?;
        let mut inventory =
            Self { ignores_case: target.facts().lower_case_table_names != 0, ..Self::default() };
        // The kinds and keys of the target's objects other than tables.
        let objects = target
            .objects()
            .await?
            .into_iter()
            .map(|(kind, name)| (kind, inventory.key(&name)))
            .collect();

        for (source_idx, source) in migration.sources.iter().enumerate() {
            let mut server = source.connect().await?;
            let listed = server.table_names().await?.into_iter().filter(|entry| entry.is_table());
            let names: Vec<_> = listed.map(|entry| entry.name).collect();

            let is_left_out = |name| source.has_table(name) && source.kind(name) != TableKind::Real;
            if names.iter().any(is_left_out) {
                if migration.options.rollback == Some(Method::Compare) {
                    let listed = target.table_names().await?;
                    let keys: BTreeSet<_> =
                        listed.iter().map(|it| inventory.key(&it.name)).collect();
                    source.choose_real_tables(&names, |name| {
                        route(source, name).is_ok_and(|to| keys.contains(&inventory.key(&to.table)))
                    });
                } else {
                    source.recall_real_tables().await?;
                }
            }

            inventory.add_tables(source_idx, source, &mut server, names).await?;
            inventory.add_objects(source_idx, source, &mut server, &objects).await?;
        }

        let schemas: BTreeSet<String> =
            inventory.tables.keys().map(|name| name.schema.clone()).collect();
        let mut migrated = Vec::new();
        for entry in target.table_names().await? {
            let key = inventory.key(&entry.name);
            if inventory.tables.contains_key(&key) {
                migrated.push(entry.name);
            } else if entry.is_table() && schemas.contains(&key.schema) {
                inventory.foreign_tables.push(entry.name);
            }
        }

        for (name, create_sql) in definitions(&mut target, migrated).await? {
            let table = inventory.tables.entry(inventory.key(&name));
            table.and_modify(|table| table.create_sql = Some(create_sql));
        }

        Ok(inventory)
    }

    async fn add_tables(
        &mut self,
        source_idx: usize,
        source: &Source,
        server: &mut Inspector,
        names: Vec<TableName>,
    ) -> Result<()> {
        let (selected, excluded): (Vec<_>, Vec<_>) =
            names.into_iter().partition(|name| source.has_table(name));
        for name in excluded.into_iter().filter(|name| source.has_schema(&name.schema)) {
            if let Ok(RouteTarget { table, .. }) = route(source, &name) {
                self.excluded.entry(self.key(&table)).or_default().push((source_idx, name));
            }
        }

        let (real, of_tools): (Vec<_>, Vec<_>) =
            selected.into_iter().partition(|name| source.kind(name) == TableKind::Real);
        self.tool_tables.extend(of_tools);

        for (own_name, create_sql) in definitions(server, real).await? {
            let projection = source.rules.ignored_columns.of(&own_name);
            if !projection.keeps_all()
                && let Ok((.., table_def)) = parse_create(&create_sql, SqlMode::default())
            {
                self.ignored_columns.extend(
                    projection
                        .ignored_in(&table_def)
                        .map(|column| format!("{own_name}.`{column}`")),
                );
            }

            let RouteTarget { table: name, extracted } = route(source, &own_name)?;
            let shard =
                InventoryTable { source_idx, name: own_name, create_sql, extracted, projection };
            if source.rules.block_allow.is_reference_copy(&shard.name) {
                self.copies.push((name, shard));
                continue;
            }

            let table = self.tables.entry(self.key(&name));
            let table = table.or_insert(TargetTable { name, create_sql: None, shards: Vec::new() });
            table.shards.push(shard);
        }

        Ok(())
    }

    async fn add_objects(
        &mut self,
        source_idx: usize,
        source: &Source,
        server: &mut Inspector,
        in_target: &BTreeSet<(String, TableName)>,
    ) -> Result<()> {
        for (kind, name) in server.objects().await? {
            let is_scripted = kind != "sequence" && !kind.starts_with("package");
            let is_covered = source.rules.block_allow.allows_schema(&name.schema);
            if is_scripted || !is_covered || source.leaves_out(&kind, &name) {
                continue;
            }

            let routed = route(source, &name).map_or_else(|_| name.clone(), |target| target.table);
            if !in_target.contains(&(kind.clone(), self.key(&routed))) {
                self.unscripted_objects
                    .push(format!("{} {routed} (not in the script)", kind.to_uppercase()));
            } else if kind == "sequence" {
                self.sequences.push(Sequence { source_idx, name, target: routed });
            }
        }

        Ok(())
    }

    /// All source tables, including the copies of reference tables. Each is paired with the name of
    /// its target table.
    pub fn source_tables(&self) -> Vec<(&TableName, &InventoryTable)> {
        let tables = self.tables.values();
        let shards = tables.flat_map(|table| table.shards.iter().map(|shard| (&table.name, shard)));
        shards.chain(self.copies.iter().map(|(target, copy)| (target, copy))).collect()
    }

    /// A target table that gets rows of several source tables, or a column that names their origin.
    pub(crate) fn merged_table(&self) -> Option<&TableName> {
        let is_merged = |table: &&TargetTable| match table.shards.as_slice() {
            [only] => !only.extracted.is_empty(),
            [] | [..] => true,
        };
        let copied = self.copies.first().map(|(table, _)| table);

        copied.or_else(|| self.tables.values().find(is_merged).map(|table| &table.name))
    }

    /// The name by which a table of the target is looked up: in lower case if the target ignores
    /// case.
    pub fn key(&self, name: &TableName) -> TableName {
        if self.ignores_case {
            TableName::new(name.schema.to_lowercase(), name.table.to_lowercase())
        } else {
            name.clone()
        }
    }
}

/// Each table with its SHOW CREATE TABLE. One that has just been dropped has an empty text, and is
/// reported as not compared.
async fn definitions(
    server: &mut Inspector,
    names: Vec<TableName>,
) -> Result<Vec<(TableName, String)>> {
    let mut texts = Vec::new();
    for part in names.chunks(TABLES_PER_REQUEST) {
        let part: Vec<&TableName> = part.iter().collect();
        texts.extend(tidb::create_tables(server, &part).await?);
    }

    Ok(names.into_iter().zip(texts.into_iter().map(Option::unwrap_or_default)).collect())
}

fn route(source: &Source, table: &TableName) -> Result<RouteTarget> {
    source
        .rules
        .router
        .route_table(table, source.id().as_str())
        .map_err(|error| dm_config::Error::from(error).into())
}
