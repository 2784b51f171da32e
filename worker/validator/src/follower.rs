//! Follows the binlog behind replication, and compares the rows that it changes.
//!
//! Each iteration reads a bounded number of keys and glances at their rows. Those that do not match
//! are carried over to the next iteration. If that has a newer change of the key, it replaces the
//! older one; otherwise the rule decides.
//!
//! A glance reads source and target without waiting, so it can only prove equality. The rule
//! (`judge`) also waits for replication and accounts for concurrent changes, so it can prove a
//! difference. A table whose changes cannot be compared is *skipped*, and left to a scan.
//!
//! `OWN` is the index of the subtask's own source. `Scope::Table` compares an unmerged table,
//! `Scope::Shard` the rows of one shard, and `Scope::AllShards` the merged table with all its
//! shards. A key `is_foreign` if the target has it and this shard does not, so that its row may be
//! another shard's. A cutover may have a table's changes postponed: they are then only counted.

mod bulk;
mod cascades;
mod uncompared;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use dm_binlog::RowsKind;
use dm_model::{Location, TableName};
use dm_runtime::clock;
use dm_validation::{
    reader::Reader,
    record::{ChangeCounts, ColumnChange},
    row::Key,
    rule::{Outcome, Unlogged},
    table_plan::Scope,
};
use tokio::{sync::oneshot, time::Instant};

use self::uncompared::Uncompared;
use crate::{
    binlog::{Binlog, Ddl, ImageReader, Item, RowsEvent},
    catalog::{Catalog, Comparison, Entry},
    compare::{MAX_KEYS, glance, judge, virtual_columns},
    context::Checkout,
    error::{Error, Result},
    job::{Event, Job},
    servers::Servers,
    subtask::OWN,
};

/// An iteration stops reading when its keys take this much memory, or after this time.
const ITERATION_BYTES: usize = 4 << 20;
const ITERATION_TIME: Duration = Duration::from_secs(1);
/// The row size that is assumed when an iteration is sized for a limit in bytes per second.
const ROW_BYTES: u64 = 256;
/// The memory of a pending key besides its bytes.
const KEY_OVERHEAD: usize = 96;
/// The pause between two iterations, with a budget and without one.
const LONG_PAUSE: Duration = Duration::from_secs(1);
const SHORT_PAUSE: Duration = Duration::from_millis(100);
/// How often the rule is applied to rows that keep changing, and the source's identity is verified.
const THOROUGH_INTERVAL: Duration = Duration::from_secs(10);

struct Follower {
    job: Job,
    binlog: Binlog,
    /// Everything before it has been read.
    read: Arc<Location>,
    /// The list of the last iteration. It includes all of `tables`.
    catalog: Arc<Catalog>,
    tables: BTreeMap<TableName, Followed>,
    /// Tables whose changes this iteration does not compare.
    skipped: BTreeSet<TableName>,
    processed: ChangeCounts,
    uncompared: Uncompared,
}

struct Followed {
    comparison: Arc<Comparison>,
    pending: BTreeMap<Key, Pending>,
    /// Its rows must not be read from the source and the target at the same time.
    has_large_rows: bool,
    /// The indexes of the JSON columns in which no value with an SQL type was seen yet.
    plain_json: Vec<usize>,
    /// The virtual columns that were known to be miscomputed when the plan was made.
    miscomputed: Vec<String>,
}

/// The last change of a key.
struct Pending {
    /// A location before it.
    since: Arc<Location>,
    kind: RowsKind,
    /// An earlier iteration has already found a mismatch since this change.
    is_suspect: bool,
}

