//! The parts of source and task files that are the same in all tests. Every server of the kit has
//! the user `dm`.

use std::fmt::Display;

/// The value of `from` or `target-database` for a server on this machine.
pub fn database(port: u16) -> String {
    database_at("127.0.0.1", port, "dm")
}

/// The same for another host or user. The password is always `dm`.
pub fn database_at(host: impl Display, port: u16, user: &str) -> String {
    format!("{{host: {host}, port: {port}, user: {user}, password: dm}}")
}

/// A source file. `from`: see [`database`].
pub fn source(id: &str, from: &str, by_gtid: bool) -> String {
    format!("source-id: {id}\nenable-gtid: {by_gtid}\nfrom: {from}\n")
}

/// The first lines of a task file. Its `mysql-instances` and their sections follow.
pub fn task_head(name: &str, mode: &str, target: &str) -> String {
    format!("name: {name}\ntask-mode: {mode}\nmeta-schema: dm_meta\ntarget-database: {target}\n")
}
