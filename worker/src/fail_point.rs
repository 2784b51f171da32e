//! The fail points of this crate. [`dm_mysql::fail_point`] explains how they work.

pub use dm_mysql::fail_point::pass;

/// In the order in which a subtask passes them.
pub const POINTS: [&str; 16] = [
    // the takeover is complete, and nothing else was done
    "taken-over",
    // the full copy: it has a view of the source, has created a target table, has stored the plan
    "view",
    "target-table",
    "plan",
    // before and after a transaction of a chunk, and before and after the one that completes the chunk
    "chunk",
    "chunk-done",
    "chunk-checkpoint",
    "chunk-checkpoint-done",
    // the copy is complete, but its position is not yet in the progress rows; then replication begins
    "copy-complete",
    "unit-change",
    // replication: its start location is stored, the source has answered, the engine is notified of a commit
    "begin",
    "stream",
    "ack",
    // an applier has finished its work and is about to close its connection
    "drained",
    // before and after a heartbeat
    "report",
    "reported",
];
