//! What a subtask stores in the meta tables under the fence, mostly one module per table.

pub mod chunk;
pub mod copy_incident;
pub mod current_table_def;
pub mod deferred_index;
pub mod departure;
pub mod kept_rows;
pub mod merged_table;
pub mod prepared_xa;
pub mod row_owner;
pub mod selection;
pub mod stream;
pub mod synced_object;
pub mod table_check;
pub mod table_copy;
pub mod table_def;
pub mod table_stream;
pub mod task_fact;
