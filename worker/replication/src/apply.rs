//! Schedules transactions for the target: the [`graph`] orders those that conflict, ready ones form
//! a [`batch`] for one of the [`appliers`], and the [`watermark`] follows their commits.
//! [`fallback`] and [`contention`] decide what an applier does when the target refuses a batch.

pub mod appliers;
pub mod batch;
pub(crate) mod concurrency;
pub mod contention;
pub(crate) mod ddl_scope;
pub mod fallback;
pub mod graph;
pub mod safe_mode;
pub mod watermark;
