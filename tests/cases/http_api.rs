//! The HTTP API, as clients of the original DM use it: with real processes, and with curl as the
//! client.

mod bad_input;
mod cluster;
mod fixture;
mod gateway;
mod platforms;
mod schemathesis;
mod sources;
mod tasks;
mod templates;
