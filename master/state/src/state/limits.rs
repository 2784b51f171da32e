//! How much the state may hold. Commands refuse what would pass a limit, and
//! [`State::validate`](super::State::validate) checks them all.

use dm_model::{Epoch, Incarnation};

/// An incarnation has the bits of an epoch that the log index leaves.
pub const MAX_INCARNATION: Incarnation = Incarnation((1 << (64 - Epoch::INDEX_BITS)) - 1);
/// Binlog operators that may wait for one subtask.
pub const MAX_OPERATORS: usize = 1024;
/// Table commands that may wait for one subtask.
pub const MAX_TABLE_COMMANDS: usize = 16_384;
/// Attached proxies of one task.
pub const MAX_PROXIES: usize = 1024;
/// Of the key-value space.
pub const MAX_KEYS: usize = 65_536;
pub const MAX_KEY_BYTES: usize = 512;
pub const MAX_VALUE_BYTES: usize = 64 << 10;
