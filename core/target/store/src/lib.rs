//! The tables that DM keeps in the target's meta schema, and the fenced connections that write them.

pub mod ddl_jobs;
pub mod fail_point;
pub mod fence;
pub mod original_checkpoint;
pub mod source_position;
pub mod validation;
