//! Raises AUTO_INCREMENT counters and sequences in the target. Repeating it does no harm, and replication can continue
//! after it.

use dm_cutover::counter::Counter;
use futures::future::try_join_all;

use super::{inventory::Inventory, job::CutoverJob};
use crate::error::Error;

/// TiDB needs a DDL job for each table, and runs those of different tables concurrently.
const MAX_CONNECTIONS: usize = 8;

pub(super) async fn statements(job: &CutoverJob, inventory: &Inventory) -> Result<Vec<String>, Error> {
    let is_tidb = job.connect_target().await?.facts().is_tidb;
    let of_tables = inventory.tables.values().filter_map(|table| {
        let sources: Vec<Counter> = table.shards.iter().filter_map(|shard| Counter::parse(&shard.create_sql)).collect();
        Counter::parse(table.create_sql.as_ref()?)?.raise(&table.name, &sources, is_tidb)
    });
    // SETVAL never moves a sequence back.
    let of_sequences =
        inventory.sequences.iter().map(|(sequence, value)| format!("SELECT SETVAL({sequence}, {value})"));
    Ok(of_tables.chain(of_sequences).collect())
}

/// Returns the statements that it has executed.
pub(super) async fn raise(job: &CutoverJob, inventory: &Inventory) -> Result<Vec<String>, Error> {
    let statements = statements(job, inventory).await?;
    if !statements.is_empty() {
        job.say(format!("raising counters in the target: {}", statements.len()));
        let shares: Vec<_> =
            statements.chunks(statements.len().div_ceil(MAX_CONNECTIONS)).map(|it| execute(job, it)).collect();
        try_join_all(shares).await?;
    }
    Ok(statements)
}

async fn execute(job: &CutoverJob, statements: &[String]) -> Result<(), Error> {
    let mut target = job.connect_target().await?;
    for sql in statements {
        target.execute(sql).await?;
    }
    Ok(())
}