/// Runs until it fails.
pub(crate) async fn run(job: Job, from: Location) -> Result<()> {
    let context = Arc::clone(&job.context);
    let mut checkout = context.check_out_for_changes().await?;

    // An open stream that nobody reads during a backlog would time out.
    checkout.await_replication(OWN).await?;
    let facts = checkout.servers.sources.get(OWN).await?.facts();
    let binlog = Binlog::open(&context.subtask, OWN, facts, from.position.clone()).await?;
    checkout.release();

    let (catalog, tables, skipped, processed) = Default::default();
    let mut follower = Follower {
        job,
        binlog,
        uncompared: Uncompared::default(),
        read: Arc::new(from),
        catalog,
        tables,
        skipped,
        processed,
    };
    let mut thorough_at = Instant::now();
    let mut unreached = None;

    loop {
        let is_thorough = thorough_at.elapsed() > THOROUGH_INTERVAL;
        let mut checkout = context.check_out_for_changes().await?;
        // Only a new connection reveals that the source has failed over.
        if is_thorough {
            (thorough_at, checkout.servers.sources) = (Instant::now(), context.pool.new_sources());
        }

        // Read only as far as replication has applied this subtask's source (`OWN`). `unreached` is
        // the previous iteration's goal, if that iteration hit its limits first.
        let end = match unreached.take() {
            Some(end) if !is_thorough => end,
            Some(_) | None => checkout.await_replication(OWN).await?,
        };
        follower.collect(&mut checkout, &end).await?;
        follower.compare(&mut checkout, is_thorough).await?;
        checkout.release();
        follower.report().await;

        if *follower.read != end {
            unreached = Some(end);
            continue;
        }

        context
            .rest(if context.change_pace.is_unlimited() { SHORT_PAUSE } else { LONG_PAUSE })
            .await;
    }
}

impl Follower {
    /// Reads keys up to `end`, or as many as an iteration may have.
    async fn collect(&mut self, checkout: &mut Checkout<'_>, end: &Location) -> Result<()> {
        if !end.position.has_reached(&self.read.position) {
            return Err(Error::BinlogLost);
        }

        let mut catalog = self.adopt_catalog();
        let mut began = Instant::now();
        let mut n_bytes = 0;
        let mut has_listed = false;
        let max_keys = checkout
            .context
            .subtask
            .limiter
            .batch_rows(ROW_BYTES)
            .map(|n_rows| self.n_pending() + n_rows);

        while n_bytes < ITERATION_BYTES
            && began.elapsed() < ITERATION_TIME
            && max_keys.is_none_or(|max| self.n_pending() < max)
        {
            match self.binlog.next(&end.position).await? {
                Some(Item::Rows(event)) => {
                    if let Some(permit) = &event.permit {
                        checkout.discount_wait(permit);
                    }

                    let entry = catalog.find(&event.table);
                    if let Some(entry) = entry {
                        self.follow(checkout, entry).await?;
                    }

                    let followed = entry.and_then(|entry| self.tables.get(&entry.shard.name));
                    let table_def =
                        followed.map(|table| &table.comparison.plan.sources[0].side.table_def);
                    cascades::on_rows(&self.job.context, &mut self.binlog, &event, table_def);

                    let Some(entry) = entry else { continue };
                    let name = entry.shard.name.clone();
                    self.job.context.last_events.lock().insert(name, clock::wall());

                    self.report_json_types(&entry.shard.name, &event).await;
                    match self.add(&entry.shard.name, &event) {
                        Some(n_more) => n_bytes += n_more,
                        None => self.skip(entry.shard.name.clone()),
                    }
                }
                Some(Item::Ddl(ddl)) => {
                    for name in ddl.tables_in(&catalog) {
                        self.tables.remove(name);
                    }

                    cascades::on_ddl(&self.job.context, &ddl);

                    let may_add_table = !matches!(ddl, Ddl::Redefined(_));
                    self.job.send(Event::Altered(ddl)).await;

                    // In mode `fast`, no scan covers a new table's rows. One list has all tables
                    // created before `end`.
                    if may_add_table && !std::mem::replace(&mut has_listed, true) {
                        let (reply, listed) = oneshot::channel();
                        self.job.send(Event::CatalogWanted(reply)).await;
                        let _stopped = listed.await;
                        (catalog, began) = (self.adopt_catalog(), Instant::now());
                    }
                }
                None => {
                    self.read = Arc::new(end.clone());
                    return Ok(());
                }
            }
        }

        self.read = Arc::new(Location::new(self.binlog.boundary().clone(), None));

        Ok(())
    }

