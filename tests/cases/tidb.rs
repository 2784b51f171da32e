//! TiDB as the target. [`replayed`] runs everywhere, against recorded answers. The other cases need a real TiDB, and are
//! skipped by name without one.

#[path = "tidb/cluster.rs"]
mod cluster;
#[path = "tidb/corrections.rs"]
mod corrections;
#[path = "tidb/ids.rs"]
mod ids;
#[path = "tidb/jobs.rs"]
mod jobs;
#[path = "tidb/long_ddls.rs"]
mod long_ddls;
#[path = "tidb/merged_keys.rs"]
mod merged_keys;
#[path = "tidb/recording.rs"]
mod recording;
#[path = "tidb/replayed.rs"]
mod replayed;
#[path = "tidb/rows.rs"]
mod rows;
#[path = "tidb/setup.rs"]
mod setup;
