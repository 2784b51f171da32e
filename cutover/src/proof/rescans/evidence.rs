//! Collects what is known about each table's last scan, and about its changes since. It reads no
//! row of a table.

use std::{collections::BTreeMap, time::Duration};

use dm_cutover_rules::outage::scan_time;
use dm_model::{TableName, UnixMillis};
use dm_mysql::inspector::Inspector;
use dm_runtime::clock;
use dm_validation::{
    record::{TableState, TableStatus},
    rescan_plan::{Shard, Sign, Table},
};
use futures::future::try_join_all;
use tokio::time::{Instant, sleep};

use crate::{
    Inventory, Migration, Result, Source, TargetTable,
    proof::{
        TaskStatus, counters,
        goal::{Effort, Goal, Proof},
        lag, results,
    },
};

/// How long [`Effort::Stored`] waits for a validator, which pauses for a second between its reads.
const STORED_MAX_WAIT: Duration = Duration::from_secs(3);
const POLL: Duration = Duration::from_millis(100);
/// The seconds since a table's last write, or NULL. Aria's `UPDATE_TIME` is that of a later flush.
const WRITE_AGE: &str = "IF(engine IN ('InnoDB', 'MyISAM'), \
                         GREATEST(TIMESTAMPDIFF(SECOND, update_time, NOW()), 0), NULL)";

/// The tables with a result that a cutover keeps. It has all others scanned, whatever that costs.
pub(super) async fn stored(
    proof: &mut Proof,
    migration: &Migration,
    inventory: &Inventory,
    cluster: &impl TaskStatus,
) -> Result<Vec<Table>> {
    let task = cluster.status().await;
    let validators = &mut proof.validators;
    let records = results::records(validators).await?;
    let repairs = try_join_all(validators.iter_mut().map(|it| it.store.last_repairs())).await?;
    let keeps_results: Vec<bool> = (migration.sources.iter().zip(validators))
        .map(|(source, validator)| validator.keeps_results() && !lag::is_idle(source, &task))
        .collect();

    let of_table = |table: &TargetTable| {
        let shards = table.shards.iter().filter_map(|shard| {
            let source_idx = shard.source_idx;
            let record = records.get(&(source_idx, shard.name.clone()))?;
            let is_current = record.state == TableState::Compared && !record.is_outdated();

            (keeps_results[source_idx] && is_current).then(|| Shard {
                source_idx,
                record: record.clone(),
                cost: cost(record, &migration.sources[source_idx]),
                repaired_at: repairs[source_idx].get(&shard.name).copied(),
                updated_at: None,
            })
        });

        Table {
            name: table.name.clone(),
            shards: shards.collect(),
            is_cascaded: results::scan_before_cascade(table, &records).is_some(),
            updated_at: None,
        }
    };

    let tables = inventory.tables.values().filter(|table| !migration.skips(&table.name));
    Ok(tables.map(of_table).filter(|table| !table.shards.is_empty()).collect())
}

/// Adds the servers' `UPDATE_TIME` of each table, unless validation is too far behind to determine
/// whether events explain them.
pub(super) async fn add_update_times(
    tables: &mut [Table],
    proof: &mut Proof,
    migration: &Migration,
    cluster: &impl TaskStatus,
    effort: Effort,
) -> Result<()> {
    let mut timed = tables.to_vec();
    let names = timed.iter().map(|table| &table.name).collect();
    let of_target = update_times(&mut proof.target, names).await?;
    for table in &mut timed {
        table.updated_at = of_target.get(&table.name).copied();
    }

    for (source_idx, server) in proof.sources.iter_mut().enumerate() {
        let shards = timed.iter_mut().flat_map(|table| &mut table.shards);
        let own: Vec<_> = shards.filter(|shard| shard.source_idx == source_idx).collect();
        let times = update_times(server, own.iter().map(|it| &it.record.source).collect()).await?;
        for shard in own {
            shard.updated_at = times.get(&shard.record.source).copied();
        }
    }

    // The events of these writes may not have been read yet.
    let is_written = |it: &Table| matches!(it.sign(), Some(Sign::SourceWrite | Sign::TargetWrite));
    if !timed.iter().any(is_written) || !catches_up(proof, migration, cluster, effort).await? {
        return Ok(());
    }

    let records = results::records(&mut proof.validators).await?;
    for shard in timed.iter_mut().flat_map(|table| &mut table.shards) {
        let current = records.get(&(shard.source_idx, shard.record.source.clone()));
        shard.record.explained_until = current.and_then(|record| record.explained_until);
    }
    tables.clone_from_slice(&timed);

    Ok(())
}

/// How long the last scan worked, or what the rate limits demand. The records of earlier releases
/// have only a number of rows.
fn cost(record: &TableStatus, source: &Source) -> Duration {
    let measured = record.cost_us.map_or_else(|| scan_time(record.n_rows), Duration::from_micros);
    let limited = |amount: u64, per_second| {
        Duration::from_millis(amount.saturating_mul(1000).checked_div(per_second).unwrap_or(0))
    };

    let rate = source.validation_rate;
    measured.max(limited(record.n_rows, rate.rows)).max(limited(record.n_bytes_scanned, rate.bytes))
}

/// The times by this master's clock, so that the server's clock does not matter. TiDB has none, and
/// InnoDB forgets them in a restart.
async fn update_times(
    server: &mut Inspector,
    tables: Vec<&TableName>,
) -> Result<BTreeMap<TableName, UnixMillis>> {
    if server.facts().is_tidb || tables.is_empty() {
        return Ok(BTreeMap::new());
    }

    counters::bypass_cache(server).await?;
    let now = clock::wall();
    let ages = counters::read_column(server, tables, WRITE_AGE).await?;

    let time = |age: u64| UnixMillis(now.0.saturating_sub_unsigned(age.saturating_mul(1000)));
    Ok(ages.into_iter().map(|(name, age)| (name, time(age))).collect())
}

/// Whether the validators read all events that the sources have now.
async fn catches_up(
    proof: &mut Proof,
    migration: &Migration,
    cluster: &impl TaskStatus,
    effort: Effort,
) -> Result<bool> {
    let ends = proof.ends().await?;
    if effort == Effort::Compare {
        return Ok(Box::pin(proof.wait(migration, cluster, &ends, Goal::Validated))
            .await?
            .is_empty());
    }

    let deadline = Instant::now() + STORED_MAX_WAIT;
    for (validator, end) in proof.validators.iter_mut().zip(&ends) {
        while !validator.has_compared(end) {
            if Instant::now() >= deadline {
                return Ok(false);
            }
            sleep(POLL).await;
            validator.refresh(migration).await?;
        }
    }

    Ok(true)
}
