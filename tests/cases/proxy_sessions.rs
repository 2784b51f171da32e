//! The crates of dm-proxy in the test's process, with real servers and without a master.

mod handle;
mod login;
mod state;
