//! Finds the tables in which validation's lookups are too slow for the outage.
//!
//! A definition shows only that a unique index exists. Whether another index is selective, and
//! what a scan costs, depends on the data. So DM times one real lookup, which the server ends at
//! the budget.

use std::time::Duration;

use dm_config::db::DbConfig;
use dm_cutover_rules::outage::{SCAN_BUDGET, over_budget};
use dm_ddl::{SqlMode, table::parse_create};
use dm_model::{Flavor, TableName};
use dm_mysql::inspector::Inspector;
use dm_projection::Projection;
use dm_validation::{
    ComparisonSide,
    reader::{Chunk, Reader},
    row::Row,
    table_plan::{Scope, TablePlan, may_scan},
};
use tokio::time::Instant;

use crate::{Inventory, Migration, Result, TargetTable};

/// A smaller table counts as free, because its time would only show the server's load.
const MIN_ROWS: u64 = 1_000;

/// Times lookups in one server. It connects on demand.
struct LookupTimer<'a> {
    config: &'a DbConfig,
    server: Option<Inspector>,
}

/// The tables whose lookups exceed the outage's budget.
pub(crate) async fn slow_tables<'a>(
    migration: &Migration,
    inventory: &'a Inventory,
) -> Result<Vec<&'a TargetTable>> {
    let mut target = LookupTimer { config: &migration.target, server: None };
    let mut sources = Vec::new();
    for source in &migration.sources {
        sources.push(LookupTimer { config: &source.config.from, server: None });
    }

    let mut costs = Vec::new();
    for table in inventory.tables.values() {
        costs.push((Box::pin(cost(table, &mut sources, &mut target)).await?, table));
    }

    Ok(over_budget(costs))
}

/// How long the validators take to compare a change in each shard. It stops above the budget.
async fn cost(
    table: &TargetTable,
    sources: &mut [LookupTimer<'_>],
    target: &mut LookupTimer<'_>,
) -> Result<Duration> {
    let Some(in_target) = table.create_sql.as_deref().and_then(|sql| side(&table.name, sql)) else {
        return Ok(Duration::ZERO);
    };
    let n_shards = u32::try_from(table.shards.len()).unwrap_or(u32::MAX);
    let scope = if n_shards > 1 { Scope::Shard } else { Scope::Table };

    let mut total = Duration::ZERO;
    for shard in &table.shards {
        tokio::task::yield_now().await;
        let Some(mut in_source) = side(&shard.name, &shard.create_sql) else { continue };
        in_source.extracted.clone_from(&shard.extracted);
        in_source.projection.clone_from(&shard.projection);
        let Some(plan) = TablePlan::new(scope, &[in_source], &in_target) else { continue };

        // A shard is read twice. Without a unique key, that also happens for each other shard.
        let n_reads = if plan.has_unique_key { 2 } else { n_shards.saturating_mul(2) };
        total += sources[shard.source_idx].time(&plan.sources[0]).await? * n_reads;
        total += target.time(&plan.target).await?;
        if total > SCAN_BUDGET {
            break;
        }
    }

    Ok(total)
}

impl LookupTimer<'_> {
    async fn time(&mut self, reader: &Reader) -> Result<Duration> {
        if !may_scan(reader) {
            return Ok(Duration::ZERO);
        }

        let mut server = match self.server.take() {
            Some(server) => server,
            None => Box::pin(connect(self.config)).await?,
        };
        let mut reader = reader.clone();
        reader.side.is_tidb = server.facts().is_tidb;

        let began = Instant::now();
        match Box::pin(look_up(&mut server, &reader)).await {
            Ok(took) => {
                self.server = Some(server);
                Ok(took)
            }
            // Normally the server has ended the lookup at the time limit. Any other error from the
            // server is left for validation to report.
            Err(error) if error.number().is_some() => Ok(began.elapsed()),
            Err(error) => Err(error.into()),
        }
    }
}

/// Opens a session whose queries the server ends after [`SCAN_BUDGET`].
async fn connect(config: &DbConfig) -> Result<Inspector> {
    let mut server = Inspector::connect(config).await?;
    let sql = match server.facts().flavor {
        Flavor::MariaDb => format!("SET max_statement_time = {}", SCAN_BUDGET.as_secs_f64()),
        Flavor::MySql => format!("SET max_execution_time = {}", SCAN_BUDGET.as_millis()),
    };
    if server.facts().is_at_least(5, 7) {
        server.execute(&sql).await?;
    }

    Ok(server)
}

/// The time of a lookup of one row, without the network's latency.
async fn look_up(server: &mut Inspector, reader: &Reader) -> dm_mysql::Result<Duration> {
    // The row is chosen at random, because a server could answer a repeated lookup from its cache.
    // A table that has no row at this offset is small, and counts as free.
    let offset = rand::random_range(MIN_ROWS..2 * MIN_ROWS);
    let sample = format!("{} LIMIT 1 OFFSET {offset}", reader.chunk_query(&Chunk::default()));
    let mut row = Row::default();
    if server.read_rows(&sample, |values| reader.read(values, &mut row)).await? == 0 {
        return Ok(Duration::ZERO);
    }

    let began = Instant::now();
    server.execute("DO 0").await?;
    let latency = began.elapsed();

    let Some(sql) = reader.lookup_query(&[row.key().to_vec()]) else { return Ok(Duration::ZERO) };
    let began = Instant::now();
    server.read_rows(&sql, |_| {}).await?;

    Ok(began.elapsed().saturating_sub(latency))
}

fn side(name: &TableName, create_sql: &str) -> Option<ComparisonSide> {
    let (.., table_def) = parse_create(create_sql, SqlMode::default()).ok()?;
    Some(ComparisonSide {
        name: name.clone(),
        table_def,
        extracted: Vec::new(),
        projection: Projection::default(),
        is_tidb: false,
    })
}
