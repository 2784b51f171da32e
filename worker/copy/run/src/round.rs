//! One round of the copy: opens a view of the source, plans, and copies all chunks that are left with that view.
//!
//! A round ends early when it loses its view or when a table has changed. The next round has another view, so the rest
//! of the tables has another snapshot position.

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    sync::{Arc, Mutex},
};

use dm_config::task::OnDuplicate;
use dm_copy_plan::{
    copy::{Copy, Verb},
    duplicates::{CopiedShard, DuplicateAction, RowOrigins, has_stricter_key},
    ledger::ChunkJob,
    revision,
    snapshot_positions::{self, PartiallyCopied},
    timeline::SnapshotPosition,
};
use dm_ddl::table::Table;
use dm_feed::read_view;
use dm_model::{
    TableName,
    error::{Report, Retry},
};
use dm_row::{literal::Dialect, mapping::Spec};
use dm_rules::reachability::Reachability;
use dm_subtask::{
    end::{EarlyEnd, Failure, Stop, UnitEnd},
    target::{
        triggers,
        writer::{ROWS_REFUSED, Writer},
    },
};
use dm_translate::Feature;
use mysql_async::{Conn, prelude::Queryable};
use tokio::task::JoinSet;
use tracing::info;

use crate::{
    SnapshotRun,
    copy::{CopyRound, DuplicateRules, PairEnd, SharedScans, TableCopy, locked, pair},
    error::Error,
    identity,
    plan::RoutedTable,
    planned_table::PlannedTable,
    snapshot::{self, ReadView},
    source, target,
};

/// How often the list of tables may change while a view is opened.
const LIST_TRIES: u32 = 5;

#[allow(clippy::large_enum_variant, reason = "one value in a round")]
pub(super) enum RoundEnd {
    Complete,
    /// The rest needs another view.
    Again(Option<Error>),
}

