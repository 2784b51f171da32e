//! Runs one round: plans, and copies chunks from one view until none is left or the view has
//! reached its limit.
//!
//! A round also ends when it loses its view. A table that is altered meanwhile is left to the next
//! round.
//!
//! Replication calls [`Round::copy`] for each round after the first; `first_round` calls
//! [`Round::copy_all`]. The chunks are copied by concurrent pairs (see [`crate::copy`]).

mod chunk_jobs;
mod incidents;
mod partitions;
mod view_limit;
pub(crate) mod without_snapshot;
pub(crate) mod writers;

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    sync::{Arc, atomic::Ordering},
};

use dm_config::task::OnDuplicate;
use dm_copy_plan::{
    chunk_map::ChunkJob,
    copy::Copy,
    duplicates::{CopiedShard, DuplicateAction, RowOrigins, has_stricter_key},
    position::SnapshotPosition,
    regions::Regions,
};
use dm_ddl::table::Table;
use dm_feed::ddl_watch::DdlWatch;
use dm_fence::ProgressRow;
use dm_model::{
    TableName,
    error::{Chain, Report, Retry},
};
use dm_row::{
    literal::Dialect,
    mapping::{Mapping, Spec},
};
use dm_rules::reachability::Reachability;
use dm_subtask::{
    end::{EarlyEnd, Failure, Stop, UnitEnd},
    target::{
        triggers,
        writer::{ROWS_REFUSED, Writer},
    },
};
use dm_translate::Feature;
use futures::future::BoxFuture;
use mysql_async::{Conn, prelude::Queryable};
use parking_lot::Mutex;
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;
use tracing::{info, warn};

use crate::{
    Round, RoundKind, View,
    copy::{
        CopyRound, DdlGuard, DuplicateRules, Jobs, PairEnd, Readers, SharedScans, TableCopy, pair,
    },
    error::Error,
    planned_table::{PlannedTable, RoutedTable},
    show_duplicates, target,
};

/// InnoDB reports this size even for an empty table.
const PAGE_BYTES: u64 = 16 << 10;

#[allow(clippy::large_enum_variant, reason = "one value in a round")]
pub(super) enum RoundEnd {
    Complete,
    /// The rest needs another view.
    Again(Option<Error>),
}

