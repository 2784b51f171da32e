//! The relay log: a copy of a source's binlog files in a folder or a bucket, which all tasks of the
//! source read.
//!
//! The copy has the source's file names and offsets, so checkpoints mean the same with and without
//! it, and two writers write the same bytes. A [`Reader`] continues at the source wherever the copy
//! ends or is damaged (ADR 60).
//!
//! `rules` decides without I/O. `service` runs the `writer`, which moves events from `upstream` to
//! the `store`.
//!
//! ```
//! let relay = dm_relay::Relay::default();
//! assert!(relay.status().is_none(), "it is disabled until `configure` is called");
//! ```

#![allow(clippy::result_large_err, reason = "an error ends a connection")]

mod adapter;
mod continuity;
mod error;
mod feed;
mod needs;
mod purge;
mod reader;
mod recovery;
mod relay;
mod rules;
mod service;
mod state;
mod store;
mod upstream;
mod writer;

pub use self::{
    error::Error,
    needs::Consumer,
    purge::Purged,
    reader::Reader,
    relay::Relay,
    rules::layout::folder_name,
    state::{Counters, Settings, Status},
    store::Space,
};
