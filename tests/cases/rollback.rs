//! A rollback with real servers and processes.

mod change_log;
mod consent;
mod faults;
mod inheritance;
mod plan;
mod price;
mod schema;
mod silence;
mod tidb_servers;
mod values;
