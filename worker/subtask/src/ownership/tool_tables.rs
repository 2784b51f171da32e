//! Chooses the subtask's real tables: those that it migrates although they have the name of a tool
//! table.
//!
//! The choice is made before the first row, and stored in the target. It must not change later,
//! because a table that was left out has missed its changes.

use std::collections::BTreeSet;

use dm_config::subtask::Rules;
use dm_model::{
    TableName,
    error::{Report, Retry},
};
use dm_mysql::{SelectedSchemas, schema};
use dm_store::fence::{task_fact, task_fact::Fact};
use mysql_async::Conn;

use crate::{end::EarlyEnd, ownership::Ownership, target::writer::WriteRefusal};

/// Gives the ownership its real tables, and chooses them if the subtask is new. `conn` leads to the
/// target, which has `stored`. No applier may run yet.
///
/// # Errors
/// A server fails, or a new task without a cutover would leave out a table.
pub async fn recall(
    conn: &mut Conn,
    ownership: &mut Ownership,
    stored: BTreeSet<TableName>,
) -> Result<(), EarlyEnd> {
    if ownership.online_ddl.is_none() || !ownership.config.mode.has_source() {
        return Ok(());
    }

    ownership.config.real_tables.clone_from(&stored);

    // A copy stores its rules with its first plan.
    let is_new = ownership.takeover.taken.resume.location.is_empty()
        && task_fact::copy_rules(conn, &ownership.target).await?.is_none();
    if is_new {
        Box::pin(choose(conn, ownership)).await?;
    }
    if ownership.config.real_tables != stored {
        Box::pin(store(ownership)).await?;
    }

    ownership.online_ddl = ownership.config.tool_patterns();
    Ok(())
}

/// Fails if the source has tables that the finished copy lacks for their names.
///
/// # Errors
/// Also if the source does not answer.
pub async fn check_copy(ownership: &Ownership) -> Result<(), EarlyEnd> {
    if ownership.online_ddl.is_none() || !ownership.config.mode.has_source() {
        return Ok(());
    }
    check(ownership, &list_source(ownership).await?)
}

/// All tables of the databases that the rules select, also the excluded ones.
///
/// # Errors
/// A query fails.
pub async fn list(conn: &mut Conn, rules: &Rules) -> dm_mysql::Result<Vec<TableName>> {
    let selected =
        SelectedSchemas::matching(conn, |name| rules.block_allow.selects_schema(name)).await?;
    let entries = selected.table_names(conn).await?;

    Ok(entries.into_iter().filter(|entry| entry.is_table()).map(|entry| entry.name).collect())
}

async fn choose(target: &mut Conn, ownership: &mut Ownership) -> Result<(), EarlyEnd> {
    let all = list_source(ownership).await?;
    let Ownership { config, rules, source, .. } = ownership;
    config.real_tables = config.real_tables_among(&all, &rules.block_allow);

    for table in std::mem::take(&mut config.real_tables) {
        // A task without a copy, such as a reverse task, can only continue what the target has.
        if !config.mode.has_load() {
            let route = rules.router.route_table(&table, config.id.source.as_str());
            let route = route.map_err(|error| Report::of(&error, Retry::Never))?;
            if schema::create_table(target, &route.table).await?.is_none() {
                continue;
            }
        }

        // A server that ignores case logs the name in lower case.
        config.real_tables.insert(dm_model::NameRule::of(&source.facts).fold_table(&table));
        config.real_tables.insert(table);
    }

    check(ownership, &all)
}

fn check(ownership: &Ownership, all: &[TableName]) -> Result<(), EarlyEnd> {
    let checked = ownership.config.check_left_out(all, &ownership.rules.block_allow);
    checked.map(drop).map_err(|error| Report::of(&error, Retry::Never).into())
}

async fn list_source(ownership: &Ownership) -> dm_mysql::Result<Vec<TableName>> {
    let mut conn = ownership.source.check_connection().await?;
    let all = list(&mut conn, &ownership.rules).await;
    let _closed = conn.disconnect().await;
    all
}

async fn store(ownership: &mut Ownership) -> Result<(), EarlyEnd> {
    let mut rows = ownership.takeover.taken.rows.clone();
    let Some(row) = rows.first_mut() else { return Ok(()) };

    let fact = Fact::RealTables(ownership.config.real_tables.clone());
    let mut writer = ownership.writer(row.clone());
    let written = writer.write(&[task_fact::put(&ownership.target, &fact)]).await;
    *row = writer.close().await;
    written.map_err(WriteRefusal::into_early_end)?;
    ownership.set_progress_rows(&rows);

    Ok(())
}