impl<'a> Round<'a> {
    /// Copies unfinished chunks of `tables` through the progress rows `rows`. Their stream must be
    /// closed, with exactly the view's position stored (exactly-once.md rule 11). Returns whether
    /// the copy has advanced.
    ///
    /// # Errors
    /// Also `UnitEnd::Drained` after a stop. A commit may then still be in flight, until `rows` are
    /// closed.
    pub fn copy(
        mut self,
        view: View,
        tables: &'a BTreeSet<TableName>,
        rows: Vec<ProgressRow>,
    ) -> BoxFuture<'a, Result<bool, EarlyEnd>> {
        Box::pin(async move {
            self.rows = rows;
            self.load_stored(&mut self.target_conn().await?).await?;

            let before = self.chunk_map().clone();
            let end = Box::pin(self.run(view, tables)).await?;

            // While a table waits for a key that another shard holds, only written rows count as
            // progress, and a new plan does not.
            let has_advanced = if self.copier.key_waits().is_empty() {
                *self.chunk_map() != before
            } else {
                self.chunk_map().counts().n_bytes != before.counts().n_bytes
            };

            match (end, has_advanced) {
                (RoundEnd::Again(Some(error)), false) => {
                    Err(Report::of(&error, Retry::Backoff).into())
                }
                (RoundEnd::Again(_) | RoundEnd::Complete, has_advanced) => Ok(has_advanced),
            }
        })
    }

    /// A round for all tables of the source, before replication has begun.
    pub(super) async fn copy_all(&mut self) -> Result<RoundEnd, EarlyEnd> {
        let view = match self.unless_stopped(self.open_view(None)).await? {
            Err(error) if error.retry() == Retry::Backoff => {
                return Ok(self.interrupted(Some(error)));
            }
            opened => opened?,
        };

        dm_subtask::fail_point::pass("view");
        let gone: Vec<_> =
            self.known.keys().filter(|name| !view.tables.contains_key(name)).collect();
        let ignored = &self.ownership.rules.ignored_columns;
        ignored.check_list(&view.tables.keys().collect::<Vec<_>>(), &gone).map_err(Error::from)?;

        let planned = self.chunk_map().tables().cloned().collect();
        Box::pin(self.run(view, &planned)).await
    }

    /// Plans `tables`, creates their missing targets, and copies their chunks from `view`.
    async fn run(
        &mut self,
        mut view: View,
        tables: &BTreeSet<TableName>,
    ) -> Result<RoundEnd, EarlyEnd> {
        let mut to = self.target_conn().await?;

        // The connection is idle while the source's tables are planned. An error is ignored,
        // because a lost connection shows in the next query.
        let _ = to.query_drop("SET SESSION wait_timeout = 86400").await;
        let targets =
            view.table_defs.keys().map(|it| view.tables[it].target.table.clone()).collect();
        if let Some(found) =
            triggers::find(&mut to, &targets, &self.ownership.takeover.facts).await?
        {
            return Err(Error::from(found).into());
        }

        let mut writer = self.writer(0)?;
        let planned = Box::pin(self.plan(&mut view, tables, &mut to, &mut writer)).await;
        self.close_writer(writer).await;

        let mut ready = planned?;
        self.order.sort(&mut ready);
        Box::pin(self.record_unfiltered(&ready)).await?;

        let mut wanted = Vec::new();
        for table in &ready {
            let routed = &view.tables[table];
            let (create_sql, now) = &view.table_defs[table];
            let known = PlannedTable::updated(self.known.get(table), now, &routed.identity);
            self.known.insert(table.clone(), known);

            wanted.push(target::Wanted {
                table,
                create_sql: create_sql.clone(),
                target: &routed.target.table,
            });
        }

        let to_defer = self.tables_to_defer(&view.tables, &mut to).await?;
        let (mut copies, targets) = self.create_targets(&view.tables, &wanted, &mut to).await?;
        let _closed = to.disconnect().await;
        self.has_misfits = copies.len() < ready.len();
        ready.retain(|table| copies.contains_key(table));

        self.defer_indexes(to_defer).await?;
        self.estimate(&view.tables, &view.position);

        let in_safe_mode = Box::pin(without_snapshot::protect(self, &view, &mut copies)).await?;
        let mut jobs = Box::pin(self.chunk_jobs(&ready, &mut copies, &mut view)).await?;
        Box::pin(partitions::skip_empty(&mut jobs, &mut view.readers[0])).await?;
        Box::pin(self.split_regions(&copies, &jobs)).await;

        // A table that is split during the round yields an unknown number of chunks.
        let n_jobs = if copies.values().any(|table| table.split.is_some()) {
            usize::MAX
        } else {
            jobs.len()
        };

        let n_bytes: u64 = ready.iter().map(|table| view.tables[table].entry.data_bytes).sum();
        let writers = Box::pin(writers::provide(self, n_jobs, n_bytes)).await?;
        let mut duplicates = self.duplicate_rules(&view.tables, targets);
        without_snapshot::allow_moved_values(&view, &copies, &in_safe_mode, &mut duplicates);
        let round =
            self.new_round(view.position.clone(), view.ddl_watch.take(), copies, duplicates, jobs);
        let end = self.copy_chunks(&round, view, writers).await;
        self.show_incidents();

        end
    }

    /// Gives each chunk of a large table that has not begun a region of its own. Each round repeats
    /// this, because TiDB merges regions that stay empty. See the TiDB manual, "Best Practices for
    /// PD Scheduling".
    async fn split_regions(
        &self,
        copies: &BTreeMap<TableName, TableCopy>,
        jobs: &VecDeque<ChunkJob>,
    ) {
        for (name, copy) in copies {
            let Some(regions) = &copy.regions else { continue };
            let is_begun = self.chunk_map().is_partially_copied(name);
            if is_begun || self.stop.is_requested() {
                continue;
            }

            let bounds: Vec<_> = jobs
                .iter()
                .filter(|job| job.row.table == *name)
                .filter_map(|job| job.chunk.lower.clone())
                .collect();
            target::regions::split(&self.ownership.target, name, regions.statements(&bounds)).await;
        }
    }

    /// Creates the missing target tables. Returns how each wanted table is written, and the
    /// definition of its target. A [misfit](is_misfit) is left out.
    pub(super) async fn create_targets(
        &self,
        tables: &BTreeMap<TableName, RoutedTable>,
        wanted: &[target::Wanted<'_>],
        to: &mut Conn,
    ) -> Result<(BTreeMap<TableName, TableCopy>, Vec<(TableName, Table)>), Error> {
        let mut copies = BTreeMap::new();
        let mut targets = Vec::new();
        let mut found = target::ensure_tables(to, wanted, self.ownership).await?;

        if self.kind == RoundKind::First && self.has_shard_ddls() {
            let mut shards = Vec::new();
            for (wanted, target_def) in wanted.iter().zip(&found) {
                let routed = &tables[wanted.table];
                let table_def = &self.known[wanted.table].table_def;
                let extracted = routed.target.extracted.as_slice();
                shards.extend((!routed.is_alone).then_some(target::merged::Shard {
                    wanted,
                    table_def,
                    target_def,
                    extracted,
                }));
            }

            if Box::pin(target::merged::add_columns(to, &shards, self.ownership)).await? {
                found = target::ensure_tables(to, wanted, self.ownership).await?;
            }
        }

        for (table_def, wanted) in found.into_iter().zip(wanted) {
            let name = wanted.table;
            let copy = match self.compile(name, &tables[name], &self.known[name], &table_def) {
                Err(error) if is_misfit(self, &tables[name], &error) => continue,
                compiled => compiled?,
            };

            copies.insert(name.clone(), copy);
            targets.push((name.clone(), table_def));
        }

        Ok((copies, targets))
    }

    /// Whether a merged table may have columns from the DDL of other shards, which replication
    /// brings to this one later.
    fn has_shard_ddls(&self) -> bool {
        self.ownership.config.is_sharded() && (self.kind != RoundKind::First || self.follows_binlog)
    }

    /// Builds the column mapping from which the table's SELECT and INSERT statements are generated.
    fn compile(
        &self,
        name: &TableName,
        routed: &RoutedTable,
        known: &PlannedTable,
        target_table_def: &Table,
    ) -> Result<TableCopy, Error> {
        let table_def = &known.table_def;
        let facts = &self.ownership.takeover.facts;
        let dialect = match facts.flavor {
            _ if facts.is_tidb => Dialect::TiDb,
            dm_model::Flavor::MySql => Dialect::MySql,
            dm_model::Flavor::MariaDb => Dialect::MariaDb,
        };

        let spec = Spec {
            source: name,
            source_table_def: table_def,
            target: &routed.target.table,
            target_table_def,
            extracted: &routed.target.extracted,
            ignored_columns: &self.ownership.rules.ignored_columns,
            dialect,
            parent_keys: false,
            logs_generated: true,
            rewrites_json_doubles: false,
            ends_in_2038: self.ownership.translator.servers.target_lacks(Feature::LateTimestamp),
        };

        let mapping =
            if self.has_shard_ddls() { Mapping::of_shard(&spec) } else { Mapping::build(&spec) };
        let refused = |source| Error::Mapping {
            table: name.clone(),
            target: routed.target.table.clone(),
            source,
        };

        let is_large = routed.entry.data_bytes > self.options.chunk_bytes;
        let regions = || Regions::new(table_def, spec.target, target_table_def, spec.extracted);

        let copy = Copy::with_mapping(&spec, mapping.map_err(|error| refused(error.into()))?);
        let insert_form = || crate::copy::insert_form::of(&copy, target_table_def);

        Ok(TableCopy {
            insert_form: facts.is_tidb.then(insert_form).flatten(),
            copy,
            identity: routed.identity.clone(),
            prerequisites: self.order.prerequisites(name).cloned().collect(),
            one_view: self.needs_one_view(name, table_def).then(|| self.order.group(name).clone()),
            locked: None,
            split: None,
            has_large_rows: false.into(),
            regions: (facts.is_tidb && is_large).then(regions).flatten(),
            needs_first_view: self.order.needs_first_view(name),
            has_outdated_rows: incidents::has_outdated_rows(&self.incidents, name),
            row_bytes: routed
                .entry
                .data_bytes
                .saturating_sub(PAGE_BYTES)
                .checked_div(routed.entry.rows)
                .unwrap_or(0),
        })
    }

    /// Decides for each table what a duplicate key in the target leads to: it may come from an
    /// earlier snapshot of the same row, or from another shard. `targets` has the target's
    /// definition for each source table that is left to copy.
    pub(super) fn duplicate_rules(
        &self,
        tables: &BTreeMap<TableName, RoutedTable>,
        targets: Vec<(TableName, Table)>,
    ) -> DuplicateRules {
        let mut shards: BTreeMap<TableName, Vec<CopiedShard>> = BTreeMap::new();
        for (name, routed) in tables {
            let Some(known) = self.known.get(name) else { continue };
            let table_def = known.table_def.clone();
            let extracted = routed.target.extracted.clone();
            let shard = CopiedShard { name: name.clone(), table_def, extracted };
            shards.entry(routed.target.table.clone()).or_default().push(shard);
        }

        let collided = tables.iter().filter(|(name, _)| self.chunk_map().has_collided(name));
        let collided: BTreeSet<&TableName> =
            collided.map(|(_, routed)| &routed.target.table).collect();
        let begun = tables.iter().filter(|(name, _)| self.chunk_map().is_partially_copied(name));
        let begun: BTreeSet<&TableName> = begun.map(|(_, routed)| &routed.target.table).collect();
        let mut actions = BTreeMap::new();

        // A dump has one snapshot position, and its shards cannot be queried for equal keys.
        let reads_dump = self.ownership.config.mode.reads_dump();
        for (name, target) in targets {
            let (Some(routed), Some(known)) = (tables.get(&name), self.known.get(&name)) else {
                continue;
            };

            // A row from an earlier snapshot can only be in the way if its unique value has moved
            // to another row since. That needs a second unique key or another shard.
            let may_move = begun.contains(&routed.target.table)
                && (!routed.is_alone || target.unique_keys().count() > 1);
            let overwrites = incidents::has_outdated_rows(&self.incidents, &name)
                || self.chunk_map().chunks(&name).any(|it| it.is_replicated);
            let origins = RowOrigins {
                has_older_rows: !known.found_empty
                    && self.options.on_duplicate != OnDuplicate::Error,
                has_earlier_snapshot: !reads_dump && !self.follows_binlog && may_move,
                // Two distinct rows may collide without this source showing it: another source may
                // feed the target table (`reachability_of`), or the target has a unique key that
                // the source lacks.
                hides_collisions: self.ownership.others.reachability_of(&routed.target.table)
                    != Reachability::None
                    || (reads_dump && !routed.is_alone)
                    || has_stricter_key(&known.table_def, &target),
                // The copy of one of the shards has stopped at a duplicate key before.
                has_collided: collided.contains(&routed.target.table),
            };

            let may_wait = self.follows_binlog && self.ownership.config.max_move_time.is_some();

            // The first three cases override `on-duplicate-logical`. A repair replaces rows by
            // design. With `max-move-time`, a shard waits because the row may be moving to it from
            // another shard. A `table copy` or an overwrite must not replace a row of another shard
            // (exactly-once.md rule 12).
            let action = match self.options.on_duplicate {
                _ if self.kind == RoundKind::Repair => DuplicateAction::Replace,
                _ if may_wait && !routed.is_alone => DuplicateAction::Wait,
                _ if self.kind == RoundKind::TableCopy || overwrites => DuplicateAction::Stop,
                OnDuplicate::Auto | OnDuplicate::Error => origins.action(),
                // A row from an earlier snapshot may be outdated, and is replaced even if the user
                // chose `Ignore`.
                OnDuplicate::Ignore if !origins.has_earlier_snapshot => DuplicateAction::Ignore,
                OnDuplicate::Ignore | OnDuplicate::Replace => DuplicateAction::Replace,
            };
            actions.insert(name, (action, target));
        }

        DuplicateRules {
            source: self.ownership.source.rows.clone(),
            filter: self.options.filter.clone(),
            actions,
            shards,
        }
    }

    /// Runs one pair for each of `writers` until all have ended. If the round follows the binlog,
    /// it expires when the view has reached its limit and the tables that need the first view are
    /// copied.
    async fn copy_chunks(
        &mut self,
        round: &Arc<CopyRound>,
        view: View,
        writers: Vec<Writer>,
    ) -> Result<RoundEnd, EarlyEnd> {
        let mut pairs = JoinSet::new();
        let mut limit = None;
        let readers = Arc::new(Readers::new(view.readers, writers.len()));
        for (number, writer) in (0..).zip(writers) {
            pairs.spawn(pair(Arc::clone(round), number, Arc::clone(&readers), writer));
        }

        // The view is closed as soon as no pair needs it.
        drop(readers);
        let ownership = self.ownership;
        let is_limited = self.follows_binlog;
        let filtered: Vec<_> =
            round.tables.keys().filter(|name| round.tables[*name].needs_first_view).collect();
        let expiry = Box::pin(async {
            let reached = view_limit::reached(ownership, view.opened_at).await;
            view_limit::wait_for_filtered(round, filtered).await;
            reached
        });

        let mut joined = Box::pin(self.join_pairs(round, pairs));
        let end = tokio::select! {
            biased;
            end = &mut joined => end,
            reached = expiry, if is_limited => {
                limit = Some(reached);
                round.jobs.expire();
                joined.await
            }
        };

        let view_age_ms = dm_subtask::log_field::millis(view.opened_at.elapsed());
        info!(location = %view.position.location, view_age_ms, limit, "round ended");
        end
    }

    /// Ends a round that has left chunks uncopied. The error is kept, so that a later round can
    /// report why a table begins again.
    fn interrupted(&self, error: Option<Error>) -> RoundEnd {
        let cause = error.as_ref().map(|error| Chain(error).to_string());
        if let Some(error) = &cause {
            warn!(error, "going on with a new view of the source");
        }
        *self.copier.interruption.lock() = cause;
        RoundEnd::Again(error)
    }

    pub(super) fn new_round(
        &self,
        snapshot_position: SnapshotPosition,
        ddl_watch: Option<DdlWatch>,
        tables: BTreeMap<TableName, TableCopy>,
        duplicates: DuplicateRules,
        jobs: VecDeque<ChunkJob>,
    ) -> Arc<CopyRound> {
        let statement_bytes = super::options::statement_bytes(&self.ownership.config);

        // Stops the pairs of this round, but not the unit.
        let stop = Stop { drain: self.stop.drain.child_token(), kill: self.stop.kill.clone() };
        Arc::new(CopyRound {
            target: Arc::clone(&self.ownership.target),
            stop,
            filter: self.options.filter.clone(),
            snapshot_position,
            ddl_guard: DdlGuard::new(ddl_watch, &self.ownership.source, tables.len()),
            tables,
            duplicates,
            statement_bytes,
            n_shrinks: self.copier.n_shrinks.load(Ordering::Relaxed),
            scans: SharedScans::of(&jobs),
            large_rows: dm_mysql::LargeRows::default(),
            jobs: Jobs::new(jobs),
            write_limit: Arc::clone(&self.copier.write_limit),
            ending: CancellationToken::new(),
            changed: Mutex::new(BTreeSet::new()),
            collisions: Mutex::default(),
            chunk_map: Arc::clone(&self.copier.chunk_map),
            cell: self.ownership.context.cell.clone(),
        })
    }

    pub(super) async fn join_pairs(
        &mut self,
        round: &CopyRound,
        mut pairs: JoinSet<(Writer, PairEnd)>,
    ) -> Result<RoundEnd, EarlyEnd> {
        // `left` ends the whole copy. `lost` ends only this round, and the copy continues with a
        // new view.
        let mut left: Option<EarlyEnd> = None;
        let mut lost = None;

        // Wait for all pairs. The first failure asks the others to stop.
        while let Some(ended) = pairs.join_next().await {
            let end = match ended {
                Ok((writer, end)) => {
                    self.close_writer(writer).await;
                    end
                }
                Err(error) => {
                    let report = Report::new(ROWS_REFUSED, Retry::Backoff, "a copying task failed")
                        .with_cause(error.to_string());
                    PairEnd::Left(Failure::new(report).into())
                }
            };

            match end {
                PairEnd::Done | PairEnd::Drained => continue,
                PairEnd::ReaderLost(error) | PairEnd::TargetAltered(error) => lost = Some(error),
                PairEnd::TooLarge(error) => {
                    self.copier.n_shrinks.store(round.n_shrinks + 1, Ordering::Relaxed);
                    lost = Some(error);
                }
                PairEnd::Left(early_end) => left = Some(worse(left.take(), early_end)),
            }

            round.stop.drain.cancel();
        }

        if self.kind != RoundKind::Repair {
            show_duplicates(&round.cell, &round.chunk_map);
        }

        self.copier.note_collisions(std::mem::take(&mut *round.collisions.lock()));

        if let Some(early_end) = left {
            return Err(early_end);
        }
        if self.stop.is_requested() {
            return Err(EarlyEnd::End(UnitEnd::Drained));
        }

        let changed = std::mem::take(&mut *round.changed.lock());
        let is_changed = !changed.is_empty();
        self.changed.extend(changed);
        if lost.is_none() && !is_changed && self.chunk_map().is_complete() {
            return Ok(RoundEnd::Complete);
        }

        Ok(self.interrupted(lost))
    }
}

