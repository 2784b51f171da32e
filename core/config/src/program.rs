//! The TOML files and command-line flags of dm-master, dm-worker and dmctl.

mod address;
pub mod ctl;
mod effective;
pub mod flags;
pub mod logging;
pub mod master;
pub mod secrets;
pub mod server_tls;
mod toml_file;
pub mod traffic;
pub mod webhook;
pub mod worker;
