//! Watches the reference tables beside replication (ADR 136): finds a successor for an origin that
//! this source has lost, and reports its empty origins, and its copies whose ids mean something
//! else in the target.
//!
//! Nothing is stored. The status names the successor until the leader has changed the task file.
//!
//! The successor is the reference copy that becomes the new origin. An `Orphan` is a reference
//! table that no origin supplies, not a child row.

mod conflicts;
mod empty;
mod listing;
mod succession;

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use dm_model::{
    BinlogPosition, TableName, UnixMillis,
    error::{Chain, Report},
};
use dm_mysql::connector::background;
use dm_replication::{
    coordinator::{Coordinator, Origin},
    table_copy::Error,
};
use dm_rules::route::Router;
use dm_runtime::clock;
use dm_subtask::{
    end::EarlyEnd,
    ownership::Ownership,
    status::{DetachedState, DetachedTable},
    target::writer::WriteRefusal,
};
use tokio::{task::JoinSet, time::Instant};
use tracing::{Instrument, info, warn};

use self::{
    conflicts::{MAX_PAUSE, PAUSE, REST_FACTOR},
    succession::{Orphan, Resolution},
};
use super::Streams;
use crate::table_copy::reference::{SOURCE, TARGET, connect, removal};

/// A successor is named only after this time, because that restarts the subtasks. Meanwhile the
/// origin may return, or a DROP TABLE may reach the other shards.
const GRACE_MS: i64 = 6_000;

/// Dropping it ends its tasks.
#[derive(Default)]
pub(super) struct Watch {
    /// By target table, as of the coordinator's `revision`.
    origins: BTreeMap<TableName, Origin>,
    revision: Option<u64>,
    /// The reference tables that no origin supplies, and since when there are any.
    orphans: Vec<Orphan>,
    since: Option<UnixMillis>,
    /// At most one, which ends with its duration.
    search: JoinSet<(dm_mysql::Result<Vec<Orphan>>, Duration)>,
    next_search: Option<Instant>,
    conflicts: JoinSet<()>,
}

impl Watch {
    /// Starts over if replication has changed the state of an origin.
    pub(super) fn follow(&mut self, ownership: &Ownership, core: &Coordinator) {
        let is_known = self.revision.replace(core.revision()) == Some(core.revision());
        if is_known || ownership.config.reference_tables.is_empty() {
            return;
        }

        let origins = Origin::all(core);
        if origins != self.origins {
            self.set_orphans(ownership, succession::known_orphans(&origins));
            self.origins = origins;
            self.search = JoinSet::new();
            self.next_search = None;
        }
    }

    /// Lists the orphans as detached tables, so that the subtask is not in sync.
    pub(super) fn show(&self, detached: &mut Vec<DetachedTable>, position: &BinlogPosition) {
        for Orphan { target, origin, resolution } in &self.orphans {
            let (state, reason) = match resolution {
                Resolution::Unneeded => continue,
                Resolution::Blocked(why) => {
                    let error = Error::NoOrigin { target: target.clone(), why: why.clone() };
                    (DetachedState::Suspended, Report::from(error).to_string())
                }
                Resolution::Successor { source, database, .. } => (
                    DetachedState::CatchingUp,
                    format!("the leader makes {database} of source {source} the new origin"),
                ),
                Resolution::Unknown | Resolution::Returned | Resolution::Dropped => {
                    (DetachedState::CatchingUp, "DM looks for a new origin".to_owned())
                }
            };

            detached.retain(|other| other.table != *origin);
            detached.push(DetachedTable {
                table: origin.clone(),
                target: target.clone(),
                state,
                reason,
                since: self.since.unwrap_or_else(clock::wall),
                position: position.clone(),
                ddls: Vec::new(),
                command: String::new(),
                is_held_back: false,
            });
        }
    }

