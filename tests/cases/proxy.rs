//! dm-proxy as a process, with a real cluster and two real servers. `proxy_sessions` tests the
//! MySQL protocol.

mod application;
mod checklist;
mod clients;
mod cutovers;
mod exposure;
mod fixture;
mod holds;
mod lifecycle;
mod mirror_report;
mod restarts;
mod workload;
