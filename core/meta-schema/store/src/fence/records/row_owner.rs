//! The shards of those child rows of merged tables whose parent row does not prove their shard
//! (`dm_row_owner`; see `internals/shard-merge.md`). Replication commits a record with its row, and
//! validation adds those of older rows.
//!
//! In all functions, `shard` is a table of this source, and `hashes` are one or more SQL literals,
//! each of which stands for a target table and a key.
//!
//! DM replays a shard's cascades in the merged table, and must change only the child rows of that
//! shard. The owner of a row is here the shard that it came from, not a worker.

use dm_model::{TableName, quoting::literal};

use crate::fence::{FenceTarget, tables::ROW_OWNER};

/// Selects the records of all shards: the hash, and 1 if the record is that of `shard` or else 0.
/// The read locks, so that it sees commits after the transaction's snapshot.
pub fn query(target: &FenceTarget, shard: &TableName, hashes: &[String]) -> String {
    format!(
        "SELECT row_hash, {} FROM {} WHERE task = {} AND row_hash IN ({}) FOR UPDATE",
        is_of(target, shard),
        target.table(ROW_OWNER),
        literal(target.subtask.task.as_str()),
        hashes.join(",")
    )
}

/// Records that the rows are those of `shard`.
pub fn put(target: &FenceTarget, shard: &TableName, hashes: &[String]) -> String {
    insert(&target.table(ROW_OWNER), &target.key(), shard, hashes)
}

/// As [`put`]. `subtask` has the literals of the task and the source.
pub(crate) fn insert(table: &str, subtask: &str, shard: &TableName, hashes: &[String]) -> String {
    let owner = format!("{subtask}, {}, {}", literal(&shard.schema), literal(&shard.table));
    let values: Vec<_> = hashes.iter().map(|hash| format!("({owner}, {hash})")).collect();

    format!(
        "INSERT IGNORE INTO {table} (task, source, src_schema, src_table, row_hash) VALUES {}",
        values.join(",")
    )
}

/// Deletes only the records of `shard`.
pub fn remove(target: &FenceTarget, shard: &TableName, hashes: &[String]) -> String {
    format!(
        "DELETE /*+ INDEX({ROW_OWNER}) */ FROM {} WHERE {} AND row_hash IN ({})",
        target.table(ROW_OWNER),
        is_of(target, shard),
        hashes.join(",")
    )
}

fn is_of(target: &FenceTarget, shard: &TableName) -> String {
    format!(
        "({} AND src_schema = {} AND src_table = {})",
        target.condition(),
        literal(&shard.schema),
        literal(&shard.table)
    )
}
