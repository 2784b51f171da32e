//! Simulation of the control plane: Raft, the state machine, the scheduler and the session protocol
//! in one thread, with simulated time, network, disks, workers and target. One seed determines
//! everything.
//!
//! [`cutover`] is a second, smaller simulation on the same executor.
//!
//! docs/development/proofs.md describes which parts are production code, which are reimplemented,
//! and how to replay a seed.

pub mod campaign;
pub mod checkers;
pub mod client;
pub mod cutover;
pub mod disk;
pub mod history;
pub mod leader;
pub mod log_store;
pub mod master;
pub mod mutants;
pub mod nemesis;
pub mod network;
pub mod operator;
pub mod raft_network;
pub mod rng;
pub mod runtime;
pub mod state_machine;
pub mod stream;
pub mod target;
pub mod types;
pub mod worker;
pub mod world;
