//! Roles, sessions, member authentication and the audit log, with real processes.

mod browsers;
pub(crate) mod certificates;
pub(crate) mod fixture;
mod migrate;
mod owner;
mod proxies;
mod tokens;
