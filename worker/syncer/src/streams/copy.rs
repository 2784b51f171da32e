//! Starts and stops the preparation of table copies, one foreign-key group at a time. Rounds then
//! copy the rows.
//!
//! Whatever the outcome, the copy's progress rows are closed to further commits, and its rows in
//! `dm_table_stream` are reloaded. A failed copy stops no other table.
//!
//! `done` holds the statements that mark the user's command as executed.
//!
//! `suspend` detaches tables, applies a closure to their rows, and commits them with the given
//! statements. A mark is the state that schedules a table's copy.

use std::{sync::Arc, time::Duration};

use dm_fence::{ReadPoint, StreamId, TableProgress};
use dm_model::{
    TableName,
    error::{Report, Retry},
};
use dm_replication::{
    apply::batch::Metadata,
    coordinator::{CopyStep, Rejoin, RejoinCause},
    engine::Config,
    source::missing_rows::Obstacle,
    table_copy::{CopyOrder, Error},
    table_stream::{Arrival, TableState, TableStream, TargetRows},
    tables::catalog::may_join,
};
use dm_runtime::clock;
use dm_store::fence::{SqlWrite, chunk, stream, table_check};
use dm_subtask::{
    end::{EarlyEnd, UnitEnd},
    log_field,
    target::writer::Writer,
};
use tokio::{
    sync::{Mutex, watch},
    task::JoinSet,
    time::timeout,
};
use tracing::{Instrument, warn};

use super::{BUG, Streams, joining, rounds::newer_rows, table_defs};
use crate::table_copy::{CopyEnd, CopyJob, WRITER};

/// A copy that has to end gets this long to finish its transaction.
const GRACE: Duration = Duration::from_secs(3);

/// Dropping it cancels the copy.
pub(super) struct RunningCopy {
    fk_group: Vec<TableName>,
    task: JoinSet<Result<CopyEnd, EarlyEnd>>,
    writer: Arc<Mutex<Writer>>,
    progress: watch::Receiver<String>,
}

impl RunningCopy {
    /// A sentence for `query-status`, if the table is part of this copy.
    pub(super) fn progress_of(&self, table: &TableName) -> Option<String> {
        self.fk_group.contains(table).then(|| self.progress.borrow().clone())
    }

    /// Cancels the copy, between two transactions if possible. Only then is its connection closed
    /// in an orderly way.
    pub(super) async fn end(mut self) {
        let between_writes = timeout(GRACE, self.writer.lock()).await.ok();
        self.task.shutdown().await;

        let is_idle = between_writes.is_some();
        drop(between_writes);
        if let Some(writer) = Arc::into_inner(self.writer)
            && is_idle
        {
            writer.into_inner().close().await;
        }
    }
}

impl Streams {
    /// `table copy`. The rest of its foreign-key group follows when the copy is due.
    pub(super) async fn copy_again(
        &mut self,
        table: TableName,
        done: Vec<SqlWrite>,
    ) -> Result<(), EarlyEnd> {
        // The copy of a candidate deletes no rows, so it fails if the shard has a target table to
        // itself that is not empty. This command consents to replacing those rows.
        let error = self.core.copy_planner().copy_error(&table);
        let replaces_rows = error.is_some_and(|error| error.code == Error::NOT_EMPTY);

        let change = |row: &mut TableStream| {
            if replaces_rows {
                row.reason.candidate = None;
            }
            row.order_copy();
            row.reason.is_paused = false;
        };
        self.suspend(std::slice::from_ref(&table), done, change).await?;
        self.core.forget_attempts(&table);
        self.joining.is_main_outdated |= replaces_rows;

        Ok(())
    }

