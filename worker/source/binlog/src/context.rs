//! The settings that decoding a binlog event needs besides its bytes: memory limits, the server's
//! flavor (MySQL or MariaDB), and whether table ids are *short*, that is, 4 bytes as on very old
//! servers instead of 6.

use dm_model::Flavor;

/// How much memory one event may need.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct DecodeLimits {
    /// Bytes of one event as sent. Servers write at most `max_allowed_packet`, which is 1 GiB at
    /// most.
    pub event_bytes: u64,
    /// Bytes of one unpacked part: rows of a compressed rows event, one inner event of a payload,
    /// one column.
    pub unpacked_bytes: u64,
}

impl Default for DecodeLimits {
    fn default() -> Self {
        Self { event_bytes: 2 << 30, unpacked_bytes: 2 << 30 }
    }
}

/// What the decoder knows of the stream that an event is in.
pub(crate) struct DecodeContext {
    pub(crate) flavor: Flavor,
    pub(crate) limits: DecodeLimits,
    pub(crate) table_map_short_ids: bool,
    pub(crate) rows_v1_short_ids: bool,
}
