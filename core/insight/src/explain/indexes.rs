//! Explains the last stage of the full copy, in which the target builds the deferred secondary
//! indexes.

use std::time::Duration;

use dm_model::{TableName, human::duration};

use super::bottleneck::{Bottleneck, Cause};

/// An ALTER TABLE that adds the deferred indexes of one table.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct IndexBuild {
    pub indexes: Vec<String>,
    pub elapsed: Duration,
    /// `None` if the target does not report it.
    pub percent: Option<u64>,
    /// As in the target's processlist.
    pub state: String,
    /// The connections that may hold the metadata lock for which it waits.
    pub blockers: Vec<String>,
}

pub(super) fn explain(
    n_done: u64,
    n_tables: u64,
    running: &[(TableName, IndexBuild)],
) -> Bottleneck {
    if let Some((table, build)) = running.iter().find(|(_, build)| !build.blockers.is_empty()) {
        let summary =
            format!("The index build of {table} waits for a metadata lock in the target.");
        let advice =
            format!("Commit or kill the open transaction of {}.", build.blockers.join(" or "));
        return Bottleneck::new(Cause::Ddl, summary).advise(advice);
    }

    let mut summary = format!(
        "All rows are copied, and the target is building secondary indexes (tables done: {n_done} \
         of {n_tables})."
    );
    if let Some((table, build)) = running.iter().max_by_key(|(_, build)| build.elapsed) {
        let percent =
            build.percent.map(|percent| format!(" and is {percent} % done")).unwrap_or_default();
        summary +=
            &format!(" The ALTER of {table} has run for {}{percent}.", duration(build.elapsed));
    }

    Bottleneck::new(Cause::Copy, summary)
}
