//! What the meta tables know about rows that did not come from a task's shards.
//!
//! A sweep deletes the rows of a merged table that no present shard has. That would also delete
//! *foreign* rows, such as those of another task or of an application. An `Obstacle` is a reason to
//! suspect that a table has some. The word has nothing to do with foreign keys.

use dm_model::TableName;
use dm_mysql::Result;
use dm_validation::{
    record::{Difference, OtherWriter, TableState, TableStatus},
    sweep::Obstacle,
};

use super::SweepStore;
use crate::{
    fence::{
        selection::other_tasks,
        tables::{DIFFERENCE, TABLE_CHECK, VALIDATION_TABLE},
    },
    validation::decode,
};

#[derive(Debug)]
pub struct ForeignRows {
    /// Each with its target table.
    pub obstacles: Vec<(TableName, Obstacle)>,
    /// The sources and their tables that replication has yet to compare and repair. That may
    /// explain an extra row.
    pub unchecked: Vec<(String, TableName)>,
}

impl SweepStore<'_> {
    pub async fn foreign_rows(&mut self) -> Result<ForeignRows> {
        let checks = self.select("source, src_schema, src_table", TABLE_CHECK, "").await?;
        let unchecked = checks
            .into_iter()
            .map(|(id, schema, table)| (id, TableName { schema, table }))
            .collect();

        let mut obstacles = Vec::new();
        for (target, task) in self.other_tasks().await? {
            obstacles.push((target, Obstacle::OtherTask(task)));
        }

        for text in self.select::<String>("status", VALIDATION_TABLE, "").await? {
            let status: TableStatus = decode(VALIDATION_TABLE, "status", &text)?;
            if status.other_writer == Some(OtherWriter::Seen) {
                obstacles.push((status.target, Obstacle::OtherWriter));
            } else if matches!(status.state, TableState::Different(_)) {
                obstacles.push((status.target, Obstacle::UnexplainedRows));
            }
        }

        // One difference per table in which validation has found a row that only the target has.
        // A row that a cascade has left does not count, unless an operator wants to keep it, or a
        // repair has refused it, which leaves a note.
        let extra = "AND state IN ('open', 'ignored') AND detail LIKE '%\"kind\":\"Extra\"%' \
                     AND NOT (state = 'open' AND note = '' \
                     AND detail LIKE '%\"is_left_by_cascade\":true%') \
                     GROUP BY source, src_schema, src_table";
        for text in self.select::<String>("MIN(detail)", DIFFERENCE, extra).await? {
            let difference: Difference = decode(DIFFERENCE, "detail", &text)?;
            obstacles.push((difference.target, Obstacle::UnexplainedRows));
        }

        Ok(ForeignRows { obstacles, unchecked })
    }

    /// Another task whose stored routes lead to `target`.
    pub async fn other_task(&mut self, target: &TableName) -> Result<Option<String>> {
        let name = target.to_string().to_lowercase();
        let mut others = self.other_tasks().await?.into_iter();
        let found = others.find(|(table, _)| table.to_string().to_lowercase() == name);

        Ok(found.map(|(_, task)| task))
    }

    async fn other_tasks(&mut self) -> Result<Vec<(TableName, String)>> {
        other_tasks(&mut self.conn, &self.config.meta_schema, self.config.id.task.as_str()).await
    }
}
