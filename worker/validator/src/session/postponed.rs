//! Tells the follower which tables' changes a cutover wants postponed (see
//! `dm_cutover::proof::unindexed`).
//!
//! In a table without a usable index, each lookup of a changed row is a table scan, which would
//! prolong the outage. The follower only counts postponed changes, and `validated`, the location
//! before which all changes are compared, stays before the first of them.

use std::collections::BTreeSet;

use dm_model::{TableName, human};
use tracing::info;

use super::{JobKind, Session};

/// Applies the cutover's request, without the tables in which replication has missed a row (a
/// *divergence*). Must precede each save of the status, which could otherwise report progress past
/// such a row.
pub(super) fn apply(session: &mut Session<'_>, mut tables: BTreeSet<TableName>) {
    tables.retain(|table| !session.inbox.has_unscanned_divergence(table));

    let former = std::mem::replace(&mut *session.context.postponed.lock(), tables.clone());
    if former != tables {
        info!(tables = human::short_list(&tables), "tables with postponed validation changed");
    }

    // The next follower starts at `validated`, and so reads the postponed changes again.
    if !former.is_subset(&tables) {
        session.jobs.retain(|kind| *kind != JobKind::Follower);
    }
    if !session.jobs.has(&JobKind::Follower) {
        session.status.postponed = None;
    }
}
