//! The MySQL protocol as dm-proxy sees it: where commands and responses end, what state a session
//! has, and how that state moves to another server (ADR 83). Clients and servers may be hostile:
//! nothing panics, and memory is bounded.
//!
//! ```
//! use dm_proxy_protocol::{Dialect, IdleTransactions, Pin, SessionTracker};
//!
//! let mut session = SessionTracker::new(0, Dialect::of("8.4.3"), None);
//! let mut to_server = Vec::new();
//! session.on_client(&mut &b"\x06\0\0\0\x03BEGIN"[..], &mut to_server, &|id| id)?;
//! session.on_server(&mut [7, 0, 0, 1, 0, 0, 0, 3, 0, 0, 0])?;
//! assert_eq!(session.pin(IdleTransactions::Wait), Some(Pin::IdleTransaction));
//! # Ok::<(), dm_proxy_protocol::Violation>(())
//! ```

mod diagnostics;
mod dialect;
mod error;
pub mod handshake;
mod link;
pub mod packet;
mod prepared;
mod request;
mod response;
mod session;
mod settings;
mod snapshot;
mod sql;
mod standby;
#[cfg(test)]
mod tests;

pub use dialect::Dialect;
pub use error::{Error, Pin, Untracked, Violation};
pub use link::{Link, trial};
pub use session::{Executed, IdleTransactions, Intent, SessionTracker, Step};
pub use snapshot::Snapshot;
pub use sql::{Programs, XaStep};
pub use standby::Standby;
