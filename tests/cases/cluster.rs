//! The whole system: masters, workers and dmctl as separate processes, with real servers as sources
//! and target.
//!
//! Each test starts its own cluster and servers. The binaries must be built (`make build`).

mod availability;
mod backup;
mod binlog_gaps;
mod commands;
mod cut_off;
mod drill;
mod duplicate_keys;
mod durability;
mod exposure;
pub(crate) mod fixture;
mod from_dm;
mod gauges;
mod large_packets;
mod links;
mod load;
mod long_ddl;
mod lost_binlogs;
mod membership;
mod operators;
mod ordinary_events;
mod placement;
mod precheck;
mod refusals;
mod rounds;
mod schema_after_copy;
mod secrets;
mod shard_locks;
mod shards;
mod skipped_columns;
mod slow_start;
mod start_position;
mod stopping;
mod stores;
mod tasks;
mod tls;
mod validation;
mod without_binlog;
mod writes;