    /// Switches to the session's current list of tables.
    fn adopt_catalog(&mut self) -> Arc<Catalog> {
        let catalog = self.job.context.catalog();
        if !Arc::ptr_eq(&catalog, &self.catalog) {
            self.tables.retain(|name, table| {
                let Some(entry) = catalog.tables.get(name) else { return false };
                let is_followed = table.adopt(entry);
                if !is_followed && !table.pending.is_empty() {
                    self.skipped.insert(name.clone());
                }
                is_followed
            });
            self.catalog = Arc::clone(&catalog);
        }
        catalog
    }

    fn n_pending(&self) -> u64 {
        self.tables.values().map(|table| table.pending.len() as u64).sum()
    }

    /// Adds the table to `tables` if its changes can be compared.
    async fn follow(&mut self, checkout: &mut Checkout<'_>, entry: &Arc<Entry>) -> Result<()> {
        let name = &entry.shard.name;
        let subtask = &checkout.context.subtask;

        // The plan has other virtual columns than the scans have now.
        let miscomputed = checkout.context.miscomputed(name);
        if self.tables.get(name).is_some_and(|table| table.miscomputed != miscomputed) {
            self.skip(name.clone());
        }

        if self.tables.contains_key(name) || self.skipped.contains(name) || self.is_excluded(name) {
            return Ok(());
        }

        let mut planned = entry.plan(entry.own_scope(), subtask, &mut checkout.servers).await;

        // Without a unique key, target rows cannot be attributed to one shard, so all shards are
        // compared together.
        if entry.is_merged() && matches!(&planned, Ok(Ok(own)) if !own.plan.has_unique_key) {
            planned = entry.plan(Scope::AllShards, subtask, &mut checkout.servers).await;
        }

        match planned {
            Ok(Ok(comparison)) if comparison.plan.unmatched_columns.is_empty() => {
                let comparison = virtual_columns::add(checkout, comparison).await?;
                let followed = Followed {
                    plain_json: own_reader(&comparison).map_or_else(Vec::new, Reader::json_columns),
                    comparison,
                    pending: BTreeMap::new(),
                    has_large_rows: false,
                    miscomputed,
                };
                self.tables.insert(name.clone(), followed);
                Ok(())
            }
            Err(error) if !concerns_table(&error) => Err(error),
            // The table cannot be compared now. It stays out of `tables`, so `collect` skips it.
            Ok(_) | Err(_) => Ok(()),
        }
    }

    /// Reports the JSON columns to which the event writes values with an SQL type. Comparing the
    /// rows cannot find them, because they are printed like the values that the target gets.
    async fn report_json_types(&mut self, name: &TableName, event: &RowsEvent) {
        let Some(Followed { comparison, plain_json, .. }) = self.tables.get_mut(name) else {
            return;
        };
        if plain_json.is_empty() || event.kind == RowsKind::Delete {
            return;
        }

        let Some(reader) = own_reader(comparison) else { return };
        let table_def = &reader.side.table_def;
        let typed = self.binlog.typed_json_columns(event, table_def).unwrap_or_default();
        let found = plain_json.extract_if(.., |idx| typed.contains(idx));
        let columns: Vec<_> = found.map(|idx| table_def.columns[idx].name.clone()).collect();

        if !columns.is_empty() {
            let table = name.clone();
            self.job.send(Event::Columns { table, columns, change: ColumnChange::JsonTypes }).await;
        }
    }