    /// Schedules the copy of a table that is added to the task. Its parent tables leave the main
    /// stream at once, because their cascades would miss the table. They catch up together with it.
    pub(super) async fn add_table(
        &mut self,
        table: TableName,
        done: Vec<SqlWrite>,
    ) -> Result<(), EarlyEnd> {
        let planner = self.core.copy_planner();

        // A candidate that has become the origin of a reference table has no lock to join.
        if self.core.is_candidate(&table) && self.config.router.reference_role(&table).is_none() {
            return self.control.write(&done).await;
        }
        if may_join(&self.config, &table) && planner.is_merged(&table) {
            let tables = std::slice::from_ref(&table);
            if planner.rows_of_added(&table) == TargetRows::None {
                return self.suspend(tables, done, |row| row.nominate(Arrival::New)).await;
            }
            if let Some(rejoin) = Rejoin::plan(&self.core, table.clone(), RejoinCause::Excluded)
                && Box::pin(joining::rejoin(self, rejoin)).await?
            {
                return self.control.write(&done).await;
            }
        }

        // The copy reports why a table definition cannot be read.
        let table_def = table_defs::TableDefReader::new(self.ownership.source.connector.clone())
            .read(&table)
            .await;
        let mut fk_group = table_def
            .ok()
            .flatten()
            .map(|it| self.core.copy_planner().parents_of(&table, &it))
            .unwrap_or_default();
        fk_group.push(table.clone());

        // Records what the target already holds of this table, which determines how it is copied.
        let rows = self.core.copy_planner().rows_of_added(&table);
        let change = |row: &mut TableStream| {
            if row.table == table {
                (row.reason.state, row.reason.rows) = (
                    TableState::Copy {
                        can_resume: false,
                        is_added: true,
                        is_repair: false,
                        is_ordered: false,
                    },
                    rows,
                );
                row.reason.candidate = None;
                row.reason.partners.extend(fk_group.iter().cloned());
            }
        };

        self.suspend(&fk_group, done, change).await
    }

    /// `table resume`. Abandons a copy that was refused before it began; otherwise lets the table
    /// catch up from its binlog position. Has no effect on a table whose copy is running.
    pub(super) async fn resume_table(
        &mut self,
        table: &TableName,
        done: Vec<SqlWrite>,
    ) -> Result<(), EarlyEnd> {
        let mut rows = Vec::new();
        if self.copy.as_ref().is_none_or(|copy| !copy.fk_group.contains(table)) {
            rows = self
                .core
                .copy_planner()
                .without_refused_copy(table)
                .unwrap_or_else(|| self.core.resumed(table).into_iter().collect());
            self.core.forget_attempts(table);
        }

        self.commit(rows, done).await
    }

    /// Handles a finished copy, and executes the copy planner's next step.
    pub(super) async fn steer_copy(&mut self) -> Result<(), EarlyEnd> {
        if let Some(ended) = self.copy.as_mut().and_then(|copy| copy.task.try_join_next()) {
            let panicked = |_| {
                Err(Report::new(BUG, Retry::Backoff, "the copy of a table ended unexpectedly")
                    .into())
            };
            Box::pin(self.on_copy_end(ended.unwrap_or_else(panicked))).await?;
        }

        let main = self.running.main().map(|main| &main.status);
        self.rounds.upgrade.take_if(|upgrade| upgrade.is_over(main));

        let planner = self.core.copy_planner();
        let planner =
            if self.rounds.upgrade.is_some() { planner.during_upgrade() } else { planner };
        match planner
            .copy_step(self.copy.as_ref().map(|copy| copy.fk_group.as_slice()), clock::wall())
        {
            Some(CopyStep::GiveUp(table)) => self.give_up_copy(&table).await?,
            // The rest of the foreign-key group has to be copied from the same snapshot.
            Some(CopyStep::Mark(tables)) => {
                let mark = self.core.copy_planner().inherited_mark(&tables);
                self.suspend(&tables, Vec::new(), |row| row.mark_for(mark.clone())).await?;
            }
            // A copy that was to repair differing values is put off: the table resumes, and is
            // compared again later.
            Some(CopyStep::Postpone(row)) => self.commit(vec![*row], Vec::new()).await?,
            Some(CopyStep::Start(_)) if self.rounds.is_running() => {}
            Some(CopyStep::Start(fk_group)) => match self.core.copy_planner().copy_order(&fk_group)
            {
                Ok(order) => self.start_copy(fk_group, order).await?,
                Err(error) => self.core.copy_failed(&fk_group, &error, clock::wall()),
            },
            None => {}
        }

        Ok(())
    }

