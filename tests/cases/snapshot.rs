//! The full copy on real servers: the target equals the source, whatever fails and whatever changes
//! during the copy.

mod altered;
mod cluster_fixture;
mod copy;
mod edge_cases;
mod fixture;
mod pair;
mod process;
mod resume;
mod shards;
mod speed;
mod splitting;
mod target_tables;
mod writers;
