//! Data types for a row as SQL literals in one buffer, and for an INSERT, UPDATE or DELETE of such
//! a row.
//!
//! The `literal` module renders the values, and `sqlgen` builds the statements.

use std::fmt;

use dm_model::quoting::LARGE_ROW_BYTES;
use smallvec::SmallVec;

/// The SQL literals of one row, in one buffer. Literals are valid on a session with
/// `SET NAMES utf8mb4`, `time_zone = '+00:00'` and an `sql_mode` without `NO_BACKSLASH_ESCAPES` and
/// `NO_ZERO_*`.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct LiteralRow {
    text: Vec<u8>,
    /// The offset in `text` at which each literal ends. Keys and narrow rows need no allocation for
    /// it.
    ends: SmallVec<u32, 4>,
}

impl LiteralRow {
    pub fn with_capacity(n_columns: usize, n_bytes: usize) -> Self {
        Self { text: sql_buffer(n_bytes), ends: SmallVec::with_capacity(n_columns) }
    }

    /// Adds one literal, written by `write` at the end of the buffer. An error leaves the row as it
    /// was.
    pub fn push<E>(&mut self, write: impl FnOnce(&mut Vec<u8>) -> Result<(), E>) -> Result<(), E> {
        let start = self.text.len();
        if let Err(error) = write(&mut self.text) {
            self.text.truncate(start);
            return Err(error);
        }

        self.ends.push(u32::try_from(self.text.len()).unwrap_or(u32::MAX));
        Ok(())
    }

    /// Adds a literal that is already rendered.
    pub fn push_literal(&mut self, literal: &[u8]) {
        self.text.extend_from_slice(literal);
        self.ends.push(u32::try_from(self.text.len()).unwrap_or(u32::MAX));
    }

    /// Frees unused memory of the buffer, if this is worth a copy.
    pub fn trim(&mut self) {
        const WORTH: usize = 256;
        if self.text.capacity() - self.text.len() > WORTH && self.text.len() <= LARGE_ROW_BYTES {
            self.text.shrink_to_fit();
        }
    }

    /// The number of literals.
    pub fn len(&self) -> usize {
        self.ends.len()
    }

    pub fn is_empty(&self) -> bool {
        self.ends.is_empty()
    }

    /// The literal of a column.
    ///
    /// # Panics
    /// The row has no such column. Any substitute would make the keys of different rows equal.
    pub fn get(&self, column: usize) -> &[u8] {
        let start = column.checked_sub(1).map_or(0, |previous| self.ends[previous]);
        &self.text[start as usize..self.ends[column] as usize]
    }

    pub fn iter(&self) -> impl Iterator<Item = &[u8]> {
        (0..self.len()).map(|column| self.get(column))
    }

    /// Memory in bytes, without the untouched part of a large [`sql_buffer`].
    pub(crate) fn n_bytes_held(&self) -> usize {
        let is_large = self.text.len() > LARGE_ROW_BYTES;
        let n_text_bytes = if is_large { self.text.len() } else { self.text.capacity() };
        n_text_bytes + self.ends.capacity() * 4
    }

    /// Bytes of all literals together.
    pub fn n_bytes(&self) -> usize {
        self.text.len()
    }
}

/// A buffer for about `n_bytes`. A large one has room to escape every byte, because growing would
/// copy it, whereas pages that are never written need no memory.
pub(crate) fn sql_buffer(n_bytes: usize) -> Vec<u8> {
    Vec::with_capacity(if n_bytes > LARGE_ROW_BYTES { 2 * n_bytes } else { n_bytes })
}

impl fmt::Debug for LiteralRow {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(self.iter().map(String::from_utf8_lossy)).finish()
    }
}

/// How a statement finds its row in the target.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Identity {
    /// The columns of a unique key, none of which is NULL in this row: an index into
    /// [`Mapping::unique_keys`](crate::mapping::Mapping::unique_keys).
    Key(u16),
    /// No usable unique key: the statement compares all columns, NULL-safe, with `LIMIT 1`.
    AllColumns,
}

/// The part of the before image that the WHERE clause needs: the literals of the identifying
/// columns, in order.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RowKey {
    pub identity: Identity,
    pub literals: LiteralRow,
}

/// What happens to the row. `after` holds one literal for each of
/// [`Mapping::columns`](crate::mapping::Mapping::columns).
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Edit {
    Insert {
        after: LiteralRow,
    },
    Update {
        before: RowKey,
        after: LiteralRow,
        /// The value of some unique key of the target changes (bytes are compared, so `a` to `A`
        /// counts).
        moves_key: bool,
        /// False if both images have the same values in all columns that are written.
        changes_row: bool,
    },
    Delete {
        before: RowKey,
    },
}
