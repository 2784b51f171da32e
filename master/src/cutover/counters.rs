//! Raises AUTO_INCREMENT counters and sequences in the target. Repeating it does no harm, and replication can continue
//! after it.

use dm_validation::cutover::counter::Counter;

use super::{inventory::Inventory, job::CutoverJob};
use crate::error::Error;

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

/// Adds each statement to `executed` when it has succeeded.
pub(super) async fn raise(job: &CutoverJob, inventory: &Inventory, executed: &mut Vec<String>) -> Result<(), Error> {
    let statements = statements(job, inventory).await?;
    job.say(format!("raising counters in the target: {}", statements.len()));
    let mut target = job.connect_target().await?;
    for sql in statements {
        target.execute(&sql).await?;
        executed.push(sql);
    }
    Ok(())
}
