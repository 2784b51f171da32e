//! Validation as an operator sees it, with real processes and dmctl: no miss, no false alarm, no stop of replication.

#[path = "validation/bad_input.rs"]
mod bad_input;
#[path = "validation/damage.rs"]
mod damage;
#[path = "validation/fixture.rs"]
mod fixture;
#[path = "validation/random.rs"]
mod random;
#[path = "validation/repair.rs"]
mod repair;
#[path = "validation/workload.rs"]
mod workload;
