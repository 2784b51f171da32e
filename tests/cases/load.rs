//! `task-mode: load` and `load&sync`, with dumps that the real tools have written.

#[path = "load/bad_input.rs"]
mod bad_input;
#[path = "load/commands.rs"]
mod commands;
#[path = "load/differential.rs"]
mod differential;
#[path = "load/fixture.rs"]
mod fixture;
#[path = "load/generated.rs"]
mod generated;
#[path = "load/positions.rs"]
mod positions;
#[path = "load/resume.rs"]
mod resume;
#[path = "load/tools.rs"]
mod tools;
