//! Decides which suspended tables start a catch-up stream together, and which have to wait.
//!
//! A schema (a database) has a table row too while its DDL waits.

use std::{
    cell::LazyCell,
    collections::{BTreeMap, BTreeSet},
};

use dm_fence::{ReadPoint, SequenceNumber, StreamId, TableProgress};
use dm_model::{GtidSet, TableName, UnixMillis};
use dm_schema::is_schema;

use super::Coordinator;
use crate::{
    table_stream::{AutoCopy, TableState, TableStream},
    tables::{catalog::may_join, fk_group::FkGroups},
};

/// A catch-up stream that can begin.
#[derive(Debug)]
pub struct CatchUp {
    /// The binlog location from which the stream reads, and the sequence number (transaction count)
    /// there.
    pub start: ReadPoint,
    pub rows: Vec<TableStream>,
    /// Apply everything readable in one batch, so that a duplicate-key INSERT and the later DELETE
    /// of its row cancel out.
    pub combines: bool,
    /// The last transaction before the one that was refused. The stream first commits everything up
    /// to it, because another shard may be waiting for a DELETE in that prefix.
    pub prefix: Option<SequenceNumber>,
}

/// A read-only view of the [`Coordinator`]. The rows that it returns take effect when they are
/// committed.
#[derive(Debug)]
pub struct CatchUpPlanner<'a> {
    coordinator: &'a Coordinator,
}

impl Coordinator {
    /// Decides which suspended tables start a catch-up stream together, and which have to wait.
    pub fn catch_up_planner(&self) -> CatchUpPlanner<'_> {
        CatchUpPlanner { coordinator: self }
    }
}

