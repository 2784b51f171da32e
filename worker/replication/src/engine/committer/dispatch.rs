//! Assigns work to appliers, opens more of them when needed, and reports progress.
//!
//! Work is a batch, a piece of a DDL (which the `graph` calls a *solo* transaction), or *idle
//! progress*. Idle progress is a transaction that only updates a progress row. Without it, the
//! checkpoint would never advance while the source writes only to tables that are not replicated.
//!
//! All work also stores the `unsaved` source table definitions, which the next owner would need
//! after a crash. A DDL piece is *fresh* for its first `SLOW_DDL_MS`, and *slow* afterwards. Other
//! work waits for a fresh piece in some cases, but not for a slow one, which may take hours.

use dm_fence::SequenceNumber;
use dm_model::UnixMillis;
use dm_row::literal::Dialect;

use super::{Command, Committer};
use crate::apply::{
    appliers::ApplierWork,
    batch::{DdlCommand, SkipDdl},
};

/// When a progress row is updated although no rows are written.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::engine) enum IdleProgress {
    /// Every few seconds.
    EveryFewSeconds,
    /// As soon as nothing is in flight any more.
    WhenSettled,
}

impl Committer {
    /// How long a few ready rows wait for a busy applier before they get another one. It adds to
    /// the lag.
    const LINGER_MS: i64 = 5;
    /// The same under a backlog, when large batches matter more.
    const BACKLOG_LINGER_MS: i64 = 50;
    /// A piece of a DDL is slow after this time.
    const SLOW_DDL_MS: i64 = 250;

    /// Queues commands for all work that can start now. The engine calls it after handling an
    /// input.
    pub(in crate::engine) fn dispatch(&mut self, now: UnixMillis, idle: IdleProgress) {
        self.clock.dispatch_at = now;
        self.note_slow_pieces(now);
        if self.appliers.n_open() == 0 && self.appliers.n_opening() == 0 {
            self.open_applier();
        }

        while self.start_ddl(now) || self.start_batch(now) {}
        self.open_applier_if_useful(now);
        self.write_idle_progress(now, idle);
        self.report(now);
    }

    /// A piece takes the `unsaved` definitions along, but commits them only when its DDL ends,
    /// perhaps hours later. So a slow piece is removed from `fresh_pieces`, and its definitions are
    /// queued again for another applier.
    fn note_slow_pieces(&mut self, now: UnixMillis) {
        self.fresh_pieces.retain(|_, (since, table_defs)| {
            let is_slow = ms_since(*since, now) >= Self::SLOW_DDL_MS;
            if is_slow {
                self.unsaved.splice(..0, std::mem::take(table_defs));
            }
            !is_slow
        });
    }

    /// Whether definitions wait to be saved while a slow piece, one that is not in `fresh_pieces`,
    /// is running.
    fn has_table_defs_beside_slow_piece(&self) -> bool {
        !self.unsaved.is_empty() && self.appliers.n_with_ddls() > self.fresh_pieces.len()
    }

    /// Whether DDLs must wait until table definitions are saved. How an ALTER is split into pieces
    /// depends on the table's definition before it, and after a crash between two pieces the next
    /// owner must split it the same way.
    fn steps_wait_for_table_defs(&self) -> bool {
        let is_soon_done = |applier: &u16| {
            self.fresh_pieces.contains_key(applier)
                || !matches!(self.appliers.work(*applier), Some(ApplierWork::Ddl { .. }))
        };

        // Definitions that appliers are writing now. Those of a slow piece were queued again, and
        // do not count here.
        let sent = self
            .stored
            .sent()
            .filter(|(applier, _)| is_soon_done(applier))
            .map(|(_, table_def)| table_def);

        // Definitions under the number of an uncommitted DDL are its result, not its input, and are
        // not waited for.
        let mut unstored = self.unsaved.iter().chain(sent);
        let is_ddl_result = |number: &SequenceNumber| self.ddls.contains_key(number);

        // The test for DDLs with several pieces comes last, because it visits the whole backlog.
        self.graph.has_ready_solo()
            && unstored.any(|definition| !is_ddl_result(&definition.from_sequence_number))
            && self.ddls.values().any(|ddl| ddl.pieces.len() > 1)
    }

    /// MySQL and MariaDB gain nothing from concurrent short DDLs, so there a DDL starts only if all
    /// running ones are slow.
    fn may_start_ddl(&self) -> bool {
        self.graph.has_ready_solo()
            && self.appliers.has_capacity_for_ddl()
            && (self.config.dialect == Dialect::TiDb || self.fresh_pieces.is_empty())
    }

