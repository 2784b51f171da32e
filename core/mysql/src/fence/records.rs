//! What a subtask stores in the meta tables under the fence, mostly one module per table.
//!
//! The *meta tables* are DM's own tables in the target. Each new *owner* (the worker that runs a subtask) gets a higher
//! *epoch*; the *fence* is an UPDATE in each transaction that requires this epoch, so a former owner cannot commit.

pub mod chunk;
pub mod current_table_def;
pub mod deferred_index;
pub mod kept_rows;
pub mod merged_table;
pub mod prepared_xa;
pub mod stream;
pub mod table_check;
pub mod table_copy;
pub mod table_def;
pub mod table_stream;
pub mod task_fact;
