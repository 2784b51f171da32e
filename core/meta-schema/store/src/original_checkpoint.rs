//! The SQL for the checkpoint tables of the original DM, the Go tool that this one replaces.
//! Importing its checkpoint lets this tool continue its tasks. Writing our progress back, as a
//! trailing copy, lets users switch back.
//!
//! dm-original-checkpoint decides; this module executes. Each write is one transaction, so a
//! failure leaves the checkpoint as it was.

pub mod import;
pub mod tables;
pub mod trailing_copy;
