//! Schedules transactions for the target: the [`graph`] orders those that conflict, ready ones form
//! a [`batch`] for one of the [`appliers`], and the [`watermark`] follows their commits.

pub mod appliers;
pub mod batch;
pub(crate) mod concurrency;
pub(crate) mod ddl_scope;
pub mod graph;
pub mod safe_mode;
pub mod watermark;
