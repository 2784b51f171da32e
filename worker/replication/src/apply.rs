//! Schedules transactions for the target. The engine's committer uses these parts, in this order:
//!
//! 1. The [`graph`] makes a transaction wait for the earlier ones that change the same rows. A
//!    transaction that waits for none is ready.
//! 2. Ready transactions form a [`batch`], which goes to one of the [`appliers`].
//! 3. When an applier acknowledges the commit, the graph releases the waiting transactions, and the
//!    [`watermark`] advances.
//!
//! [`fallback`] and [`contention`] decide what an applier does when the target refuses a batch.
//! internals/batches.md follows six transactions through these steps.

pub mod appliers;
pub mod batch;
pub(crate) mod concurrency;
pub mod contention;
pub(crate) mod ddl_scope;
pub mod fallback;
pub mod graph;
pub mod safe_mode;
pub mod watermark;
