//! Source and target are equal after random histories, on servers of all versions.
//!
//! A history is generated from a seed ([`history`], [`ddl`], [`world`], [`column`]) or read from a script, and executed
//! on two servers ([`play`]). [`regressions`] executes the scripts of errors that were found before. [`switches`] lists
//! known errors, and refusals that are correct.

#[path = "differential/column.rs"]
mod column;
#[path = "differential/ddl.rs"]
mod ddl;
#[path = "differential/family.rs"]
mod family;
#[path = "differential/history.rs"]
mod history;
#[path = "differential/play.rs"]
mod play;
#[path = "differential/random.rs"]
mod random;
#[path = "differential/regressions.rs"]
mod regressions;
#[path = "differential/switches.rs"]
mod switches;
#[path = "differential/versions.rs"]
mod versions;
#[path = "differential/world.rs"]
mod world;
