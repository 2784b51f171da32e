//! Reads what operators can change for all subtasks of a meta schema at once, so that idle
//! validators share one poll.

use std::collections::BTreeMap;

use dm_model::SubtaskId;
use dm_mysql::Result;
use dm_validation::record::{DifferenceCounts, Settings};

use super::{SETTINGS, ValidationStore, decode_settings, differences::parse_state};
use crate::fence::tables::{DEPARTURE, DIFFERENCE, VALIDATION};

/// The settings and the numbers of differences of all subtasks.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Overview {
    /// By task and source. Default settings are left out, so that a new subtask does not change the
    /// overview.
    settings: BTreeMap<(String, String), Settings>,
    differences: BTreeMap<(String, String), DifferenceCounts>,
    /// The tasks that have a pending departure.
    sweeping: Vec<String>,
}

impl Overview {
    /// Whether any source of the subtask's task has a departure whose rows a sweep has yet to
    /// delete.
    pub fn has_pending_departure(&self, subtask: &SubtaskId) -> bool {
        self.sweeping.iter().any(|task| task == subtask.task.as_str())
    }

    /// As [`ValidationStore::settings`].
    pub fn settings(&self, subtask: &SubtaskId) -> Settings {
        self.settings.get(&key(subtask)).cloned().unwrap_or_default()
    }

    /// As [`ValidationStore::difference_counts`].
    pub fn difference_counts(&self, subtask: &SubtaskId) -> DifferenceCounts {
        self.differences.get(&key(subtask)).copied().unwrap_or_default()
    }
}

impl ValidationStore {
    /// Reads the records of all subtasks in this store's meta schema.
    pub async fn overview(&mut self) -> Result<Overview> {
        type Row =
            (String, String, Option<String>, Option<u32>, bool, u64, i64, Option<String>, bool);

        let mut overview = Overview::default();
        let sql = format!(
            "SELECT task, source, {SETTINGS} FROM {} WHERE mode IS NOT NULL OR budget IS NOT NULL \
             OR is_stopped OR min_round > 0 OR urgent_until > UNIX_TIMESTAMP() \
             OR cutover IS NOT NULL OR is_cut_over",
            self.scope.table(VALIDATION)
        );

        for row in self.rows::<Row>(&sql).await? {
            let (task, source, mode, budget, is_stopped, min_pass, lease_seconds, ..) = row;
            let (.., cutover, is_cut_over) = row;
            let settings = decode_settings((
                mode,
                budget,
                is_stopped,
                min_pass,
                lease_seconds,
                cutover,
                is_cut_over,
            ))?;
            overview.settings.insert((task, source), settings);
        }

        let table = self.scope.table(DIFFERENCE);
        let sql = format!(
            "SELECT task, source, state, COUNT(*) FROM {table} GROUP BY task, source, state"
        );

        for (task, source, state, count) in self.rows::<(String, String, String, u64)>(&sql).await?
        {
            overview
                .differences
                .entry((task, source))
                .or_default()
                .count(parse_state(state)?, count);
        }

        let table = self.scope.table(DEPARTURE);
        let sql = format!("SELECT DISTINCT task FROM {table} WHERE state = 'pending' ORDER BY 1");
        overview.sweeping = self.rows(&sql).await?;

        Ok(overview)
    }
}

fn key(subtask: &SubtaskId) -> (String, String) {
    (subtask.task.as_str().to_owned(), subtask.source.as_str().to_owned())
}
