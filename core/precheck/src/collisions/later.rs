//! Finds tables that the application creates on all shards while the task runs, and that look like
//! reference tables. `dmctl migrate` uses it to warn the user. With a shard column such tables
//! cause no duplicate key, so only a sample of their rows can reveal them.
//!
//! The target's tables are listed periodically; each listing is a round here. A new table is empty
//! at first, and reaches the shards one after the other. So it is sampled repeatedly: in its rounds
//! 1, 2, 4, 8 and so on.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use dm_config::SubtaskConfig;
use dm_model::TableName;
use dm_mysql::{Connector, Purpose, Result, SelectedSchemas};
use futures::future::join_all;
use tokio::time::{sleep, timeout};

use super::{
    advice::{self, Suspect},
    examine, merged,
};
use crate::{gather, verdict::Finding};

/// How often the target's tables are listed.
const INTERVAL: Duration = Duration::from_secs(10);

/// Watches the target of a merge for new tables.
pub struct LaterTables {
    subtasks: Vec<SubtaskConfig>,
    /// Target tables that need no further sample.
    settled: BTreeSet<TableName>,
    /// In how many rounds each other table has been listed.
    ages: BTreeMap<TableName, u64>,
}

impl LaterTables {
    /// `sampled` are the target tables that a precheck has just sampled.
    pub fn new(subtasks: Vec<SubtaskConfig>, sampled: BTreeSet<TableName>) -> Self {
        Self { subtasks, settled: sampled, ages: BTreeMap::new() }
    }

    /// Waits for the next round, and returns a finding if tables look like copies. Each table is
    /// reported once. A server that fails is asked again in a later round.
    pub async fn next_round(&mut self) -> Option<Finding> {
        sleep(INTERVAL).await;
        let listed = timeout(gather::LIMIT, target_tables(&self.subtasks)).await.ok()?.ok()?;
        self.ages.retain(|table, _| listed.contains(table));

        let mut due = BTreeSet::new();
        for table in listed.difference(&self.settled) {
            let age = self.ages.entry(table.clone()).or_default();
            *age += 1;
            due.extend(age.is_power_of_two().then(|| folded(table)));
        }
        // Returns if no table is due.
        due.first()?;

        let is_due = |target: &TableName| due.contains(&folded(target));
        let mut reads = Vec::new();
        for subtask in &self.subtasks {
            reads.push(gather::selected_tables(subtask, &is_due));
        }

        let seen = join_all(reads).await;
        let tables = merged::all(&seen);
        let (mut suspects, _unchecked) = examine(&self.subtasks, &tables).await;
        suspects.retain(Suspect::may_be_reference);

        let reported: BTreeSet<_> = suspects.iter().map(|one| folded(one.table.target)).collect();
        self.settled.extend(listed.into_iter().filter(|table| reported.contains(&folded(table))));
        advice::while_running(&suspects)
    }
}

/// The target may store names in lower case.
fn folded(name: &TableName) -> TableName {
    TableName::new(name.schema.to_lowercase(), name.table.to_lowercase())
}

/// The tables of the databases that routes lead to.
async fn target_tables(subtasks: &[SubtaskConfig]) -> Result<BTreeSet<TableName>> {
    let Some(first) = subtasks.first() else { return Ok(BTreeSet::new()) };
    let is_routed = |name: &str| {
        first.routes.iter().any(|route| route.target_schema.eq_ignore_ascii_case(name))
    };

    let mut conn = Connector::new(&first.target, Purpose::Check).connect().await?;
    let schemas = SelectedSchemas::matching(&mut conn, is_routed).await?;
    let entries = schemas.table_names(&mut conn).await?;
    let _closed = conn.disconnect().await;

    Ok(entries.into_iter().filter(|entry| entry.is_table()).map(|entry| entry.name).collect())
}