    fn start_ddl(&mut self, now: UnixMillis) -> bool {
        if !self.may_start_ddl() || self.steps_wait_for_table_defs() {
            return false;
        }
        let Some(applier) = self.appliers.free() else { return false };
        let Some(transaction) = self.graph.take_solo() else { return false };

        self.clock.progress_at = Some(now);
        self.start_piece(applier, transaction, 0);
        true
    }

    /// Sends a piece of a DDL to its applier. Only the last piece records the DDL as committed, and
    /// saves the table definitions that result from it.
    pub(super) fn start_piece(&mut self, applier: u16, transaction: SequenceNumber, piece: u32) {
        let Some(ddl) = self.ddls.get(&transaction) else { return };
        let n_pieces = ddl.pieces.len() as u32;
        let is_last = piece + 1 >= n_pieces;
        let transactions = if is_last { vec![(transaction, ddl.gtid.clone())] } else { Vec::new() };
        let work = ApplierWork::Ddl { transaction, piece };
        let done = self.appliers.start(applier, work, transactions, ddl.src_ts, &self.watermark);

        let mut table_defs = std::mem::take(&mut self.unsaved);
        self.fresh_pieces.insert(applier, (self.clock.dispatch_at, table_defs.clone()));
        if is_last {
            table_defs.extend(ddl.table_defs.iter().cloned());
        }

        // The same commit deletes the saved definitions that no restart from this watermark needs.
        let obsolete = self.take_obsolete(done.low_watermark);
        self.stored.send(applier, &table_defs);

        let Some(ddl) = self.ddls.get(&transaction) else { return };
        let warnings = if piece == 0 { ddl.warnings.clone() } else { Vec::new() };
        let candidates = if is_last { ddl.candidates.clone() } else { Vec::new() };
        let command = match ddl.pieces.get(piece as usize) {
            Some(part) => Command::Ddl(Box::new(DdlCommand {
                applier,
                transaction,
                piece,
                n_pieces,
                sql: part.sql.clone(),
                origin_sql: ddl.origin_sql.clone(),
                session: ddl.session.clone(),
                zone_use: part.zone_use,
                targets: part.targets.clone(),
                target_schemas: part.target_schemas.clone(),
                effect: part.effect,
                ignorable: part.ignorable,
                if_unsupported: part.if_unsupported.clone(),
                has_fallback: part.n_fallbacks > 0,
                converts_charset: part.converts_charset,
                index_planner: part.index_planner.clone(),
                guard: part.guard.clone(),
                warnings,
                done,
                table_defs,
                candidates,
                obsolete,
                start: ddl.span.start.position.clone(),
                end: ddl.span.end.position.clone(),
                gtid: ddl.gtid.clone(),
                src_ts: ddl.src_ts,
            })),
            // No statement is left to execute, but the progress and the definitions must still be
            // committed.
            None => Command::SkipDdl(Box::new(SkipDdl {
                applier,
                transaction,
                piece,
                origin_sql: ddl.origin_sql.clone(),
                warnings,
                done,
                table_defs,
                candidates,
                obsolete,
            })),
        };

        self.commands.push_back(command);
    }

    /// Sends a batch if that is worthwhile, and returns whether it did.
    ///
    /// While no batch is running, one ready row is enough. Otherwise a few rows are better left to
    /// join a larger batch, so it takes a quarter of `batch_rows`, or rows that have lingered.
    fn start_batch(&mut self, now: UnixMillis) -> bool {
        let Some(applier) = self.appliers.free() else { return false };
        let limits = &self.config.limits;
        let min_rows = if self.appliers.n_with_batches() == 0 || self.has_waited(now) {
            1
        } else {
            (limits.batch_rows / 4).max(1)
        };
        if self.graph.n_ready_rows() < min_rows || self.n_free_slots() == 0 {
            return false;
        }

        let is_sent = self.send_batch(applier);
        if is_sent {
            self.clock.progress_at = Some(now);
        }

        is_sent
    }

    /// Whether the linger time has passed since an applier last got work.
    fn has_waited(&self, now: UnixMillis) -> bool {
        let has_backlog = self.graph.len() >= self.config.limits.batch_rows;
        let linger_ms = if has_backlog { Self::BACKLOG_LINGER_MS } else { Self::LINGER_MS };
        self.clock.progress_at.is_some_and(|last| ms_since(last, now) >= linger_ms)
    }

