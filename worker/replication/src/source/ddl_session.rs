//! The source's session variables that affect a DDL, as recorded in its query event. For example,
//! `ALTER TABLE t ADD c DATETIME DEFAULT NOW()` fills existing rows according to `timestamp` and
//! `time_zone`.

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
    /// `auto_increment_increment` and `auto_increment_offset`, unless both are 1.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub auto_increment: Option<(u16, u16)>,
    /// The number of `lc_time_names`, unless that is `en_US`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lc_time_names: Option<u16>,
}
