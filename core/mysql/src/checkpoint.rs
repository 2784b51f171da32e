//! The SQL for DM's checkpoint in the target: reading it, making our progress from it, and keeping a trailing copy in it.
//!
//! dm-checkpoint decides; this module executes. Each write is one transaction, so a failure leaves the checkpoint as it was.

pub mod import;
pub mod tables;
pub mod trailing_copy;
