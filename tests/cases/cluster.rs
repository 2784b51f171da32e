//! The whole system: masters, workers and dmctl as separate processes, with real servers as sources and target.
//!
//! There is one test per topic. Its cases run one after the other on one cluster with its servers and use different
//! names; all failures are reported together. `DM_CASES=word` only runs cases whose name contains the word. The
//! binaries must be built (`make build`).

#[path = "cluster/availability.rs"]
mod availability;
#[path = "cluster/backup.rs"]
mod backup;
#[path = "cluster/commands.rs"]
mod commands;
#[path = "cluster/cutover.rs"]
mod cutover;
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
#[path = "cluster/runner.rs"]
mod runner;
#[path = "cluster/secrets.rs"]
mod secrets;
#[path = "cluster/shards.rs"]
mod shards;
#[path = "cluster/stopping.rs"]
mod stopping;
#[path = "cluster/stores.rs"]
mod stores;
#[path = "cluster/tasks.rs"]
mod tasks;
#[path = "cluster/tls.rs"]
mod tls;
#[path = "cluster/writes.rs"]
mod writes;
