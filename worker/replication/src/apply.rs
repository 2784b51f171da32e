//! Schedules transactions for the target: the [`graph`] orders those that conflict, ready ones form a [`batch`] for one
//! of the [`appliers`], and the [`watermark`] follows their commits.
//!
//! An *applier* is a target connection, and a *batch* is a group of source transactions that it commits together. The
//! *watermark* is the point in the binlog up to which everything is committed, where a restart resumes.

pub mod appliers;
pub mod batch;
pub(crate) mod concurrency;
pub(crate) mod ddl_scope;
pub mod graph;
pub mod safe_mode;
pub mod watermark;
