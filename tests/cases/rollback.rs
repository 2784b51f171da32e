//! A rollback with real servers and processes.

mod change_log;
mod consent;
mod faults;
mod plan;
mod schema;
