//! What reading a source's binlog involves besides rows: sessions, savepoints, XA, operator rules and reconnects.

pub mod binlog_operator;
pub mod ddl_session;
pub mod query_text;
pub mod reconnect;
pub mod savepoints;
pub mod xa;