impl CatchUpPlanner<'_> {
    /// Assigns the ready tables whose partners are ready too to an idle stream, which starts at the
    /// position of the table that is furthest behind.
    pub fn catch_up(&self, stream: StreamId, now: UnixMillis) -> Option<CatchUp> {
        let held = self.held_back(now);
        let mut ready: Vec<&TableStream> = self
            .coordinator
            .rows()
            .filter(|row| self.is_ready(row, now) && !held.contains_key(&row.table))
            .collect();

        let oldest = *ready.iter().min_by_key(|row| row.progress.start.number)?;
        let start = oldest.progress.start.clone();
        // Whether sequence numbers were counted in the binlogs of several source servers.
        let has_several_orders =
            ready.iter().any(|row| row.progress.may_disagree_with(&start.source_uuid));

        // After a failover the binlog order may differ, so the lowest sequence number may lie after
        // a transaction that another table still needs.
        let is_passed = |row: &&TableStream| {
            has_several_orders
                && !includes(row.progress.gtids.as_ref(), start.location.gtid.as_ref())
        };

        // Such tables and their partners wait for another stream. If that includes the oldest, no
        // start suits them all.
        let postponed =
            self.partner_graph().of(ready.iter().copied().filter(is_passed).map(|row| &row.table));
        if postponed.contains(&oldest.table) {
            let why = "the source has failed over, and it has no common start with the tables \
                       that it needs"
                .to_owned();
            return Some(CatchUp {
                start,
                rows: vec![oldest.clone().with_state(TableState::NeedsCopy(why))],
                combines: false,
                prefix: None,
            });
        }

        ready.retain(|row| !postponed.contains(&row.table));

        let applied = |row: &&TableStream| {
            let progress = TableProgress { has_several_orders, ..row.progress.clone() };
            TableStream::new(
                row.table.clone(),
                progress,
                TableState::Applied(stream),
                row.reason.since,
            )
        };

        // The tables that retry an INSERT which failed with a duplicate key.
        let mut retried =
            ready.iter().filter(|row| matches!(row.reason.state, TableState::DuplicateKey(_)));
        let refused =
            retried.clone().filter_map(|row| self.coordinator.retries.get(&row.table)?.refused);

        Some(CatchUp {
            start,
            rows: ready.iter().map(applied).collect(),
            combines: retried.next().is_some(),
            prefix: refused.min().map(|number| SequenceNumber(number.0.saturating_sub(1))),
        })
    }

    /// Maps each ready table that cannot start yet to the direct or indirect partner that it waits
    /// for. A partner that cannot resume automatically is preferred.
    pub fn held_back(&self, now: UnixMillis) -> BTreeMap<TableName, TableName> {
        let is_ready = |table: &TableName| {
            self.coordinator.rows.get(table).is_some_and(|row| self.is_ready(row, now))
        };

        let partner_graph = self.partner_graph();
        let mut unready: Vec<&TableName> =
            partner_graph.tables().filter(|table| !is_ready(table)).collect();
        unready.sort_by_key(|table| {
            self.coordinator.rows.get(table).is_none_or(TableStream::goes_on_by_itself)
        });

        let mut held = BTreeMap::new();

        // A table that is not ready holds back every table that is connected to it.
        for partner in unready {
            if !held.contains_key(partner) {
                held.extend(
                    partner_graph.of([partner]).into_iter().map(|table| (table, partner.clone())),
                );
            }
        }

        // A table waits for its schema, but not the reverse. Schemas may wait for each other, so
        // propagate the waits until no further table is held back.
        let schema_waits: Vec<_> = self
            .coordinator
            .partners()
            .filter(|(_, it)| is_schema(it) && self.coordinator.is_detached(it))
            .collect();
        let mut n_before = None;
        while n_before.replace(held.len()) != Some(held.len()) {
            for (row, schema) in &schema_waits {
                let cause = held.get(*schema).or((!is_ready(schema)).then_some(*schema)).cloned();
                if let Some(cause) = cause
                    && !held.contains_key(&row.table)
                {
                    held.extend(
                        partner_graph
                            .of([&row.table])
                            .into_iter()
                            .map(|table| (table, cause.clone())),
                    );
                }
            }
        }

        held.retain(|table, _| is_ready(table));
        held
    }

    /// The graph of partners that must start in one stream. It omits pairs whose wait is
    /// unnecessary or could deadlock. `FkGroups` serves as a plain undirected graph, whose `of`
    /// returns all connected tables. `by_keys` has the real foreign keys.
    fn partner_graph(&self) -> FkGroups {
        let by_keys = LazyCell::new(|| self.coordinator.fk_groups());
        let waits_for_schema = |row: &&TableStream| {
            self.coordinator
                .copy_planner()
                .schema_before_copy(std::slice::from_ref(&row.table))
                .is_some()
        };

        // Tables whose copy cannot start before a pending DDL of their schema, which might drop the
        // copy.
        let late_copies: BTreeSet<&TableName> = self
            .coordinator
            .rows()
            .filter(|row| row.is_to_copy())
            .filter(waits_for_schema)
            .map(|row| &row.table)
            .collect();
        let binds = |(row, partner): &(&TableStream, &TableName)| match row.reason.state {
            // Waiting for a schema is one-way; `held_back` handles it.
            _ if is_schema(partner) => false,
            TableState::AtMultiTableDdl => true,
            // One of the two is in `late_copies`. Its copy waits for its schema, which may wait for
            // the other table, so binding them could deadlock.
            _ if !is_schema(&row.table)
                && (late_copies.contains(&row.table) || late_copies.contains(partner)) =>
            {
                false
            }
            // This table will never reach the shared DDL. Its partners still apply their earlier
            // changes, which a copy could not recover for a dropped shard.
            TableState::NeedsCopy(_) if by_keys.neighbours(&row.table).is_empty() => false,
            // The partner waits at the shard-DDL lock, which may in turn wait for this table.
            TableState::Ready
                if self.is_wait_for_target_over(row, partner)
                    && by_keys.neighbours(&row.table).is_empty() =>
            {
                false
            }
            // A partner in the main stream blocks the table only at a DDL that names that partner.
            _ => self.coordinator.stream_of(partner) != Some(StreamId::MAIN),
        };

        FkGroups::new(
            self.coordinator
                .partners()
                .filter(binds)
                .map(|(row, partner)| (row.table.clone(), partner.clone())),
        )
    }

    /// A DDL may wait for a lagging partner to learn whether they share a target. That wait is over
    /// once the partner has reached the shard-DDL lock, because the target then stays merged.
    fn is_wait_for_target_over(&self, row: &TableStream, partner: &TableName) -> bool {
        let is_at_lock = self
            .coordinator
            .rows
            .get(partner)
            .is_some_and(|it| matches!(it.reason.state, TableState::AtShardDdl(_)));

        is_at_lock
            && match is_schema(&row.table) {
                true => row.table.schema != partner.schema,
                false => {
                    self.coordinator.target_of(&row.table) == self.coordinator.target_of(partner)
                }
            }
    }

    /// Whether the table itself could resume now: it waits only for a stream (`Ready`), for the
    /// other tables of its next DDL (`AtMultiTableDdl`), or for a retry that is due
    /// (`DuplicateKey`). In the other states it already has a stream, or waits for the lock, an
    /// operator or a copy.
    fn is_ready(&self, row: &TableStream, now: UnixMillis) -> bool {
        !row.reason.is_paused
            && !self.coordinator.between_streams.contains(&row.table)
            && !self.coordinator.held_for_join.contains(&row.table)
            && self.coordinator.long_ddl_planner().awaited_ddl(&row.table).is_none()
            && !self.coordinator.long_ddl_planner().is_schema_busy(&row.table)
            && match row.reason.state {
                TableState::Ready | TableState::AtMultiTableDdl => true,
                TableState::DuplicateKey(_) => {
                    self.coordinator.retries.get(&row.table).is_none_or(|it| it.is_due(now))
                }
                TableState::Applied(_)
                | TableState::AtShardDdl(_)
                | TableState::Refused(_)
                | TableState::NeedsCopy(_)
                | TableState::Copy { .. } => false,
            }
    }

    /// Requires or schedules a copy of tables that would wait forever at a multi-table DDL: another
    /// table of that DDL was copied again and is back in the main stream, which has passed the DDL.
    pub fn left_behind(&self, main_watermark: SequenceNumber) -> Vec<TableStream> {
        let is_passed = |row: &&TableStream| {
            row.reason.state == TableState::AtMultiTableDdl && row.progress.since <= main_watermark
        };

        let require_copy = |row: &TableStream| {
            let partner = row
                .reason
                .partners
                .iter()
                .find(|partner| self.coordinator.stream_of(partner) == Some(StreamId::MAIN))?;

            // The DDL is planned anew without a partner that was excluded meanwhile. A copy could
            // bring the rows of that partner under another name.
            if self.coordinator.copy_planner().has_left_task(partner) {
                let mut row = row.clone().with_state(TableState::Ready);
                row.reason.partners.retain(|other| other != partner);
                return Some(row);
            }

            let why = format!(
                "its next DDL needs {partner} as it was then, but that table was copied later"
            );
            let mut row = row.clone().with_state(TableState::NeedsCopy(why));
            if self.coordinator.copy_planner().allows_auto_copy(&row.table) {
                row.mark_for(Some(AutoCopy::default()));
            } else if may_join(&self.coordinator.config, &row.table) {
                row.mark_for_copy();
            }

            Some(row)
        };

        self.coordinator.rows().filter(is_passed).filter_map(require_copy).collect()
    }
}

/// Whether `all` contains `part`. True without GTIDs, because such a source cannot fail over.
pub(super) fn includes(all: Option<&GtidSet>, part: Option<&GtidSet>) -> bool {
    all.zip(part).is_none_or(|(all, part)| all.contains_set(part))
}
