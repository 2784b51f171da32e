//! Roles, sessions, member authentication and the audit log, with real processes.

#[path = "access/browsers.rs"]
mod browsers;
#[path = "access/certificates.rs"]
mod certificates;
#[path = "access/fixture.rs"]
mod fixture;
#[path = "access/migrate.rs"]
mod migrate;
#[path = "access/proxies.rs"]
mod proxies;
#[path = "migrate/fixture.rs"]
#[allow(dead_code, reason = "shared with the tests of migrate")]
mod shop;
#[path = "access/tokens.rs"]
mod tokens;
