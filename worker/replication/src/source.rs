//! What reading a source's binlog involves besides rows: sessions, savepoints, XA, operator rules
//! and reconnects.

pub mod binlog_operator;
pub(crate) mod ddl_session;
pub mod query_text;
pub mod reconnect;
pub(crate) mod savepoints;
pub mod xa;
