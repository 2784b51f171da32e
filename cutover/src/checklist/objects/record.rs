//! Reads and writes the [`Baseline`] of a task, which is a table in its target's meta schema. For
//! each view and stored program, it has a hash of both sides' definitions from when DM last
//! compared or changed the object. It shows which side has changed since, and whether DM manages
//! the target's object.
//!
//! An account that may not use the meta schema has no baseline. DM then still creates what is
//! missing, but replaces and drops nothing.

use dm_cutover_rules::{
    object::{
        Kind,
        baseline::{Baseline, Entry, Version},
    },
    rollback_plan::reverse_name,
    writes::Scope,
};
use dm_model::{
    TableName,
    quoting::{literal, literal_or_null, quote_identifier},
};
use dm_mysql::{Result, inspector::Inspector};
use dm_store::fence::synced_object;

use crate::{Migration, checklist::definitions::unless_denied};

const COLUMNS: &str =
    "kind, target_schema, target_name, target_hash, src_schema, src_name, src_hash, is_managed";
/// Keeps a statement far below any `max_allowed_packet`.
const ROWS_PER_STATEMENT: usize = 200;

type Row = (String, String, String, String, Option<String>, Option<String>, Option<String>, bool);

/// The task's entries, and those of the task in the other direction, which are stored in this
/// task's source. Only a task with one source has another direction.
pub(super) async fn read(migration: &Migration, target: &mut Inspector) -> Result<Baseline> {
    let own = entries(target, migration, migration.task.as_str()).await?;
    let mut opposite = Vec::new();
    if let [source] = migration.sources.as_slice() {
        opposite = entries(
            &mut source.connect().await?,
            migration,
            &reverse_name(migration.task.as_str()),
        )
        .await?;

        // The cutover has recorded the objects of all former sources, whose names may be equal.
        if migration.former_source().is_some() {
            opposite.retain(|Entry { kind, target, .. }| {
                target.as_ref().is_some_and(|Version { name, .. }| {
                    source.has_schema(&name.schema) && !source.leaves_out(kind.keyword(), name)
                })
            });
        }
    }

    Ok(Baseline::new(own, opposite))
}

/// Stores `entries` in place of the earlier ones for the same objects of the target.
pub(super) async fn store(
    migration: &Migration,
    target: &mut Inspector,
    entries: &[Entry],
) -> Result<()> {
    let rows: Vec<_> = entries.iter().filter_map(|entry| row(migration, entry)).collect();
    let head = format!("REPLACE INTO {} (task, {COLUMNS}) VALUES", table(migration));
    let shown = format!("{head} ...");

    for some in rows.chunks(ROWS_PER_STATEMENT) {
        let sql = format!("{head} {}", some.join(", "));
        let mut stored = target.change_as(&sql, &shown).await;
        if stored.as_ref().is_err_and(dm_mysql::Error::is_absent) {
            stored = create_table(migration, target).await;
            if stored.is_ok() {
                stored = target.change_as(&sql, &shown).await;
            }
        }
        unless_denied(stored)?;
    }

    Ok(())
}

/// Removes the entry for an object of the target.
pub(super) async fn forget(
    migration: &Migration,
    target: &mut Inspector,
    kind: Kind,
    name: &TableName,
) -> Result<()> {
    let sql = format!(
        "DELETE FROM {} WHERE task = {} AND kind = '{}' AND target_schema = {} \
         AND target_name = {}",
        table(migration),
        literal(migration.task.as_str()),
        kind.keyword(),
        literal(&name.schema),
        literal(&name.table)
    );
    match target.change(&sql).await {
        Err(error) if error.is_absent() => Ok(()),
        deleted => unless_denied(deleted).map(drop),
    }
}

async fn entries(server: &mut Inspector, migration: &Migration, task: &str) -> Result<Vec<Entry>> {
    let sql = format!("SELECT {COLUMNS} FROM {} WHERE task = {}", table(migration), literal(task));
    let rows = match server.query::<Row>(&sql).await {
        Err(error) if error.is_absent() => Vec::new(),
        rows => unless_denied(rows)?.unwrap_or_default(),
    };
    Ok(rows.into_iter().filter_map(entry).collect())
}

fn entry(
    (kind, schema, name, hash, source_schema, source_name, source_hash, is_managed): Row,
) -> Option<Entry> {
    let kind = [Kind::View, Kind::Function, Kind::Procedure, Kind::Trigger, Kind::Event]
        .into_iter()
        .find(|known| known.keyword() == kind)?;
    let source_name =
        source_schema.zip(source_name).map(|(schema, name)| TableName::new(schema, name));
    let source = source_name.zip(source_hash).map(|(name, hash)| Version { name, hash });

    Some(Entry {
        kind,
        source,
        target: Some(Version { name: TableName::new(schema, name), hash }),
        is_managed,
    })
}

fn row(migration: &Migration, entry: &Entry) -> Option<String> {
    let columns = |side: Option<&Version>| {
        let texts = side
            .map(|side| [side.name.schema.as_str(), side.name.table.as_str(), side.hash.as_str()]);
        texts.map_or([None; 3], |texts| texts.map(Some)).map(literal_or_null).join(", ")
    };

    let target = columns(Some(entry.target.as_ref()?));
    let source = columns(entry.source.as_ref());
    let task = literal(migration.task.as_str());
    let kind = entry.kind.keyword();
    Some(format!("({task}, '{kind}', {target}, {source}, {})", entry.is_managed))
}

async fn create_table(migration: &Migration, target: &mut Inspector) -> Result<()> {
    let schema = table(migration).schema;
    let create = synced_object::create_sql(&schema);
    match target.change(&create).await {
        // Only then, because CREATE DATABASE waits for all DDL in the database even if it exists.
        // See `existing_database_is_locked` in `tests/cases/servers/behaviour.txt`.
        Err(error) if error.is_absent() => {
            let name = quote_identifier(&schema);
            target
                .change(&format!(
                    "CREATE DATABASE IF NOT EXISTS {name} CHARSET utf8mb4 COLLATE utf8mb4_bin"
                ))
                .await?;
            target.change(&create).await
        }
        created => created,
    }
}

/// Both directions of a migration have the same meta schema.
fn table(migration: &Migration) -> TableName {
    synced_object::table(&migration.sources[0].config.meta_schema)
}