    /// Makes the keys of the event's changes pending. Returns the memory of the new keys; `None` if
    /// the changes cannot be compared.
    fn add(&mut self, name: &TableName, event: &RowsEvent) -> Option<usize> {
        let Followed { comparison, pending, has_large_rows, .. } = self.tables.get_mut(name)?;
        *has_large_rows |= event.permit.is_some();

        let reader = own_reader(comparison)?;
        let is_postponed = self.job.context.postponed.lock().contains(name);
        let mut n_bytes = 0;
        self.binlog.changes(event, &reader.side.table_def, |images| {
            // Keys that are pending already are still decided, unless they change again.
            if is_postponed {
                self.uncompared.count(name, &self.read);
                for image in images.into_iter().flatten() {
                    pending.remove(&ImageReader(reader).key(image)?);
                }
                return Some(());
            }

            count(&mut self.processed, event.kind);
            for image in images.into_iter().flatten() {
                let key = ImageReader(reader).key(image)?;
                let size = key.len() + KEY_OVERHEAD;
                if pending
                    .insert(
                        key,
                        Pending {
                            since: Arc::clone(&self.read),
                            kind: event.kind,
                            is_suspect: false,
                        },
                    )
                    .is_none()
                {
                    n_bytes += size;
                }
            }

            Some(())
        })?;

        Some(n_bytes)
    }

    /// Compares the pending keys of all tables. With `is_thorough`, the rule is also applied to
    /// keys at their first mismatch, so that a row which changes in every iteration is decided too.
    async fn compare(&mut self, checkout: &mut Checkout<'_>, is_thorough: bool) -> Result<()> {
        let excluded = self
            .tables
            .iter()
            .filter(|(name, it)| !it.pending.is_empty() && self.is_excluded(name));
        for name in excluded.map(|(name, _)| name.clone()).collect::<Vec<_>>() {
            self.skip(name);
        }

        match Box::pin(bulk::run(checkout, &mut self.tables)).await {
            // One table has caused the error. The loop below compares each alone, and so finds it.
            Err(error) if concerns_table(&error) => {
                checkout.servers = Servers::connect(checkout.context.pool.new_sources()).await?
            }
            swept => swept?,
        }

        let names: Vec<TableName> = self
            .tables
            .iter()
            .filter(|(_, it)| !it.pending.is_empty())
            .map(|(name, _)| name.clone())
            .collect();

        for name in names {
            let is_excluded = self.is_excluded(&name);
            let Some(table) = self.tables.get_mut(&name) else { continue };
            let compared = if is_excluded {
                Err(Error::Stale)
            } else {
                table.compare(&self.job, checkout, is_thorough).await
            };

            match compared {
                Ok(()) if table.pending.len() * KEY_OVERHEAD <= ITERATION_BYTES => {}
                // Too many keys remain undecided to keep them in memory.
                Ok(()) => self.skip(name),
                Err(error) if concerns_table(&error) => {
                    // The connections may be in any state.
                    checkout.servers.sources = checkout.context.pool.new_sources();
                    self.skip(name);
                }
                Err(error) => return Err(error),
            }
        }

        Ok(())
    }

    /// Reports the skipped tables, and the location before the oldest change that is still to be
    /// compared.
    async fn report(&mut self) {
        let skipped = std::mem::take(&mut self.skipped).into_iter().collect();
        self.job.send(Event::Skipped(skipped)).await;

        let mut validated = &self.read;
        let mut pending = ChangeCounts::default();
        for change in self.tables.values().flat_map(|table| table.pending.values()) {
            count(&mut pending, change.kind);
            if change.since.position < validated.position {
                validated = &change.since;
            }
        }

        let postpones = !self.job.context.postponed.lock().is_empty();
        let postponed = postpones.then(|| self.uncompared.to_record(validated));
        let validated = self.uncompared.validated(validated);
        let processed = std::mem::take(&mut self.processed);
        self.job.send(Event::Followed { validated, postponed, processed, pending }).await;
    }

    /// Whether comparing is pointless: the table is detached, or is already known to differ as a
    /// whole or not to be comparable (`given_up`).
    fn is_excluded(&self, name: &TableName) -> bool {
        self.job.context.progress.borrow().is_detached(name) || self.job.context.has_given_up(name)
    }

    /// Leaves the table's pending changes to a scan.
    fn skip(&mut self, name: TableName) {
        self.tables.remove(&name);
        self.skipped.insert(name);
    }
}

