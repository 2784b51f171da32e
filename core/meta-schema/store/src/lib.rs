//! The tables that DM keeps in the target's meta schema, and the fenced connections that write
//! them.
//!
//! A worker calls [`fence::take_over`] to lock out earlier owners, and then writes rows and
//! progress together through a [`fence::Applier`]. dm-fence decides; this crate executes.
//! [`fence::tables`] defines all tables, [`validation`] stores the validator's results, and
//! [`original_checkpoint`] reads and writes the tables of the original DM. [`repair_fence`] is the
//! only table in a former source, where a rollback by comparison writes.

pub mod cutover_id;
pub mod ddl_jobs;
mod error;
pub mod fail_point;
pub mod fence;
pub mod original_checkpoint;
pub mod repair_fence;
pub mod source_position;
pub mod validation;

pub use error::{CORRUPT_META, StoreError};
