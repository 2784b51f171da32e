//! The meaning of the target's answers to the fence: the affected count of an UPDATE, and a COMMIT
//! whose answer was lost.
//!
//! A wrong conclusion here loses or doubles data. So everything that clearly belongs neither to us
//! nor to another owner is a [`Breach`]: this owner stops, and a takeover starts again by reading
//! the rows (rule 4).

use dm_model::{ClusterId, Epoch};
use serde::{Deserialize, Serialize};

use crate::progress_row::ProgressRow;

/// One attempt at a transaction: the values that its fence requires of the progress row, and the
/// checksum that its commit leaves there.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Attempt {
    pub applier: u16,
    pub cluster_id: ClusterId,
    pub epoch: Epoch,
    /// The row_version in the UPDATE's WHERE; a commit leaves `row_version + 1`.
    pub row_version: u64,
    /// What a commit leaves in `batch_crc`.
    pub batch_crc: u32,
}

/// What an UPDATE's affected count, and the row read again when it was not 1, mean.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum FenceVerdict {
    /// Exactly one row: continue, COMMIT may be sent.
    Held,
    /// A later owner has the row: stop, for good.
    Fenced { owner: Epoch },
    /// The row has our epoch but not the expected version: another process uses our epoch, or the
    /// target was reset to an earlier state.
    RowVersionMismatch { expected: u64, found: u64 },
    /// No such row: someone removed the meta data, or the target was restored.
    RowMissing,
    /// Anything else that should be impossible.
    Broken(Breach),
}

/// A row that cannot result from our own writes.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize, thiserror::Error)]
pub enum Breach {
    #[error("the row belongs to cluster {owner}")]
    ForeignCluster { owner: ClusterId },
    #[error("the row carries epoch {found}, older than ours: the target went back in time")]
    EpochRegressed { found: Epoch },
    #[error("the row is gone")]
    RowMissing,
    #[error("the row carries row_version {found}, after {expected} a commit leaves {expected} + 1")]
    RowVersion { expected: u64, found: u64 },
    #[error("the row carries our row_version but the checksum of another transaction")]
    ForeignTransaction,
    #[error(
        "the guarded update matched {affected} rows although the row read afterwards satisfies \
         its condition"
    )]
    Affected { affected: u64 },
    #[error("the meta tables were loaded from a dump")]
    LoadedFromDump,
}

/// What became of a transaction whose COMMIT was not answered.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum CommitVerdict {
    /// The transaction is in the target; the row carries this row_version now.
    Committed { row_version: u64 },
    /// The transaction is not committed, and cannot commit once the fencing write is acknowledged;
    /// the row carries this row_version now.
    NotCommitted { row_version: u64 },
    /// A later owner has the row. Nothing is known about the transaction; the new owner reads it
    /// from the rows.
    Fenced { owner: Epoch },
    /// End the target ownership.
    Broken(Breach),
}

impl CommitVerdict {
    /// How far the stored `row_version` is ahead of the owner's own count, once the fencing write
    /// that follows this verdict is acknowledged. `None` for verdicts after which nothing is
    /// written.
    ///
    /// `owner_row_version` is the owner's count before the transaction. The owner counts a
    /// committed transaction, but no fencing write. So with a count of 23 and `Committed {
    /// row_version: 24 }`, the fencing write stores 25, the owner counts 24, and the result is 1.
    pub fn ahead(&self, owner_row_version: u64) -> Option<u64> {
        let (row_version, counted) = match self {
            Self::Committed { row_version } => (*row_version, owner_row_version + 1),
            Self::NotCommitted { row_version } => (*row_version, owner_row_version),
            Self::Fenced { .. } | Self::Broken(_) => return None,
        };
        (row_version + 1).checked_sub(counted)
    }
}

/// Evaluates the fence's UPDATE. `row` is the locked row read afterwards, needed only when
/// `affected` is not 1.
pub fn classify_update(
    attempt: &Attempt,
    affected: u64,
    row: Option<&ProgressRow>,
) -> FenceVerdict {
    if affected == 1 {
        return FenceVerdict::Held;
    }
    let Some(row) = row else {
        return FenceVerdict::RowMissing;
    };

    if row.cluster_id != attempt.cluster_id {
        FenceVerdict::Broken(Breach::ForeignCluster { owner: row.cluster_id.clone() })
    } else if row.epoch > attempt.epoch {
        FenceVerdict::Fenced { owner: row.epoch }
    } else if row.epoch < attempt.epoch {
        FenceVerdict::Broken(Breach::EpochRegressed { found: row.epoch })
    } else if row.row_version != attempt.row_version {
        FenceVerdict::RowVersionMismatch { expected: attempt.row_version, found: row.row_version }
    } else {
        FenceVerdict::Broken(Breach::Affected { affected })
    }
}

/// Evaluates a lost COMMIT by the row, read FOR UPDATE on a new connection to the same target
/// (rule 3).
///
/// The verdict holds only after a *fencing write* in the same transaction was acknowledged. That is
/// an UPDATE which increments the `row_version` that was just read, so that a delayed packet of the
/// old connection can no longer pass the fence. It sets `batch_crc` to NULL if and only if the
/// verdict is `NotCommitted`.
///
/// The answer to a fencing write can be lost too. The caller then reads and classifies again, with
/// `n_lost_writes` one higher. `batch_crc` shows whether the transaction or only fencing writes
/// have incremented the version; `internals/fence-on-servers.md`, "A lost fencing write", has an
/// example.
pub fn classify_unknown_commit(
    attempt: &Attempt,
    n_lost_writes: u64,
    row: Option<&ProgressRow>,
) -> CommitVerdict {
    let Some(row) = row else {
        return CommitVerdict::Broken(Breach::RowMissing);
    };
    if row.cluster_id != attempt.cluster_id {
        return CommitVerdict::Broken(Breach::ForeignCluster { owner: row.cluster_id.clone() });
    }

    if row.epoch > attempt.epoch {
        return CommitVerdict::Fenced { owner: row.epoch };
    }
    if row.epoch < attempt.epoch {
        return CommitVerdict::Broken(Breach::EpochRegressed { found: row.epoch });
    }

    let breach = Breach::RowVersion { expected: attempt.row_version, found: row.row_version };
    let Some(moved) = row.row_version.checked_sub(attempt.row_version) else {
        return CommitVerdict::Broken(breach);
    };

    match (moved, row.batch_crc) {
        (0, _) => CommitVerdict::NotCommitted { row_version: row.row_version },
        // The transaction itself, and then at most the fencing writes that saw it.
        (moved, Some(crc)) if moved <= n_lost_writes + 1 => {
            if crc == attempt.batch_crc {
                CommitVerdict::Committed { row_version: row.row_version }
            } else {
                CommitVerdict::Broken(Breach::ForeignTransaction)
            }
        }
        // Only fencing writes.
        (moved, None) if moved <= n_lost_writes => {
            CommitVerdict::NotCommitted { row_version: row.row_version }
        }
        (_, Some(_) | None) => CommitVerdict::Broken(breach),
    }
}

#[cfg(test)]
mod tests;
