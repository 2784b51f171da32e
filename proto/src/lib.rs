//! The wire formats: generated messages and services, and their conversions to the types of
//! `dm-model`. No other crate converts them.
//!
//! * [`pb`] — between dmctl or other clients and a master. Names and field names are DM's: they
//!   appear in the JSON.
//! * [`session`] — a worker's stream to the leader.
//! * [`proxy`] — a dm-proxy's stream to the leader.
//! * [`meta`] — the replicated key-value store.
//! * [`raft`] — between masters. [`raftlog`] — log entries and snapshots on disk.
//!
//! Where a message has a state or a position as text, a method of the message returns it typed, and
//! clients decide by that method. It returns `None` if the field is empty, or has a word that only
//! a newer version knows.
//!
//! Compatibility: fields are only added, with new numbers; a removed field is reserved.

pub mod cached_status;
pub mod cluster;
pub mod convert;
pub mod cutover;
mod drill;
pub mod error_text;
pub mod insight;
pub mod json;
mod pass_through;
pub mod progress;
pub mod state;
pub mod statements;
pub mod text;
pub mod validation;
mod words;
pub mod workload;

/// dmctl and masters.
pub mod pb {
    #![allow(unreachable_pub, clippy::all)]
    tonic::include_proto!("pb");
}

/// Our own packages, nested as their names are so that generated paths resolve.
mod dm {
    /// Workers and the leader.
    pub mod session {
        #![allow(unreachable_pub, clippy::all)]
        tonic::include_proto!("dm.session");
    }

    /// Proxies and the leader.
    pub mod proxy {
        #![allow(unreachable_pub, clippy::all)]
        tonic::include_proto!("dm.proxy");
    }

    /// The replicated key-value space.
    pub mod meta {
        #![allow(unreachable_pub, clippy::all)]
        tonic::include_proto!("dm.meta");
    }

    /// Master and master.
    pub mod raft {
        #![allow(unreachable_pub, clippy::all)]
        tonic::include_proto!("dm.raft");
    }

    /// The codec of log entries, commands and snapshots.
    pub mod raftlog {
        #![allow(unreachable_pub, clippy::all)]
        tonic::include_proto!("dm.raftlog");
    }
}

pub use dm::{meta, proxy, raft, raftlog, session};
pub use pass_through::PassedOn;

/// Descriptors of all messages, as an encoded `FileDescriptorSet`.
pub const DESCRIPTORS: &[u8] = include_bytes!(concat!(env!("OUT_DIR"), "/descriptors.bin"));
/// The same with the comments of the `.proto` files.
pub const COMMENTED_DESCRIPTORS: &[u8] =
    include_bytes!(concat!(env!("OUT_DIR"), "/commented-descriptors.bin"));

/// The connection attribute by which a proxy marks its logins. Its value is the UUID and the
/// address of the proxy's `Hello`, separated by a space.
pub const PROXY_ATTRIBUTE: &str = "dm_proxy";

/// The largest message a client, a worker or a master may send. Commands are limited to 1 MiB at
/// the API.
pub const MAX_MESSAGE_BYTES: usize = 32 * 1024 * 1024;
/// The largest answer of a master to a client. `config export` returns all source files, and each
/// may have a bundle of certificates.
pub const MAX_ANSWER_BYTES: usize = 1024 * 1024 * 1024;
