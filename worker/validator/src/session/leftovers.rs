//! Keeps a validator session's results in step with the shards that join and leave on any source.
//!
//! The follower sees only its own source's DDL, and no sweep. So the session polls the task's
//! records, and lists the tables again when they change.
//!
//! An omission `is_pending` while a sweep is still to delete its rows. A target table is
//! *abandoned* if it has leftover rows and no shard any more, so that no scan counts them
//! (internals/validation.md, "Shards that join and leave").

use dm_model::TableName;
use dm_validation::record::{Leftovers, TableState};

use super::Session;
use crate::{catalog::Catalog, error::Result};

/// The records of leftover rows of all target tables for which the session is responsible.
pub(super) fn all<'a>(session: &'a Session<'_>) -> impl Iterator<Item = &'a Leftovers> {
    let of_tables = session.table_results.tables().filter_map(|table| table.leftovers.as_ref());
    of_tables.chain(&session.status.leftovers.abandoned)
}

/// Ends the omissions that have left no row, and notices changed records.
pub(super) async fn poll(session: &mut Session<'_>) -> Result<()> {
    let empty = all(session).filter(|it| it.n_rows == Some(0));
    let empty: Vec<_> = empty.map(|it| it.omissions.clone()).collect();

    let mut store = session.store.membership();
    for omissions in empty {
        store.close(&session.subtask.config, &omissions).await?;
    }

    let version = store.read().await?.version;
    session.is_listed &= session.status.leftovers.listed_version == Some(version);

    Ok(())
}

/// Discards the results that rest on other shards or omissions than those of `catalog`, and counts
/// the rows of the tables that have no shard.
pub(super) async fn adopt(session: &mut Session<'_>, catalog: &Catalog) -> Result<()> {
    let subtask = &session.subtask;
    for (name, entry) in &catalog.tables {
        if session.table_results.rebase(name, entry.basis(subtask), entry.leftovers(subtask)) {
            session.jobs.stop_scans(|scanned| scanned == name);
        }
    }

    // The sweep may delete the rows by which a shard differs as a whole, and nothing else would
    // compare it again before the next pass.
    let is_swept = |name: &TableName| {
        let omissions = catalog.tables.get(name).and_then(|entry| entry.omissions.as_ref());
        omissions.is_some_and(|omissions| omissions.is_pending)
    };
    let outdated = session
        .table_results
        .tables()
        .filter(|table| matches!(table.state, TableState::Different(_)) && is_swept(&table.source));
    for name in outdated.map(|table| table.source.clone()).collect::<Vec<_>>() {
        session.table_results.reset(&name);
    }

    let summary = &mut session.status.leftovers;
    let former = std::mem::take(&mut summary.abandoned);
    let mut store = session.store.membership();
    for leftovers in &catalog.abandoned {
        let omissions = &leftovers.omissions;
        // The second argument limits the count, so this only checks whether the table is empty.
        if store.count_rows(&omissions.target, 1).await? == 0 {
            continue;
        }

        let mut n_rows =
            former.iter().find(|it| it.omissions == *omissions).and_then(|it| it.n_rows);
        if n_rows.is_none() && !omissions.is_pending {
            n_rows = Some(store.count_rows(&omissions.target, Leftovers::MAX_COUNTED).await?);
        }

        // A table that has vanished meanwhile may be renamed, and must pass its record on.
        if n_rows != Some(0) {
            summary.abandoned.push(Leftovers { n_rows, ..leftovers.clone() });
        }
    }

    summary.listed_version = Some(catalog.version);
    summary.unknown_sources = catalog.unknown_sources.iter().map(ToString::to_string).collect();

    Ok(())
}
