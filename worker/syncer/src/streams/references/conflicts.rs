//! Reports this source's copies of reference tables that give a referenced id another unique value
//! than the target. Their shards' child rows mean something else there.
//!
//! A new shard fills its reference copy some time after it has created it, so each copy is compared
//! at doubling intervals. This is an early warning; the cutover makes its own comparison.
//!
//! For example, id 3 is `'EUR'` in the copy and `'USD'` in the target.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use dm_copies::{Located, Obstacle};
use dm_model::{
    Argument, TableName,
    error::{Chain, Class, Code, Level, Report, Retry, Scope},
};
use dm_mysql::{Result, inspector::Inspector};
use dm_rules::reference::Role;
use dm_subtask::ownership::Ownership;
use tokio::time::{Instant, sleep};
use tracing::{debug, warn};

use super::{
    empty::EmptyOrigins,
    listing::{Listed, list},
};
use crate::table_copy::reference::{SOURCE, TARGET, connect};

/// The shortest pause between two comparisons.
pub(super) const PAUSE: Duration = Duration::from_secs(3);
pub(super) const MAX_PAUSE: Duration = Duration::from_secs(600);
/// A pause lasts at least this many times as long as the work before it.
pub(super) const REST_FACTOR: u32 = 9;

const CONFLICT: Code = Code::new(
    63301,
    Class::SyncUnit,
    Scope::Upstream,
    Level::High,
    "Give the rows the origin's ids in that shard, also in the child tables. With a shard column, \
     repeat `dmctl migrate` with `--reference-tables '!TABLE'` instead, which keeps each shard's \
     rows.",
);

/// What is known about one copy.
struct Watched {
    since: Instant,
    due: Instant,
    conflict: Option<String>,
    /// The previous comparison has found a conflict too, so it is unlikely to be a change that
    /// replication has yet to apply.
    is_confirmed: bool,
}

/// Never returns. It looks for empty origins too, which needs the same listing.
pub(super) async fn watch(ownership: Arc<Ownership>) {
    let mut watched = BTreeMap::new();
    let mut empty = EmptyOrigins::default();
    let mut servers = Vec::new();
    loop {
        let begun = Instant::now();
        let compared = compare_due(&ownership, &mut servers, &mut watched, &mut empty);
        if let Err(error) = Box::pin(compared).await {
            debug!(error = %Chain(&error), "cannot compare the copies of reference tables");
            servers.clear();
        }

        let confirmed = watched.values().filter(|copy| copy.is_confirmed);
        let conflicts = confirmed.filter_map(|copy| copy.conflict.clone()).collect();
        ownership.context.cell.update(|view| {
            view.progress.reference_conflicts = conflicts;
            view.progress.empty_origins = empty.warnings();
        });

        sleep(PAUSE.max(begun.elapsed() * REST_FACTOR)).await;
    }
}

async fn compare_due(
    ownership: &Ownership,
    servers: &mut Vec<Inspector>,
    watched: &mut BTreeMap<TableName, Watched>,
    empty: &mut EmptyOrigins,
) -> Result<()> {
    if servers.is_empty() {
        *servers = connect(ownership).await?;
    }

    let mut copies = list(&ownership.config, servers, SOURCE).await?;
    Box::pin(empty.look(ownership, servers, &copies)).await?;

    copies.retain(|copy| copy.role == Role::Copy);
    watched.retain(|name, _| copies.binary_search_by(|copy| copy.table.name.cmp(name)).is_ok());

    for copy in copies {
        let now = Instant::now();
        let new = Watched { since: now, due: now, conflict: None, is_confirmed: false };
        let known = watched.entry(copy.table.name.clone()).or_insert(new);
        if known.due > now {
            continue;
        }

        // Set first, so that a copy that cannot be read does not hold back the others.
        known.due = now + known.since.elapsed().min(MAX_PAUSE);
        let conflict = conflict(ownership, servers, &copy).await?;
        let is_confirmed = conflict.is_some() && known.conflict.is_some();
        if is_confirmed && !known.is_confirmed {
            warn!(error = conflict, "a copy of a reference table has other ids");
        }

        if conflict.is_some() {
            known.due = now;
        }
        known.conflict = conflict;
        known.is_confirmed = is_confirmed;
    }

    Ok(())
}

async fn conflict(
    ownership: &Ownership,
    servers: &mut [Inspector],
    copy: &Listed,
) -> Result<Option<String>> {
    let side = copy.table.side(servers).await?;
    // A conflict needs two unique keys: the id, and the value that it stands for.
    if side.is_none_or(|side| side.table_def.unique_keys().count() < 2) {
        return Ok(None);
    }

    let target = &copy.target;
    let found = dm_copies::obstacle(servers, &Located::new(TARGET, target), &copy.table).await?;
    let Some(obstacle @ Obstacle::Reassigns { .. }) = found else { return Ok(None) };

    let message = format!("compared with reference table {target}, {} {obstacle}", copy.label());
    let mut report = Report::new(CONFLICT, Retry::Never, message);
    if ownership.rules.router.has_shard_columns() {
        report.workaround = format!(
            "To keep each shard's rows, repeat `dmctl migrate` with `--reference-tables {}`.",
            format!("!{}.{}", target.schema, target.table).quoted()
        );
    }

    Ok(Some(report.to_string()))
}
