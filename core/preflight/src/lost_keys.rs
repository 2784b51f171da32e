//! Compares the keys of two copies of a reference table, before one of them is given up (ADR 136).

use std::collections::BTreeSet;

use dm_config::db::DbConfig;
use dm_ddl::{SqlMode, table::parse_create};
use dm_model::TableName;
use dm_mysql::{Result, inspector::Inspector};
use dm_validation::{
    ComparisonSide,
    reader::Reader,
    row::Row,
    table_plan::{Scope, TablePlan},
};

/// How many keys of the table `old` the table `new` lacks. If their columns cannot be matched, or
/// `new` does not exist, every row counts.
///
/// # Errors
/// A server does not answer, or refuses a query.
pub async fn count_lost_keys(
    (old_db, old): (&DbConfig, &TableName),
    (new_db, new): (&DbConfig, &TableName),
) -> Result<u64> {
    let mut old_server = Box::pin(Inspector::connect(old_db)).await?;
    let Some(old_sql) = old_server.create_table(old).await? else { return Ok(0) };
    let mut new_server = Box::pin(Inspector::connect(new_db)).await?;
    let new_sql = new_server.create_table(new).await?.unwrap_or_default();

    let sides = side(&new_server, new, &new_sql).zip(side(&old_server, old, &old_sql));
    let Some(plan) = sides.and_then(|(new, old)| TablePlan::new(Scope::Table, &[new], &old)) else {
        let mut n_rows = 0;
        old_server.read_rows(&format!("SELECT 1 FROM {old}"), |_| n_rows += 1).await?;
        return Ok(n_rows);
    };

    // The old table first, because both may receive the same new row meanwhile.
    let present = keys(&mut old_server, &plan.target).await?;
    let kept = keys(&mut new_server, &plan.sources[0]).await?;
    Ok(present.difference(&kept).count() as u64)
}

fn side(server: &Inspector, name: &TableName, sql: &str) -> Option<ComparisonSide> {
    let (.., table_def) = parse_create(sql, SqlMode::default()).ok()?;
    Some(ComparisonSide {
        name: name.clone(),
        table_def,
        extracted: Vec::new(),
        projection: Default::default(),
        is_tidb: server.facts().is_tidb,
    })
}

async fn keys(server: &mut Inspector, reader: &Reader) -> Result<BTreeSet<Vec<u8>>> {
    let mut found = BTreeSet::new();
    let mut row = Row::default();
    let take = |values: &[Option<&[u8]>]| {
        reader.read(values, &mut row);
        found.insert(row.key().to_vec());
    };

    server.read_rows(&reader.select("TRUE"), take).await?;
    Ok(found)
}
