//! An applier's progress row in the target: its contents, how its owner advances it, and where a
//! new owner resumes.
//!
//! This module implements exactly-once.md rule 1: the committed-above set belongs to the row, an
//! owner only adds to it, and a number is removed only when the watermark advances past it.
//! [`ProgressRow::advance`] is the only way to get a [`FenceUpdate`].

mod columns;

use dm_model::{ClusterId, Epoch, GtidSet, Location, UnixMillis};
use serde::{Deserialize, Serialize};

use crate::{
    committed_above::{CommittedAbove, SequenceNumber},
    stream::StreamId,
};

pub use columns::ProgressColumns;

/// The unit that is applied atomically in the target.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Consistency {
    /// A source transaction (or a slice of a huge one) is applied as a whole.
    Transaction,
    /// Source transactions may be split by row.
    Row,
}

impl Consistency {
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Transaction => "transaction",
            Self::Row => "row",
        }
    }

    pub fn parse(text: &str) -> Option<Self> {
        match text {
            "transaction" => Some(Self::Transaction),
            "row" => Some(Self::Row),
            _ => None,
        }
    }
}

/// How source transactions are cut into separately numbered *slices*. Stored with every progress
/// row, because a different numbering would skip the wrong transactions; a change needs an empty
/// committed-above set.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Slicing {
    pub consistency: Consistency,
    /// Raw source rows after which a transaction is cut into another slice.
    pub slice_rows: u32,
}

impl Slicing {
    /// What the first owner writes, whether worker or leader: source transactions stay whole unless
    /// they are too large for one transaction in the target. TiDB's limit of 100 MB is the smallest
    /// of all targets, and 20,000 rows of a few KB each stay below it. See `txn-total-size-limit`
    /// in the TiDB manual, "TiDB Configuration File".
    pub const FIRST: Self = Self { consistency: Consistency::Transaction, slice_rows: 20_000 };
}

/// The row_version of a row that a first owner inserts.
pub const FIRST_ROW_VERSION: u64 = 1;

/// One row of `dm_applier_progress` in the target: the epoch of one applier's owner, and what is
/// committed.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct ProgressRow {
    pub stream: StreamId,
    pub applier: u16,
    pub cluster_id: ClusterId,
    pub epoch: Epoch,
    /// Grows by one with every transaction that touches the row.
    pub row_version: u64,
    /// Every transaction up to this one is committed, by whichever applier.
    pub low_watermark: SequenceNumber,
    /// Where the stream resumes after `low_watermark`; empty until a subtask knows its start.
    pub low_watermark_location: Location,
    /// Transactions above `low_watermark` that are committed: those of this applier, and those of
    /// which it was known that others had committed them.
    pub committed_above: CommittedAbove,
    /// GTIDs of the transactions in `committed_above`, for a source that fails over. It may hold
    /// more than those of `committed_above`.
    pub committed_above_gtid: Option<GtidSet>,
    /// Identity of the server that the location's file and offset belong to; empty when unknown.
    pub source_uuid: String,
    /// Source time of the newest source transaction that was applied.
    pub src_ts: Option<UnixMillis>,
    pub slicing: Slicing,
    /// Checksum of the last transaction's statements; `None` after a takeover and after a fencing
    /// write that found a lost COMMIT not committed. It distinguishes a batch from a fencing write
    /// in [`crate::classify_unknown_commit`].
    pub batch_crc: Option<u32>,
}

/// What one batch of an applier adds to its progress row.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Progress {
    /// The source transactions in the batch. Empty for the chunks of a full copy, and for a batch
    /// that only stores a new location.
    pub transactions: Vec<SequenceNumber>,
    /// The low watermark according to the commits that are already acknowledged. The batch's own
    /// `transactions` can advance it only after their acknowledgement.
    pub low_watermark: SequenceNumber,
    pub low_watermark_location: Location,
    /// The transactions above the watermark whose commit was acknowledged to any applier, or that
    /// write nothing to the target. One that was only sent must not be listed (exactly-once.md rule
    /// 8).
    ///
    /// Consecutive transactions go to different appliers, so the numbers of one applier alone would
    /// be full of gaps. Listing those of all appliers keeps the set short.
    pub committed_above: CommittedAbove,
    /// GTIDs of the transactions that are in the committed-above set after this transaction; `None`
    /// without GTIDs.
    pub committed_above_gtid: Option<GtidSet>,
    pub source_uuid: String,
    pub src_ts: Option<UnixMillis>,
}

