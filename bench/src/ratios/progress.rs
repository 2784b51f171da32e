//! How far a worker has come, according to its progress rows in the target. They are committed with
//! the data, whereas the status of a task is up to a second old.

use anyhow::{Context, Result};
use dm_fence::{CommittedAbove, SequenceNumber};
use mysql_async::{Conn, prelude::Queryable};

/// The progress of the only subtask in a target.
#[derive(Debug, Clone, Copy)]
pub(super) struct Progress {
    /// The committed transactions of the source.
    pub n_transactions: u64,
    /// A transaction is not committed, although a later one is.
    pub has_gaps: bool,
    /// The transactions of the target.
    pub n_commits: u64,
    /// The appliers that have committed something.
    pub n_appliers: usize,
}

impl Progress {
    pub(super) async fn read(conn: &mut Conn) -> Result<Self> {
        let sql =
            "SELECT low_watermark, committed_above, row_version FROM dm_meta.dm_applier_progress";

        // The table does not exist before the takeover.
        let rows: Vec<(u64, Vec<u8>, u64)> = conn.query(sql).await.unwrap_or_default();
        let mut above = CommittedAbove::new();
        for (low_watermark, bytes, _) in &rows {
            let own = CommittedAbove::decode(bytes, SequenceNumber(*low_watermark));
            above.union(&own.context("read an applier's committed-above set")?);
        }

        let low_watermark = rows.iter().map(|row| row.0).max().unwrap_or(0);
        above.drop_up_to(SequenceNumber(low_watermark));
        let n_transactions = low_watermark + above.len();

        Ok(Self {
            n_transactions,
            has_gaps: above.last().is_some_and(|last| last.0 > n_transactions),
            n_commits: rows.iter().map(|(.., row_version)| row_version).sum(),
            n_appliers: rows.iter().filter(|(.., row_version)| *row_version > 1).count(),
        })
    }
}