impl Followed {
    /// Takes the table's entry from a new list. False if it needs a new plan.
    fn adopt(&mut self, entry: &Arc<Entry>) -> bool {
        let Comparison { entry: former, shards, plan } = &*self.comparison;
        if former.group == entry.group && former.omissions == entry.omissions {
            return true;
        }

        // Only the plan of one shard does not depend on the others.
        if plan.scope != Scope::Shard || !entry.is_merged() {
            return false;
        }

        let entry = Arc::clone(entry);
        self.comparison =
            Arc::new(Comparison { entry, shards: shards.clone(), plan: plan.clone() });
        true
    }

    async fn compare(
        &mut self,
        job: &Job,
        checkout: &mut Checkout<'_>,
        is_thorough: bool,
    ) -> Result<()> {
        let own = Arc::clone(&self.comparison);
        let keys: Vec<Key> = self.pending.keys().cloned().collect();
        for batch in keys.chunks(MAX_KEYS) {
            let mut suspects = Vec::new();
            let mut foreign = Vec::new();
            for (key, seen) in glance(checkout, &own, batch).await? {
                // The row is gone from this shard, so the target's must belong to another.
                let is_foreign = own.plan.scope == Scope::Shard
                    && seen.source.is_absent()
                    && !seen.target.is_absent();

                // A glance does not know what cascades, which the binlog omits, may have changed:
                // `Unlogged::Anything`.
                if !is_foreign && seen.outcome(&own.plan, Unlogged::Anything) == Outcome::Equal {
                    self.pending.remove(&key);
                } else if let Some(pending) = self.pending.get_mut(&key)
                    && seen.source != seen.target
                    && (std::mem::replace(&mut pending.is_suspect, true) || is_thorough)
                {
                    if is_foreign { &mut foreign } else { &mut suspects }.push(key);
                }
            }

            if !suspects.is_empty() {
                self.settle(judge(job, checkout, &own, &suspects).await?);
            }

            // Look these keys up in all shards, first by a glance and then by the rule.
            if !foreign.is_empty() {
                let group = own
                    .entry
                    .plan(Scope::AllShards, &job.context.subtask, &mut checkout.servers)
                    .await?;

                let has_same_key =
                    |group: &Arc<Comparison>| group.plan.key_columns().eq(own.plan.key_columns());
                let group = group.ok().filter(has_same_key).ok_or(Error::Stale)?;
                for (key, seen) in glance(checkout, &group, &std::mem::take(&mut foreign)).await? {
                    match seen.outcome(&group.plan, Unlogged::Anything) {
                        Outcome::Equal => self.settle(vec![(key, Outcome::Equal)]),
                        _ => foreign.push(key),
                    }
                }

                if !foreign.is_empty() {
                    self.settle(judge(job, checkout, &group, &foreign).await?);
                }
            }
        }

        Ok(())
    }

    /// Removes the keys that are decided. `Newer`: the target has a version that the source wrote
    /// during the comparison. `EqualUntilCommit`: a transaction is still changing the row, so the
    /// key stays pending.
    fn settle(&mut self, outcomes: Vec<(Key, Outcome)>) {
        for (key, outcome) in outcomes {
            match outcome {
                Outcome::Equal | Outcome::Newer | Outcome::Different => {
                    self.pending.remove(&key);
                }
                Outcome::EqualUntilCommit | Outcome::Undecided => {}
            }
        }
    }
}

/// The reader of the followed table, among those of all compared shards.
fn own_reader(comparison: &Comparison) -> Option<&Reader> {
    let shard_idx = comparison.shards.iter().position(|shard| *shard == comparison.entry.shard)?;
    comparison.plan.sources.get(shard_idx)
}

/// Whether other tables can still be followed.
fn concerns_table(error: &Error) -> bool {
    matches!(error, Error::Stale | Error::Waiting(_)) || error.refusal().is_some()
}

fn count(counts: &mut ChangeCounts, kind: RowsKind) {
    match kind {
        RowsKind::Insert => counts.n_inserts += 1,
        RowsKind::Update => counts.n_updates += 1,
        RowsKind::Delete => counts.n_deletes += 1,
    }
}
