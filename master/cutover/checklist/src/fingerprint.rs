//! Notices DDL in the sources between the checklist and the commit point.
//!
//! It runs in the outage, so it reads only what is cheap: the names of tables and the texts of stored programs. Columns,
//! keys and views cost MariaDB a file per table, and are read again only if the server has counted a statement that can
//! change them.

use std::{
    collections::{BTreeMap, BTreeSet},
    hash::{DefaultHasher, Hash, Hasher},
};

use dm_cutover::writes::Scope;
use dm_inventory::{Inventory, Migration, Result, Source};
use dm_model::TableName;
use dm_mysql::{inspector::Inspector, schema::SYSTEM_SCHEMAS, text::literal};
use dm_rules::online_ddl::TableKind;

use crate::problem::{Problem, listed};

/// A table of `information_schema`, whose rows belong to the object `schema`.`name`.
struct Listing {
    table: &'static str,
    schema: &'static str,
    name: &'static str,
    /// Whether `name` is a table or view, to which the task's table filters apply.
    is_by_table: bool,
    columns: &'static str,
}

const fn by_table(table: &'static str, columns: &'static str) -> Listing {
    Listing { table, schema: "table_schema", name: "table_name", is_by_table: true, columns }
}

const TABLES: Listing = by_table("tables", "0");
const CHEAP: [Listing; 4] = [
    TABLES,
    Listing {
        schema: "event_object_schema",
        name: "event_object_table",
        ..by_table("triggers", "trigger_name, action_order, action_timing, event_manipulation, definer, action_statement")
    },
    Listing {
        table: "routines",
        schema: "routine_schema",
        name: "routine_name",
        is_by_table: false,
        columns: "routine_type, last_altered, definer, routine_definition",
    },
    // Without the status and the time of the last change: the write block disables events.
    Listing {
        table: "events",
        schema: "event_schema",
        name: "event_name",
        is_by_table: false,
        columns: "definer, event_definition, execute_at, interval_value, interval_field, starts, ends",
    },
];
const EXPENSIVE: [Listing; 4] = [
    by_table("columns", "column_name, ordinal_position, column_type, is_nullable, column_default, collation_name, extra"),
    by_table("statistics", "index_name, seq_in_index, column_name, non_unique, sub_part"),
    by_table("table_constraints", "constraint_name, constraint_type"),
    by_table("views", "definer, security_type, view_definition"),
];
/// ALTER VIEW counts as CREATE VIEW. CREATE TABLE and DROP TABLE are missing, because they count temporary tables.
const COUNTERS: &str = "SHOW GLOBAL STATUS WHERE variable_name IN \
    ('Com_alter_table', 'Com_rename_table', 'Com_create_index', 'Com_drop_index', 'Com_create_view')";

/// A hash of each object's rows, by the table of its [`Listing`].
type Hashes = BTreeMap<(&'static str, TableName), u64>;

/// The definitions in the sources when the checklist was made, with a connection to each source.
pub struct Fingerprint(Vec<SourcePrint>);

struct SourcePrint {
    server: Inspector,
    counters: Vec<(String, String)>,
    cheap: Hashes,
    expensive: Hashes,
}

impl Fingerprint {
    pub(crate) async fn take(migration: &Migration, inventory: &Inventory) -> Result<Self> {
        let mut prints = Vec::new();
        for (source_idx, source) in migration.sources.iter().enumerate() {
            let mut server = source.connect().await?;
            let (counters, schemas) = (server.query(COUNTERS).await?, schemas(&mut server, source).await?);
            let mut cheap = hashes(&mut server, source, &schemas, &CHEAP).await?;
            let expensive = hashes(&mut server, source, &schemas, &EXPENSIVE).await?;
            // The inventory is older. A table that it lacks was not checked, and must count as new.
            let shards = inventory.tables.values().flat_map(|it| &it.shards).filter(|it| it.source_idx == source_idx);
            let known: BTreeSet<&TableName> = shards.map(|it| &it.name).collect();
            let sql = format!(
                "SELECT table_schema, table_name FROM information_schema.tables \
                 WHERE table_schema IN ({schemas}) AND table_type = 'BASE TABLE'"
            );
            for (schema, table) in server.query::<(String, String)>(&sql).await? {
                let name = TableName::new(schema, table);
                if !known.contains(&name) {
                    cheap.remove(&(TABLES.table, name));
                }
            }
            prints.push(SourcePrint { server, counters, cheap, expensive });
        }
        Ok(Self(prints))
    }

    /// Checks that no table, view, routine, trigger or event of the migrated databases was created, dropped or changed.
    /// Enabling or disabling an event is no change.
    ///
    /// # Errors
    /// The objects that have changed, or a source does not answer.
    pub async fn verify(&mut self, migration: &Migration) -> Result<()> {
        for (print, source) in self.0.iter_mut().zip(&migration.sources) {
            let changed = match Box::pin(print.changes(source)).await {
                Ok(changed) => changed,
                // The connection may have timed out since the review.
                Err(_) => {
                    print.server = source.connect().await?;
                    Box::pin(print.changes(source)).await?
                }
            };
            if !changed.is_empty() {
                return Err(Problem::Changed { id: source.id().clone(), objects: listed(changed, ", ") }.into());
            }
        }
        Ok(())
    }
}

impl SourcePrint {
    async fn changes(&mut self, source: &Source) -> dm_mysql::Result<BTreeSet<TableName>> {
        let schemas = schemas(&mut self.server, source).await?;
        let mut changed = differing(&self.cheap, &hashes(&mut self.server, source, &schemas, &CHEAP).await?);
        if self.server.query::<(String, String)>(COUNTERS).await? != self.counters {
            changed.extend(differing(&self.expensive, &hashes(&mut self.server, source, &schemas, &EXPENSIVE).await?));
        }
        Ok(changed)
    }
}

/// The migrated databases, as the list of an IN.
async fn schemas(server: &mut Inspector, source: &Source) -> dm_mysql::Result<String> {
    let all: Vec<String> = server.query("SHOW DATABASES").await?;
    let migrated = all.iter().filter(|it| !SYSTEM_SCHEMAS.contains(&it.as_str()) && source.has_schema(it));
    Ok(migrated.map(|it| literal(it)).chain(["''".to_owned()]).collect::<Vec<_>>().join(", "))
}

async fn hashes(server: &mut Inspector, source: &Source, schemas: &str, of: &[Listing]) -> dm_mysql::Result<Hashes> {
    let mut hashes = Hashes::new();
    for Listing { table, schema, name, is_by_table, columns } in of {
        let sql = format!("SELECT {schema}, {name}, {columns} FROM information_schema.{table} WHERE {schema} IN ({schemas})");
        let add = |row: &[Option<&[u8]>]| {
            let text = |idx| String::from_utf8_lossy(row.get(idx).copied().flatten().unwrap_or_default()).into_owned();
            let name = TableName::new(text(0), text(1));
            if !is_by_table || (source.has_table(&name) && source.kind(&name) == TableKind::Real) {
                let mut hasher = DefaultHasher::new();
                row.hash(&mut hasher);
                // A sum does not depend on the order of the rows.
                let sum = hashes.entry((table, name)).or_default();
                *sum = sum.wrapping_add(hasher.finish());
            }
        };
        server.read_rows(&sql, add).await?;
    }
    Ok(hashes)
}

fn differing(old: &Hashes, new: &Hashes) -> BTreeSet<TableName> {
    old.keys().chain(new.keys()).filter(|key| old.get(key) != new.get(key)).map(|(_, name)| name.clone()).collect()
}
