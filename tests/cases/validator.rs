//! The validator against real servers, in the test's process: the situations in which its rule could go wrong.

#[path = "validator/fixture.rs"]
mod fixture;
#[path = "validator/intended.rs"]
mod intended;
#[path = "validator/pace.rs"]
mod pace;
#[path = "validator/recovery.rs"]
mod recovery;
#[path = "validator/scanner.rs"]
mod scanner;
#[path = "validator/tables.rs"]
mod tables;
#[path = "validator/timing.rs"]
mod timing;
