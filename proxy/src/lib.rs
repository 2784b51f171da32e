//! dm-proxy: the process between an application and its database, which moves open connections at a
//! cutover.
//!
//! `leader` receives directives and questions, and `gate_driver` applies them to the sessions. The
//! sessions depend on neither, so traffic flows without a master. `store` keeps the side for the
//! next process, and `handover` gives that process the ports.
//!
//! The proxy runs on the application's hosts, which are the most exposed ones. With a worker's
//! credential, one compromised web server would open every database of the cluster. So the proxy
//! has the role `proxy`, which is bound to one task and permits only the stream to the leader. No
//! other role includes that permission, so nobody deploys a stronger credential for convenience.
//! The proxy never receives DM's passwords or private keys.

mod accounts;
mod boot;
mod charsets;
mod flags;
mod gate_driver;
mod handover;
mod leader;
mod metrics;
mod questions;
mod recording;
mod servers;
mod store;

pub use self::{boot::start, flags::Flags};