    /// How many more batches the concurrency limit allows.
    fn n_free_slots(&self) -> usize {
        self.concurrency.limit().saturating_sub(self.appliers.n_with_batches())
    }

    /// Opens further appliers if work is ready and none is free: one for each full batch that may
    /// start, or a single one for a DDL or for a few rows that have lingered. They connect in
    /// parallel, because each needs many round trips.
    fn open_applier_if_useful(&mut self, now: UnixMillis) {
        if self.appliers.free().is_some() {
            return;
        }

        let n_waiting = self.graph.n_ready_rows();
        let is_kept_waiting =
            n_waiting > 0 && (self.appliers.n_with_batches() == 0 || self.has_waited(now));
        let n_batches =
            (n_waiting / self.config.limits.batch_rows.max(1)).max(is_kept_waiting.into());

        let has_other_work = self.may_start_ddl() || self.has_table_defs_beside_slow_piece();
        let n_wanted = n_batches.min(self.n_free_slots()).max(has_other_work.into());
        for _ in self.appliers.n_opening()..n_wanted {
            self.open_applier();
        }
    }

    fn open_applier(&mut self) {
        if let Some(applier) = self.appliers.open() {
            self.commands.push_back(Command::OpenApplier { applier });
        }
    }

    /// Sends idle progress if the low watermark or a table definition is not stored, and no running
    /// work is going to store it.
    ///
    /// That normally waits until no applier has had work for `idle_progress_ms`. It happens at once
    /// if the engine waits for the write, if table definitions wait beside a slow piece or hold up
    /// a DDL, or if no progress row has a location yet.
    fn write_idle_progress(&mut self, now: UnixMillis, idle: IdleProgress) {
        let last = *self.clock.progress_at.get_or_insert(now);
        let is_awaited =
            idle == IdleProgress::WhenSettled && self.graph.is_empty() && self.appliers.is_idle();
        let age_ms = ms_since(last, now);
        let is_due = (age_ms >= self.config.limits.idle_progress_ms
            && !self.has_only_meta_writes(age_ms))
            || self.has_table_defs_beside_slow_piece()
            || (!self.unsaved.is_empty() && self.steps_wait_for_table_defs());

        if !is_awaited && !is_due && self.appliers.has_row() {
            return;
        }
        if !self.appliers.is_behind(&self.watermark) && self.unsaved.is_empty() {
            return;
        }
        let Some(applier) = self.appliers.free() else { return };

        let batch = self.appliers.batch();
        let progress = self.appliers.start(
            applier,
            ApplierWork::Idle { batch },
            Vec::new(),
            None,
            &self.watermark,
        );
        let table_defs = std::mem::take(&mut self.unsaved);
        let obsolete = self.take_obsolete(progress.low_watermark);

        self.stored.send(applier, &table_defs);
        self.clock.progress_at = Some(now);
        self.commands.push_back(Command::IdleProgress {
            applier,
            batch,
            progress,
            table_defs,
            obsolete,
        });
    }

    /// Whether idle progress is needless, because the watermark has only passed other subtasks'
    /// progress writes (see `meta_writes`).
    ///
    /// It is never needless if somebody may wait for the stored watermark: other streams while
    /// tables are detached (`keeps_history`), and the validators of the task's other sources.
    fn has_only_meta_writes(&self, age_ms: i64) -> bool {
        !self.keeps_history
            && self.config.merges.others.rules().is_empty()
            && self.unsaved.is_empty()
            && self
                .appliers
                .sent()
                .is_some_and(|sent| self.meta_writes.can_skip(sent, &self.watermark, age_ms))
    }

    /// The run ends: the last report.
    pub(in crate::engine) fn report_last(&mut self) {
        self.commands.push_back(Command::Report(self.appliers.reached().clone()));
    }

    /// Reports the newest durable watermark if it has changed, at most once per `report_ms`.
    fn report(&mut self, now: UnixMillis) {
        let is_due = self
            .clock
            .report_at
            .is_none_or(|last| ms_since(last, now) >= self.config.limits.report_ms);
        if is_due && self.clock.reported.as_ref() != Some(self.appliers.reached()) {
            let reached = self.appliers.reached().clone();
            self.clock.report_at = Some(now);
            self.clock.reported = Some(reached.clone());
            self.commands.push_back(Command::Report(reached));
        }
    }
}

/// If the clock was set back, everything is due at once, and counting starts again from the new
/// time.
fn ms_since(last: UnixMillis, now: UnixMillis) -> i64 {
    if now < last { i64::MAX } else { now.0 - last.0 }
}
