//! The settings of the source's session that decide what a DDL means.

use dm_ddl::Timestamps;
use serde::{Deserialize, Serialize};

/// The session a DDL ran under on the source; the target's session gets the same before it runs.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct DdlSession {
    /// `sql_mode` as the query event's bits.
    pub sql_mode: Option<u64>,
    /// As in `SET time_zone`, present when the statement depends on it.
    pub time_zone: Option<String>,
    /// Seconds and microseconds for `SET timestamp`.
    pub timestamp_secs: u32,
    pub timestamp_micros: u32,
    /// Client charset, connection collation and server collation by their numbers.
    pub charset: Option<[u16; 3]>,
    /// `explicit_defaults_for_timestamp`.
    pub timestamps: Timestamps,
}
