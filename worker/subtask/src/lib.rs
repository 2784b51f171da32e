//! What the units of a running subtask share: its assignment, its ownership of the target, and its
//! status.
//!
//! A unit starts from a [`context`], writes to the [`target`] under an [`ownership`], publishes its
//! [`status`], and returns an [`end`].

#![allow(clippy::result_large_err, reason = "an error comes once in a run")]

pub mod assignment;
pub mod config;
pub mod context;
pub mod counters;
pub mod end;
pub mod fail_point;
pub mod lock_client;
pub mod log_field;
pub mod owner_watch;
pub mod ownership;
pub mod schema_defaults;
pub mod selection;
pub mod source_connection;
pub mod start_queue;
pub mod status;

pub mod target;
pub mod validation;
