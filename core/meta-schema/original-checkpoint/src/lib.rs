//! The checkpoint that the original DM ("DM" in this crate) keeps in the target: what it means, and
//! when a task can resume from it (coming-from-dm.md).
//!
//! Read in this order: [`stored`] (what DM leaves), [`order`] (of its locations), [`plan`] (what a
//! start does with it), [`handover`] (what it leaves to the worker), [`replay`] (changes that DM
//! may have written already), [`table_info`] (definitions in DM's format). There is no I/O here.

pub mod handover;
pub mod order;
pub mod plan;
pub mod replay;
pub mod stored;
pub mod table_info;
