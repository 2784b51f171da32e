//! dm-worker: the process that copies and replicates data. It runs the subtasks that the DM-master
//! leader assigns to it.
//!
//! Read in this order: [`boot`] (starts the parts of the process), [`session`] (the stream to the
//! leader), [`supervisor`] (starts and stops subtasks until they are as the leader wants them),
//! [`unit`](mod@unit) (what a subtask does). Nothing on a worker's disk is needed: another worker
//! can continue without it.

#![allow(clippy::result_large_err, reason = "an error comes once in a run")]

mod api;
pub mod boot;
pub mod flags;
pub mod metrics;
mod proxy_certificates;
pub mod session;
mod signals;
pub mod supervisor;
pub mod unit;
