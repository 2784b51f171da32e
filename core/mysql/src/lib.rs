//! All SQL for sources and targets: connections, properties of servers, privileges of users, and the fence's
//! statements.
//!
//! The crate dm-fence has the fence's logic; this crate executes and returns what happened as values. It does not
//! decode rows or binlog events. Errors have the server's number and DM's code; `error_number` decides which errors may
//! be retried.

pub mod catalog;
pub mod connector;
pub mod error;
pub mod error_number;
pub mod facts;
pub mod inspector;
pub mod query;
pub mod source;
pub mod text;
pub mod tls;
mod wire;

pub use catalog::{capabilities, foreign_keys, privileges, probe, schema, scratch_schema};
pub use connector::{Connector, liveness, packet_buffers, password, session_setup, session_setup::Purpose};
pub use error::{Error, redact, workaround};
pub use error_number::retry;
pub use facts::{Product, ServerFacts, facts};
pub use query::{packet, pipeline, script, single_statement, single_statement::SingleStatement};
pub use source::{binlog_gap, blockers, consequences, gtid_check, replica, replica_status, time_zone, xa};

pub type Result<T> = std::result::Result<T, Error>;
