//! Which reader of a source's binlog a progress row belongs to.

use std::fmt;

use serde::{Deserialize, Serialize};

/// One reader of a source's binlog: the main stream, or a catch-up stream for tables that are
/// behind. Each counts transactions by the same sequence numbers, but commits them in its own time,
/// so each has progress rows of its own.
#[derive(
    Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Serialize, Deserialize,
)]
pub struct StreamId(pub u32);

impl StreamId {
    /// The stream that applies every table for which no catch-up stream runs.
    pub const MAIN: Self = Self(0);
    /// At most these run at one time. Their progress rows stay, and are reset when they get other
    /// tables.
    pub const CATCH_UP: [Self; 2] = [Self(1), Self(2)];
    /// Prepares the copy of a single table.
    pub const TABLE_COPY: Self = Self(3);
    /// Reads no binlog. Its progress rows fence the moves of tables between streams, and the DDL of
    /// merged tables.
    pub const CONTROL: Self = Self(4);
    /// Reads no binlog. Its progress rows fence the chunks that are copied once replication has
    /// begun, and before that those of the writers beyond `worker-count`.
    pub const COPY: Self = Self(5);
    /// Reads no binlog. Its progress rows fence the builds of deferred indexes.
    pub const INDEXES: Self = Self(6);
}

impl fmt::Display for StreamId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}
