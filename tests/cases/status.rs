//! The output of `query-status`, `list-member` and `/metrics` in every state, and while parts of
//! the system hang.
//!
//! With real servers, masters, workers and dmctl. The binaries must be built (`make build`).

mod ask;
mod confirmed;
mod fields;
mod hung;
mod survival;
