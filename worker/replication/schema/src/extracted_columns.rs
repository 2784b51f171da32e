//! Removes from a target table's definition the columns that its source tables do not have.
//!
//! With `extract-table`, for example, rows of `orders_07 (id)` arrive in `orders (id, shard)` with
//! `shard = '07'`. Row events lack `shard`, so it must be left out when the target table serves as
//! evidence for a source table's earlier definition.

use dm_ddl::table::Table;

/// A copy of `target` without the columns in `extracted`, the route's (column, value) pairs.
/// Indexes are unchanged.
pub fn without_extracted_columns(target: &Table, extracted: &[(String, String)]) -> Table {
    let mut table = target.clone();
    table.columns.retain(|column| {
        !extracted.iter().any(|(name, _)| name.eq_ignore_ascii_case(&column.name))
    });
    table
}
