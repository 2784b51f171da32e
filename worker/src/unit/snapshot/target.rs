//! Creates the databases, sequences and tables that the full copy needs in the target, and inspects those that exist.
//!
//! The statements are the source's, translated to the target's dialect and renamed by the task's routes. Several
//! workers may create the same table at the same time. Nothing is dropped or altered.
//!
//! `from` and `to` are connections to the source and the target. `ownership` holds the subtask's rules and DDL
//! translator.

use dm_ddl::{Piece, table::Table};
use dm_model::{Flavor, TableName};
use dm_mysql::{ServerFacts, schema};
use dm_rules::route::RouteTarget;
use mysql_async::{Conn, prelude::Queryable};
use tracing::{info, warn};

use super::{error::Error, source};
use crate::unit::{ownership::Ownership, target::refuse_engine};

/// MySQL and TiDB allow the name of a check only once in a schema.
const CHECK_NAME_IN_USE: u16 = 3822;

/// Creates the target schemas of these source schemas.
pub(super) async fn ensure_schemas(
    from: &mut Conn,
    to: &mut Conn,
    ownership: &Ownership,
    targets: &[(String, String)],
    sources: &[String],
) -> Result<(), Error> {
    let mut wanted = Vec::new();
    for schema in sources {
        wanted.push((schema.clone(), ownership.rules.router.route_schema(schema)?));
    }
    wanted.extend_from_slice(targets);
    wanted.sort_by(|a, b| a.1.cmp(&b.1));
    wanted.dedup_by(|a, b| a.1 == b.1);
    for (schema, target) in wanted {
        if schema::create_schema(to, &target).await?.is_some() {
            continue;
        }
        let Some(sql) = schema::create_schema(from, &schema).await? else { continue };
        let text =
            translated(ownership, &sql, &TableName::new(schema.as_str(), "*"))?.rename_database(&|_| target.clone());
        run(to, &text).await.map_err(|source| Error::CreateSchema { schema: target.clone(), source })?;
        info!(schema = %target, "target schema created");
    }
    Ok(())
}

/// Creates the source's sequences with their values: defaults of columns may name them. Only MariaDB has sequences.
pub(super) async fn ensure_sequences(from: &mut Conn, to: &mut Conn, ownership: &Ownership) -> Result<(), Error> {
    let has_sequences = |facts: &ServerFacts| facts.flavor == Flavor::MariaDb && !facts.is_tidb;
    if !has_sequences(&ownership.source.facts) {
        return Ok(());
    }
    let is_replicated = |name: &TableName| ownership.rules.block_allow.allows_table(name);
    for entry in schema::tables(from, None).await?.iter().filter(|it| it.kind == "SEQUENCE" && is_replicated(&it.name))
    {
        let target = target_of(ownership, &entry.name);
        if !has_sequences(&ownership.takeover.facts) {
            warn!(sequence = %entry.name, "the target has no sequences: this one is left out");
        } else if schema::create_table(to, &target).await?.is_none() {
            make_sequence(from, to, &entry.name, ownership).await?;
            info!(sequence = %target, "target sequence created");
        }
    }
    Ok(())
}

async fn make_sequence(from: &mut Conn, to: &mut Conn, name: &TableName, ownership: &Ownership) -> Result<(), Error> {
    let to_name = |name: &TableName| target_of(ownership, name);
    let sql = format!("SHOW CREATE SEQUENCE {name}");
    let found: Option<(String, String)> =
        from.query_first(&sql).await.map_err(|source| dm_mysql::Error::Execute { sql, source })?;
    let sql = format!("SELECT next_not_cached_value FROM {name}");
    let next: Option<i64> = from.query_first(&sql).await.map_err(|source| dm_mysql::Error::Execute { sql, source })?;
    let (Some((_, create)), Some(next)) = (found, next) else { return Ok(()) };
    let text = translated(ownership, &create, name)?.rename(&to_name);
    run(to, &text).await?;
    Ok(run(to, &format!("SELECT SETVAL({}, {next}, 0)", to_name(name))).await?)
}

