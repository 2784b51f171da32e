//! The client for MySQL, MariaDB and TiDB: connections, properties of servers, their catalogs, and
//! privileges of users.
//!
//! A [`Connector`] opens connections whose session is set up for a [`Purpose`], and [`ServerFacts`]
//! describes the server. An [`Error`] has the server's number and DM's code; [`error_number`]
//! decides which errors may be retried. The crate decodes no rows, and knows none of DM's own
//! tables: those are in dm-store.

pub mod catalog;
pub mod change_log;
pub mod connection_limit;
pub mod connector;
pub mod error;
pub mod error_number;
pub mod facts;
pub mod inspector;
pub mod query;
pub mod read_replica;
pub mod replica_status;
pub mod source;
pub mod text;
pub mod tidb_servers;
pub mod tls;
mod wire;

pub use catalog::{
    capabilities, foreign_keys, grants, inquiry, presence, schema, scratch_schema,
    selected_schemas::SelectedSchemas,
};
pub use connector::{
    Connector,
    abortable::Abortable,
    addresses, liveness, packet_buffers, password, session_setup,
    session_setup::{BEGIN, Purpose},
    spares::{Borrowed, Spares},
};
pub use error::{Error, redact, workaround};
pub use error_number::retry;
pub use facts::{Product, ServerFacts, ServerIdentity, facts};
pub use query::{
    large_rows::LargeRows,
    packet, pipeline,
    reader::{Packets, Reader},
    script, single_statement,
    single_statement::SingleStatement,
};
pub use source::{binlog_gap, blockers, consequences, gtid_check, replica, time_zone, xa};

pub type Result<T> = std::result::Result<T, Error>;
