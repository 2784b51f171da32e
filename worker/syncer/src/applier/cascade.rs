//! Runs the steps of a foreign key's cascade inside an applier's transaction. The binlog has no row
//! events for the child rows that `ON DELETE CASCADE` removes, so DM reads and changes them in the
//! target itself.
//!
//! A `Walk` yields the steps. A step may first read the affected child rows, from which the walk
//! derives the steps for their own children, and then writes. The applier calls `next_statement`
//! with the previous statement's result until it returns `None`.

use std::sync::Arc;

use dm_model::{TableName, TaskName, shell_word};
use dm_mysql::script::{LiteralRows, Script};
use dm_row::{
    cascade::{CascadeStep, Walk},
    sqlgen::Dml,
};
use dm_store::fence::SqlWrite;

#[derive(Debug, Clone)]
struct Cascade {
    walk: Walk,
    /// The step whose check is running.
    checking: Option<CascadeStep>,
    /// The step whose rows are being read.
    reading: Option<CascadeStep>,
}

/// The workaround if a step's check has found a row.
pub(super) fn workaround_of_check(task: &TaskName, parent: &TableName) -> String {
    format!(
        "A child row spells its foreign key differently from this row, and the target lacks the \
         collation that decides whether it cascades. Run `dmctl table copy {} {}`.",
        shell_word(task.as_str()),
        shell_word(&format!("{}.{}", parent.schema, parent.table))
    )
}

/// What an applier executes for a statement of a batch.
pub(super) fn statement(dml: Dml) -> SqlWrite {
    let script = dml.walk.map(|walk| {
        Arc::new(Cascade { walk: *walk, checking: None, reading: None }) as Arc<dyn Script>
    });
    SqlWrite { sql: dml.sql, script }
}

impl Script for Cascade {
    fn copy(&self) -> Box<dyn Script> {
        Box::new(self.clone())
    }

    fn next_statement(&mut self, rows: LiteralRows) -> Option<Vec<u8>> {
        if let Some(step) = self.reading.take().filter(|_| !rows.is_empty()) {
            self.walk.found(&step, &rows);
            return Some(step.write_sql());
        }

        if self.checking.is_none()
            && let Some(check) = self.checking.insert(self.walk.take_step()?).check_sql()
        {
            return Some(check);
        }

        let step = self.checking.take()?;
        let Some(read) = step.read_sql() else { return Some(step.write_sql()) };
        self.reading = Some(step);

        Some(read)
    }
}