    fn set_orphans(&mut self, ownership: &Ownership, orphans: Vec<Orphan>) {
        let mut new_origins = BTreeMap::new();
        for orphan in &orphans {
            if let Resolution::Successor { entry, source, database } = &orphan.resolution {
                new_origins.insert(*entry, (source.clone(), database.clone()));
                if !self.orphans.contains(orphan) {
                    info!(table = %orphan.target, source, database, "new origin chosen");
                }
            }
        }

        if self.since.is_none_or(|since| (0..GRACE_MS).contains(&(clock::wall().0 - since.0))) {
            new_origins.clear();
        }
        ownership.context.cell.update(|view| view.progress.new_origins = new_origins);

        let waits = orphans.iter().any(|orphan| orphan.resolution != Resolution::Unneeded);
        self.since = waits.then(|| self.since.unwrap_or_else(clock::wall));
        self.orphans = orphans;
    }
}

/// Starts the search for successors that is due, and acts on one that has ended.
pub(super) async fn steer(streams: &mut Streams) -> Result<(), EarlyEnd> {
    let ownership = &streams.ownership;
    let watch = &mut streams.source.references;
    if ownership.config.reference_tables.is_empty() {
        return Ok(());
    }

    watch.follow(ownership, &streams.core);
    if watch.conflicts.is_empty() {
        let run = Box::pin(conflicts::watch(Arc::clone(ownership)));
        watch.conflicts.spawn(background::run(run).in_current_span());
    }

    if watch.search.is_empty() && watch.next_search.is_none_or(|time| time <= Instant::now()) {
        let ownership = Arc::clone(ownership);
        let origins = watch.origins.clone();
        let search = async move {
            let begun = Instant::now();
            (Box::pin(succession::search(&ownership, &origins)).await, begun.elapsed())
        };
        watch.search.spawn(background::run(search).in_current_span());
    }

    let Some(Ok((found, duration))) = watch.search.try_join_next() else { return Ok(()) };

    // Only a change of `origins` can orphan another table.
    let is_settled = found.as_ref().is_ok_and(Vec::is_empty);
    let pause = if is_settled { MAX_PAUSE } else { PAUSE.max(duration * REST_FACTOR) };
    watch.next_search = Some(Instant::now() + pause);

    let orphans = found.unwrap_or_else(|error| {
        warn!(error = %Chain(&error), "cannot compare the copies of reference tables");
        let resolution = Resolution::Blocked(Chain(&error).to_string());
        let known = watch.orphans.iter().cloned();
        known.map(|orphan| Orphan { resolution: resolution.clone(), ..orphan }).collect()
    });
    watch.set_orphans(ownership, orphans.clone());

    for Orphan { origin, resolution, .. } in orphans {
        if resolution == Resolution::Returned {
            Box::pin(streams.add_table(origin, Vec::new())).await?;
        } else if resolution == Resolution::Dropped {
            // The copy of a table that the source lacks drops its target.
            Box::pin(streams.copy_again(origin, Vec::new())).await?;
        }
    }

    Ok(())
}

/// Drops the targets that this source has supplied under the `former` rules, and that are merged
/// now. No source copies a shard of them before this one has stored its new rules.
pub(super) async fn drop_merged(streams: &mut Streams, former: &Router) -> Result<(), EarlyEnd> {
    let ownership = &streams.ownership;
    let config = &ownership.config;
    let is_merged_now = |target: &TableName| {
        former
            .reference_rule(target)
            .is_some_and(|rule| rule.source_id == config.id.source.as_str())
            && ownership.rules.router.shard_column_of_target(target).is_some()
    };

    // An interrupted attempt may have dropped a table without adapting its children.
    let mut servers = connect(ownership).await?;
    let mut tables: BTreeMap<TableName, Option<TableName>> = BTreeMap::new();
    for entry in servers[TARGET].table_names().await? {
        tables.extend(entry.is_table().then_some((entry.name, None)));
    }
    for entry in servers[SOURCE].table_names().await? {
        tables.extend(streams.core.target_of(&entry.name).map(|it| (it, Some(entry.name))));
    }

    tables.retain(|target, _| is_merged_now(target));
    for (target, copy) in tables {
        for (table, statement) in Box::pin(removal(ownership, &target, copy.as_ref())).await? {
            info!(%statement, "a reference table becomes a merged table");
            let executed = Box::pin(streams.control.writer()?.ddl(&table, statement)).await;
            executed.map_err(WriteRefusal::into_early_end)?;
        }
    }

    Ok(())
}