    pub(super) async fn start_copy(
        &mut self,
        fk_group: Vec<TableName>,
        order: CopyOrder,
    ) -> Result<(), EarlyEnd> {
        // A new shard has sent no DDL, and its copy disturbs none of the other shards.
        let was_replicated =
            |it: &&TableName| matches!(self.core.arrival(it), None | Some(Arrival::Rejoin));
        let targets: Vec<TableName> = fk_group
            .iter()
            .filter(was_replicated)
            .filter_map(|table| self.core.target_of(table))
            .collect();
        // The deferred indexes of these targets must be built first. A later step tries again.
        if !targets.iter().all(|it| self.rounds.copier.indexes().build_now(it)) {
            return Ok(());
        }

        self.long_ddls.give_up(|target| targets.contains(target)).await;

        // A DELETE that was sent as a step of an earlier DDL keeps running after its client has
        // disconnected. Revoke it, so that it cannot remove the copied rows.
        let revoked: Vec<_> =
            targets.iter().map(|it| stream::revoke_steps(&self.ownership.target, it)).collect();
        self.control.write(&revoked).await?;

        // An interrupted copy may have been applying binlog changes (`Replaying`). Only the
        // progress rows say how far it got, so save that before they are reset. A later step starts
        // this copy.
        let replayed: Vec<TableName> = self
            .core
            .rows()
            .filter(|it| it.reason.rows == TargetRows::Replaying)
            .map(|it| it.table.clone())
            .collect();
        if !replayed.is_empty() {
            return self.close_copy(&replayed).await;
        }

        let reset = stream::reset(
            &self.ownership.target,
            StreamId::TABLE_COPY,
            WRITER + 1,
            self.config.slicing,
            &ReadPoint::default(),
        );
        self.control.write(&reset).await?;

        let mut stored = self.control.load_stream(StreamId::TABLE_COPY).await?;
        let Some(row) = stored.rows.pop() else { return Ok(()) };
        let writer = Arc::new(Mutex::new(self.ownership.writer(row)));
        let (progress_tx, progress) = watch::channel(String::new());
        let job = CopyJob {
            ownership: Arc::clone(&self.ownership),
            config: Arc::new(Config {
                operators: self.commands.operators(),
                ..(*self.config).clone()
            }),
            copier: Arc::clone(&self.rounds.copier),
            unfinished: stored.unfinished,
            order,
            is_in_safe_mode: self.running.handles().any(|handle| handle.status.safe_mode),
            writer: Arc::clone(&writer),
            progress: progress_tx,
        };

        let mut task = JoinSet::new();
        task.spawn(Box::pin(job.run()).in_current_span());
        self.copy = Some(RunningCopy { fk_group, task, writer, progress });

        Ok(())
    }

    /// Stores the outcome of an attempt. It may have stopped early because a shard's definition
    /// must first be accepted for its merged table (`NeedsLock`), or because other tables must be
    /// copied with it (`NeedsTables`).
    async fn on_copy_end(&mut self, ended: Result<CopyEnd, EarlyEnd>) -> Result<(), EarlyEnd> {
        let ended = match ended {
            Err(EarlyEnd::End(UnitEnd::Failed(failure))) => Err(failure.report),
            ended => Ok(ended?),
        };

        let fk_group = self.copy.as_ref().map(|copy| copy.fk_group.clone()).unwrap_or_default();
        let recreated =
            fk_group.iter().filter(|it| self.core.row(it).is_some_and(TableStream::is_to_recreate));
        let recreated: Vec<_> = recreated.cloned().collect();
        let is_join = fk_group.iter().any(|table| self.core.is_candidate(table));
        self.end_copy_of(&fk_group).await?;
        if is_join {
            joining::on_copy_end(self, &fk_group, ended);
            return Ok(());
        }

        match ended {
            Ok(CopyEnd::Prepared) => {
                self.rounds.automatic.extend(recreated);
                // Freshly copied tables no longer need a pending comparison with the source.
                for (table, ddl) in
                    self.core.tables_to_check().into_iter().filter(|(it, _)| fk_group.contains(it))
                {
                    self.end_check(&table, ddl).await?;
                }

                let tables_to_check = self.core.checks_after_copy(&fk_group);
                for (table, number) in &tables_to_check {
                    let put = table_check::put(&self.ownership.target, table, *number);
                    self.control.write(&[put]).await?;
                }
                self.core.add_checks(tables_to_check);
            }
            // The source has dropped or renamed the table that the copy was to repair, so it
            // resumes without one.
            Ok(CopyEnd::Unnecessary) => {
                let rows = fk_group
                    .iter()
                    .filter_map(|table| self.core.copy_planner().without_repair(table, None))
                    .collect();
                self.commit(rows, Vec::new()).await?;
            }
            Ok(CopyEnd::NeedsLock(shards)) => self.core.join(&fk_group, shards, clock::wall()),
            Ok(CopyEnd::NeedsTables(tables)) => {
                let mark = self.core.copy_planner().inherited_mark(&fk_group);
                let change = |row: &mut TableStream| {
                    if !row.is_to_copy() {
                        row.mark_for(mark.clone());
                    }
                    row.reason.partners.extend(fk_group.first().cloned());
                };
                self.suspend(&tables, Vec::new(), change).await?;
            }
            Err(error) => {
                let tables = log_field::list(&fk_group);
                if Obstacle::has_code(error.code) {
                    warn!(tables, %error, "the copy of tables waits");
                } else {
                    warn!(tables, %error, "the copy of tables has failed");
                }
                self.core.copy_failed(&fk_group, &error, clock::wall());

                // After a permanent error, a repair that has not changed any row is abandoned, and
                // its table waits for an operator.
                let mut rows = Vec::new();
                if error.retry == Retry::Never {
                    for table in &fk_group {
                        rows.extend(self.core.copy_planner().without_repair(table, Some(&error)));
                    }
                }
                self.commit(rows, Vec::new()).await?;
            }
        }

        Ok(())
    }

