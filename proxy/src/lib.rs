//! dm-proxy: the process between an application and its database, which moves open connections at a
//! cutover.
//!
//! `leader` receives directives and questions, and `gatekeeper` applies them to the sessions. The
//! sessions depend on neither, so traffic flows without a master. `store` keeps the side for the
//! next process, and `handover` gives that process the ports.

mod accounts;
mod boot;
mod flags;
mod gatekeeper;
mod handover;
mod leader;
mod metrics;
mod questions;
mod recording;
mod servers;
mod store;

pub use self::{boot::start, flags::Flags};