/// The fence: the UPDATE of a [`ProgressRow`] that begins each transaction. It matches only under
/// the owner's epoch, so a former owner cannot commit. This is its guard (`epoch`, `row_version`)
/// and what the row holds afterwards (with `row_version + 1`).
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct FenceUpdate {
    pub stream: StreamId,
    pub applier: u16,
    /// The row must carry this epoch.
    pub epoch: Epoch,
    /// The row must carry this row_version; it carries `row_version + 1` afterwards.
    pub row_version: u64,
    pub low_watermark: SequenceNumber,
    pub low_watermark_location: Location,
    pub committed_above: CommittedAbove,
    pub committed_above_gtid: Option<GtidSet>,
    pub source_uuid: String,
    pub src_ts: Option<UnixMillis>,
    pub slicing: Slicing,
}

/// Why a progress row must not be advanced in this way. Each case is a bug of the caller, stopped
/// before it reaches the target.
#[derive(Debug, Clone, PartialEq, Eq, Hash, thiserror::Error)]
pub enum AdvanceError {
    #[error("watermark {wanted} is below the row's {held}")]
    WatermarkRegressed { held: SequenceNumber, wanted: SequenceNumber },
    #[error("transaction {transaction} is committed already")]
    AlreadyDone { transaction: SequenceNumber },
    #[error(
        "the committed-above set takes {n_bytes} bytes, the column holds {}",
        CommittedAbove::MAX_BYTES
    )]
    TooLarge { n_bytes: usize },
}

impl ProgressRow {
    /// A row nothing was written through: what a first owner inserts.
    pub fn first(
        stream: StreamId,
        applier: u16,
        cluster_id: ClusterId,
        epoch: Epoch,
        slicing: Slicing,
    ) -> Self {
        Self {
            stream,
            applier,
            cluster_id,
            epoch,
            row_version: FIRST_ROW_VERSION,
            low_watermark: SequenceNumber::default(),
            low_watermark_location: Location::default(),
            committed_above: CommittedAbove::new(),
            committed_above_gtid: None,
            source_uuid: String::new(),
            src_ts: None,
            slicing,
            batch_crc: None,
        }
    }

    /// The UPDATE that commits `progress` through this row.
    ///
    /// The committed-above set after it is the row's own, what others were acknowledged to have
    /// committed, and the new transactions, without what the new watermark covers. The row itself
    /// does not change before the commit is acknowledged: then [`Self::apply`].
    pub fn advance(&self, progress: Progress) -> Result<FenceUpdate, AdvanceError> {
        let Progress {
            transactions,
            low_watermark,
            low_watermark_location,
            committed_above: acknowledged,
            committed_above_gtid,
            source_uuid,
            src_ts,
        } = progress;
        if low_watermark < self.low_watermark {
            return Err(AdvanceError::WatermarkRegressed {
                held: self.low_watermark,
                wanted: low_watermark,
            });
        }

        let mut committed_above = acknowledged;
        committed_above.union(&self.committed_above);

        for transaction in transactions {
            if transaction <= self.low_watermark || committed_above.contains(transaction) {
                return Err(AdvanceError::AlreadyDone { transaction });
            }
            committed_above.insert(transaction);
        }

        committed_above.drop_up_to(low_watermark);
        let n_bytes = committed_above.encode(low_watermark).len();
        if n_bytes > CommittedAbove::MAX_BYTES {
            return Err(AdvanceError::TooLarge { n_bytes });
        }

        Ok(FenceUpdate {
            stream: self.stream,
            applier: self.applier,
            epoch: self.epoch,
            row_version: self.row_version,
            low_watermark,
            low_watermark_location,
            committed_above,
            committed_above_gtid,
            source_uuid,
            src_ts: src_ts.or(self.src_ts),
            slicing: self.slicing,
        })
    }

    /// A fence that leaves the checkpoint as it is, and only increments `row_version`. It is for
    /// transactions that apply no source transaction, such as a chunk of the full copy or a DDL
    /// intent.
    pub fn touch(&self) -> FenceUpdate {
        FenceUpdate {
            stream: self.stream,
            applier: self.applier,
            epoch: self.epoch,
            row_version: self.row_version,
            low_watermark: self.low_watermark,
            low_watermark_location: self.low_watermark_location.clone(),
            committed_above: self.committed_above.clone(),
            committed_above_gtid: self.committed_above_gtid.clone(),
            source_uuid: self.source_uuid.clone(),
            src_ts: self.src_ts,
            slicing: self.slicing,
        }
    }

