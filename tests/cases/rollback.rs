//! A rollback with real servers and processes.

mod change_log;
mod faults;
mod schema;
