//! The crates of dm-proxy in the test's process, with real servers and without a master.

#[path = "proxy_sessions/handle.rs"]
mod handle;
#[path = "proxy_sessions/login.rs"]
mod login;
#[path = "proxy_sessions/state.rs"]
mod state;
