//! Source and target are equal after random histories, on servers of all versions.
//!
//! A history is generated from a seed ([`history`], [`layout`], [`ddl`], [`world`], [`column`]), made of the schema files
//! of an [`application`], or read from a script ([`step`]), and executed on two servers ([`play`]). [`regressions`]
//! executes the scripts of errors that were found before. [`switches`] lists known errors, and refusals that are correct.

#[path = "differential/application.rs"]
mod application;
#[path = "differential/column.rs"]
mod column;
#[path = "differential/compare.rs"]
mod compare;
#[path = "differential/constraints.rs"]
mod constraints;
#[path = "differential/ddl.rs"]
mod ddl;
#[path = "differential/fk_group.rs"]
mod fk_group;
#[path = "differential/fk_group_ddl.rs"]
mod fk_group_ddl;
#[path = "differential/guards.rs"]
mod guards;
#[path = "differential/hidden_keys.rs"]
mod hidden_keys;
#[path = "differential/history.rs"]
mod history;
#[path = "differential/keys.rs"]
mod keys;
#[path = "differential/layout.rs"]
mod layout;
#[path = "differential/partitions.rs"]
mod partitions;
#[path = "differential/play.rs"]
mod play;
#[path = "differential/random.rs"]
mod random;
#[path = "differential/regressions.rs"]
mod regressions;
#[path = "differential/settings.rs"]
mod settings;
#[path = "differential/shards.rs"]
mod shards;
#[path = "differential/sql_file.rs"]
mod sql_file;
#[path = "differential/step.rs"]
mod step;
#[path = "differential/switches.rs"]
mod switches;
#[path = "differential/target.rs"]
mod target;
#[path = "differential/task.rs"]
mod task;
#[path = "differential/undecided.rs"]
mod undecided;
#[path = "differential/versions.rs"]
mod versions;
#[path = "differential/workers.rs"]
mod workers;
#[path = "differential/world.rs"]
mod world;
