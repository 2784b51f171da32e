//! Source and target are equal after random histories, on servers of all versions.
//!
//! A history is generated from a seed ([`history`], [`layout`], [`ddl`], [`world`], [`column`]),
//! made of the schema files of an [`application`], or read from a script ([`step`]), and executed
//! on two servers ([`play`]). [`regressions`] executes the scripts of errors that were found
//! before. [`switches`] lists known errors, and refusals that are correct.

mod application;
pub(crate) mod column;
mod compare;
mod constraints;
mod ddl;
mod fk_group;
mod fk_group_ddl;
mod guards;
mod hidden_keys;
mod history;
mod keys;
mod layout;
mod partitions;
mod play;
mod random;
mod regressions;
mod settings;
mod shards;
mod sql_file;
mod step;
mod switches;
mod target;
mod task;
mod undecided;
mod versions;
mod workers;
mod world;
