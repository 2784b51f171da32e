//! The validator: compares a subtask's source tables with their target tables while both are written to.
//!
//! It is the I/O layer around [`dm_validation`], and docs/internals/validation.md explains its rule. It has its own
//! connections and binlog stream, and writes only its meta tables. No failure here reaches replication.

mod handle;

pub use self::handle::{Applied, Handle, Inbox};
