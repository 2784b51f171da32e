//! dm-proxy as a process, with a real cluster and two real servers. `proxy_sessions` tests the
//! MySQL protocol.

mod application;
mod checklist;
mod clients;
mod cutovers;
mod exposure;
pub(crate) mod fixture;
mod holds;
mod lifecycle;
pub(crate) mod mirror_report;
mod restarts;
mod workload;