    /// The row after `update` was acknowledged. `batch_crc` is what was written with it.
    pub fn apply(&mut self, update: &FenceUpdate, batch_crc: Option<u32>) {
        self.row_version = update.row_version + 1;
        self.low_watermark = update.low_watermark;
        self.low_watermark_location = update.low_watermark_location.clone();
        self.committed_above = update.committed_above.clone();
        self.committed_above_gtid = update.committed_above_gtid.clone();
        self.source_uuid = update.source_uuid.clone();
        self.src_ts = update.src_ts;
        self.slicing = update.slicing;
        self.batch_crc = batch_crc;
    }
}

/// Where a new owner resumes: read the stream after `location`, number its transactions from
/// `low_watermark + 1`, skip those in `committed_above`.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Resume {
    pub low_watermark: SequenceNumber,
    /// Empty when the subtask never got to know its start.
    pub location: Location,
    /// Committed transactions above `low_watermark`, of all appliers.
    pub committed_above: CommittedAbove,
    /// The GTIDs of those transactions: one set for each progress row that has any, without
    /// duplicates.
    pub committed_above_gtid: Vec<GtidSet>,
    pub source_uuid: String,
    pub slicing: Slicing,
    pub src_ts: Option<UnixMillis>,
}

impl Resume {
    /// True when a transaction is in the target already.
    pub fn skips(&self, transaction: SequenceNumber) -> bool {
        transaction <= self.low_watermark || self.committed_above.contains(transaction)
    }

    /// True when nothing was ever written: no transaction, no location.
    pub fn is_fresh(&self) -> bool {
        self.low_watermark == SequenceNumber::default()
            && self.location.is_empty()
            && self.committed_above.is_empty()
    }
}

/// The resume point of one stream: the largest watermark of its rows, the union of their
/// committed-above sets. `None` when it has no rows.
///
/// Rows of appliers that are no longer used count like all others.
pub fn resume(rows: &[ProgressRow], stream: StreamId) -> Option<Resume> {
    let rows: Vec<&ProgressRow> = rows.iter().filter(|row| row.stream == stream).collect();
    // The row with the highest watermark provides the location.
    let mut best = *rows.first()?;
    for row in &rows {
        if row.low_watermark > best.low_watermark
            || (row.low_watermark == best.low_watermark
                && is_later(&row.low_watermark_location, &best.low_watermark_location))
        {
            best = row;
        }
    }

    let mut committed_above = CommittedAbove::new();
    let mut committed_above_gtid: Vec<GtidSet> = Vec::new();
    for row in &rows {
        let mut above = row.committed_above.clone();
        above.drop_up_to(best.low_watermark);

        let is_new = |set: &GtidSet| {
            committed_above_gtid.iter().all(|known| known.to_stored() != set.to_stored())
        };
        if let Some(set) =
            row.committed_above_gtid.as_ref().filter(|set| !above.is_empty() && is_new(set))
        {
            committed_above_gtid.push(set.clone());
        }

        committed_above.union(&above);
    }

    Some(Resume {
        low_watermark: best.low_watermark,
        location: best.low_watermark_location.clone(),
        committed_above,
        committed_above_gtid,
        source_uuid: best.source_uuid.clone(),
        slicing: best.slicing,
        src_ts: rows.iter().filter_map(|row| row.src_ts).max(),
    })
}

/// Whether `a` is later than `b`. Two rows may have the same watermark and different locations,
/// because an idle stream advances only the location. Either would be correct, but with the later
/// one the source has less to send. GTID sets decide if one is a proper superset of the other;
/// otherwise file and offset do.
fn is_later(a: &Location, b: &Location) -> bool {
    match (&a.gtid, &b.gtid) {
        (Some(x), Some(y)) if x.contains_set(y) != y.contains_set(x) => x.contains_set(y),
        (Some(_), Some(_)) | (None, None) | (Some(_), None) | (None, Some(_)) => {
            b.is_empty() && !a.is_empty() || a.position > b.position
        }
    }
}

#[cfg(test)]
mod tests;