impl SnapshotRun<'_> {
    /// The full copy calls this until it returns `Complete`. `ownership` holds the subtask's configuration and
    /// connectors. An `EarlyEnd` stops the copy: on request (`Drained`), because another worker took over (`Fenced`),
    /// or with an error.
    pub(super) async fn round(&mut self) -> Result<RoundEnd, EarlyEnd> {
        let opened = tokio::select! {
            biased;
            () = self.stop.requested() => return Err(EarlyEnd::End(UnitEnd::Drained)),
            opened = self.open_view() => opened,
        };
        let (mut view, tables) = match opened {
            Ok(opened) => opened,
            Err(error) if error.retry() == Retry::Backoff => return Ok(RoundEnd::Again(Some(error))),
            Err(error) => return Err(error.into()),
        };
        dm_subtask::fail_point::pass("view");
        if self.ownership.config.mode.has_sync() && view.snapshot_position.location.is_empty() {
            return Err(Error::NoBinlog.into());
        }
        let mut to = self.target_conn().await?;
        // It is idle while the source's tables are split. A lost connection shows in the next query.
        let _ = to.query_drop("SET SESSION wait_timeout = 86400").await;
        let targets = tables.values().map(|routed| routed.target.table.clone()).collect();
        if let Some(found) = triggers::find(&mut to, &targets, &self.ownership.takeover.facts).await? {
            return Err(Error::from(found).into());
        }
        let (copies, targets) = match view.readers.first_mut() {
            Some(from) => self.prepare(&tables, from, &mut to).await?,
            None => Default::default(),
        };
        // If the connection does not close, the server ends it.
        let _ = to.disconnect().await;
        self.estimate(&tables, &view.snapshot_position);
        if self.stop.is_requested() {
            return Err(EarlyEnd::End(UnitEnd::Drained));
        }
        let duplicates = self.duplicate_rules(&tables, targets);
        self.copy(view, copies, duplicates).await
    }

    /// Opens a view for which the list of tables is complete.
    async fn open_view(&self) -> Result<(ReadView, BTreeMap<TableName, RoutedTable>), Error> {
        let ownership = self.ownership;
        let mut conn = ownership.source.connector.connect().await?;
        match conn.query_drop("SET SESSION information_schema_stats_expiry = 0").await {
            // Only MySQL caches estimates.
            Ok(()) | Err(mysql_async::Error::Server(_)) => {}
            Err(error) => return Err(Error::Read(error)),
        }
        // A view lacks the rows of prepared XA transactions, whose row events precede its position. So wait until they
        // commit or roll back. Only the first view needs this, because replication reads the binlog from there.
        let is_first = locked(&self.ledger).timeline()?.newest().is_none();
        if ownership.config.mode.has_sync() && is_first {
            read_view::prepared_xa::wait_for_decisions(&mut conn).await?;
        }
        let mut opened = None;
        // The table list is not part of a snapshot. Read it before and after opening the view, and retry until both
        // agree.
        for _ in 0..LIST_TRIES {
            let before = source::list(&mut conn, &ownership.rules, ownership.online_ddl.as_ref()).await?;
            // A table's identity reveals that it was truncated or replaced.
            let identities = identity::all(&mut conn).await?;
            let names: Vec<TableName> = before.iter().map(|entry| entry.name.clone()).collect();
            let (n, consistency) = (self.options.n_pairs, self.options.consistency);
            // `timeline` has the positions of earlier rounds. The new view must include the newest (`go_on_from`),
            // which it may not after a failover to a lagging replica. For MariaDB, `server_with` asks the server
            // beforehand whether it has executed those GTIDs.
            let timeline = locked(&self.ledger).timeline()?;
            let server_with_copy = snapshot::server_with(&mut conn, timeline.newest()).await?;
            let mut view = snapshot::open(&ownership.source, &ownership.context.cell, n, consistency, &names).await?;
            if let Some(newest) = timeline.newest()
                && !view.snapshot_position.go_on_from(newest, server_with_copy.as_deref())
            {
                let (server, copied) = (view.snapshot_position.server, newest.location.clone());
                return Err(Error::NotSeen { server, copied });
            }
            let after = source::list(&mut conn, &ownership.rules, ownership.online_ddl.as_ref()).await?;
            let later = identity::all(&mut conn).await?;
            if after.iter().map(|entry| &entry.name).eq(names.iter())
                && names.iter().all(|name| identities.get(name) == later.get(name))
            {
                opened = Some((view, after, identities));
                break;
            }
            info!("tables came, went or changed while the view was opened; opening another");
        }
        // As above.
        let _ = conn.disconnect().await;
        let (view, entries, identities) = opened.ok_or(Error::ListMoves)?;
        let tables = self.route(entries, identities)?;
        let gone: Vec<&TableName> = self.known.keys().filter(|name| !tables.contains_key(name)).collect();
        ownership.rules.ignored_columns.check_list(&Vec::from_iter(tables.keys()), &gone)?;
        Ok((view, tables))
    }

    /// Plans, and prepares the copy of what is left. Also returns the definition of each such table's target.
    async fn prepare(
        &mut self,
        tables: &BTreeMap<TableName, RoutedTable>,
        from: &mut Conn,
        to: &mut Conn,
    ) -> Result<(BTreeMap<TableName, TableCopy>, Vec<(TableName, Table)>), EarlyEnd> {
        let mut writer = self.writer(0)?;
        let planned = self.plan(tables, from, to, &mut writer).await;
        self.park(writer).await;
        planned?;
        let to_defer = self.tables_to_defer(tables, to).await?;
        let unfinished: Vec<TableName> = {
            let ledger = locked(&self.ledger);
            ledger.tables().filter(|table| !ledger.is_done(table)).cloned().collect()
        };
        let (mut wanted, mut changed) = (Vec::new(), Vec::new());
        for name in unfinished {
            let (Some(routed), Some(known)) = (tables.get(&name), self.known.get(&name)) else { continue };
            let now = source::table_def(from, &name).await?;
            // Releases the metadata lock, so that DDL in the source need not wait. The view stays open.
            read_view::release(from).await.map_err(Error::Read)?;
            // Create the target table only from the planned definition (`known`). A later round recognizes the table as
            // this copy's by that definition, before it drops and re-creates it.
            let Some((create_sql, _)) = now.filter(|(_, now)| revision::same_rows(&known.table_def, now)) else {
                info!(table = %name, "the table changed after it was planned");
                changed.push(name);
                continue;
            };
            wanted.push(target::Wanted { table: &routed.entry.name, create_sql, target: &routed.target.table });
        }
        let prepared = self.create_targets(tables, &wanted, to).await?;
        self.changed.extend(changed);
        self.defer_indexes(to_defer).await?;
        Ok(prepared)
    }

    /// Creates the missing target tables. Returns how each wanted table is written, and the definition of its target.
    pub(super) async fn create_targets(
        &self,
        tables: &BTreeMap<TableName, RoutedTable>,
        wanted: &[target::Wanted<'_>],
        to: &mut Conn,
    ) -> Result<(BTreeMap<TableName, TableCopy>, Vec<(TableName, Table)>), Error> {
        let (mut copies, mut targets) = (BTreeMap::new(), Vec::new());
        for (table_def, wanted) in target::ensure_tables(to, wanted, self.ownership).await?.into_iter().zip(wanted) {
            let name = wanted.table;
            copies.insert(name.clone(), self.compile(name, &tables[name], &self.known[name], &table_def)?);
            targets.push((name.clone(), table_def));
        }
        Ok((copies, targets))
    }

    /// Whether earlier rounds have copied rows of this table (`own`) or of any shard of its target table (`of_shards`).
    pub(super) fn copied(
        &self,
        name: &TableName,
        routed: &RoutedTable,
        begun_merges: &BTreeSet<&TableName>,
    ) -> PartiallyCopied {
        let own = locked(&self.ledger).is_partially_copied(name);
        PartiallyCopied { own, of_shards: begun_merges.contains(&routed.target.table) }
    }

    /// The targets of several planned tables into which rows have been copied.
    pub(super) fn begun_merges<'t>(&self, tables: &'t BTreeMap<TableName, RoutedTable>) -> BTreeSet<&'t TableName> {
        let ledger = locked(&self.ledger);
        let target_of = |name: &TableName| Some(&tables.get(name)?.target.table);
        let mut seen = BTreeSet::new();
        let merged: BTreeSet<_> = ledger.tables().filter_map(target_of).filter(|it| !seen.insert(*it)).collect();
        let begun = ledger.tables().filter(|name| ledger.is_partially_copied(name));
        begun.filter_map(target_of).filter(|target| merged.contains(target)).collect()
    }

    /// Splits all tables into chunks or, if rows were copied already, revises which tables continue and which start
    /// over.
    async fn plan(
        &mut self,
        tables: &BTreeMap<TableName, RoutedTable>,
        from: &mut Conn,
        to: &mut Conn,
        writer: &mut Writer,
    ) -> Result<(), EarlyEnd> {
        if locked(&self.ledger).has_copied_rows() {
            self.revise(tables, from, to, writer).await?;
        }
        // Checked again, because `revise` may have discarded all copied rows.
        if self.stop.is_requested() || locked(&self.ledger).has_copied_rows() {
            return Ok(());
        }
        self.plan_all(tables, from, to, writer).await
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
        let copy = Copy::build(&Spec {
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
        });
        let copy =
            copy.map_err(|source| Error::Mapping { table: name.clone(), target: routed.target.table.clone(), source })?;
        Ok(TableCopy { copy, identity: routed.identity.clone(), verb: Verb::Insert })
    }

    /// Decides for each table what a duplicate key in the target leads to: it may come from an earlier snapshot of the
    /// same row, or from another shard. `targets` has the target's definition for each source table that is left to
    /// copy.
    pub(super) fn duplicate_rules(
        &self,
        tables: &BTreeMap<TableName, RoutedTable>,
        targets: Vec<(TableName, Table)>,
    ) -> DuplicateRules {
        let mut shards: BTreeMap<TableName, Vec<CopiedShard>> = BTreeMap::new();
        for (name, routed) in tables {
            let Some(known) = self.known.get(name) else { continue };
            let (table_def, extracted) = (known.table_def.clone(), routed.target.extracted.clone());
            let shard = CopiedShard { name: name.clone(), table_def, extracted };
            shards.entry(routed.target.table.clone()).or_default().push(shard);
        }
        let collided = tables.iter().filter(|(name, _)| locked(&self.ledger).has_collided(name));
        let collided: BTreeSet<&TableName> = collided.map(|(_, routed)| &routed.target.table).collect();
        let (begun, mut actions) = (self.begun_merges(tables), BTreeMap::new());
        // A dump has one snapshot position, and its shards cannot be queried for equal keys.
        let reads_dump = self.ownership.config.mode.reads_dump();
        for (name, target) in targets {
            let (Some(routed), Some(known)) = (tables.get(&name), self.known.get(&name)) else { continue };
            let copied = self.copied(&name, routed, &begun);
            let origins = RowOrigins {
                has_older_rows: !known.found_empty && self.options.on_duplicate != OnDuplicate::Error,
                has_earlier_snapshot: !reads_dump
                    && snapshot_positions::must_replace(&known.table_def, &target, copied),
                // Two distinct rows may collide without this source showing it: another source may feed the target
                // table (`way_to`), or the target has a unique key that the source lacks.
                hides_collisions: self.ownership.others.way_to(&routed.target.table) != Reachability::None
                    || (reads_dump && !routed.is_alone)
                    || has_stricter_key(&known.table_def, &target),
                // The copy of one of the shards has stopped at a duplicate key before.
                has_collided: collided.contains(&routed.target.table),
            };
            let action = match self.options.on_duplicate {
                OnDuplicate::Auto | OnDuplicate::Error => origins.action(),
                // A row from an earlier snapshot may be outdated, and is replaced even if the user chose `Ignore`.
                OnDuplicate::Ignore if !origins.has_earlier_snapshot => DuplicateAction::Ignore,
                OnDuplicate::Ignore | OnDuplicate::Replace => DuplicateAction::Replace,
            };
            actions.insert(name, (action, target));
        }
        DuplicateRules {
            source: self.ownership.source.connector.clone(),
            filter: self.options.filter.clone(),
            actions,
            shards,
        }
    }

    /// Copies the remaining chunks in parallel, parent tables first.
    async fn copy(
        &mut self,
        view: ReadView,
        tables: BTreeMap<TableName, TableCopy>,
        duplicates: DuplicateRules,
    ) -> Result<RoundEnd, EarlyEnd> {
        let mut jobs = VecDeque::new();
        {
            let ledger = locked(&self.ledger);
            for name in self.fk_groups().parents_first().into_iter().filter(|name| tables.contains_key(name)) {
                jobs.extend(ledger.jobs(name).map_err(Error::from)?);
            }
        }
        let n_pairs = view.readers.len().min(jobs.len()).min(self.rows.len());
        let round = self.new_round(view.snapshot_position, tables, duplicates, jobs);
        let mut pairs = JoinSet::new();
        for (index, reader) in view.readers.into_iter().take(n_pairs).enumerate() {
            let writer = self.writer(index)?;
            pairs.spawn(pair(Arc::clone(&round), reader, writer));
        }
        self.join_pairs(&round, pairs).await
    }

    pub(super) fn new_round(
        &self,
        snapshot_position: SnapshotPosition,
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
            tables,
            duplicates,
            statement_bytes,
            n_shrinks: self.n_shrinks,
            scans: SharedScans::of(&jobs),
            jobs: Mutex::new(jobs),
            changed: Mutex::new(BTreeSet::new()),
            ledger: Arc::clone(&self.ledger),
            cell: self.ownership.context.cell.clone(),
        })
    }

    pub(super) async fn join_pairs(
        &mut self,
        round: &CopyRound,
        mut pairs: JoinSet<(Writer, PairEnd)>,
    ) -> Result<RoundEnd, EarlyEnd> {
        // `left` ends the whole copy. `lost` ends only this round, and the copy continues with a new view.
        let mut left: Option<EarlyEnd> = None;
        let mut lost = None;
        // Wait for all pairs. The first failure asks the others to stop.
        while let Some(ended) = pairs.join_next().await {
            let end = match ended {
                Ok((writer, end)) => {
                    self.park(writer).await;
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
                PairEnd::ReaderLost(error) => lost = Some(Error::Read(error)),
                PairEnd::TooLarge(error) => {
                    self.n_shrinks = round.n_shrinks + 1;
                    lost = Some(error);
                }
                PairEnd::Left(early_end) => left = Some(worse(left.take(), early_end)),
            }
            round.stop.drain.cancel();
        }
        if let Some(early_end) = left {
            return Err(early_end);
        }
        if self.stop.is_requested() {
            return Err(EarlyEnd::End(UnitEnd::Drained));
        }
        let changed = std::mem::take(&mut *locked(&round.changed));
        let is_changed = !changed.is_empty();
        self.changed.extend(changed);
        if lost.is_none() && !is_changed && locked(&self.ledger).is_complete() {
            return Ok(RoundEnd::Complete);
        }
        Ok(RoundEnd::Again(lost))
    }
}

/// Of two results the one that says more about the target: first a newer owner, then a target that lost commits, then
/// an error.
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
