//! The full copy on real servers: the target equals the source, whatever fails and whatever changes during the copy.

#[path = "snapshot/altered.rs"]
mod altered;
#[path = "snapshot/cluster_fixture.rs"]
mod cluster_fixture;
#[path = "snapshot/copy.rs"]
mod copy;
#[path = "snapshot/edge_cases.rs"]
mod edge_cases;
#[path = "snapshot/fixture.rs"]
mod fixture;
#[path = "snapshot/pair.rs"]
mod pair;
#[path = "snapshot/process.rs"]
mod process;
#[path = "snapshot/resume.rs"]
mod resume;
#[path = "snapshot/shards.rs"]
mod shards;
#[path = "snapshot/speed.rs"]
mod speed;
#[path = "snapshot/splitting.rs"]
mod splitting;
#[path = "snapshot/target_tables.rs"]
mod target_tables;
#[path = "snapshot/writers.rs"]
mod writers;