/// The target table's definition. The table is created first if it is missing.
pub(super) async fn ensure_table(
    to: &mut Conn,
    table: &TableName,
    create_sql: &str,
    target: &RouteTarget,
    ownership: &Ownership,
) -> Result<Table, Error> {
    let mut found = schema::create_table(to, &target.table).await?;
    if found.is_none() {
        let to_name = |name: &TableName| if name == table { target.table.clone() } else { target_of(ownership, name) };
        let create = translated(ownership, create_sql, table)?;
        let failed = |source| Error::CreateTable { table: table.clone(), target: target.table.clone(), source };
        match (run(to, &create.rename(&to_name)).await, dm_translate::without_check_names(&create)) {
            (Err(dm_mysql::Error::Execute { source: mysql_async::Error::Server(error), .. }), Some(unnamed))
                if error.code == CHECK_NAME_IN_USE =>
            {
                warn!(%table, "another table has the name of a check: the target names the checks of this one");
                run(to, &unnamed.rename(&to_name)).await.map_err(failed)?;
            }
            (outcome, _) => outcome.map_err(failed)?,
        }
        info!(%table, target = %target.table, "target table created");
        crate::fail_point::pass("target-table");
        found = schema::create_table(to, &target.table).await?;
    }
    let table_def = source::parse(&target.table, &found.unwrap_or_default())?;
    refuse_engine(&target.table, &table_def)?;
    Ok(table_def)
}

/// The target table's definition; `None` when there is no such table.
pub(super) async fn table_def(to: &mut Conn, target: &TableName) -> Result<Option<Table>, Error> {
    let found = schema::create_table(to, target).await?;
    found.map(|sql| source::parse(target, &sql)).transpose()
}

/// True when the target table has no row, or is not there.
pub(super) async fn is_empty(to: &mut Conn, target: &TableName) -> Result<bool, Error> {
    Ok(!has_more_than(to, target, 0).await?)
}

/// True when the target table has more rows than this. The server does not count further.
pub(super) async fn has_more_than(to: &mut Conn, target: &TableName, n_rows: u64) -> Result<bool, Error> {
    let sql = format!("SELECT 1 FROM {target} LIMIT {n_rows}, 1");
    match to.query_first::<u8, _>(&sql).await {
        Ok(found) => Ok(found.is_some()),
        // No such schema, no such table.
        Err(mysql_async::Error::Server(error)) if matches!(error.code, 1049 | 1146) => Ok(false),
        Err(source) => Err(dm_mysql::Error::Execute { sql, source }.into()),
    }
}

/// Where a table that another one refers to is in the target. One that is not replicated keeps its name.
fn target_of(ownership: &Ownership, table: &TableName) -> TableName {
    let rules = &ownership.rules;
    let source = ownership.context.id.source.as_str();
    let routed = rules.block_allow.allows_table(table).then(|| rules.router.route_table(table, source).ok()).flatten();
    routed.map_or_else(|| table.clone(), |target| target.table)
}

/// The source's CREATE statement of a table, a sequence or a schema, for the target.
fn translated(ownership: &Ownership, sql: &str, name: &TableName) -> Result<Piece, Error> {
    let translation = ownership.translator.translate_create(sql, &name.schema);
    let (piece, warnings) = translation.map_err(|source| Error::Translate { table: name.clone(), source })?;
    for warning in warnings {
        warn!(difference = %format_args!("{name}: {warning}"), "DDL translated for the target");
    }
    Ok(piece)
}

async fn run(conn: &mut Conn, sql: &str) -> Result<(), dm_mysql::Error> {
    match dm_mysql::SingleStatement::new(sql).execute(conn).await {
        Ok(_) => Ok(()),
        // Another worker has created it first.
        Err(mysql_async::Error::Server(error)) if matches!(error.code, 1007 | 1050) => Ok(()),
        Err(source) => Err(dm_mysql::Error::Execute { sql: dm_mysql::text::shorten(sql), source }),
    }
}
