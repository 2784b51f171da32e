//! Translates the partition clauses of an ALTER TABLE.
//!
//! DROP, TRUNCATE and EXCHANGE PARTITION remove rows without logging them. So they are refused if the target may have
//! other rows in that partition than the source had.

use std::ops::Range;

use super::expression::mentions;
use super::refusal::{COPY_AGAIN, Refusal, Unsupported};
use super::rewrite::Rewrite;
use crate::alter::PartitionChange;
use crate::table::{Column, IndexOn, Table};

impl Rewrite<'_> {
    pub(super) fn partitions(&mut self, change: &PartitionChange, run: Range<usize>) -> Result<(), Refusal> {
        self.partition_options(run.clone());
        if let Some(table) = self.before.filter(|_| change.removes_rows() && !self.editor.is(run.end - 1, &["ALL"]))
            && let Some(kind) = self.places_rows_otherwise(table, change)
        {
            let what = format!("tell which rows the source has in a partition by {kind}");
            let reason =
                Unsupported::cannot(self.servers.target.product, &what, "partitioned-table/#partitioning-types");
            return Err(Refusal::Unsupported(Unsupported { advice: COPY_AGAIN.to_owned(), ..reason }));
        }
        if self.servers.is_to_tidb()
            && self.editor.is(run.start, &["REBUILD", "OPTIMIZE", "REPAIR", "CHECK", "ANALYZE"])
        {
            self.leave_out_clause(run);
        }
        Ok(())
    }

    /// The kind of partitioning, if the target may put a row into another partition than the source.
    fn places_rows_otherwise(&self, table: &Table, change: &PartitionChange) -> Option<&'static str> {
        let text = table.partitioning();
        // Only partitions by RANGE or LIST can be dropped, and their subpartitions go with them.
        let is_hashed = |word| mentions(&text, word) && !matches!(change, PartitionChange::Drop { .. });
        if self.servers.is_to_tidb() && (is_hashed("key") || is_hashed("linear")) {
            return Some("KEY or LINEAR HASH");
        }
        let mut columns: Vec<&Column> = table.columns.iter().filter(|it| mentions(&text, &it.name)).collect();
        if columns.is_empty() && is_hashed("key") {
            // `KEY ()` means the primary key, or a unique one.
            let parts = || table.unique_keys().flat_map(|key| &key.parts);
            let is_in_key = |column: &&Column| {
                parts().any(|part| matches!(&part.on, IndexOn::Column(name) if name.eq_ignore_ascii_case(&column.name)))
            };
            columns = table.columns.iter().filter(is_in_key).collect();
        }
        let has_substitute =
            |it: &&Column| self.compares_otherwise(table, it) || self.type_in_target(Some(table), it) != it.data_type;
        columns.iter().any(has_substitute).then_some("a column that has another collation or type in the target")
    }
}
