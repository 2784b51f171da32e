//! The tests with real servers and processes, with one module for each topic.
//!
//! They are one program, because each program compiles its own copy of the generic and async code
//! that it uses. All of them together run for hours, so `tests/run` selects a suite.

mod access;
mod addresses;
mod applications;
mod appliers;
mod batching;
mod browser;
mod bundle;
mod cluster;
mod columns;
mod console;
mod coverage;
mod cutover;
mod cutover_block;
mod cutover_checklist;
mod cutover_repair;
mod cutover_reverse;
mod differential;
mod dump;
mod expression;
mod fence;
mod helm;
mod http_api;
mod insight;
mod large_tables;
mod load;
mod managed;
mod many_tables;
mod masters;
mod matrix;
mod migrate;
mod passwords;
mod probes;
mod proof;
mod proxy;
mod proxy_sessions;
mod readiness;
mod relay;
mod retention;
mod rollback;
mod rounds;
mod servers;
mod sharded_app;
mod snapshot;
mod statements;
mod status;
mod sync;
mod table_defs;
mod terminal;
mod throttle;
mod tidb;
mod upgrade;
mod validation;
mod validator;
