//! Notices DDL in the sources between the checklist and the commit point, which would make the
//! checklist's results obsolete. A fingerprint has a hash of each object's rows in several tables
//! of `information_schema`, the listings.
//!
//! The comparison runs in the outage, and with 1,000 tables MySQL takes tens of milliseconds even
//! to list their names. So a listing is read again only if a `Com_` status variable shows that the
//! server has executed a statement that can change it. The test is
//! `ddl_after_the_review_is_noticed` in `tests/cases/cutover_checklist/objects.rs`.

use std::{
    collections::{BTreeMap, BTreeSet},
    hash::{DefaultHasher, Hash, Hasher},
};

use dm_cutover_rules::writes::Scope;
use dm_model::{TableName, human::short_list, privilege::Duty, quoting::literal};
use dm_mysql::{inspector::Inspector, schema::SYSTEM_SCHEMAS};
use dm_rules::online_ddl::TableKind;

use crate::{Inventory, Migration, Result, Source, checklist::problem::ChecklistProblem};

/// A table of `information_schema`, whose rows belong to the object `schema`.`name`.
struct Listing {
    table: &'static str,
    schema: &'static str,
    name: &'static str,
    /// Whether `name` is a table or view, to which the task's table filters apply.
    is_by_table: bool,
    columns: &'static str,
    /// The status variables, without `Com_`, of the statements that change it. Empty: it is always
    /// read.
    counters: &'static [&'static str],
}

const fn by_table(
    table: &'static str,
    columns: &'static str,
    counters: &'static [&'static str],
) -> Listing {
    Listing {
        table,
        schema: "table_schema",
        name: "table_name",
        is_by_table: true,
        columns,
        counters,
    }
}

/// The counters for columns, indexes and constraints. CREATE TABLE and DROP TABLE are left out:
/// their counters include temporary tables, and these listings are slow in MariaDB, which opens a
/// file per table. The listing `tables` notices a new or dropped table.
const ALTERS: &[&str] = &["alter_table", "rename_table", "create_index", "drop_index"];

/// `tables` must be the first, because `Fingerprint::take` uses its index.
const LISTINGS: [Listing; 8] = [
    by_table(
        "tables",
        "0",
        &[
            "create_table",
            "drop_table",
            "alter_table",
            "rename_table",
            "create_view",
            "drop_view",
            "drop_db",
        ],
    ),
    by_table(
        "columns",
        "column_name, ordinal_position, column_type, is_nullable, column_default, \
         collation_name, extra",
        ALTERS,
    ),
    by_table("statistics", "index_name, seq_in_index, column_name, non_unique, sub_part", ALTERS),
    by_table("table_constraints", "constraint_name, constraint_type", ALTERS),
    // ALTER VIEW counts as CREATE VIEW.
    by_table("views", "definer, security_type, view_definition", &["create_view"]),
    Listing {
        table: "triggers",
        schema: "event_object_schema",
        name: "event_object_table",
        is_by_table: true,
        columns: "trigger_name, action_order, action_timing, event_manipulation, definer, \
                  action_statement",
        counters: &["create_trigger", "drop_trigger", "drop_table", "drop_db"],
    },
    Listing {
        table: "routines",
        schema: "routine_schema",
        name: "routine_name",
        is_by_table: false,
        columns: "routine_type, last_altered, definer, routine_definition",
        counters: &[
            "create_function",
            "alter_function",
            "drop_function",
            "create_procedure",
            "alter_procedure",
            "drop_procedure",
            "drop_db",
        ],
    },
    // Without the status and the time of the last change: the write block disables events. The
    // server drops one that has ended without counting that. See `overdue_event_runs_and_ends` in
    // `tests/cases/servers/behaviour.txt`.
    Listing {
        table: "events",
        schema: "event_schema",
        name: "event_name",
        is_by_table: false,
        columns: "definer, event_definition, execute_at, interval_value, interval_field, \
                  starts, ends",
        counters: &[],
    },
];

const COUNTERS: &str = "SHOW GLOBAL STATUS LIKE 'Com\\_%'";

const RUNNING_DDL: &str = "SELECT 1 FROM information_schema.processlist \
                           WHERE id <> CONNECTION_ID() \
                           AND LOWER(info) REGEXP '(alter|create|drop|rename)[^a-z_]'";

/// A hash of each object's rows in a [`Listing`].
type Hashes = BTreeMap<TableName, u64>;

/// The definitions in the sources when the checklist was made, with a connection to each source.
pub struct Fingerprint(Vec<SourceFingerprint>);

struct SourceFingerprint {
    server: Inspector,
    /// The `Com_` status variables. Empty if unchanged values would not rule out a change; all
    /// listings are then read again.
    counters: BTreeMap<String, String>,
    /// In the order of [`LISTINGS`].
    listings: Vec<Hashes>,
}

