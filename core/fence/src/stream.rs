//! Which reader of a source's binlog a progress row belongs to.
//!
//! A *progress row* is the checkpoint of one target connection. Updating it *fences* a transaction: the UPDATE fails
//! once another worker has taken over. *Sequence numbers* count source transactions in binlog order.

use std::fmt;

use serde::{Deserialize, Serialize};

/// A stream of one source: the main stream, or a catch-up stream for tables that are behind. Each counts
/// transactions by the same sequence numbers, but commits them in its own time, so each has progress rows of its own.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Serialize, Deserialize)]
pub struct StreamId(pub u32);

impl StreamId {
    /// The stream that applies every table for which no catch-up stream runs.
    pub const MAIN: Self = Self(0);
    /// At most these run at one time. Their progress rows stay, and are reset when they get other tables.
    pub const CATCH_UP: [Self; 2] = [Self(1), Self(2)];
    /// Copies a single table.
    pub const TABLE_COPY: Self = Self(3);
    /// Reads no binlog. Its progress rows fence the moves of tables between streams, and the DDL of merged tables.
    pub const CONTROL: Self = Self(4);
}

impl fmt::Display for StreamId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}
