//! What dmctl prints for people: the result of each command, the precheck's notices, and refused rows.
//!
//! With real servers, a master, a worker and dmctl. `--nocapture` shows the transcript.

#[path = "terminal/commands.rs"]
mod commands;
#[path = "terminal/fixture.rs"]
mod fixture;
#[path = "terminal/precheck.rs"]
mod precheck;
#[path = "terminal/refused_rows.rs"]
mod refused_rows;
