//! Reads the tables of both sides and compares their checksums, several tables at a time.
//!
//! A table that cannot be read completely is reported as not compared, and the others are still compared.

use std::sync::{
    Arc,
    atomic::{AtomicU64, Ordering},
};

use dm_config::db::DbConfig;
use dm_ddl::{SqlMode, table::parse_create};
use dm_model::{TableName, error::Chain};
use dm_mysql::inspector::Inspector;
use dm_proto::pb::{self, TableResult};
use dm_validation::{Checksums, ComparisonPlan, ComparisonSide, Equality, Scan};
use futures::{StreamExt, stream};
use tokio_util::task::AbortOnDropHandle;

use super::{
    inventory::{Inventory, TargetTable},
    job::{CutoverJob, PROGRESS_INTERVAL},
};
use crate::error::Error;

/// Each table that is being compared has a connection to a source and one to the target.
const MAX_THREADS: u32 = 64;

pub(super) struct Compared {
    verdict: Equality,
    /// Everything but the verdict.
    message: pb::ComparedTable,
}

impl Compared {
    /// `unsettled`: why a difference may be only a matter of time.
    pub(super) fn into_message(self, unsettled: Option<&str>) -> pb::ComparedTable {
        let (result, msg) = match self.verdict.explained_by(unsettled) {
            Equality::Equal => (TableResult::Equal, String::new()),
            Equality::Different(place) => (TableResult::Different, place),
            Equality::NotCompared(reason) => (TableResult::NotCompared, reason),
        };
        pb::ComparedTable { result: result.into(), msg, ..self.message }
    }
}

struct Comparison<'a> {
    job: &'a CutoverJob,
    is_target_tidb: bool,
    n_rows_read: Arc<AtomicU64>,
}

/// One result for each table, in the order of their names.
pub(super) async fn compare_all(job: &CutoverJob, inventory: &Inventory) -> Result<Vec<Compared>, Error> {
    let is_target_tidb = job.connect_target().await?.facts().is_tidb;
    let comparison = Comparison { job, is_target_tidb, n_rows_read: Arc::default() };
    let all: Vec<_> = inventory.tables.values().map(|table| comparison.compare(table)).collect();
    let mut running = stream::iter(all).buffer_unordered(job.request.threads.clamp(1, MAX_THREADS) as usize);
    let mut ticks = tokio::time::interval(PROGRESS_INTERVAL);
    let mut done: Vec<Compared> = Vec::new();
    loop {
        tokio::select! {
            biased;
            _ = ticks.tick() => {
                let n_rows = comparison.n_rows_read.load(Ordering::Relaxed);
                job.say(format!("comparing: {} of {} tables done, {n_rows} rows read", done.len(), inventory.tables.len()));
            }
            next = running.next() => match next {
                Some(compared) => done.push(compared),
                None => break,
            },
        }
    }
    done.sort_by(|a, b| a.message.table.cmp(&b.message.table));
    Ok(done)
}

impl Comparison<'_> {
    async fn compare(&self, table: &TargetTable) -> Compared {
        let sources = &self.job.sources;
        let source_tables =
            table.shards.iter().map(|it| format!("{}: {}", sources[it.source_idx].id(), it.name)).collect();
        let mut message =
            pb::ComparedTable { table: table.name.to_string(), source_tables, ..pb::ComparedTable::default() };
        let verdict = self.verdict(table, &mut message).await.unwrap_or_else(Equality::NotCompared);
        let filter = table.shards.iter().find_map(|shard| sources[shard.source_idx].row_filter(&shard.name));
        Compared { verdict: verdict.explained_by(filter), message }
    }

    async fn verdict(&self, table: &TargetTable, message: &mut pb::ComparedTable) -> Result<Equality, String> {
        if self.job.skips(&table.name) {
            return Err("left out by --skip".to_owned());
        }
        let Some(create_sql) = &table.create_sql else {
            return Ok(Equality::Different("the target has no such table".to_owned()));
        };
        let target = ComparisonSide { is_tidb: self.is_target_tidb, ..side(&table.name, create_sql)? };
        let mut shards = Vec::new();
        for shard in &table.shards {
            shards.push(ComparisonSide { extracted: shard.extracted.clone(), ..side(&shard.name, &shard.create_sql)? });
        }
        let plan = ComparisonPlan::new(&shards, &target).ok_or("the tables have no column in common")?;
        let servers = table.shards.iter().map(|shard| self.job.sources[shard.source_idx].config.from.clone());
        let scans = servers.zip(plan.sources.clone()).collect();
        let (of_sources, of_target) = tokio::try_join!(
            self.checksums("source", scans),
            self.checksums("target", vec![(self.job.target.clone(), plan.target.clone())]),
        )?;
        (message.source_rows, message.target_rows) = (of_sources.n_rows(), of_target.n_rows());
        message.ignored_columns = plan.ignored_columns.clone();
        Ok(plan.verdict(of_sources, of_target))
    }

    /// Runs in a task of its own, so that hashing uses several cores. The task ends when the operator goes away.
    async fn checksums(&self, side: &str, scans: Vec<(DbConfig, Scan)>) -> Result<Checksums, String> {
        let n_rows_read = Arc::clone(&self.n_rows_read);
        let reading = async move {
            let mut checksums = Checksums::default();
            let count = || {
                n_rows_read.fetch_add(1, Ordering::Relaxed);
            };
            for (server, scan) in &scans {
                Inspector::connect(server).await?.scan(scan, &mut checksums, count).await?;
            }
            dm_mysql::Result::Ok(checksums)
        };
        match AbortOnDropHandle::new(self.job.tasks.spawn("comparison", reading)).await {
            Ok(read) => read.map_err(|error| format!("in the {side}: {}", Chain(&error))),
            Err(error) => Err(error.to_string()),
        }
    }
}

fn side(name: &TableName, create_sql: &str) -> Result<ComparisonSide, String> {
    let (_, _, table_def) = parse_create(create_sql, SqlMode::default())
        .map_err(|error| format!("cannot read the definition of {name}: {error}"))?;
    Ok(ComparisonSide { name: name.clone(), table_def, extracted: Vec::new(), is_tidb: false })
}
