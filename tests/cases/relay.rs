//! The relay log, with real servers and processes. Sources purge their binlogs, so only the relay log can make a test pass.

#[path = "relay/commands.rs"]
mod commands;
#[path = "relay/fixture.rs"]
mod fixture;
#[path = "relay/history.rs"]
mod history;
#[path = "relay/reading.rs"]
mod reading;
#[path = "relay/renamed.rs"]
mod renamed;
#[path = "relay/survival.rs"]
mod survival;
