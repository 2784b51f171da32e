//! Validation as an operator sees it, with real processes and dmctl: no miss, no false alarm, no
//! stop of replication.

mod bad_input;
mod binary_defaults;
mod damage;
mod fixture;
mod random;
mod repair;
mod workload;
