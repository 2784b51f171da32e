//! The relay log, with real servers and processes. Sources purge their binlogs, so only the relay
//! log can make a test pass.

mod commands;
mod fixture;
mod history;
mod reading;
mod renamed;
mod survival;
