//! dm-master: takes requests, keeps the cluster's state together with the other masters, and tells
//! workers what to run when it leads.
//!
//! Owns the process: flags, ports, forwarding, the leader's duties, and the API of dmctl. dm-state
//! decides what may change and how; dm-raft makes the masters agree. If it cannot start, it prints
//! an error with a code and what to do.

mod api;
pub mod authorization;
pub mod boot;
pub mod cluster;
mod console;
pub mod context;
mod cutover;
pub mod error;
pub mod flags;
pub mod forward;
mod grpc;
mod http;
mod jobs;
pub mod leader;
pub mod leader_state;
pub mod metrics;
mod tables;

pub use boot::{BootOptions, RunningMaster};
pub use error::Error;
pub use grpc::audit::summary as audit_summary;
