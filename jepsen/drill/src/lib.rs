//! Fault-injection tests: a cluster in network namespaces, clients, a plan of faults, and checkers
//! that decide whether every guarantee was kept.
//!
//! These modules do no I/O: plans from seeds ([`plan`]), the record of operations ([`history`]),
//! the checkers ([`check`]), numbers ([`measurements`]) and the report ([`report`]). The others do:
//! namespaces ([`net`]), processes ([`nodes`], [`environment`]), clients ([`workload`]), samples
//! ([`samples`]), faults ([`nemesis`]), and the execution of a run ([`play`], [`run`]).
//! The profile [`restores`] has steps and an oracle of its own.
//! jepsen/README.md explains how to use it.

pub mod campaign;
pub mod check;
pub mod clock;
pub mod data;
pub mod environment;
pub mod history;
pub mod measurements;
pub mod nemesis;
pub mod net;
pub mod nodes;
pub mod plan;
pub mod play;
pub mod random;
pub mod report;
pub mod restores;
pub mod run;
pub mod samples;

pub mod workload;
