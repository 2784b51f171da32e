//! The HTTP API, as clients of the original DM use it: with real processes, and with curl as the client.

#[path = "http_api/bad_input.rs"]
mod bad_input;
#[path = "http_api/cluster.rs"]
mod cluster;
#[path = "http_api/fixture.rs"]
mod fixture;
#[path = "http_api/gateway.rs"]
mod gateway;
#[path = "http_api/platforms.rs"]
mod platforms;
#[path = "http_api/schemathesis.rs"]
mod schemathesis;
#[path = "http_api/sources.rs"]
mod sources;
#[path = "http_api/tasks.rs"]
mod tasks;
#[path = "http_api/templates.rs"]
mod templates;
