//! Decides whether a reconciled task resolves a merged table's refused DDL without an operator.
//!
//! It does so by trying the DDL again, and by letting the lock converge if that does not help.

use dm_translate::Unsupported;

/// The errors that may go away when the other table of a foreign key changes. Each table has its
/// own lock, so one side of a foreign key may change before the other: the parent or its index is
/// missing (1005, 1215, 1822, 1824, 3734, 6125), a key still uses the column or index (1025, 1553,
/// 1828, 1829, 1832, 1833), its name is not free yet (1826), or the types differ (3780).
const OF_FOREIGN_KEYS: [u16; 14] =
    [1005, 1215, 1822, 1824, 3734, 6125, 1025, 1553, 1828, 1829, 1832, 1833, 1826, 3780];
/// The errors by which an existing row prevents a DDL: a value is NULL, a duplicate, too long, of
/// another type, or violates a CHECK constraint.
const OF_ROWS: [u16; 12] =
    [1048, 1138, 1062, 1264, 1265, 1406, 1690, 1292, 1366, 3819, 4025, dm_translate::VALUE_FOUND];
/// Unlike the other errors of rows, it also arises from rows that different shards really have.
const DUPLICATE_KEY: u16 = 1062;

/// Why the target has not run a DDL.
#[derive(Debug, Clone, Copy)]
pub enum Cause {
    /// It has no equivalent of the DDL.
    Unsupported,
    /// The server has answered with this error number.
    Server(u16),
    Other,
}

/// Which rows the merged table may have that no shard has any more.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum StaleRows {
    None,
    /// Cascades reach the table. Any source may have missed one, as while a parent was a candidate,
    /// and the comparison that deletes its orphans waits for the lock.
    Orphans,
    /// A sweep is pending, or the lock knows of outdated rows.
    Known,
}

impl Cause {
    /// For the server's error `number`. `foreseen` is what the translator has found in the DDL.
    pub fn of(number: u16, foreseen: &[Unsupported]) -> Self {
        // The key's other table may yet change, even if the translator has foreseen the error.
        let is_unsupported = !OF_FOREIGN_KEYS.contains(&number)
            && foreseen.iter().any(|reason| reason.explains(number));
        if is_unsupported { Self::Unsupported } else { Self::Server(number) }
    }

    /// Whether the refusal needs no operator, in a task that may copy its shards again.
    pub fn is_resolved(self, stale_rows: StaleRows) -> bool {
        match self {
            Self::Unsupported => true,
            Self::Server(number) if OF_ROWS.contains(&number) => match stale_rows {
                StaleRows::None => false,
                StaleRows::Orphans => number != DUPLICATE_KEY,
                StaleRows::Known => true,
            },
            Self::Server(number) => OF_FOREIGN_KEYS.contains(&number),
            Self::Other => false,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_orphan_may_explain_a_null_but_not_a_duplicate() {
        const INVALID_USE_OF_NULL: Cause = Cause::Server(1138);

        assert!(!INVALID_USE_OF_NULL.is_resolved(StaleRows::None));
        assert!(INVALID_USE_OF_NULL.is_resolved(StaleRows::Orphans));
        assert!(!Cause::Server(DUPLICATE_KEY).is_resolved(StaleRows::Orphans));
        assert!(Cause::Server(DUPLICATE_KEY).is_resolved(StaleRows::Known));
    }
}