    /// Stops the running copy if it includes these tables or their foreign-key groups. Call this
    /// before writing their rows in `dm_table_stream`.
    pub(super) async fn end_copy_of(&mut self, tables: &[TableName]) -> Result<(), EarlyEnd> {
        let core = &self.core;
        let Some(copy) = self.copy.take_if(|copy| {
            core.fk_group(tables).iter().any(|table| copy.fk_group.contains(table))
        }) else {
            return Ok(());
        };

        let fk_group = copy.fk_group.clone();
        Box::pin(copy.end()).await;
        Box::pin(self.close_copy(&fk_group)).await
    }

    /// Blocks further commits of the copy, and reloads its tables' state. A table that was
    /// `Replaying` key changes from the binlog keeps that progress: the target has its `Keys`, but
    /// other columns may be outdated.
    async fn close_copy(&mut self, fk_group: &[TableName]) -> Result<(), EarlyEnd> {
        self.control.write(&[stream::close(&self.ownership.target, StreamId::TABLE_COPY)]).await?;

        let mut suspended = table_defs::load_tables(
            &mut self.control.connect_reader().await?,
            &self.ownership.target,
        )
        .await?;
        let mut stored = self.control.load_stream(StreamId::TABLE_COPY).await?;
        self.rounds.set_unfinished(stored.unfinished);
        Box::pin(newer_rows::reload(self, |table| fk_group.contains(table))).await?;
        suspended.retain(|row| fk_group.contains(&row.table));
        stored.table_defs.retain(|entry| fk_group.contains(&entry.table));

        let mut replayed: Vec<TableStream> = suspended
            .iter()
            .filter(|row| row.reason.rows == TargetRows::Replaying)
            .cloned()
            .collect();
        for row in &mut replayed {
            row.progress = row.progress.clone().union(&TableProgress::of_stream(&stored.resume));
            row.reason.rows = TargetRows::Keys;
        }

        self.core.committed(Metadata { table_defs: stored.table_defs, suspended });
        self.commit(replayed, Vec::new()).await
    }

    async fn give_up_copy(&mut self, table: &TableName) -> Result<(), EarlyEnd> {
        self.end_copy_of(std::slice::from_ref(table)).await?;
        let Some(main) = self.running.main() else { return Ok(()) };
        let Some(row) = self.core.copy_planner().without_copy(table, &main.status.reached) else {
            return Ok(());
        };

        warn!(
            %table,
            "the table's pending changes or copy are given up: its schema is dropped, \
             or it has left the task"
        );

        self.commit(vec![row], vec![chunk::remove(&self.ownership.target, table)]).await
    }
}
