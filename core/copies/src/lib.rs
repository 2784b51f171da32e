//! Reads the copies of a reference table, and compares them (ADR 136). It changes nothing.
//!
//! A reference copy is compared with a base: the origin, another copy, or the target table. An id
//! is *reassigned* if the two tables have different values under it in another unique key, so that
//! it stands for something else.
//!
//! The cutover, a change of origin and `dmctl migrate` all use this comparison. Its rules are in
//! [`dm_validation::copies`].

use dm_config::db::DbConfig;
use dm_ddl::{
    SqlMode,
    table::{Table, parse_create},
};
use dm_model::{
    TableName,
    human::{plural, short_list},
};
use dm_mysql::{Result, inspector::Inspector};
use dm_projection::Projection;
use dm_validation::{
    ComparisonSide,
    copies::{CopyComparison, Deviation},
    reader::Reader,
    row::Row,
    table_plan::{Scope, TablePlan},
};

/// A table on one of the servers of a comparison.
#[derive(Debug, Clone)]
pub struct Located {
    /// The index into the `servers` that the functions of this crate take.
    pub server_idx: usize,
    pub name: TableName,
    /// Its columns that are not migrated.
    pub projection: Projection,
}

/// Why a copy cannot stand in for another table. The text has the copy as its subject.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Obstacle {
    #[error("does not exist, or has other columns")]
    Incomparable,
    #[error("lacks {}", plural(*.0, "key"))]
    LacksKeys(u64),
    #[error(
        "has another unique value for {}, referenced by {}",
        plural(*n_ids, "id"),
        short_list(children)
    )]
    Reassigns { n_ids: u64, children: Vec<TableName> },
}

impl Located {
    /// A table of which all columns count.
    pub fn new(server_idx: usize, name: &TableName) -> Self {
        Self { server_idx, name: name.clone(), projection: Projection::default() }
    }

    /// Reads the definition. `None` if the table does not exist, or DM cannot parse it.
    ///
    /// # Errors
    /// The server does not answer, or refuses the query.
    pub async fn side(&self, servers: &mut [Inspector]) -> Result<Option<ComparisonSide>> {
        let server = &mut servers[self.server_idx];
        let create_sql = server.create_table(&self.name).await?;

        Ok(create_sql.as_deref().and_then(parse).map(|table_def| ComparisonSide {
            name: self.name.clone(),
            table_def,
            extracted: Vec::new(),
            projection: self.projection.clone(),
            is_tidb: server.facts().is_tidb,
        }))
    }
}

/// Passes each row of the reader's table to `take`.
///
/// # Errors
/// The server does not answer, or refuses a query.
pub async fn scan(
    server: &mut Inspector,
    reader: &Reader,
    mut take: impl FnMut(&Row),
) -> Result<()> {
    let mut row = Row::default();
    let convert = |values: &[Option<&[u8]>]| {
        reader.read(values, &mut row);
        take(&row);
    };

    server.read_rows(&reader.select("TRUE"), convert).await.map(drop)
}

/// Compares a copy with its base. In `plan`, the copy is the only source, and the base is the
/// target. To bound memory, each pass keeps one range of key hashes, so large tables are read
/// several times.
///
/// # Errors
/// As [`scan`].
pub async fn deviation(
    servers: &mut [Inspector],
    plan: &TablePlan,
    [base_idx, copy_idx]: [usize; 2],
) -> Result<Deviation> {
    let mut comparison = CopyComparison::new(plan);
    loop {
        // The base comes first, so that a row which both receive meanwhile is not missing.
        scan(&mut servers[base_idx], &plan.target, |row| comparison.add_of_base(row)).await?;
        scan(&mut servers[copy_idx], &plan.sources[0], |row| comparison.add_of_copy(row)).await?;

        if let Some(found) = comparison.end_pass() {
            return Ok(found);
        }
    }
}

/// Compares two tables in their common columns. `None` if they have none, or one does not exist.
///
/// # Errors
/// As [`scan`].
pub async fn compare(
    servers: &mut [Inspector],
    base: &Located,
    copy: &Located,
) -> Result<Option<Deviation>> {
    let sides = base.side(servers).await?.zip(copy.side(servers).await?);
    let plan = sides.and_then(|(base, copy)| TablePlan::new(Scope::Table, &[copy], &base));
    let Some(plan) = plan else { return Ok(None) };

    deviation(servers, &plan, [base.server_idx, copy.server_idx]).await.map(Some)
}

/// Why rows that reference `base` could not reference `copy` instead. Reassigned ids take
/// precedence. There is no obstacle if `base` does not exist.
///
/// # Errors
/// As [`scan`].
pub async fn obstacle(
    servers: &mut [Inspector],
    base: &Located,
    copy: &Located,
) -> Result<Option<Obstacle>> {
    let Some(found) = compare(servers, base, copy).await? else {
        let create_sql = servers[base.server_idx].create_table(&base.name).await?;
        return Ok(create_sql.map(|_| Obstacle::Incomparable));
    };

    // Reassigned ids matter only if a foreign key references them. Look for one on both servers,
    // because the target may have been created without foreign keys.
    if found.reassigned.n_rows > 0 {
        for parent in [copy, base] {
            let children = children(&mut servers[parent.server_idx], &parent.name).await?;
            if !children.is_empty() {
                let children = children.into_iter().map(|(name, _)| name).collect();
                return Ok(Some(Obstacle::Reassigns { n_ids: found.reassigned.n_rows, children }));
            }
        }
    }

    let n_missing = found.missing.n_rows;
    Ok((n_missing > 0).then_some(Obstacle::LacksKeys(n_missing)))
}

/// As [`obstacle`], on new connections.
///
/// # Errors
/// As [`scan`].
pub async fn obstacle_between(
    (base_db, base): (&DbConfig, &TableName),
    (copy_db, copy): (&DbConfig, &TableName),
) -> Result<Option<Obstacle>> {
    let mut servers = Vec::new();
    for db in [base_db, copy_db] {
        servers.push(Box::pin(Inspector::connect(db)).await?);
    }

    Box::pin(obstacle(&mut servers, &Located::new(0, base), &Located::new(1, copy))).await
}

/// The tables of the parent's database that have a foreign key to it.
///
/// # Errors
/// As [`scan`].
pub async fn children(
    server: &mut Inspector,
    parent: &TableName,
) -> Result<Vec<(TableName, Table)>> {
    let entries = server.tables_of(|schema| schema.eq_ignore_ascii_case(&parent.schema)).await?;
    let names: Vec<&TableName> =
        entries.iter().filter(|entry| entry.is_table()).map(|entry| &entry.name).collect();
    let texts = server.create_tables(&names).await?;

    let tables = names.into_iter().zip(texts);
    let parsed = tables.filter_map(|(name, text)| Some((name.clone(), parse(&text?)?)));
    Ok(parsed.filter(|(name, table_def)| is_child(name, table_def, parent)).collect())
}

fn is_child(name: &TableName, table_def: &Table, parent: &TableName) -> bool {
    let mut parents = table_def.foreign_keys.iter().map(|key| key.parent(name).to_string());
    parents.any(|other| other.eq_ignore_ascii_case(&parent.to_string()))
}

fn parse(create_sql: &str) -> Option<Table> {
    parse_create(create_sql, SqlMode::default()).ok().map(|(.., table_def)| table_def)
}
