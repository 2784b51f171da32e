//! DM between real topologies: sources that are replicas or cluster nodes, and targets with several
//! tidb-servers.

mod classic;
mod clusters;
mod errant_gtids;
mod hanging_server;
mod job;
mod replica_dumps;
mod source_delay;
mod target_indexes;
mod tidb_trial;
