//! The replicated state of a cluster, the commands that change it, and the scheduler that reads it.
//!
//! This crate owns what the masters agree on (members, workers, sessions, sources, tasks, owners
//! and their epochs, reported progress, binlog operators, table commands, shard-DDL locks,
//! cutovers, the proxies' routes, a small key-value space), and the rules for changing it. It does
//! not read a clock, a file or the network, and does not know who leads. Everything that a command
//! needs, even the time, is in its log entry. A command that cannot be carried out gets a typed
//! [`Rejection`] and changes nothing.
//!
//! `internals/control-plane.md` follows the commands of one failover.

pub mod apply;
pub mod command;
pub mod drill;
pub mod entry_metadata;
pub mod links;
pub mod master_health;
pub mod master_routes;
pub mod record;
pub mod rejection;
pub mod reply;
pub mod scheduler;
pub mod standing;
pub mod state;
pub mod verdicts;

pub use command::{Command, Entry, apply};
pub use entry_metadata::{ClientId, ClientSeq, EntryMetadata};
pub use rejection::Rejection;
pub use reply::{Applied, Reply, Touched};
pub use state::State;
