//! `ignore-columns` with real servers. Every byte that DM sends to the target is searched for the
//! ignored values.

mod commands;
mod files;
mod fixture;
mod replication;
