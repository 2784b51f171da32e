//! A deterministic simulation of merges (development/proofs.md, "Simulated lives").
//!
//! A *life* is the story of one task, whose tenants sign up, are upgraded, restored and moved, and
//! leave, while workers lag and crash. The product decides: the planner, the engine's plans for
//! DDL, the coordinator, the shard-DDL lock, the permit and the sweep's verdicts. This crate plays
//! the servers, whose tables are in memory, and the workers' I/O.
//!
//! Safety is checked after every turn of a worker. Then the faults stop, and every merged table
//! must become the union of its shards.
//!
//! ```
//! assert!(dm_merge_sim::live(1).is_ok());
//! ```

mod application;
mod coverage;
mod life;
mod limit;
mod oracle;
mod setup;
mod source;
mod store;
mod target;
mod worker;
mod world;

pub use self::{
    coverage::Coverage,
    life::{live, story},
    limit::AT_LIMIT,
    setup::Plot,
};
