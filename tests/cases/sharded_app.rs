//! An application on several servers, with reference tables, cascades and tenants that move, which
//! `dmctl migrate` merges.

mod cascades;
mod changed_command;
mod cutover;
mod fixture;
mod key_sample;
mod reverted_target;
mod task_changes;
mod tenant_moves;
