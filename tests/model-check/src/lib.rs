//! The exhaustive model of replication under faults: it explores every interleaving of a small
//! system.
//!
//! There are two workers with one or two appliers each, a few transactions, a target and a leader.
//! All decisions are made by production code: that of the fence (`dm-fence`: takeover, verdicts,
//! committed-above sets, intents) and that of the engine (`dm-replication`: graph, batches,
//! appliers, watermark). The model simulates the environment: a target that locks, commits, dies
//! and loses data, connections that break, processes that stop. It checks S1 to S8 of the control
//! plane's design in every reachable state, and that a run can always end.
//! docs/development/proofs.md lists which rule is checked where.

pub mod applier;
pub mod cascades;
pub mod explore;
mod invariants;
mod leader;
pub mod rounds;
pub mod rules;
pub mod scenario;
pub mod streams;
pub mod takeover;
pub mod target;
pub mod task;
pub mod worker;
pub mod world;
