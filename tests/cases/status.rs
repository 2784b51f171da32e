//! The output of `query-status`, `list-member` and `/metrics` in every state, and while parts of the system hang.
//!
//! With real servers, masters, workers and dmctl. The binaries must be built (`make build`).

#[path = "status/ask.rs"]
mod ask;
#[path = "status/fields.rs"]
mod fields;
#[path = "cluster/fixture.rs"]
#[allow(dead_code, reason = "shared with the cluster's cases, which need more of it")]
mod fixture;
#[path = "status/hung.rs"]
mod hung;
