//! Copies a partition again after an EXCHANGE PARTITION, without restarting its table
//! (exactly-once.md rule 13).
//!
//! When replication applies the EXCHANGE, it stores a marker: a row of `dm_snapshot_chunk` that
//! names the partition. The next round first empties the partition in the target. Then one
//! transaction replaces the marker by a plan that reads the partition within the covered ranges.
//! After a crash before that transaction, the partition is emptied again.

use std::collections::{BTreeMap, VecDeque};

use dm_copy_plan::chunk_map::ChunkJob;
use dm_feed::read_view;
use dm_fence::{ChunkRow, Restart};
use dm_model::{TableName, quoting::quote_identifier};
use dm_mysql::error_number;
use dm_store::fence::chunk;
use dm_subtask::{
    end::EarlyEnd,
    target::writer::{WriteRefusal, Writer},
};
use mysql_async::{Conn, prelude::Queryable};
use tracing::info;

use crate::{Round, RoundKind, error::Error, planned_table::RoutedTable};

const ER_UNKNOWN_PARTITION: u16 = 1735;

impl Round<'_> {
    /// Plans the partitions that were exchanged since the table's last round. Returns false if the
    /// table has to wait for the next round.
    pub(crate) async fn plan_partitions(
        &self,
        name: &TableName,
        routed: &RoutedTable,
        to: &mut Conn,
        writer: &mut Writer,
    ) -> Result<bool, EarlyEnd> {
        let exchanged = self.chunk_map().exchanged(name).to_vec();
        if exchanged.is_empty() || self.chunk_map().must_begin_again(name) {
            return Ok(true);
        }

        let may_delete = routed.own_rows.is_some()
            && (self.kind == RoundKind::TableCopy || self.owns_rows(name, routed, to).await?);
        if !may_delete {
            // The restart of the whole table reports why the rows cannot be deleted.
            self.replace_chunks(
                name,
                vec![ChunkRow::unplanned(name.clone(), Restart::Stale)],
                writer,
            )
            .await?;
            return Ok(false);
        }

        for partition in &exchanged {
            let from = partition_of(&routed.target.table, partition);
            let has_rows = has_rows(to, &from)
                .await
                .map_err(dm_mysql::Error::query("read a target partition"))?;
            if has_rows && !self.delete_rows(&from, routed, writer).await? {
                return Ok(false);
            }
        }

        let rows = self.chunk_map().to_copy_exchanged(name).map_err(Error::from)?;
        self.replace_chunks(name, rows, writer).await?;
        info!(
            table = %name,
            partitions = exchanged.join(", "),
            "exchanged partitions are copied again"
        );

        Ok(true)
    }

    async fn replace_chunks(
        &self,
        name: &TableName,
        rows: Vec<ChunkRow>,
        writer: &mut Writer,
    ) -> Result<(), EarlyEnd> {
        let target = &self.ownership.target;
        let mut statements = vec![chunk::remove(target, name)];
        statements.extend(chunk::put_all(target, &rows));
        writer.write(&statements).await.map_err(WriteRefusal::into_early_end)?;

        let mut chunk_map = self.chunk_map();
        chunk_map.remove(name);
        rows.into_iter().for_each(|row| chunk_map.put(row));

        Ok(())
    }
}

/// Removes from `jobs` the partitions that are empty in the view of `reader`, or that were dropped.
///
/// A DDL after the view could make a partition look empty by mistake. That is harmless, because the
/// reader of each chunk detects such a DDL, and then writes nothing.
pub(super) async fn skip_empty(
    jobs: &mut VecDeque<ChunkJob>,
    reader: &mut Conn,
) -> Result<(), Error> {
    let mut checked: BTreeMap<String, bool> = BTreeMap::new();
    for job in jobs {
        let Some(partitions) = &mut job.row.partitions else { continue };
        for partition in std::mem::take(partitions) {
            let from = partition_of(&job.row.table, &partition);
            if !checked.contains_key(&from) {
                // The chunk's own SELECT handles an error.
                let may_have_rows = has_rows(reader, &from).await.unwrap_or(true);
                read_view::release(reader).await.map_err(Error::Read)?;
                checked.insert(from.clone(), may_have_rows);
            }

            partitions.extend(checked[&from].then_some(partition));
        }
    }

    Ok(())
}

fn partition_of(table: &TableName, partition: &str) -> String {
    format!("{table} PARTITION ({})", quote_identifier(partition))
}

async fn has_rows(conn: &mut Conn, from: &str) -> Result<bool, mysql_async::Error> {
    match conn.query_first::<u8, _>(format!("SELECT 1 FROM {from} LIMIT 1")).await {
        Err(error) if error_number::number(&error) == Some(ER_UNKNOWN_PARTITION) => Ok(false),
        found => found.map(|row| row.is_some()),
    }
}
