//! The checkpoint that the original DM ("DM" in this crate) keeps in the target: what it means, and
//! when a task can resume from it (special/coming-from-dm.md).
//!
//! Read in this order: [`stored`] (what DM leaves), [`order`] (of its locations), [`plan`] (what a
//! start does with it), [`handover`] (what it leaves to the worker), [`replay`] (changes that DM
//! may have written already), [`first_write`] (when a worker must update the checkpoint),
//! [`table_info`] (definitions in DM's format). There is no I/O here.
//!
//! A task may move here, back to DM, and here again, so either our progress rows or DM's checkpoint
//! may be newer. So that DM can resume, the worker keeps updating DM's checkpoint. This trailing
//! copy has our epoch in `table_info` of its global row, the row for the whole subtask. DM replaces
//! that value with every write, so a checkpoint without an epoch was written by DM. `start-task`
//! decides for all sources before it writes anything. The leader then converts the checkpoint into
//! progress rows, and workers resume only from those.

pub mod first_write;
pub mod handover;
pub mod order;
pub mod plan;
pub mod replay;
pub mod stored;
pub mod table_info;
