//! The report of `transfer-leader`, as dmctl and the console show it.
//!
//! The command also serves as a failover drill: each `DrillItem` says what has become of one
//! worker, subtask or shard-DDL lock under the new leader.

use std::collections::BTreeMap;

use dm_model::human;

use crate::pb::{DrillItem, TransferLeaderResponse};

impl TransferLeaderResponse {
    /// The lines of the report, without the verdict. Empty if the leadership has not moved.
    pub fn report(&self) -> Vec<String> {
        if self.new_leader.is_empty() {
            return Vec::new();
        }

        let transfer = format!(
            "The leader is now {} (before: {}). Metadata writes paused for {:.0} ms.",
            self.new_leader, self.old_leader, self.write_gap_ms
        );
        let line = |title: &str, items: &[DrillItem]| match (self.checked, items) {
            (false, _) => format!("{title}: not checked"),
            (true, []) => format!("{title}: none"),
            (true, _) => format!("{title}: {}", by_outcome(items)),
        };

        vec![
            transfer,
            line("Workers", &self.workers),
            line("Subtasks", &self.subtasks),
            line("Shard-DDL locks", &self.locks),
        ]
    }
}

/// Counts each outcome and names its first items. Failures come first.
fn by_outcome(items: &[DrillItem]) -> String {
    let mut groups = BTreeMap::<_, Vec<&str>>::new();
    for item in items {
        groups.entry((!item.failed, &item.outcome)).or_default().push(&item.name);
    }

    let clauses = groups.iter().map(|((_, outcome), names)| {
        format!("{} {outcome} ({})", human::count(names.len()), human::short_list(names))
    });

    clauses.collect::<Vec<_>>().join("; ")
}
