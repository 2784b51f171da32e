//! The whole system: masters, workers and dmctl as separate processes, with real servers as sources and target.
//!
//! Each test starts its own cluster and servers. The binaries must be built (`make build`).

#[path = "cluster/availability.rs"]
mod availability;
#[path = "cluster/backup.rs"]
mod backup;
#[path = "cluster/binlog_gaps.rs"]
mod binlog_gaps;
#[path = "cluster/commands.rs"]
mod commands;
#[path = "cluster/duplicate_keys.rs"]
mod duplicate_keys;
#[path = "cluster/durability.rs"]
mod durability;
#[path = "cluster/exposure.rs"]
mod exposure;
#[path = "cluster/fixture.rs"]
mod fixture;
#[path = "cluster/from_dm.rs"]
mod from_dm;
#[path = "cluster/gauges.rs"]
mod gauges;
#[path = "cluster/load.rs"]
mod load;
#[path = "cluster/long_ddl.rs"]
mod long_ddl;
#[path = "cluster/lost_binlogs.rs"]
mod lost_binlogs;
#[path = "cluster/membership.rs"]
mod membership;
#[path = "cluster/operators.rs"]
mod operators;
#[path = "cluster/placement.rs"]
mod placement;
#[path = "cluster/precheck.rs"]
mod precheck;
#[path = "cluster/refusals.rs"]
mod refusals;
#[path = "cluster/rounds.rs"]
mod rounds;
#[path = "cluster/schema_after_copy.rs"]
mod schema_after_copy;
#[path = "cluster/secrets.rs"]
mod secrets;
#[path = "cluster/shard_locks.rs"]
mod shard_locks;
#[path = "cluster/shards.rs"]
mod shards;
#[path = "cluster/start_position.rs"]
mod start_position;
#[path = "cluster/stopping.rs"]
mod stopping;
#[path = "cluster/stores.rs"]
mod stores;
#[path = "cluster/tasks.rs"]
mod tasks;
#[path = "cluster/tls.rs"]
mod tls;
#[path = "cluster/validation.rs"]
mod validation;
#[path = "cluster/without_binlog.rs"]
mod without_binlog;
#[path = "cluster/writes.rs"]
mod writes;
