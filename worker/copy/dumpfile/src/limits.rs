//! Bounds the memory of a scan. A small compressed file can expand to a huge value, or to any
//! number of definitions.

use std::sync::{
    Arc,
    atomic::{AtomicUsize, Ordering},
};

use crate::error::FileDefect;

/// An upper estimate for an entry of [`Contents`](crate::Contents) with its names.
const ENTRY_BYTES: usize = 1024;

/// The default accepts every row that a server accepts. Clones share one budget for their results.
#[derive(Debug, Clone)]
pub struct Limits {
    pub(crate) row_bytes: u64,
    /// For comments and all statements except the rows of an INSERT.
    pub(crate) statement_bytes: u64,
    /// For the `metadata` file, in which mydumper writes a section for each table.
    pub metadata_bytes: u64,
    result_bytes: usize,
    used_bytes: Arc<AtomicUsize>,
}

impl Default for Limits {
    fn default() -> Self {
        Self {
            // The largest `max_allowed_packet`.
            row_bytes: 1 << 30,
            statement_bytes: 16 << 20,
            metadata_bytes: 256 << 20,
            result_bytes: usize::MAX,
            used_bytes: Arc::default(),
        }
    }
}

impl Limits {
    /// For a scan that may end early: exceeding these limits does not mean that the dump is
    /// damaged.
    pub fn of_precheck() -> Self {
        Self {
            row_bytes: 8 << 20,
            statement_bytes: 512 << 10,
            metadata_bytes: 4 << 20,
            result_bytes: 64 << 20,
            used_bytes: Arc::default(),
        }
    }

    /// Accounts for one more entry of the result, which owns `size_bytes` apart from its names.
    pub(crate) fn reserve(&self, size_bytes: usize) -> Result<(), FileDefect> {
        let size_bytes = ENTRY_BYTES + size_bytes;
        let used_bytes =
            self.used_bytes.fetch_add(size_bytes, Ordering::Relaxed).saturating_add(size_bytes);
        if used_bytes > self.result_bytes {
            Err(FileDefect::TooLong(self.result_bytes as u64))
        } else {
            Ok(())
        }
    }
}
