//! The client connections of dm-proxy: forwards their bytes, holds them between transactions, and moves them to the
//! other server (ADR 83). It knows no master; a [`Handle`] gives the orders.
//!
//! ```no_run
//! # use dm_proxy_gate::{Hold, Side};
//! # async fn cut_over(handle: dm_proxy_sessions::Handle, hold: Hold, programs: dm_proxy_protocol::Programs) {
//! handle.prepare(hold.policy);
//! let census = handle.survey(hold.policy, programs).await;
//! match handle.hold(hold).await {
//!     Ok(_) => handle.forward(Side::Target), // once the target has all rows
//!     Err(_) => handle.forward(Side::Source),
//! }
//! # }
//! ```

mod error;
mod handle;
pub mod login;
mod options;
mod pump;
mod registry;
mod report;
mod service;
mod session;
mod socket;
mod standby;
mod ticket;

pub use handle::{Handle, Held};
pub use options::{Options, Recorder};
pub use report::{Counters, Obstacle, Report};
pub use service::Service;
