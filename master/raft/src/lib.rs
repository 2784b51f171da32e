//! Consensus among dm-masters: openraft on RocksDB, with the state machine of `dm-state`.
//!
//! This crate owns the log and the snapshots on disk, the messages between masters, and [`Node`],
//! which the master process uses. Apart from the simulation, no other crate uses openraft or
//! RocksDB. The master process decides what to propose, and runs the leader's background tasks.
//!
//! A failed write, damaged data or an unknown command stops the node for good
//! ([`node::Node::fatal`]). Without a majority proposals fail; their error says whether the command
//! may be sent again.
//!
//! Start with `node.rs`. A command passes through `node/propose.rs`, `log_store.rs`, `network.rs`
//! and `state_machine.rs`. The modules use these terms besides those of the Raft paper:
//!
//! - A store is in `<data-dir>/raft`. It has a random UUID, so a master that has lost its disk
//!   comes back with a different store.
//! - A *vote* is openraft's pair of a term and a node id, Raft's `currentTerm` and `votedFor`. It
//!   is committed once a majority has granted it, and then it names the leader.
//! - A *pre-vote* asks the other masters whether they would grant a vote, without raising the term.
//! - To *purge* is to delete log entries that a snapshot covers.
//! - Raft's *membership* lists the voters and learners.

pub mod backup;
pub mod codec;
pub mod disaster_recovery;
mod disk;
pub mod early_election;
mod entry_codec;
pub mod error;
mod keys;
pub mod log_store;
mod network;
pub mod node;
pub mod parts;
pub mod pre_vote_delay;
mod snapshot_store;
mod state_machine;
pub mod types;
mod wire;

pub use backup::{Backup, BackupError};
pub use error::{Corrupt, Error};
pub use node::{Node, ProposeError};
pub use state_machine::StateChange;
pub use types::MasterNode;
