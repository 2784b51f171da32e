//! All SQL for sources and targets: connections, properties of servers, privileges of users, and the fence's
//! statements.
//!
//! dm-fence decides; this crate executes and returns what happened as values. It does not decode rows or binlog events.
//! Errors have the server's number and DM's code; `error_number` decides which errors may be retried.

pub mod binlog_gap;
pub mod blockers;
pub mod capabilities;
pub mod checkpoint;
pub mod connector;
pub mod consequences;
pub mod ddl_jobs;
pub mod error;
pub mod error_number;
pub mod facts;
pub mod fail_point;
pub mod fence;
pub mod foreign_keys;
pub mod gtid_check;
pub mod inspector;
pub mod liveness;
pub mod packet;
pub mod privileges;
pub mod probe;
pub mod redact;
pub mod replica;
pub mod replica_status;
pub mod schema;
pub mod scratch_schema;
pub mod script;
pub mod session_setup;
pub mod single_statement;
pub mod source_position;
pub mod text;
pub mod time_zone;
pub mod tls;
mod typed;
mod wire;
pub mod workaround;
pub mod xa;

pub use connector::Connector;
pub use error::Error;
pub use error_number::retry;
pub use facts::{Product, ServerFacts, facts};
pub use session_setup::Purpose;
pub use single_statement::SingleStatement;

pub type Result<T> = std::result::Result<T, Error>;
