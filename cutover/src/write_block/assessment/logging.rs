//! Checks that a source's binlog shows the writes to the migrated tables. Replication reads them
//! there, and the proof that they have stopped does so too.

use std::collections::BTreeSet;

use dm_cutover_machine::{
    checklist::{Finding, Severity},
    rollback::Method,
};
use dm_mysql::{inspector::Inspector, source::unlogged};

use crate::{Migration, Result, Source, write_block::problem::BlockProblem};

/// The findings about those of `databases` that `server` may not log.
pub(super) async fn findings(
    migration: &Migration,
    source: &Source,
    server: &mut Inspector,
    databases: &BTreeSet<&str>,
) -> Result<Vec<Finding>> {
    if server.facts().is_tidb || !server.facts().log_bin {
        return Ok(Vec::new());
    }

    // A rollback by comparison reads all rows under the block. And a task may declare that nobody
    // writes to its unlogged databases. In these cases the operator decides.
    let is_acceptable = migration.options.rollback == Some(Method::Compare)
        || source.config.ignore_checking_items.iter().any(|item| item == "binlog_db");
    let severity = if is_acceptable { Severity::Blocks } else { Severity::Fatal };

    let finding = |problem: unlogged::Unlogged| {
        let mut values = problem.databases().clone();
        values.insert(source.side().to_string());
        BlockProblem::Unlogged { side: source.side(), problem }.to_finding(severity).about(values)
    };
    Ok(Box::pin(unlogged::find(server, databases)).await?.into_iter().map(finding).collect())
}
