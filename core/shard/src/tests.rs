//! Tests of the lock, through the messages that workers and operators send.

mod advice;
mod binlog;
mod converge;
mod explore;
mod interleavings;
mod join;
mod large;
mod last_shard;
mod random;
mod scripts;
mod upgrade;
mod world;

/// Whether to run the scenarios and seeds that take minutes, too.
#[allow(clippy::disallowed_methods, reason = "the environment chooses the bounds")]
fn has_large_bounds() -> bool {
    std::env::var("DM_SHARD_BOUNDS").is_ok_and(|bounds| bounds == "large")
}