impl Fingerprint {
    pub(crate) async fn take(migration: &Migration, inventory: &Inventory) -> Result<Self> {
        let mut fingerprints = Vec::new();
        for (source_idx, source) in migration.sources.iter().enumerate() {
            let mut server = source.connect().await?;
            let mut counters = counters(&mut server).await?;

            // A statement is counted when it begins, and may take effect hours later. So the
            // counters are useless if a DDL is running now, or if DM cannot see whether one is.
            if !server.grants().await?.allow(Duty::ListSessions)
                || !server.query::<u8>(RUNNING_DDL).await?.is_empty()
            {
                counters.clear();
            }

            let schemas = schemas(&mut server, source).await?;
            let mut listings = Vec::new();
            for listing in &LISTINGS {
                listings.push(hashes(&mut server, source, &schemas, listing).await?);
            }

            // The inventory is older. A table that it lacks was not checked, and must count as new.
            let mut shards = inventory.source_tables();
            shards.retain(|(_, shard)| shard.source_idx == source_idx);

            let known: BTreeSet<&TableName> = shards.iter().map(|(_, shard)| &shard.name).collect();
            let sql = format!(
                "SELECT table_schema, table_name FROM information_schema.tables \
                 WHERE table_schema IN ({schemas}) AND table_type = 'BASE TABLE'"
            );
            for (schema, table) in server.query::<(String, String)>(&sql).await? {
                let name = TableName::new(schema, table);
                if !known.contains(&name) && listings[0].remove(&name).is_some() {
                    counters.clear();
                }
            }

            fingerprints.push(SourceFingerprint { server, counters, listings });
        }

        Ok(Self(fingerprints))
    }

    /// Checks that no table, view, routine, trigger or event of the migrated databases was created,
    /// dropped or changed. Enabling or disabling an event is no change.
    ///
    /// # Errors
    /// The objects that have changed, or a source does not answer.
    pub async fn verify(&mut self, migration: &Migration) -> Result<()> {
        for (taken, source) in self.0.iter_mut().zip(&migration.sources) {
            let changed = match Box::pin(taken.changes(source)).await {
                Ok(changed) => changed,
                // The connection may have timed out since the review.
                Err(_) => {
                    taken.server = source.connect().await?;
                    Box::pin(taken.changes(source)).await?
                }
            };
            if !changed.is_empty() {
                return Err(ChecklistProblem::Changed {
                    side: source.side(),
                    objects: short_list(changed),
                }
                .into());
            }
        }

        Ok(())
    }
}

impl SourceFingerprint {
    async fn changes(&mut self, source: &Source) -> dm_mysql::Result<BTreeSet<TableName>> {
        let counters = counters(&mut self.server).await?;
        let schemas = schemas(&mut self.server, source).await?;
        let is_same = |name: &&str| {
            self.counters.get(*name).is_some_and(|previous| counters.get(*name) == Some(previous))
        };
        let mut changed = BTreeSet::new();

        for (listing, old) in LISTINGS.iter().zip(&self.listings) {
            if listing.counters.is_empty() || !listing.counters.iter().all(is_same) {
                let new = hashes(&mut self.server, source, &schemas, listing).await?;
                changed.extend(
                    old.keys().chain(new.keys()).filter(|it| old.get(it) != new.get(it)).cloned(),
                );
            }
        }

        Ok(changed)
    }
}

async fn counters(server: &mut Inspector) -> dm_mysql::Result<BTreeMap<String, String>> {
    let rows: Vec<(String, String)> = server.query(COUNTERS).await?;
    Ok(rows
        .into_iter()
        .filter_map(|(name, count)| Some((name.strip_prefix("Com_")?.to_owned(), count)))
        .collect())
}

/// The migrated databases, as the list of an IN. An empty string is appended, because `IN ()` is a
/// syntax error.
async fn schemas(server: &mut Inspector, source: &Source) -> dm_mysql::Result<String> {
    let all: Vec<String> = server.query("SHOW DATABASES").await?;
    let migrated =
        all.iter().filter(|it| !SYSTEM_SCHEMAS.contains(&it.as_str()) && source.has_schema(it));
    Ok(migrated.map(|it| literal(it)).chain(["''".to_owned()]).collect::<Vec<_>>().join(", "))
}

async fn hashes(
    server: &mut Inspector,
    source: &Source,
    schemas: &str,
    of: &Listing,
) -> dm_mysql::Result<Hashes> {
    let Listing { table, schema, name, is_by_table, columns, .. } = of;
    let sql = format!(
        "SELECT {schema}, {name}, {columns} FROM information_schema.{table} \
         WHERE {schema} IN ({schemas})"
    );

    let mut hashes = Hashes::new();
    let add = |row: &[Option<&[u8]>]| {
        let text = |idx| {
            String::from_utf8_lossy(row.get(idx).copied().flatten().unwrap_or_default())
                .into_owned()
        };
        let name = TableName::new(text(0), text(1));
        if !is_by_table || (source.has_table(&name) && source.kind(&name) == TableKind::Real) {
            let mut hasher = DefaultHasher::new();
            row.hash(&mut hasher);
            // A sum does not depend on the order of the rows.
            let sum = hashes.entry(name).or_default();
            *sum = sum.wrapping_add(hasher.finish());
        }
    };
    server.read_rows(&sql, add).await?;

    Ok(hashes)
}