/// Of two results the one that says more about the target: first a newer owner, then a target that
/// lost commits, then an error.
fn worse(a: Option<EarlyEnd>, b: EarlyEnd) -> EarlyEnd {
    let rank = |early_end: &EarlyEnd| match early_end {
        EarlyEnd::End(UnitEnd::Fenced) => 0,
        EarlyEnd::TakeOverAgain(_) => 1,
        EarlyEnd::End(UnitEnd::Failed(_)) => 2,
        EarlyEnd::End(UnitEnd::Drained | UnitEnd::Finished) => 3,
    };
    match a {
        Some(a) if rank(&a) <= rank(&b) => a,
        Some(_) | None => b,
    }
}

/// Whether the table is a shard with a column that its merged table lacks, as after a rename
/// between the first views of two sources. Replication lets it join when the two fit. If the
/// shard cannot join, the next round fails with the same error.
fn is_misfit(round: &Round<'_>, routed: &RoutedTable, error: &Error) -> bool {
    let Error::Mapping { source: dm_copy_plan::Error::Mapping(cause), .. } = error else {
        return false;
    };
    let config = &round.ownership.config;

    matches!(cause, dm_row::mapping::Error::ColumnMissing { .. })
        && round.kind == RoundKind::First
        && round.follows_binlog
        && !routed.is_alone
        && config.reconciles_shards()
        && config.mode.has_sync()
        && !config.mode.reads_dump()
}
